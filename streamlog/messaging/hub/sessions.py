"""Holds the MQTT sessions of a hub, and handles their connections, wills and expiry.

Invariant: a session has at most one connection.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from sortedcontainers import SortedDict

from streamlog.messaging.hub.audiences import Audience, Audiences
from streamlog.messaging.hub.chunks import Chunks
from streamlog.messaging.hub.commits import Commits
from streamlog.messaging.hub.directory import CENTRAL
from streamlog.messaging.hub.forwards import Forwards
from streamlog.messaging.hub.mailboxes import PACKET_IDS
from streamlog.messaging.hub.rows import (
    ROW_BYTES,
    Chunk,
    Commit,
    Copy,
    Forward,
    Group,
    Receipt,
    Retained,
    Row,
    Rows,
    Sender,
    Session,
    Subscription,
    Work,
)
from streamlog.messaging.hub.subscriptions import Subscriptions, Surroundings
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.v1.rows_pb2 import SessionRow
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.shares import Shares
from streamlog.partitions.leader_calls import unavailable
from streamlog.serving.error_mapping import to_proto

SESSIONS_MAX: Final = 100_000
WILL_BYTES: Final = 2 * ROW_BYTES
"""A session counts as one more against SESSIONS_MAX for each time this many bytes of its will."""
FORMER_MS: Final = 3_600_000
"""How long a removed node's last batch is remembered, so that repeating it has no effect."""
FAREWELL_MS: Final = 1_000
"""How long a takeover waits for the former connection to close, if that has a will.

Its node may have a DISCONNECT that cancels the will.
"""
NEVER: Final = 0xFFFF_FFFF
"""The expiry interval of a session that does not expire."""


