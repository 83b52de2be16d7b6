"""Holds the QoS 1 and 2 messages of sessions and shared subscriptions, and paces their delivery.

A *copy* is one message in one mailbox. In a mailbox that falls behind, chunks on disk replace some
copies (see `chunks`).

Invariant: a connection gets its copies in the order of their numbers. Its node relies on that to
recognize the copies that a new leader sends again.
Invariant: a copy keeps its packet id until it is deleted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, Protocol

from sortedcontainers import SortedList

from streamlog.messaging.hub.audiences import Audiences
from streamlog.messaging.hub.rows import (
    Chunk,
    Copy,
    Group,
    Mailbox,
    Rows,
    Session,
    Subscription,
    Work,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.shares import Shares, room

MEMORY_BYTES_MAX: Final = 128 << 20
"""The memory of all mailboxes together, in which a message for many mailboxes counts once."""
CURRENT_BYTES_MAX: Final = 64 << 20
"""Memory beyond MEMORY_BYTES_MAX, for connected subscribers that hold less than IN_FLIGHT_BYTES_MAX."""
IN_FLIGHT_MAX: Final = 1_000
IN_FLIGHT_BYTES_MAX: Final = 2 << 20
PACKET_IDS: Final = 65_535
GUEST_IDS: Final = range(60_001, PACKET_IDS + 1)
"""The packet ids of a guest's deliveries. Its session at another hub uses the lower ones."""


class Surroundings(Protocol):
    """The services that a node provides to a hub's mailboxes."""

    def may_take(self, subscription: Subscription) -> bool:
        """Return whether a subscription's user may still read its pattern."""

    def dropped(self, mailbox: Mailbox, count: int) -> None:
        """Count and log messages that a mailbox has lost."""

    def count(self, outcome: str, messages: int) -> None:
        """Add to the node's counter of the messages that had this outcome."""


