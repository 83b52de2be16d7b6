"""Saves persistent sessions and retained messages for a backup, and adds them to a running hub.

Packet ids and wills are not saved. Clients have moved on since the backup, so an old packet id would
make a new message look like a repetition.

Invariant: a restore changes no session, group or retained message that clients have made.
Invariant: restoring a piece again has no effect, because each mailbox remembers its last message.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from streamlog.messaging.catalog.state import Stored
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.rows import Copy, Group, Message, Retained, Session, Subscription, Work
from streamlog.messaging.hub.sessions import Sessions
from streamlog.messaging.v1.rows_pb2 import Row
from streamlog.messaging.v1.saved_pb2 import SavedCopy, SavedPiece
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.mqtt_topics import filter_of_pattern, pattern_of_filter
from streamlog.serving.error_mapping import parse
from streamlog.v1.record_pb2 import Record

COPIES_PER_PIECE: Final = 10_000
"""A message with more copies is saved several times, so that each piece fits into a request."""

_Mailboxes = dict[int, tuple[tuple[str, str, str], bool]]


# Saving.


def saved_pieces(stored: Stored) -> Iterator[SavedPiece | None]:
    """Yield the pieces of a backup, and None for each small step between them."""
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
    for number, data in roots["group"].items():
        group = Row.FromString(data).group
        mailboxes[number] = (group.vhost, group.pattern, group.name), True
        yield None
    for number, data in roots["session"].items():
        if (session := Row.FromString(data).session).expiry_s:
            mailboxes[number] = (session.vhost, session.user, session.client_id), False
            kept = ("vhost", "user", "client_id", "roles", "expiry_s")
            yield SavedPiece(
                session={name: getattr(session, name) for name in kept},
                subscriptions=[Row.FromString(each).subscription for each in children[number]],
            )
        yield None
    for number in sorted([*roots["message"], *roots["chunk"]]):
        if number in roots["chunk"]:
            chunk = Row.FromString(roots["chunk"][number]).chunk
            if to := mailboxes.get(chunk.mailbox):
                copy = SavedCopy(mailbox=to[0], is_shared=to[1], qos=1)
                yield SavedPiece(chunk=chunk, number=number, copies=[copy])
            continue
        piece = SavedPiece(message=Row.FromString(roots["message"][number]).message, number=number)
        yield from _with_holders(piece, children[number], mailboxes)


def _with_holders(
    piece: SavedPiece, holders: list[bytes], mailboxes: _Mailboxes
) -> Iterator[SavedPiece | None]:
    for row in map(Row.FromString, holders):
        if len(piece.copies) == COPIES_PER_PIECE:
            yield piece
            piece = SavedPiece(message=piece.message, number=piece.number)
        # A message that a session without persistence has taken from a group returns there.
        copy = row.copy
        to = mailboxes.get(copy.mailbox) or mailboxes.get(copy.origin)
        if row.HasField("retained"):
            piece.retained.CopyFrom(row.retained)
        elif to and not copy.is_released:
            saved = piece.copies.add(mailbox=to[0], is_shared=to[1], identifiers=copy.identifiers)
            saved.qos, saved.retain = copy.qos, copy.retain
        yield None
    yield piece if piece.copies or piece.HasField("retained") else None


# Restoring.


async def restore_pieces(hub: Hub, pieces: Sequence[SavedPiece]) -> None:
    """Return once the pieces are committed, and every node routes to their subscriptions."""
    for each in pieces:
        for part in (each, *each.backlog):
            _check(part)
    await hub.spill.keep_up()
    if refusal := await hub.do(_restore(hub.state, pieces), confirms=True):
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


def _check(piece: SavedPiece) -> None:
    """Refuse a piece on which the hub's work would fail, because that would stop its node."""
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


def _restore(state: Sessions, pieces: Sequence[SavedPiece]) -> Work[StreamlogError | None]:
    try:
        for each in pieces:
            yield from (_add_session if each.HasField("session") else _add_message)(state, each)
            yield
    except StreamlogError as refusal:
        return refusal
    return None


def _add_session(state: Sessions, piece: SavedPiece) -> Work[None]:
    saved, subscriptions = piece.session, state.subscriptions
    vhost, user = saved.vhost, saved.user

    def add(row: Session | Group | Subscription) -> None:
        state.rows.save(row)
        state.index(row)

    for each in piece.subscriptions:
        subscriptions.routes.wanted.setdefault((vhost, each.pattern), user)
    if (user, saved.client_id) in state.by_vhost.get(vhost, ()):
        return
    if not (state.shares.fits(user) and subscriptions.shares.fits(user, len(piece.subscriptions))):
        why = f"the cluster has no room for the saved MQTT session {saved.client_id!r}"
        raise StreamlogError(Reason.HUB_FULL, why)
    session = Session(vhost, user, restored_to=1, client_id=saved.client_id)
    session.roles, session.expiry_s = tuple(saved.roles), saved.expiry_s
    session.left_at_ms = state.rows.now_ms
    add(session)
    for each in piece.subscriptions:
        if each.group and (vhost, each.pattern, each.group) not in subscriptions.groups:
            add(Group(vhost, user, restored_to=1, name=each.group, pattern=each.pattern))
        options = each.qos, each.no_local, each.retain_as_published, each.identifier
        add(Subscription(session, each.pattern, each.group, *options))
        yield


def _add_message(state: Sessions, piece: SavedPiece) -> Work[None]:
    message, saved = Message(piece.message.record, piece.message.expires_at_ms), piece.retained
    if 0 < message.expires_at_ms <= state.rows.now_ms:
        return
    if piece.HasField("retained") and state.retained.get(saved.vhost, saved.key) is None:
        state.retained.put(Retained(saved.vhost, saved.key, saved.user, message, saved.qos))
    for each in piece.copies:
        if (to := _mailbox(state, each)) and 0 < to.restored_to <= piece.number:
            copies = [
                _copy(to, Message(e.message.record, e.message.expires_at_ms), e.copies[0])
                for e in piece.backlog
            ]
            copies = copies if piece.HasField("chunk") else [_copy(to, message, each)]
            state.mailboxes.check_room(copies[:1], may_drop=False)
            to.restored_to = piece.number + 1
            state.rows.save(to)
            for copy in copies:
                yield from state.mailboxes.keep(copy)
                yield
        yield


def _copy(to: Session | Group, message: Message, saved: SavedCopy) -> Copy:
    return Copy(to, message, saved.qos, saved.retain, tuple(saved.identifiers))


def _mailbox(state: Sessions, copy: SavedCopy) -> Session | Group | None:
    key = tuple(copy.mailbox)
    groups, sessions = state.subscriptions.groups, state.by_vhost.get(key[0], {})
    found: Session | Group | None = groups.get(key) if copy.is_shared else sessions.get(key[1:])
    return found
