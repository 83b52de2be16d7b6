"""Backs up persistent MQTT sessions and retained messages, and restores them to running hubs.

Packet ids and wills are not saved. Clients have moved on since the backup, so an old packet id
would make a new message look like a duplicate.

A client may have a second, *guest* session at the central hub for its shared subscriptions. A
backup merges it with the main session, and a restore divides them again. So a backup does not
depend on the number of hubs.

Invariant: a restore changes no session, shared subscription or retained message that clients have
created.
Invariant: restoring a saved session or message twice has no further effect, because each mailbox
remembers the last message that was restored into it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from copy import deepcopy
from typing import Final, NamedTuple

from streamlog.messaging.catalog.state import CatalogState
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.rows import (
    HubMessage,
    HubRetainedMessage,
    HubSession,
    HubSubscription,
    HubWork,
    MailboxCopy,
    SharedSubscription,
)
from streamlog.messaging.hub.sessions import NEVER_EXPIRES, HubState
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB, HubDirectory
from streamlog.messaging.v1.rows_pb2 import Row, SessionRow
from streamlog.messaging.v1.saved_pb2 import SavedCopy, SavedPiece
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.mqtt_topics import filter_of_pattern, pattern_of_filter
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.serving.error_mapping import parse
from streamlog.v1.record_pb2 import Record

COPIES_PER_PIECE: Final = 10_000
"""The most pending deliveries of one MQTT message that a backup saves in one `SavedPiece`.

A message that waits for more subscribers than this is saved in several pieces.
"""
RESTORED_GUEST_KEY: Final = 1 << 62
"""The key that links a restored MQTT session with its guest session at the central hub.