class Mailboxes:
    """The waiting and in-flight messages of all sessions and shared subscriptions of one hub."""

    def __init__(self, rows: Rows, audiences: Audiences, node: Surroundings) -> None:
        self._rows, self._audiences, self._node = rows, audiences, node
        self._is_allowed, self.memory = node.may_take, Shares(MEMORY_BYTES_MAX)
        self._packet_ids = range(1, GUEST_IDS.start if rows.hub else PACKET_IDS + 1)
        self.limit_bytes, self.refuses = 1 << 62, True
        """The limit of one mailbox, and whether a full one refuses messages instead of dropping."""
        self.with_messages: dict[Mailbox, None] = {}
        self.chunks: SortedList[tuple[int, int]] = SortedList()
        """The first offset and the number of each chunk."""
        self.disk_bytes = 0
        self.wanted: dict[Chunk, None] = {}
        """The chunks whose messages could be sent if they were in memory."""

    def is_nearly_full(self, mailbox: Mailbox) -> bool:
        """Return whether a mailbox has reached four fifths of its limit."""
        return 5 * mailbox.size_bytes >= 4 * self.limit_bytes

    def check_room(self, copies: Iterable[Copy], *, may_drop: bool = True) -> None:
        """Raise HUB_FULL if a full mailbox would have to refuse one of a message's new copies."""
        needed = 0
        for copy in copies if self.refuses or not may_drop else ():
            if copy.qos:
                needed += copy.size_bytes + (0 if needed else copy.message.size_bytes)
                if why := self._why_full(copy.mailbox, needed):
                    raise StreamlogError(Reason.HUB_FULL, why, retry_after_ms=1_000)

    def put(self, copy: Copy, *, is_checked: bool = False) -> Work[None]:
        """Deliver a new copy: send it at once with QoS 0, or else store it if the limits allow that.

        A copy that has passed `check_room` is kept in any case, unless full mailboxes drop.
        """
        mailbox, message = copy.mailbox, copy.message
        if not copy.qos:
            if isinstance(mailbox, Session):
                self._send_once(mailbox, copy)
            elif isinstance(mailbox, Group) and (
                member := self._next_member(mailbox, _is_connected)
            ):
                self._send_once(member.session, _for_member(member, copy))
        elif (is_checked and self.refuses) or not self._why_full(
            mailbox, copy.size_bytes + (0 if message.copies else message.size_bytes)
        ):
            yield from self.keep(copy)
        else:
            self.note_dropped(mailbox, 1)
        yield

    def keep(self, copy: Copy) -> Work[None]:
        """Store a new copy with QoS 1 or 2 regardless of the limits, and send it if there is room."""
        self._keep(copy)
        yield from self.serve(copy.mailbox)

    def note_dropped(self, mailbox: Mailbox, count: int) -> None:
        """Count messages that a subscriber will never get."""
        mailbox.dropped += count
        if not (isinstance(mailbox, Session) and mailbox.will):
            # A row with a will may be too large to save for each dropped message.
            self._rows.save(mailbox)
        self._node.dropped(mailbox, count)

    def _why_full(self, mailbox: Mailbox, needed_bytes: int) -> str:
        """Return why a mailbox cannot take this many more bytes, or "" if it can."""
        memory = self.memory
        if mailbox.size_bytes >= self.limit_bytes:
            return (
                f"a subscriber's backlog has reached its limit of {self.limit_bytes:,} bytes"
                " (mqtt.backlog.max.bytes); `streamlog mqtt session list --full` names it"
            )
        if needed_bytes <= room(memory.limit, memory.used, memory.held(mailbox.user)):
            return ""
        is_away = isinstance(mailbox, Session) and not mailbox.member
        is_current = not is_away and mailbox.size_bytes < IN_FLIGHT_BYTES_MAX
        if is_current and memory.used + needed_bytes <= memory.limit + CURRENT_BYTES_MAX:
            return ""
        return f"the messages of all subscribers have filled their {memory.limit:,} bytes of memory"

    def _keep(self, copy: Copy) -> None:
        self._rows.save(copy)
        self.index(copy)

    def index(self, row: Copy | Chunk) -> None:
        """Add a saved copy or chunk to its mailbox, and charge its memory.

        It goes to the end, unless the mailbox has kept a position for its number.
        """
        mailbox = row.mailbox
        mailbox.waiting[row.number], self.with_messages[mailbox] = row, None
        if isinstance(row, Chunk):
            self.chunks.add((row.first_offset, row.number))
            self._add_chunk_to_totals(row)
            self._rows.remind(row, row.expires_at_ms)
            return
        message = row.message
        mailbox.count, mailbox.size_bytes = (
            mailbox.count + 1,
            mailbox.size_bytes + len(message.record),
        )
        if not message.copies:
            message.payer = mailbox.user
        self.memory.take(
            mailbox.user, row.size_bytes + (0 if message.copies else message.size_bytes)
        )
        message.copies += 1
        if row.packet_id and isinstance(mailbox, Session):
            mailbox.by_packet_id[row.packet_id] = row
        elif message.expires_at_ms:
            self._rows.remind(row, message.expires_at_ms)

    def delete(self, row: Copy | Chunk, *, keeps_place: bool = False) -> None:
        """Delete a waiting or in-flight row.

        With `keeps_place`, its position in the mailbox is kept, and the caller must register a row
        with the same number.
        """
        mailbox = row.mailbox
        if not keeps_place:
            mailbox.waiting.pop(row.number, None)
        if isinstance(row, Chunk):
            self.chunks.remove((row.first_offset, row.number))
            self.wanted.pop(row, None)
            self._remove_chunk_from_totals(row)
        else:
            self._forget(row)
        if not mailbox.count:
            del self.with_messages[mailbox]
        self._rows.delete(row)

    def _forget(self, copy: Copy) -> None:
        mailbox, message = copy.mailbox, copy.message
        mailbox.count, mailbox.size_bytes = (
            mailbox.count - 1,
            mailbox.size_bytes - len(message.record),
        )
        self.memory.give(mailbox.user, copy.size_bytes)
        message.copies -= 1
        if not message.copies:
            self.memory.give(message.payer, message.size_bytes)
        if copy.packet_id and isinstance(mailbox, Session):
            del mailbox.by_packet_id[copy.packet_id]
            if copy in mailbox.sent:
                del mailbox.sent[copy]
                mailbox.sent_bytes -= message.size_bytes

    def _add_chunk_to_totals(self, chunk: Chunk) -> None:
        chunk.mailbox.count += chunk.count
        chunk.mailbox.size_bytes += chunk.size_bytes
        self.memory.take(chunk.mailbox.user, chunk.memory_bytes)
        self.disk_bytes += chunk.disk_bytes

    def _remove_chunk_from_totals(self, chunk: Chunk) -> None:
        chunk.mailbox.count -= chunk.count
        chunk.mailbox.size_bytes -= chunk.size_bytes
        self.memory.give(chunk.mailbox.user, chunk.memory_bytes)
        self.disk_bytes -= chunk.disk_bytes

    def expire(self, row: Copy | Chunk) -> None:
        """Delete a row whose messages have expired, or whose mailbox ends, and count them."""
        self._node.count("expired", row.count if isinstance(row, Chunk) else 1)
        self.delete(row)

    def empty(self, mailbox: Mailbox) -> Work[None]:
        """Delete the messages of a mailbox that ends. Messages from a shared subscription return to it.

        A QoS 2 message that the client may have received does not return, and counts as dropped
        there.
        """
        for row in list(mailbox.waiting.values()):
            group = self._rows.all.get(row.origin) if isinstance(row, Copy) else None
            if isinstance(row, Copy) and isinstance(group, Group):
                if row.qos == 1 or row.is_unseen:
                    yield from self.keep(Copy(group, row.message, row.qos, row.retain))
                elif not row.is_released:
                    self.note_dropped(group, 1)
                self.delete(row)
            else:
                self.expire(row)
            yield

    def note_unseen(self, session: Session, last_copy: int) -> None:
        """Mark the in-flight copies after `last_copy` as never sent to the client by its node."""
        for copy, is_repeated in session.sent.items():
            copy.is_unseen = copy.number > last_copy and not is_repeated

    def take_back(self, session: Session) -> None:
        """Move a session's in-flight copies to the front of its waiting ones."""
        for copy in reversed(session.sent):
            session.waiting[copy.number] = copy
            session.waiting.move_to_end(copy.number, last=False)
        session.sent, session.sent_bytes = {}, 0

    # Sending.

    def serve(self, mailbox: Mailbox) -> Work[None]:
        """Send the waiting copies for which a session, or a shared subscription's members, have room."""
        if isinstance(mailbox, Group):
            if len(mailbox.waiting) == 1 or mailbox.busy_at_ms != self._rows.now_ms:
                while mailbox.waiting and (member := self._next_member(mailbox, _is_free)):
                    if (copy := self._first(mailbox)) is None:
                        break
                    self._assign(copy, member)
                    yield
                mailbox.busy_at_ms = self._rows.now_ms
            return
        assert isinstance(mailbox, Session)
        while _has_room(mailbox):
            if mailbox.waiting and (copy := self._first(mailbox)):
                self._send(mailbox, copy)
            elif mailbox.waiting or not (mailbox.groups and self._take_from_a_group(mailbox)):
                return
            yield

    def _first(self, mailbox: Mailbox) -> Copy | None:
        """Return a mailbox's first waiting copy. If it is on disk, request its chunk and return None."""
        if isinstance(first := next(iter(mailbox.waiting.values())), Copy):
            return first
        self.wanted[first] = None
        return None

    def _take_from_a_group(self, session: Session) -> bool:
        for group, member in session.groups.items():
            if group.waiting and self._is_allowed(member) and (copy := self._first(group)):
                # The session's shared subscriptions take turns.
                session.groups[group] = session.groups.pop(group)
                self._assign(copy, member)
                return True
        return False

    def _next_member(self, group: Group, suits: Callable[[Session], bool]) -> Subscription | None:
        for _ in range(len(group.members)):
            group.members.move_to_end(member := next(iter(group.members)))
            if suits(member.session) and self._is_allowed(member):
                return member
        return None

    def _assign(self, first: Copy, member: Subscription) -> None:
        copy = _for_member(member, first)
        if copy.qos:
            self._keep(copy)
            self._send(member.session, copy)
        else:
            self._send_once(member.session, copy)
        self.delete(first)

    def _send(self, session: Session, copy: Copy) -> None:
        """Give a copy a packet id if it has none, and queue its delivery for the session's node."""
        is_repeated, copy.is_unseen = bool(copy.packet_id) and not copy.is_unseen, False
        if not copy.packet_id:
            if 0 < copy.message.expires_at_ms < self._rows.now_ms:
                self.expire(copy)
                return
            # Starting at 1 again would often reuse an id that the client has just seen.
            last = copy.number if session.last_packet_id is None else session.last_packet_id
            ids = GUEST_IDS if session.guest_key and not self._rows.hub else self._packet_ids
            copy.packet_id = ids[(last + 1 - ids.start) % len(ids)]
            while copy.packet_id in session.by_packet_id:
                copy.packet_id = ids[(copy.packet_id + 1 - ids.start) % len(ids)]
            session.by_packet_id[copy.packet_id], session.last_packet_id = copy, copy.packet_id
            self._rows.remind(copy, 0)  # A delivery that has begun does not expire.
            self._rows.save(copy)
        del session.waiting[copy.number]
        session.sent[copy] = is_repeated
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
            self._node.count("skipped", 1)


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
