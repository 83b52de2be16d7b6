"""Saves persistent sessions and retained messages for a backup, and adds them to running hubs.

Packet ids and wills are not saved. Clients have moved on since the backup, so an old packet id would
make a new message look like a repetition.

A backup merges each guest session with its main session, and a restore divides them again. So a
backup does not depend on the number of hubs.

Invariant: a restore changes no session, shared subscription or retained message that clients have
created.
Invariant: restoring a piece again has no effect, because each mailbox remembers its last message.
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
"""The most copies in one piece of a backup. A message with more is saved in several pieces."""
RESTORED_GUEST_KEY: Final = 1 << 62
"""The guest key of restored sessions. No hub issues it."""


class _SavedMailbox(NamedTuple):
    """The name by which a backup refers to an MQTT session or a shared subscription."""

    name: tuple[str, str, str]
    is_shared: bool


_Mailboxes = dict[int, _SavedMailbox]


# Saving.


def backup_pieces(stored: CatalogState) -> Iterator[SavedPiece | None]:
    """Yield a hub's persistent sessions and their messages, and its retained messages, for a backup.

    None is yielded after each small step of work, so that the caller can let the event loop run.
    """
    roots: dict[str | None, dict[int, bytes]] = defaultdict(dict)
    children: dict[int, list[bytes]] = defaultdict(list)
    for bucket in stored.rows:
        for number, data in bucket.items():
            row = Row.FromString(data)
            if parent := row.subscription.session or row.copy.message or row.retained.message:
                children[parent].append(data)
            else:
                roots[row.WhichOneof("kind")][number] = data
            yield None
    mailboxes: _Mailboxes = {}
    hub = max(
        [Row.FromString(each).spread.hub for each in roots["spread"].values()], default=CENTRAL_HUB
    )
    for number, data in roots["group"].items():
        group = Row.FromString(data).group
        mailboxes[number] = _SavedMailbox((group.vhost, group.pattern, group.name), is_shared=True)
        yield None
    for number, data in roots["session"].items():
        if (session := Row.FromString(data).session).expiry_s:
            if hub or not session.guest_key:
                mailboxes[number] = _SavedMailbox(_session_name(session), is_shared=False)
            kept = ("vhost", "user", "client_id", "roles", "expiry_s", "guest_key")
            yield SavedPiece(
                hub=hub,
                session={name: getattr(session, name) for name in kept},
                subscriptions=[Row.FromString(each).subscription for each in children[number]],
            )
        yield None
    for number in sorted([*roots["message"], *roots["chunk"]]):
        if number in roots["chunk"]:
            chunk = Row.FromString(roots["chunk"][number]).chunk
            if to := mailboxes.get(chunk.mailbox):
                copy = SavedCopy(mailbox=to.name, is_shared=to.is_shared, qos=1)
                yield SavedPiece(chunk=chunk, number=number, copies=[copy], hub=hub)
            continue
        piece = SavedPiece(message=Row.FromString(roots["message"][number]).message, number=number)
        yield from _backup_pieces_of_message(piece, children[number], mailboxes)


def _backup_pieces_of_message(
    piece: SavedPiece, holders: list[bytes], mailboxes: _Mailboxes
) -> Iterator[SavedPiece | None]:
    for row in map(Row.FromString, holders):
        if len(piece.copies) == COPIES_PER_PIECE:
            yield piece
            piece = SavedPiece(message=piece.message, number=piece.number)
        # A message that a guest or a session without persistence has taken from a group returns there.
        copy = row.copy
        to = mailboxes.get(copy.mailbox) or mailboxes.get(copy.origin)
        if row.HasField("retained"):
            piece.retained.CopyFrom(row.retained)
        elif to and not copy.is_released:
            saved = piece.copies.add(
                mailbox=to.name, is_shared=to.is_shared, identifiers=copy.identifiers
            )
            saved.qos = copy.qos
            saved.retain = copy.retain
        yield None
    yield piece if piece.copies or piece.HasField("retained") else None


def _session_name(session: SessionRow) -> tuple[str, str, str]:
    return session.vhost, session.user, session.client_id


# Restoring.


def merge_hub_backups(pieces: Sequence[SavedPiece]) -> list[SavedPiece]:
    """Merge the backups of all hubs into one list, in which the sessions come before the messages.

    A client's guest session, which holds its shared subscriptions at the central hub, is merged into
    its main session. A main session whose guest session is missing keeps its `guest_key`.
    """
    sessions = [each for each in pieces if each.HasField("session")]
    guests = {_session_name(e.session): e for e in sessions if e.session.guest_key and not e.hub}
    sessions = [deepcopy(each) for each in sessions if each.hub or not each.session.guest_key]
    for each in sessions:
        guest = guests.get(_session_name(each.session))
        if guest and guest.session.guest_key == each.session.guest_key:
            each.subscriptions.extend(guest.subscriptions)
            each.session.guest_key = 0
    return [*sessions, *(each for each in pieces if not each.HasField("session"))]


def divide_among_hubs(
    pieces: Sequence[SavedPiece], directory: HubDirectory
) -> dict[int, list[SavedPiece]]:
    """Divide a backup's MQTT sessions and messages among the hubs that must restore them.

    The central hub comes last in the result. Raises INVALID_REQUEST for invalid data.
    """
    shares: dict[int, list[SavedPiece]] = defaultdict(list)

    def hub_for(copy: SavedCopy) -> int:
        return CENTRAL_HUB if copy.is_shared else directory.home_hub_of(*copy.mailbox)

    for piece in pieces:
        for part in (piece, *piece.backlog):
            _validate_backup_piece(part)
        if piece.HasField("session"):
            home = directory.home_hub_of(*_session_name(piece.session))
            session = deepcopy(piece.session)
            shared = [each for each in piece.subscriptions if home and each.group]
            own = [each for each in piece.subscriptions if not (home and each.group)]
            session.guest_key = RESTORED_GUEST_KEY if shared else 0
            shares[home].append(SavedPiece(session=session, subscriptions=own))
            if shared:
                session.expiry_s = NEVER_EXPIRES
                shares[CENTRAL_HUB].append(SavedPiece(session=session, subscriptions=shared))
            continue
        hubs = set(map(hub_for, piece.copies))
        if piece.HasField("retained"):
            hubs.add(CENTRAL_HUB)
        for hub in sorted(hubs):
            shares[hub].append(share := deepcopy(piece))
            del share.copies[:]
            share.copies.extend(each for each in piece.copies if hub_for(each) == hub)
            if hub:
                share.ClearField("retained")
    return dict(sorted(shares.items(), reverse=True))


async def restore_backup_pieces(hub: Hub, pieces: Sequence[SavedPiece]) -> None:
    """Restore backed-up MQTT sessions and messages at a hub, and wait for the commit.

    Also wait until every node routes messages to the restored subscriptions.
    """
    for each in pieces:  # An older node has not checked them.
        for part in (each, *each.backlog):
            _validate_backup_piece(part)
    await hub.spiller.apply_back_pressure()
    if refusal := await hub.run_in_round(_restore_all_pieces(hub.state, pieces), confirms=True):
        raise refusal
    routes = hub.state.subscriptions.routes
    missing = {
        (e.session.vhost, s.pattern): e.session.user for e in pieces for s in e.subscriptions
    }

    async def require_routes() -> None:
        for route, user in list(missing.items()):
            routes.require(route, user)
            del missing[route]

    await retrying(require_routes)


def _validate_backup_piece(piece: SavedPiece) -> None:
    """Raise INVALID_REQUEST if a backed-up session or message is malformed.

    The hub would otherwise fail while restoring it, which would stop the node.
    """
    parse(Record, piece.message.record)
    keys = {(pattern_of_filter(filter_of_pattern(e.pattern)), e.group) for e in piece.subscriptions}
    if (
        sum(map(piece.HasField, ("session", "message", "chunk"))) != 1
        or any(len(each.copies) != 1 for each in piece.backlog)
        or len(keys) != len(piece.subscriptions)
        or max([piece.retained.qos, *(each.qos for each in piece.subscriptions)]) > 2
        or any(len(each.mailbox) != 3 or each.qos not in (1, 2) for each in piece.copies)
        or max(piece.number, piece.message.expires_at_ms) >> 63
    ):
        raise StreamlogError(Reason.INVALID_REQUEST, "a saved MQTT session or message is invalid")


def _restore_all_pieces(
    state: HubState, pieces: Sequence[SavedPiece]
) -> HubWork[StreamlogError | None]:
    try:
        for each in pieces:
            yield from (_restore_session if each.HasField("session") else _restore_message)(
                state, each
            )
            yield
    except StreamlogError as refusal:
        return refusal
    return None


def _restore_session(state: HubState, piece: SavedPiece) -> HubWork[None]:
    saved = piece.session
    subscriptions = state.subscriptions
    vhost = saved.vhost
    user = saved.user

    def add(row: HubSession | SharedSubscription | HubSubscription) -> None:
        state.rows.save(row)
        state.register_row(row)

    if state.rows.hub or saved.guest_key:
        state.rows.mark_sessions_spread()
    elif state.rows.is_spread:
        raise leader_unavailable_error("the node has yet to hear that the sessions are spread")
    for each in piece.subscriptions:
        subscriptions.routes.to_declare.setdefault((vhost, each.pattern), user)
    if state.find_session(saved):
        return
    if not (
        state.session_shares.may_take(user)
        and subscriptions.shares.may_take(user, len(piece.subscriptions))
    ):
        why = f"the cluster has no room for the saved MQTT session {saved.client_id!r}"
        raise StreamlogError(Reason.HUB_FULL, why)
    session = HubSession(
        vhost, user, restored_to=1, client_id=saved.client_id, guest_key=saved.guest_key
    )
    session.roles = tuple(saved.roles)
    session.expiry_s = saved.expiry_s
    session.left_at_ms = state.rows.now_ms
    add(session)
    for each in piece.subscriptions:
        if each.group and (vhost, each.pattern, each.group) not in subscriptions.shared:
            add(
                SharedSubscription(
                    vhost, user, restored_to=1, name=each.group, pattern=each.pattern
                )
            )
        options = each.qos, each.no_local, each.retain_as_published, each.identifier
        add(HubSubscription(session, each.pattern, each.group, *options))
        yield


def _restore_message(state: HubState, piece: SavedPiece) -> HubWork[None]:
    message = HubMessage(piece.message.record, piece.message.expires_at_ms)
    saved = piece.retained
    if 0 < message.expires_at_ms <= state.rows.now_ms:
        return
    if piece.HasField("retained") and state.retained.get(saved.vhost, saved.key) is None:
        state.retained.put(
            HubRetainedMessage(saved.vhost, saved.key, saved.user, message, saved.qos)
        )
    for each in piece.copies:
        if (to := _find_mailbox(state, each)) and 0 < to.restored_to <= piece.number:
            copies = [
                _restored_copy(
                    to, HubMessage(e.message.record, e.message.expires_at_ms), e.copies[0]
                )
                for e in piece.backlog
            ]
            copies = copies if piece.HasField("chunk") else [_restored_copy(to, message, each)]
            state.mailboxes.check_room(copies[:1], may_drop=False)
            to.restored_to = piece.number + 1
            state.rows.save(to)
            for copy in copies:
                yield from state.mailboxes.store_and_send(copy)
                yield
        yield


def _restored_copy(
    to: HubSession | SharedSubscription, message: HubMessage, saved: SavedCopy
) -> MailboxCopy:
    return MailboxCopy(to, message, saved.qos, saved.retain, tuple(saved.identifiers))


def _find_mailbox(state: HubState, copy: SavedCopy) -> HubSession | SharedSubscription | None:
    found: HubSession | SharedSubscription | None
    if copy.is_shared:
        found = state.subscriptions.shared.get(tuple(copy.mailbox))
    else:
        vhost, user, client_id = copy.mailbox
        found = state.by_vhost.get(vhost, {}).get((user, client_id))
    return found
