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

from streamlog.messaging.hub.rows import (
    HubRows,
    HubSession,
    HubSubscription,
    HubWork,
    Mailbox,
    MailboxChunk,
    MailboxCopy,
    SharedSubscription,
)
from streamlog.messaging.hub.send_queues import NodeSendQueues
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.shares import SharedLimit, available_to_user

MEMORY_BYTES_MAX: Final = 128 << 20
"""The memory of all mailboxes together, in which a message for many mailboxes counts once."""
CONNECTED_RESERVE_BYTES: Final = 64 << 20
"""Memory beyond MEMORY_BYTES_MAX, for connected subscribers that hold less than IN_FLIGHT_BYTES_MAX."""
IN_FLIGHT_MAX: Final = 1_000
IN_FLIGHT_BYTES_MAX: Final = 2 << 20
PACKET_ID_MAX: Final = 65_535
GUEST_PACKET_IDS: Final = range(60_001, PACKET_ID_MAX + 1)
"""The packet ids of a guest's deliveries. Its session at another hub uses the lower ones."""


class MailboxServices(Protocol):
    """The services that a node provides to a hub's mailboxes."""

    def may_receive(self, subscription: HubSubscription) -> bool:
        """Return whether a subscription's user may still read its pattern."""

    def on_messages_dropped(self, mailbox: Mailbox, count: int) -> None:
        """Count and log the messages that were dropped for a session or a shared subscription."""

    def count_messages(self, outcome: str, messages: int) -> None:
        """Add to the node's counter of the messages that had this outcome."""