The guest session holds the client's shared subscriptions. No hub issues this key by itself.
"""


class _SavedMailbox(NamedTuple):
    """The name by which a backup refers to an MQTT session or a shared subscription."""

    name: tuple[str, str, str]
    is_shared: bool


_Mailboxes = dict[int, _SavedMailbox]


# Saving.


def backup_pieces(stored_state: CatalogState) -> Iterator[SavedPiece | None]:
    """Yield a hub's persistent sessions and their messages, and its retained messages, for a backup.

    None is yielded after each small step of work, so that the caller can let the event loop run.
    """
    rows_by_kind: dict[str | None, dict[int, bytes]] = defaultdict(dict)
    child_rows_by_parent: dict[int, list[bytes]] = defaultdict(list)
    for bucket in stored_state.rows:
        for row_number, encoded_row in bucket.items():
            row = Row.FromString(encoded_row)
            if (
                parent_row_number := row.subscription.session
                or row.copy.message
                or row.retained.message
            ):
                child_rows_by_parent[parent_row_number].append(encoded_row)
            else:
                rows_by_kind[row.WhichOneof("kind")][row_number] = encoded_row
            yield None
    mailboxes_by_row_number: _Mailboxes = {}
    hub = max(
        [Row.FromString(encoded_row).spread.hub for encoded_row in rows_by_kind["spread"].values()],
        default=CENTRAL_HUB,
    )
    for row_number, encoded_row in rows_by_kind["group"].items():
        group = Row.FromString(encoded_row).group
        mailboxes_by_row_number[row_number] = _SavedMailbox(
            (group.vhost, group.pattern, group.name), is_shared=True
        )
        yield None
    for row_number, encoded_row in rows_by_kind["session"].items():
        if (session := Row.FromString(encoded_row).session).expiry_s:
            if hub or not session.guest_key:
                mailboxes_by_row_number[row_number] = _SavedMailbox(
                    _session_name(session), is_shared=False
                )
            saved_fields = ("vhost", "user", "client_id", "roles", "expiry_s", "guest_key")
            yield SavedPiece(
                hub=hub,
                session={name: getattr(session, name) for name in saved_fields},
                subscriptions=[
                    Row.FromString(encoded_row).subscription
                    for encoded_row in child_rows_by_parent[row_number]
                ],
            )
        yield None
    for row_number in sorted([*rows_by_kind["message"], *rows_by_kind["chunk"]]):
        if row_number in rows_by_kind["chunk"]:
            chunk = Row.FromString(rows_by_kind["chunk"][row_number]).chunk
            if mailbox := mailboxes_by_row_number.get(chunk.mailbox):
                saved_copy = SavedCopy(mailbox=mailbox.name, is_shared=mailbox.is_shared, qos=1)
                yield SavedPiece(chunk=chunk, number=row_number, copies=[saved_copy], hub=hub)
            continue
        message_piece = SavedPiece(
            message=Row.FromString(rows_by_kind["message"][row_number]).message, number=row_number
        )
        yield from _backup_pieces_of_message(
            message_piece, child_rows_by_parent[row_number], mailboxes_by_row_number
        )


def _backup_pieces_of_message(
    message_piece: SavedPiece, child_rows: list[bytes], mailboxes_by_row_number: _Mailboxes
) -> Iterator[SavedPiece | None]:
    for row in map(Row.FromString, child_rows):
        if len(message_piece.copies) == COPIES_PER_PIECE:
            yield message_piece
            message_piece = SavedPiece(message=message_piece.message, number=message_piece.number)
        # A message that a guest or a session without persistence has taken from a group returns there.
        copy_row = row.copy
        mailbox = mailboxes_by_row_number.get(copy_row.mailbox) or mailboxes_by_row_number.get(
            copy_row.origin
        )
        if row.HasField("retained"):
            message_piece.retained.CopyFrom(row.retained)
        elif mailbox and not copy_row.is_released:
            saved_copy = message_piece.copies.add(
                mailbox=mailbox.name, is_shared=mailbox.is_shared, identifiers=copy_row.identifiers
            )
            saved_copy.qos = copy_row.qos
            saved_copy.retain = copy_row.retain
        yield None
    yield message_piece if message_piece.copies or message_piece.HasField("retained") else None


def _session_name(session: SessionRow) -> tuple[str, str, str]:
    return session.vhost, session.user, session.client_id


# Restoring.


def merge_hub_backups(pieces: Sequence[SavedPiece]) -> list[SavedPiece]:
    """Merge the backups of all hubs into one list, in which the sessions come before the messages.

    A client's guest session, which holds its shared subscriptions at the central hub, is merged into
    its main session. A main session whose guest session is missing keeps its `guest_key`.
    """
    session_pieces = [piece for piece in pieces if piece.HasField("session")]
    guest_pieces = {
        _session_name(session_piece.session): session_piece
        for session_piece in session_pieces
        if session_piece.session.guest_key and not session_piece.hub
    }
    session_pieces = [
        deepcopy(session_piece)
        for session_piece in session_pieces
        if session_piece.hub or not session_piece.session.guest_key
    ]
    for session_piece in session_pieces:
        guest_piece = guest_pieces.get(_session_name(session_piece.session))
        if guest_piece and guest_piece.session.guest_key == session_piece.session.guest_key:
            session_piece.subscriptions.extend(guest_piece.subscriptions)
            session_piece.session.guest_key = 0
    return [*session_pieces, *(piece for piece in pieces if not piece.HasField("session"))]


def divide_among_hubs(
    pieces: Sequence[SavedPiece], directory: HubDirectory
) -> dict[int, list[SavedPiece]]:
    """Divide a backup's MQTT sessions and messages among the hubs that must restore them.

    The central hub comes last in the result. Raises INVALID_REQUEST for invalid data.
    """
    pieces_by_hub: dict[int, list[SavedPiece]] = defaultdict(list)

    def hub_for(copy: SavedCopy) -> int:
        return CENTRAL_HUB if copy.is_shared else directory.home_hub_of(*copy.mailbox)

    for backup_piece in pieces:
        for checked_piece in (backup_piece, *backup_piece.backlog):
            _validate_backup_piece(checked_piece)
        if backup_piece.HasField("session"):
            home_hub = directory.home_hub_of(*_session_name(backup_piece.session))
            session = deepcopy(backup_piece.session)
            shared_subscriptions = [
                subscription
                for subscription in backup_piece.subscriptions
                if home_hub and subscription.group
            ]
            home_subscriptions = [
                subscription
                for subscription in backup_piece.subscriptions
                if not (home_hub and subscription.group)
            ]
            session.guest_key = RESTORED_GUEST_KEY if shared_subscriptions else 0
            pieces_by_hub[home_hub].append(
                SavedPiece(session=session, subscriptions=home_subscriptions)
            )
            if shared_subscriptions:
                session.expiry_s = NEVER_EXPIRES
                pieces_by_hub[CENTRAL_HUB].append(
                    SavedPiece(session=session, subscriptions=shared_subscriptions)
                )
            continue
        hubs = set(map(hub_for, backup_piece.copies))
        if backup_piece.HasField("retained"):
            hubs.add(CENTRAL_HUB)
        for hub in sorted(hubs):
            pieces_by_hub[hub].append(hub_piece := deepcopy(backup_piece))
            del hub_piece.copies[:]
            hub_piece.copies.extend(copy for copy in backup_piece.copies if hub_for(copy) == hub)
            if hub:
                hub_piece.ClearField("retained")
    return dict(sorted(pieces_by_hub.items(), reverse=True))


async def restore_backup_pieces(hub: Hub, pieces: Sequence[SavedPiece]) -> None:
    """Restore backed-up MQTT sessions and messages at a hub, and wait for the commit.

    Also wait until every node routes messages to the restored subscriptions.
    """
    for piece in pieces:  # An older node has not checked them.
        for checked_piece in (piece, *piece.backlog):
            _validate_backup_piece(checked_piece)
    await hub.spiller.apply_back_pressure()
    if refusal := await hub.run_in_round(_restore_all_pieces(hub.state, pieces), confirms=True):
        raise refusal
    routes = hub.state.subscriptions.routes
    users_by_missing_route = {
        (piece.session.vhost, subscription.pattern): piece.session.user
        for piece in pieces
        for subscription in piece.subscriptions
    }

    async def require_routes() -> None:
        for route, user in list(users_by_missing_route.items()):
            routes.require(route, user)
            del users_by_missing_route[route]

    await retrying(require_routes)


def _validate_backup_piece(backup_piece: SavedPiece) -> None:
    """Raise INVALID_REQUEST if a backed-up session or message is malformed.

    The hub would otherwise fail while restoring it, which would stop the node.
    """
    parse(Record, backup_piece.message.record)
    subscription_keys = {
        (pattern_of_filter(filter_of_pattern(subscription.pattern)), subscription.group)
        for subscription in backup_piece.subscriptions
    }
    if (
        sum(map(backup_piece.HasField, ("session", "message", "chunk"))) != 1
        or any(len(backlog_piece.copies) != 1 for backlog_piece in backup_piece.backlog)
        or len(subscription_keys) != len(backup_piece.subscriptions)
        or max(
            [
                backup_piece.retained.qos,
                *(subscription.qos for subscription in backup_piece.subscriptions),
            ]
        )
        > 2
        or any(len(copy.mailbox) != 3 or copy.qos not in (1, 2) for copy in backup_piece.copies)
        or max(backup_piece.number, backup_piece.message.expires_at_ms) >> 63
    ):
        raise StreamlogError(Reason.INVALID_REQUEST, "a saved MQTT session or message is invalid")


def _restore_all_pieces(
    state: HubState, pieces: Sequence[SavedPiece]
) -> HubWork[StreamlogError | None]:
    try:
        for backup_piece in pieces:
            yield from (_restore_session if backup_piece.HasField("session") else _restore_message)(
                state, backup_piece
            )
            yield
    except StreamlogError as refusal:
        return refusal
    return None


def _restore_session(state: HubState, session_piece: SavedPiece) -> HubWork[None]:
    saved_session = session_piece.session
    subscriptions = state.subscriptions
    vhost = saved_session.vhost
    user = saved_session.user

    def add(row: HubSession | SharedSubscription | HubSubscription) -> None:
        state.rows.save(row)
        state.register_row(row)

    if state.rows.hub or saved_session.guest_key:
        state.rows.mark_sessions_spread()
    elif state.rows.is_spread:
        raise leader_unavailable_error("the node has yet to hear that the sessions are spread")
    for subscription in session_piece.subscriptions:
        subscriptions.routes.to_declare.setdefault((vhost, subscription.pattern), user)
    if state.find_session(saved_session):
        return
    if not (
        state.session_limit.may_take(user)
        and subscriptions.shares.may_take(user, len(session_piece.subscriptions))
    ):
        error_message = (
            f"the cluster has no room for the saved MQTT session {saved_session.client_id!r}"
        )
        raise StreamlogError(Reason.HUB_FULL, error_message)
    session = HubSession(
        vhost,
        user,
        restored_to=1,
        client_id=saved_session.client_id,
        guest_key=saved_session.guest_key,
    )
    session.roles = tuple(saved_session.roles)
    session.expiry_s = saved_session.expiry_s
    session.left_at_ms = state.rows.now_ms
    add(session)
    for subscription in session_piece.subscriptions:
        if (
            subscription.group
            and (vhost, subscription.pattern, subscription.group) not in subscriptions.shared
        ):
            add(
                SharedSubscription(
                    vhost,
                    user,
                    restored_to=1,
                    name=subscription.group,
                    pattern=subscription.pattern,
                )
            )
        options = (
            subscription.qos,
            subscription.no_local,
            subscription.retain_as_published,
            subscription.identifier,
        )
        add(HubSubscription(session, subscription.pattern, subscription.group, *options))
        yield


def _restore_message(state: HubState, message_piece: SavedPiece) -> HubWork[None]:
    message = HubMessage(message_piece.message.record, message_piece.message.expires_at_ms)
    saved_retained = message_piece.retained
    if 0 < message.expires_at_ms <= state.rows.now_ms:
        return
    if (
        message_piece.HasField("retained")
        and state.retained.get(saved_retained.vhost, saved_retained.key) is None
    ):
        state.retained.put(
            HubRetainedMessage(
                saved_retained.vhost,
                saved_retained.key,
                saved_retained.user,
                message,
                saved_retained.qos,
            )
        )
    for saved_copy in message_piece.copies:
        if (
            mailbox := _find_mailbox(state, saved_copy)
        ) and 0 < mailbox.restored_to <= message_piece.number:
            copies = [
                _restored_copy(
                    mailbox,
                    HubMessage(backlog_piece.message.record, backlog_piece.message.expires_at_ms),
                    backlog_piece.copies[0],
                )
                for backlog_piece in message_piece.backlog
            ]
            copies = (
                copies
                if message_piece.HasField("chunk")
                else [_restored_copy(mailbox, message, saved_copy)]
            )
            state.mailboxes.check_room(copies[:1], may_drop=False)
            mailbox.restored_to = message_piece.number + 1
            state.rows.save(mailbox)
            for copy in copies:
                yield from state.mailboxes.store_and_send(copy)
                yield
        yield


def _restored_copy(
    mailbox: HubSession | SharedSubscription, message: HubMessage, saved_copy: SavedCopy
) -> MailboxCopy:
    return MailboxCopy(
        mailbox, message, saved_copy.qos, saved_copy.retain, tuple(saved_copy.identifiers)
    )


def _find_mailbox(state: HubState, saved_copy: SavedCopy) -> HubSession | SharedSubscription | None:
    mailbox: HubSession | SharedSubscription | None
    if saved_copy.is_shared:
        mailbox = state.subscriptions.shared.get(tuple(saved_copy.mailbox))
    else:
        vhost, user, client_id = saved_copy.mailbox
        mailbox = state.by_vhost.get(vhost, {}).get((user, client_id))
    return mailbox
