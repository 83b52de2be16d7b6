"""Holds QoS 1 and 2 messages for sessions and groups, and sends them as fast as clients confirm them.

Invariant: a connection gets its copies in the order of their numbers. Its node relies on that to
recognize those that a new hub sends again.
Invariant: a copy keeps its packet id until it is deleted.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from streamlog.messaging.hub.audiences import Audiences
from streamlog.messaging.hub.rows import (
    Copy,
    Group,
    Mailbox,
    Rows,
    Session,
    Subscription,
    Work,
)
from streamlog.model.shares import Shares, room

MAILBOX_BYTES_MAX: Final = 32 << 20
NEARLY_FULL_BYTES: Final = MAILBOX_BYTES_MAX * 4 // 5
MAILBOXES_BYTES_MAX: Final = 128 << 20
"""The limit for all mailboxes together, in which a message for many mailboxes counts once."""
CURRENT_BYTES_MAX: Final = 64 << 20
"""This much more is kept for connected subscribers that hold less than IN_FLIGHT_BYTES_MAX."""
IN_FLIGHT_MAX: Final = 1_000
IN_FLIGHT_BYTES_MAX: Final = 2 << 20
PACKET_IDS: Final = 65_535


class Mailboxes:
    """The copies of all sessions and groups."""

    def __init__(
        self,
        rows: Rows,
        audiences: Audiences,
        is_allowed: Callable[[Subscription], bool],
        dropped: Callable[[Copy], None],
    ) -> None:
        self._rows, self._audiences = rows, audiences
        self._is_allowed, self._dropped = is_allowed, dropped
        self.memory = Shares(MAILBOXES_BYTES_MAX)
        self.nearly_full: set[Mailbox] = set()

    def put(self, copy: Copy) -> Work[None]:
        """Send a new copy, or else keep it if its QoS and the limits allow that."""
        mailbox = copy.mailbox
        if not copy.qos:
            if isinstance(mailbox, Session):
                self._send_once(mailbox, copy)
            elif isinstance(mailbox, Group) and (
                member := self._next_member(mailbox, _is_connected)
            ):
                self._send_once(member.session, _for_member(member, copy))
        elif self._fits(copy):
            self._keep(copy)
            yield from self.serve(mailbox)
        else:
            mailbox.dropped += 1
            if not (isinstance(mailbox, Session) and mailbox.will):  # Its row may be large.
                self._rows.save(mailbox)
            self._dropped(copy)
        yield

    def _fits(self, copy: Copy) -> bool:
        mailbox, message, memory = copy.mailbox, copy.message, self.memory
        if mailbox.size_bytes + message.size_bytes > MAILBOX_BYTES_MAX:
            return False
        needed = copy.size_bytes + (0 if message.copies else message.size_bytes)
        if needed <= room(memory.limit, memory.used, memory.held(mailbox.user)):
            return True
        is_away = isinstance(mailbox, Session) and not mailbox.member
        is_current = not is_away and mailbox.size_bytes < IN_FLIGHT_BYTES_MAX
        return is_current and memory.used + needed <= memory.limit + CURRENT_BYTES_MAX

    def _keep(self, copy: Copy) -> None:
        self._rows.save(copy)
        self.index(copy)

    def index(self, copy: Copy) -> None:
        """Put a saved copy at the end of its mailbox."""
        mailbox, message = copy.mailbox, copy.message
        mailbox.waiting[copy] = None
        mailbox.size_bytes += message.size_bytes
        if mailbox.size_bytes >= NEARLY_FULL_BYTES:
            self.nearly_full.add(mailbox)
        if not message.copies:
            message.payer = mailbox.user
        self.memory.take(
            mailbox.user, copy.size_bytes + (0 if message.copies else message.size_bytes)
        )
        message.copies += 1
        if copy.packet_id and isinstance(mailbox, Session):
            mailbox.by_packet_id[copy.packet_id] = copy
        elif message.expires_at_ms:
            self._rows.remind(copy, message.expires_at_ms)

    def delete(self, copy: Copy) -> None:
        """Delete a copy, whether it is waiting or in flight."""
        mailbox, message = copy.mailbox, copy.message
        mailbox.waiting.pop(copy, None)
        mailbox.size_bytes -= message.size_bytes
        if self.nearly_full and mailbox.size_bytes < NEARLY_FULL_BYTES:
            self.nearly_full.discard(mailbox)
        self.memory.give(mailbox.user, copy.size_bytes)
        message.copies -= 1
        if not message.copies:
            self.memory.give(message.payer, message.size_bytes)
        if copy.packet_id and isinstance(mailbox, Session):
            del mailbox.by_packet_id[copy.packet_id]
            if copy in mailbox.sent:
                del mailbox.sent[copy]
                mailbox.sent_bytes -= message.size_bytes
        self._rows.delete(copy)

    def empty(self, mailbox: Mailbox) -> Work[None]:
        """Delete the copies of a mailbox that ends. Those that it had from a group return there.

        A QoS 2 message does not return, because the client may have got it.
        """
        for copy in list(mailbox.waiting):
            if copy.qos == 1 and isinstance(group := self._rows.all.get(copy.origin), Group):
                self._keep(Copy(group, copy.message, copy.qos, copy.retain))
                yield from self.serve(group)
            self.delete(copy)
            yield

    def take_back(self, session: Session) -> None:
        """Make the copies in flight the first ones to be sent again."""
        for copy in reversed(session.sent):
            session.waiting[copy] = None
            session.waiting.move_to_end(copy, last=False)
        session.sent, session.sent_bytes = {}, 0

    # Sending.

    def serve(self, mailbox: Mailbox) -> Work[None]:
        """Send the waiting copies for which a session, or the members of a group, have room."""
        if isinstance(mailbox, Group):
            if len(mailbox.waiting) == 1 or mailbox.busy_at_ms != self._rows.now_ms:
                while mailbox.waiting and (member := self._next_member(mailbox, _is_free)):
                    self._assign(mailbox, member)
                    yield
                mailbox.busy_at_ms = self._rows.now_ms
            return
        assert isinstance(mailbox, Session)
        while _has_room(mailbox):
            if mailbox.waiting:
                self._send_next(mailbox)
            elif not (mailbox.groups and self._take_from_a_group(mailbox)):
                return
            yield

    def _take_from_a_group(self, session: Session) -> bool:
        for group, member in session.groups.items():
            if group.waiting and self._is_allowed(member):
                session.groups[group] = session.groups.pop(group)  # Its groups take turns.
                self._assign(group, member)
                return True
        return False

    def _next_member(self, group: Group, suits: Callable[[Session], bool]) -> Subscription | None:
        for _ in range(len(group.members)):
            group.members.move_to_end(member := next(iter(group.members)))
            if suits(member.session) and self._is_allowed(member):
                return member
        return None

    def _assign(self, group: Group, member: Subscription) -> None:
        copy = _for_member(member, first := next(iter(group.waiting)))
        if copy.qos:
            self._keep(copy)
            self._send_next(member.session)
        else:
            self._send_once(member.session, copy)
        self.delete(first)

    def _send_next(self, session: Session) -> None:
        copy = next(iter(session.waiting))
        if not (is_repeated := bool(copy.packet_id)):
            if 0 < copy.message.expires_at_ms < self._rows.now_ms:
                self.delete(copy)
                return
            # Starting at 1 again would often reuse an id that the client has just seen.
            last = copy.number if session.last_packet_id is None else session.last_packet_id
            copy.packet_id = last % PACKET_IDS + 1
            while copy.packet_id in session.by_packet_id:
                copy.packet_id = copy.packet_id % PACKET_IDS + 1
            session.by_packet_id[copy.packet_id], session.last_packet_id = copy, copy.packet_id
            self._rows.remind(copy, 0)  # A delivery that has begun does not expire.
            self._rows.save(copy)
        session.sent[copy] = session.waiting.pop(copy)
        session.sent_bytes += copy.message.size_bytes
        self._audiences[session.member].add(
            None if copy.is_released else copy.message,
            connection=session.connection,
            copy=copy.number,
            qos=copy.qos,
            packet_id=copy.packet_id,
            retain=copy.retain,
            is_repeated=is_repeated,
            identifiers=copy.identifiers,
        )

    def _send_once(self, session: Session, copy: Copy) -> None:
        if not session.member:
            return
        if (audience := self._audiences[session.member]).has_room:
            to = session.connection
            audience.add(
                copy.message, connection=to, retain=copy.retain, identifiers=copy.identifiers
            )
        else:
            self._dropped(copy)


def _for_member(member: Subscription, copy: Copy) -> Copy:
    qos, retain = min(copy.qos, member.qos), copy.retain and member.retain_as_published
    return Copy(member.session, copy.message, qos, retain, member.identifiers, copy.mailbox.number)


def _is_connected(session: Session) -> bool:
    return bool(session.member)


def _has_room(session: Session) -> bool:
    is_below = len(session.sent) < min(session.receive_max, IN_FLIGHT_MAX)
    return bool(session.member) and is_below and session.sent_bytes < IN_FLIGHT_BYTES_MAX


def _is_free(session: Session) -> bool:
    return not session.waiting and _has_room(session)