class HubMailboxes:
    """The waiting and in-flight messages of all sessions and shared subscriptions of one hub."""

    def __init__(self, rows: HubRows, send_queues: NodeSendQueues, node: MailboxServices) -> None:
        self._rows = rows
        self._send_queues = send_queues
        self._services = node
        self._may_receive = node.may_receive
        self.memory = SharedLimit(MEMORY_BYTES_MAX)
        self._packet_ids = range(1, GUEST_PACKET_IDS.start if rows.hub else PACKET_ID_MAX + 1)
        self.limit_bytes, self.refuses_when_full = 1 << 62, True
        """The limit of one mailbox, and whether a full one refuses messages instead of dropping."""
        self.non_empty: dict[Mailbox, None] = {}
        self.chunks: SortedList[tuple[int, int]] = SortedList()
        """The first offset and the number of each chunk."""
        self.disk_bytes = 0
        self.chunks_to_read: dict[MailboxChunk, None] = {}
        """The chunks whose messages could be sent if they were in memory."""

    def is_nearly_full(self, mailbox: Mailbox) -> bool:
        """Return whether a subscriber's backlog has reached 80% of its size limit."""
        return 5 * mailbox.size_bytes >= 4 * self.limit_bytes

    def check_room(self, copies: Iterable[MailboxCopy], *, may_drop: bool = True) -> None:
        """Raise HUB_FULL if a subscriber's backlog has no room for its new delivery of a message.

        Nothing is checked if the operator has chosen that full backlogs drop messages, unless
        `may_drop` is False.
        """
        needed_bytes = 0
        for copy in copies if self.refuses_when_full or not may_drop else ():
            if copy.qos:
                needed_bytes += copy.size_bytes + (0 if needed_bytes else copy.message.size_bytes)
                if error_message := self._why_full(copy.mailbox, needed_bytes):
                    raise StreamlogError(Reason.HUB_FULL, error_message, retry_after_ms=1_000)

    def put(self, copy: MailboxCopy, *, is_checked: bool = False) -> HubWork[None]:
        """Give a message to one subscriber: send it at once with QoS 0, or else add it to the backlog.

        The message is dropped if the backlog is full. With `is_checked`, it has passed `check_room`,
        and is kept in any case, unless the operator has chosen that full backlogs drop messages.
        """
        mailbox = copy.mailbox
        message = copy.message
        if not copy.qos:
            if isinstance(mailbox, HubSession):
                self._send_qos0(mailbox, copy)
            elif isinstance(mailbox, SharedSubscription) and (
                member := self._next_group_member(mailbox, _is_connected)
            ):
                self._send_qos0(member.session, _delivery_for_group_member(member, copy))
        elif (is_checked and self.refuses_when_full) or not self._why_full(
            mailbox, copy.size_bytes + (0 if message.copy_count else message.size_bytes)
        ):
            yield from self.store_and_send(copy)
        else:
            self.count_dropped(mailbox, 1)
        yield

    def store_and_send(self, copy: MailboxCopy) -> HubWork[None]:
        """Add a QoS 1 or 2 delivery to its subscriber's backlog, ignoring the backlog's size limits.

        Then send the subscriber as many waiting messages as it has room for.
        """
        self._save_and_register(copy)
        yield from self.send_waiting(copy.mailbox)

    def count_dropped(self, mailbox: Mailbox, count: int) -> None:
        """Count messages that a subscriber will never get."""
        mailbox.dropped += count
        if not (isinstance(mailbox, HubSession) and mailbox.will):
            # A row with a will may be too large to save for each dropped message.
            self._rows.save(mailbox)
        self._services.on_messages_dropped(mailbox, count)

    def _why_full(self, mailbox: Mailbox, needed_bytes: int) -> str:
        """Return why a mailbox cannot take this many more bytes, or "" if it can."""
        memory = self.memory
        if mailbox.size_bytes >= self.limit_bytes:
            return (
                f"a subscriber's backlog has reached its limit of {self.limit_bytes:,} bytes"
                " (mqtt.backlog.max.bytes); `streamlog mqtt session list --full` names it"
            )
        if needed_bytes <= available_to_user(
            memory.limit, memory.used, memory.held_by(mailbox.user)
        ):
            return ""
        is_away = isinstance(mailbox, HubSession) and not mailbox.member
        is_current = not is_away and mailbox.size_bytes < IN_FLIGHT_BYTES_MAX
        if is_current and memory.used + needed_bytes <= memory.limit + CONNECTED_RESERVE_BYTES:
            return ""
        return f"the messages of all subscribers have filled their {memory.limit:,} bytes of memory"

    def _save_and_register(self, copy: MailboxCopy) -> None:
        self._rows.save(copy)
        self.register_row(copy)

    def register_row(self, row: MailboxCopy | MailboxChunk) -> None:
        """Add a stored delivery, or a chunk of on-disk deliveries, to its subscriber's backlog.

        The row's memory is counted against the subscriber's user. The row goes to the end of the
        backlog, unless `delete` has kept a position for its number.
        """
        mailbox = row.mailbox
        mailbox.waiting[row.number] = row
        self.non_empty[mailbox] = None
        if isinstance(row, MailboxChunk):
            self.chunks.add((row.first_offset, row.number))
            self._add_chunk_to_totals(row)
            self._rows.set_timer(row, row.expires_at_ms)
            return
        message = row.message
        mailbox.count, mailbox.size_bytes = (
            mailbox.count + 1,
            mailbox.size_bytes + len(message.record),
        )
        if not message.copy_count:
            message.charged_user = mailbox.user
        self.memory.take(
            mailbox.user, row.size_bytes + (0 if message.copy_count else message.size_bytes)
        )
        message.copy_count += 1
        if row.packet_id and isinstance(mailbox, HubSession):
            mailbox.by_packet_id[row.packet_id] = row
        elif message.expires_at_ms:
            self._rows.set_timer(row, message.expires_at_ms)

    def delete(self, row: MailboxCopy | MailboxChunk, *, keeps_place: bool = False) -> None:
        """Delete a waiting or in-flight delivery, or a chunk of on-disk deliveries, from its backlog.

        With `keeps_place`, the row's position in the backlog is kept, and the caller must register
        another row with the same number.
        """
        mailbox = row.mailbox
        if not keeps_place:
            mailbox.waiting.pop(row.number, None)
        if isinstance(row, MailboxChunk):
            self.chunks.remove((row.first_offset, row.number))
            self.chunks_to_read.pop(row, None)
            self._remove_chunk_from_totals(row)
        else:
            self._unregister_delivery(row)
        if not mailbox.count:
            del self.non_empty[mailbox]
        self._rows.delete(row)

    def _unregister_delivery(self, copy: MailboxCopy) -> None:
        mailbox = copy.mailbox
        message = copy.message
        mailbox.count, mailbox.size_bytes = (
            mailbox.count - 1,
            mailbox.size_bytes - len(message.record),
        )
        self.memory.release(mailbox.user, copy.size_bytes)
        message.copy_count -= 1
        if not message.copy_count:
            self.memory.release(message.charged_user, message.size_bytes)
        if copy.packet_id and isinstance(mailbox, HubSession):
            del mailbox.by_packet_id[copy.packet_id]
            if copy in mailbox.in_flight:
                del mailbox.in_flight[copy]
                mailbox.in_flight_bytes -= message.size_bytes

    def _add_chunk_to_totals(self, chunk: MailboxChunk) -> None:
        chunk.mailbox.count += chunk.count
        chunk.mailbox.size_bytes += chunk.size_bytes
        self.memory.take(chunk.mailbox.user, chunk.memory_bytes)
        self.disk_bytes += chunk.disk_bytes

    def _remove_chunk_from_totals(self, chunk: MailboxChunk) -> None:
        chunk.mailbox.count -= chunk.count
        chunk.mailbox.size_bytes -= chunk.size_bytes
        self.memory.release(chunk.mailbox.user, chunk.memory_bytes)
        self.disk_bytes -= chunk.disk_bytes

    def expire(self, row: MailboxCopy | MailboxChunk) -> None:
        """Delete a delivery or an on-disk chunk of deliveries, and count its messages as expired.

        This is also used when the session or the shared subscription ends.
        """
        self._services.count_messages("expired", row.count if isinstance(row, MailboxChunk) else 1)
        self.delete(row)

    def discard_all(self, mailbox: Mailbox) -> HubWork[None]:
        """Delete all messages of a session or a shared subscription that is ending.

        A message that the session got from a shared subscription goes back to that subscription. The
        exception is a QoS 2 message that the client may have received, which counts as dropped by the
        subscription.
        """
        for row in list(mailbox.waiting.values()):
            group = self._rows.by_number.get(row.origin) if isinstance(row, MailboxCopy) else None
            if isinstance(row, MailboxCopy) and isinstance(group, SharedSubscription):
                if row.qos == 1 or row.is_undelivered:
                    yield from self.store_and_send(
                        MailboxCopy(group, row.message, row.qos, row.retain)
                    )
                elif not row.is_released:
                    self.count_dropped(group, 1)
                self.delete(row)
            else:
                self.expire(row)
            yield

    def mark_undelivered(self, session: HubSession, last_copy: int) -> None:
        """Record that a session's in-flight deliveries above number `last_copy` missed the client.

        The client's node had not passed them to the connection when that closed.
        """
        for copy, is_repeated in session.in_flight.items():
            copy.is_undelivered = copy.number > last_copy and not is_repeated

    def requeue_in_flight(self, session: HubSession) -> None:
        """Move a session's unacknowledged deliveries to the front of its backlog, to be sent again."""
        for copy in reversed(session.in_flight):
            session.waiting[copy.number] = copy
            session.waiting.move_to_end(copy.number, last=False)
        session.in_flight = {}
        session.in_flight_bytes = 0

    # Sending.

    def send_waiting(self, mailbox: Mailbox) -> HubWork[None]:
        """Send a session or a shared subscription its waiting messages, up to the in-flight limits."""
        if isinstance(mailbox, SharedSubscription):
            if len(mailbox.waiting) == 1 or mailbox.all_busy_at_ms != self._rows.now_ms:
                while mailbox.waiting and (
                    member := self._next_group_member(mailbox, _is_idle_with_room)
                ):
                    if (copy := self._first_waiting_delivery(mailbox)) is None:
                        break
                    self._assign_to_group_member(copy, member)
                    yield
                mailbox.all_busy_at_ms = self._rows.now_ms
            return
        assert isinstance(mailbox, HubSession)
        while _has_in_flight_room(mailbox):
            if mailbox.waiting and (copy := self._first_waiting_delivery(mailbox)):
                self._send_delivery(mailbox, copy)
            elif mailbox.waiting or not (
                mailbox.shared_subscriptions and self._take_from_shared_subscription(mailbox)
            ):
                return
            yield

    def _first_waiting_delivery(self, mailbox: Mailbox) -> MailboxCopy | None:
        """Return the first waiting delivery of a backlog.

        If that delivery is on disk, ask for it to be read, and return None.
        """
        if isinstance(first_row := next(iter(mailbox.waiting.values())), MailboxCopy):
            return first_row
        self.chunks_to_read[first_row] = None
        return None

    def _take_from_shared_subscription(self, session: HubSession) -> bool:
        for group, member in session.shared_subscriptions.items():
            if (
                group.waiting
                and self._may_receive(member)
                and (copy := self._first_waiting_delivery(group))
            ):
                # The session's shared subscriptions take turns.
                session.shared_subscriptions[group] = session.shared_subscriptions.pop(group)
                self._assign_to_group_member(copy, member)
                return True
        return False

    def _next_group_member(
        self, group: SharedSubscription, suits: Callable[[HubSession], bool]
    ) -> HubSubscription | None:
        for _ in range(len(group.members)):
            group.members.move_to_end(member := next(iter(group.members)))
            if suits(member.session) and self._may_receive(member):
                return member
        return None

    def _assign_to_group_member(self, group_copy: MailboxCopy, member: HubSubscription) -> None:
        copy = _delivery_for_group_member(member, group_copy)
        if copy.qos:
            self._save_and_register(copy)
            self._send_delivery(member.session, copy)
        else:
            self._send_qos0(member.session, copy)
        self.delete(group_copy)

    def _send_delivery(self, session: HubSession, copy: MailboxCopy) -> None:
        """Queue a QoS 1 or 2 delivery for the client's node, after giving it a packet id if needed."""
        is_repeated = bool(copy.packet_id) and not copy.is_undelivered
        copy.is_undelivered = False
        if not copy.packet_id:
            if 0 < copy.message.expires_at_ms < self._rows.now_ms:
                self.expire(copy)
                return
            # Starting at 1 again would often reuse an id that the client has just seen.
            last_packet_id = (
                copy.number if session.last_packet_id is None else session.last_packet_id
            )
            packet_ids = (
                GUEST_PACKET_IDS if session.guest_key and not self._rows.hub else self._packet_ids
            )
            copy.packet_id = packet_ids[(last_packet_id + 1 - packet_ids.start) % len(packet_ids)]
            while copy.packet_id in session.by_packet_id:
                copy.packet_id = packet_ids[
                    (copy.packet_id + 1 - packet_ids.start) % len(packet_ids)
                ]
            session.by_packet_id[copy.packet_id], session.last_packet_id = copy, copy.packet_id
            self._rows.set_timer(copy, 0)  # A delivery that has begun does not expire.
            self._rows.save(copy)
        del session.waiting[copy.number]
        session.in_flight[copy] = is_repeated
        session.in_flight_bytes += copy.message.size_bytes
        self._send_queues[session.member].add(
            None if copy.is_released else copy.message,
            connection=session.connection,
            copy=copy.number,
            qos=copy.qos,
            packet_id=copy.packet_id,
            retain=copy.retain,
            is_repeated=is_repeated,
            identifiers=copy.identifiers,
        )

    def _send_qos0(self, session: HubSession, copy: MailboxCopy) -> None:
        if not session.member:
            return
        if (send_queue := self._send_queues[session.member]).has_room:
            connection = session.connection
            send_queue.add(
                copy.message,
                connection=connection,
                retain=copy.retain,
                identifiers=copy.identifiers,
            )
        else:
            self._services.count_messages("skipped", 1)


def _delivery_for_group_member(member: HubSubscription, copy: MailboxCopy) -> MailboxCopy:
    qos = min(copy.qos, member.qos)
    retain = copy.retain and member.retain_as_published
    return MailboxCopy(
        member.session, copy.message, qos, retain, member.identifiers, copy.mailbox.number
    )


def _is_connected(session: HubSession) -> bool:
    return bool(session.member)


def _has_in_flight_room(session: HubSession) -> bool:
    is_below = len(session.in_flight) < min(session.receive_max, IN_FLIGHT_MAX)
    return bool(session.member) and is_below and session.in_flight_bytes < IN_FLIGHT_BYTES_MAX


def _is_idle_with_room(session: HubSession) -> bool:
    return not session.waiting and _has_in_flight_room(session)