class Sessions:
    """The whole in-memory state of one hub: sessions, subscriptions, mailboxes and forwards."""

    def __init__(self, rows: Rows, node: Surroundings) -> None:
        self.rows, self.audiences, self.shares = rows, Audiences(), Shares(SESSIONS_MAX)
        self.subscriptions, self.node = Subscriptions(rows, self.audiences, node), node
        self.mailboxes, self.retained = self.subscriptions.mailboxes, self.subscriptions.retained
        self.chunks = Chunks(rows, self.mailboxes)
        self.forwards = Forwards(rows, self.audiences, self.subscriptions, node)
        self.commits = Commits(rows, self.forwards, self.subscriptions, node)
        self.by_vhost: dict[str, SortedDict[tuple[str, str], Session]] = {}
        """The sessions of each virtual host, by their user and client id."""
        self.guests: dict[Session, None] = {}
        """The guest sessions, which hold the shared subscriptions of sessions at other hubs."""
        self.has_promised = False
        """Whether the round must commit, even without changes, to prove that this hub still leads.

        It need not if it has only passed on QoS 0 messages, which a deposed hub may do.
        """
        for each in rows.all.values():
            self.index(each)

    def index(self, row: Row) -> None:
        """Add a saved row to the in-memory indexes. The rows that it refers to must come first."""
        match row:
            case Copy() | Chunk():
                self.mailboxes.index(row)
            case Subscription() | Group():
                self.subscriptions.index(row)
            case Retained():
                self.retained.index(row)
            case Receipt() | Forward():
                self.forwards.index(row)
            case Commit():
                self.commits.index(row)
            case Sender():
                self.audiences[row.member].sender = row
            case Session():
                if row.vhost not in self.by_vhost:
                    self.by_vhost[row.vhost] = SortedDict()
                self.by_vhost[row.vhost][row.user, row.client_id] = row
                self.shares.take(row.user, 1 + len(row.will) // WILL_BYTES)
                if row.guest_key and self.rows.hub == CENTRAL:
                    self.guests[row] = None
                if row.member:
                    self.audiences[row.member].sessions[row.connection] = row
                else:
                    self.rows.remind(row, _next_event_ms(row))

    @property
    def count(self) -> int:
        """The number of sessions, not counting guests."""
        return sum(map(len, self.by_vhost.values())) - len(self.guests)

    def named(self, name: SessionRow) -> Session | None:
        """Return the session with this virtual host, user and client id."""
        found: Session | None = self.by_vhost.get(name.vhost, {}).get((name.user, name.client_id))
        return found

    def connect(
        self, audience: Audience, connection: int, told: pb.Connect
    ) -> Work[dict[str, Any]]:
        """Give a connection its session, and return the fields of the Result. Raises StreamlogError."""
        terms, rows, session = told.session, self.rows, self.named(told.session)
        if told.is_spread:
            rows.spread()
        is_closed = rows.is_spread and rows.hub == CENTRAL and not terms.guest_key
        if is_closed and (session is None or session.guest_key):
            return {"is_elsewhere": True, "existed": bool(self.count)}
        why = f"another connection has taken over the client id {terms.client_id!r}"
        taken_over = StreamlogError(Reason.SESSION_TAKEN_OVER, why)
        asked_ms = rows.now_ms - told.waited_ms
        if session and (
            terms.ticket < session.ticket
            if terms.guest_key
            else connection < session.connection
            if session.member == audience.sender.member
            else asked_ms < session.connected_at_ms <= rows.now_ms
        ):
            raise taken_over  # The client gave up on this attempt, and has connected again.
        growth = len(terms.will) // WILL_BYTES - (
            len(session.will) // WILL_BYTES if session else -1
        )
        if growth > 0 and not self.shares.fits(terms.user, growth):
            why = f"the session's partition has reached its limit of {self.shares.limit:,} client sessions"
            raise StreamlogError(Reason.HUB_FULL, why + self.shares.explain(terms.user))
        if (
            session
            and session.member
            and session.will
            and told.may_wait
            and told.waited_ms < FAREWELL_MS
        ):
            self._close_connection(session, taken_over)
            return {"is_early": True}
        if session:
            is_over = told.clean_start or terms.guest_key not in (0, session.guest_key)
            yield from (self.end if is_over else self.disconnect)(session, taken_over)
        is_resumed = session is not None and session.number in rows.all
        if is_closed and not is_resumed:
            return {"is_elsewhere": True, "existed": bool(self.count)}
        if session is None or not is_resumed:
            rows.save(session := Session(terms.vhost, terms.user, client_id=terms.client_id))
            session.last_packet_id, session.guest_key = 0, terms.guest_key
            self.index(session)
        session.member, session.connection = audience.sender.member, connection
        session.connected_at_ms, session.roles = asked_ms, tuple(terms.roles)
        session.expiry_s, session.receive_max = terms.expiry_s, terms.receive_max
        session.will_delay_s, audience.sessions[connection] = terms.will_delay_s, session
        self.set_will(session, terms.will)
        session.ticket = terms.ticket
        rows.remind(session, 0)
        yield from self.mailboxes.serve(session)
        return {"existed": is_resumed, "guest_key": session.guest_key, "number": rows.next_ticket()}

    def set_will(self, session: Session, will: bytes) -> None:
        """Replace a session's will, and save the session."""
        self.shares.take(session.user, len(will) // WILL_BYTES - len(session.will) // WILL_BYTES)
        session.will = will
        self.rows.save(session)

    def send_again(self, audience: Audience) -> Work[None]:
        """Repeat the deliveries in flight, because their node may have missed some."""
        audience.drop_copies()
        for session in audience.sessions.values():
            self.mailboxes.take_back(session)
            yield from self.mailboxes.serve(session)
            yield

    # Disconnection, expiry and deletion.

    def disconnect(self, session: Session, why: StreamlogError | None) -> Work[None]:
        """End a session's connection, if any. Publish its will and expire it if those are due."""
        self._detach(session, why)
        away_ms = max(0, self.rows.now_ms - session.left_at_ms)
        if away_ms >= 1_000 * session.expiry_s:
            yield from self.end(session, why)
            return
        if away_ms >= 1_000 * session.will_delay_s:
            yield from self._publish_will(session)
        self.rows.remind(session, _next_event_ms(session))
        yield

    def end(self, session: Session, why: StreamlogError | None) -> Work[None]:
        """Delete a session with all that it holds, and publish its will."""
        self._detach(session, why)
        for subscription in list(session.subscriptions.values()):
            yield from self.subscriptions.delete(subscription)
        yield from self.mailboxes.empty(session)
        for receipt in list(session.receipts.values()):
            self.forwards.release(receipt)
            yield
        yield from self._publish_will(session)
        del self.by_vhost[session.vhost][session.user, session.client_id]
        if not self.by_vhost[session.vhost]:
            del self.by_vhost[session.vhost]
        self.shares.give(session.user)
        self.guests.pop(session, None)
        self.rows.delete(session)
        yield

    def _detach(self, session: Session, why: StreamlogError | None) -> None:
        if not session.member:
            return
        del self.audiences[session.member].sessions[session.connection]
        if why:
            self._close_connection(session, why)
        for receipt in list(session.receipts.values()):
            receipt.token = 0
            if receipt.packet_id > PACKET_IDS:
                self.forwards.release(receipt)
        self.subscriptions.routes.review(self.subscriptions.watches.end(session), self.rows.now_ms)
        session.member, session.connection, session.left_at_ms = 0, 0, self.rows.now_ms
        self.mailboxes.take_back(session)
        self.rows.save(session)

    def _close_connection(self, session: Session, why: StreamlogError) -> None:
        self.audiences[session.member].add(None, connection=session.connection, error=to_proto(why))

    def _publish_will(self, session: Session) -> Work[None]:
        if will := session.will:
            self.set_will(session, b"")
            yield from self.forwards.publish(session, will, None)

    def expire(self, row: Row) -> Work[None]:
        """Handle a row whose timer is due, such as a will, an expired session or an expired message."""
        match row:
            case Session():
                yield from self.disconnect(row, None)
            case Copy() | Chunk():
                self.mailboxes.expire(row)
                if isinstance(row, Chunk):  # The chunk may have blocked the copies behind it.
                    yield from self.mailboxes.serve(row.mailbox)
            case Retained():
                self.retained.delete(row)
            case Sender() if self.audiences.former.pop(row.member, None):
                self.rows.delete(row)
            case Receipt() | Commit() if row.forwards or (isinstance(row, Commit) and row.staged):
                self.rows.remind(row, self.rows.now_ms + 1_000)
            case Receipt():
                self.forwards.release(row)
            case Commit():
                self.commits.release(row)
        yield

    def remove_member(self, member: int, is_full: Callable[[], bool]) -> Work[None]:
        """Disconnect the sessions of a node that has left the catalog, until the round is full."""
        lost = unavailable("this node was cut off from the cluster")
        for session in list(self.audiences[member].sessions.values()):
            if is_full():
                return
            yield from self.disconnect(session, lost)
        if (sender := self.audiences.pop(member).sender).number:
            self.audiences.former[member] = sender
            self.rows.remind(sender, self.rows.now_ms + FORMER_MS)

    def remove_user(self, user: str) -> Work[None]:
        """Delete the sessions of a deleted user, without publishing their wills."""
        why = StreamlogError(Reason.PERMISSION_DENIED, "the session's user has been deleted")
        for sessions in list(self.by_vhost.values()):
            for key in list(sessions.irange((user, ""), (f"{user}\0", ""), (True, False))):
                self.set_will(sessions[key], b"")
                yield from self.end(sessions[key], why)

    def remove_vhost(self, vhost: str) -> Work[None]:
        """Delete the sessions and the retained messages of a deleted virtual host."""
        deleted = StreamlogError(Reason.UNKNOWN_VIRTUAL_HOST, f"vhost {vhost!r} was deleted")
        self.subscriptions.routes.forget(vhost)
        for session in list(self.by_vhost.get(vhost, {}).values()):
            self.set_will(session, b"")
            yield from self.end(session, deleted)
        for retained in list(filter(None, self.retained.matching(vhost, "#"))):
            self.retained.delete(retained)
            yield


def _next_event_ms(session: Session) -> int:
    """Return when a disconnected session's will or expiry is due, whichever is first, or 0 for never."""
    after_s = min(session.expiry_s, session.will_delay_s if session.will else NEVER)
    return 0 if after_s == NEVER else session.left_at_ms + 1_000 * after_s
