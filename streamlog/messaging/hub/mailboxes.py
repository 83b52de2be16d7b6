"""Holds the QoS 1 and 2 messages of sessions and shared subscriptions, and paces their delivery.

A *copy* is one message in one mailbox. In a mailbox that falls behind, chunks on disk replace some
copies (see `chunks`).

Invariant: a connection gets its copies in the order of their numbers. Its node relies on that to
recognize the copies that a new leader sends again.
Invariant: a copy keeps its packet id until it is deleted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final, Protocol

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
"""The extra memory, beyond MEMORY_BYTES_MAX, that is reserved for subscribers that are keeping up.

Those are the connected subscribers whose backlog is smaller than IN_FLIGHT_BYTES_MAX.
"""
IN_FLIGHT_MAX: Final = 1_000
IN_FLIGHT_BYTES_MAX: Final = 2 << 20
PACKET_ID_MAX: Final = 65_535
GUEST_PACKET_IDS: Final = range(60_001, PACKET_ID_MAX + 1)
"""The MQTT packet ids that the central hub uses for a client whose main session is at another hub.

The central hub sends such a client the messages of its shared subscriptions. The other hub uses the
lower ids, so that the two never collide.
"""


class MailboxServices(Protocol):
    """The services that a node provides to a hub's mailboxes."""

    def may_receive(self, subscription: HubSubscription) -> bool:
        """Return whether a subscription's user may still read its pattern."""

    def on_messages_dropped(self, mailbox: Mailbox, count: int) -> None:
        """Count and log the messages that were dropped for a session or a shared subscription."""

    def count_messages(self, outcome: str, message_count: int) -> None:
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
        """The size limit of one subscriber's backlog, and whether a full backlog refuses new messages.

        If it does not refuse them, it drops them.
        """
        self.non_empty_mailboxes: dict[Mailbox, None] = {}
        self.chunks: SortedList[tuple[int, int]] = SortedList()
        """The lowest offset in `__mailboxes` and the row number of each on-disk chunk, sorted by offset."""
        self.disk_bytes = 0
        self.chunks_to_read: dict[MailboxChunk, None] = {}
        """The on-disk chunks of deliveries that must be read back, because their subscribers can take them.
        """

    def is_nearly_full(self, mailbox: Mailbox) -> bool:
        """Return whether a subscriber's backlog has reached 80% of its size limit."""
        return 5 * mailbox.size_bytes >= 4 * self.limit_bytes

    def check_room(self, deliveries: Iterable[MailboxCopy], *, may_drop: bool = True) -> None:
        """Raise HUB_FULL if a subscriber's backlog has no room for its new delivery of a message.

        Nothing is checked if the operator has chosen that full backlogs drop messages, unless
        `may_drop` is False.
        """
        needed_bytes = 0
        for delivery in deliveries if self.refuses_when_full or not may_drop else ():
            if delivery.qos:
                needed_bytes += delivery.size_bytes + (
                    0 if needed_bytes else delivery.message.size_bytes
                )
                if error_message := self._why_full(delivery.mailbox, needed_bytes):
                    raise StreamlogError(Reason.HUB_FULL, error_message, retry_after_ms=1_000)

    def put(self, copy: MailboxCopy, *, is_checked: bool = False) -> HubWork[None]:
        """Give a message to one subscriber: send it at once with QoS 0, or else add it to the backlog.

        The message is dropped if the backlog is full. With `is_checked`, it has passed `check_room`,
        and is kept in any case, unless the operator has chosen that full backlogs drop messages.
        """
        mailbox = copy.mailbox
        message = copy.message
        if not copy.qos:
            self.send_unstored(copy)
        elif (is_checked and self.refuses_when_full) or not self._why_full(
            mailbox, copy.size_bytes + (0 if message.copy_count else message.size_bytes)
        ):
            yield from self.store_and_send(copy)
        else:
            self.count_dropped(mailbox, 1)

    def send_unstored(self, copy: MailboxCopy) -> None:
        """Send a delivery with QoS 0 to its session or to a member of its shared subscription, if connected."""
        if isinstance(mailbox := copy.mailbox, HubSession):
            self._send_qos0(mailbox, copy)
        elif isinstance(mailbox, SharedSubscription) and (
            group_member := self._next_group_member(mailbox, _is_connected)
        ):
            self._send_qos0(group_member.session, _delivery_for_group_member(group_member, copy))

    def store_and_send(self, delivery: MailboxCopy) -> HubWork[None]:
        """Add a QoS 1 or 2 delivery to its subscriber's backlog, ignoring the backlog's size limits.

        Then send the subscriber as many waiting messages as it has room for.
        """
        self._save_and_register(delivery)
        yield from self.send_waiting(delivery.mailbox)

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
        is_offline = isinstance(mailbox, HubSession) and not mailbox.member
        is_keeping_up = not is_offline and mailbox.size_bytes < IN_FLIGHT_BYTES_MAX
        if is_keeping_up and memory.used + needed_bytes <= memory.limit + CONNECTED_RESERVE_BYTES:
            return ""
        return f"the messages of all subscribers have filled their {memory.limit:,} bytes of memory"

    def _save_and_register(self, delivery: MailboxCopy) -> None:
        self._rows.save(delivery)
        self.register_row(delivery)

    def register_row(self, row: MailboxCopy | MailboxChunk) -> None:
        """Add a stored delivery, or a chunk of on-disk deliveries, to its subscriber's backlog.

        The row's memory is counted against the subscriber's user. The row goes to the end of the
        backlog, unless `delete` has kept a position for its number.
        """
        mailbox = row.mailbox
        mailbox.waiting[row.number] = row
        self.non_empty_mailboxes[mailbox] = None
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
            del self.non_empty_mailboxes[mailbox]
        self._rows.delete(row)

    def _unregister_delivery(self, delivery: MailboxCopy) -> None:
        mailbox = delivery.mailbox
        message = delivery.message
        mailbox.count, mailbox.size_bytes = (
            mailbox.count - 1,
            mailbox.size_bytes - len(message.record),
        )
        self.memory.release(mailbox.user, delivery.size_bytes)
        message.copy_count -= 1
        if not message.copy_count:
            self.memory.release(message.charged_user, message.size_bytes)
        if delivery.packet_id and isinstance(mailbox, HubSession):
            del mailbox.by_packet_id[delivery.packet_id]
            if delivery in mailbox.in_flight:
                del mailbox.in_flight[delivery]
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
            shared_subscription = (
                self._rows.by_number.get(row.origin) if isinstance(row, MailboxCopy) else None
            )
            if isinstance(row, MailboxCopy) and isinstance(shared_subscription, SharedSubscription):
                if row.qos == 1 or row.is_undelivered:
                    yield from self.store_and_send(
                        MailboxCopy(shared_subscription, row.message, row.qos, row.retain)
                    )
                elif not row.is_released:
                    self.count_dropped(shared_subscription, 1)
                self.delete(row)
            else:
                self.expire(row)
            yield

    def mark_undelivered(self, session: HubSession, last_delivery_number: int) -> None:
        """Mark a session's in-flight deliveries with numbers above `last_delivery_number` as never having been sent.

        The client's node had not yet passed them to the connection when the connection closed.
        """
        for delivery, is_repeated in session.in_flight.items():
            delivery.is_undelivered = delivery.number > last_delivery_number and not is_repeated

    def requeue_in_flight(self, session: HubSession) -> None:
        """Move a session's unacknowledged deliveries to the front of its backlog, to be sent again."""
        for delivery in reversed(session.in_flight):
            session.waiting[delivery.number] = delivery
            session.waiting.move_to_end(delivery.number, last=False)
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
                    if (delivery := self._first_waiting_delivery(mailbox)) is None:
                        break
                    self._assign_to_group_member(delivery, member)
                    yield
                mailbox.all_busy_at_ms = self._rows.now_ms
            return
        assert isinstance(mailbox, HubSession)
        while (mailbox.waiting or mailbox.shared_subscriptions) and _has_in_flight_room(mailbox):
            if mailbox.waiting and (delivery := self._first_waiting_delivery(mailbox)):
                self._send_delivery(mailbox, delivery)
            elif mailbox.waiting or not (
                mailbox.shared_subscriptions and self._take_from_shared_subscription(mailbox)
            ):
                return
            if mailbox.waiting or mailbox.shared_subscriptions:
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
        for shared_subscription, member in session.shared_subscriptions.items():
            if (
                shared_subscription.waiting
                and self._may_receive(member)
                and (delivery := self._first_waiting_delivery(shared_subscription))
            ):
                # The session's shared subscriptions take turns.
                session.shared_subscriptions[shared_subscription] = (
                    session.shared_subscriptions.pop(shared_subscription)
                )
                self._assign_to_group_member(delivery, member)
                return True
        return False

    def _next_group_member(
        self, group: SharedSubscription, is_eligible: Callable[[HubSession], bool]
    ) -> HubSubscription | None:
        for _ in range(len(group.members)):
            group.members.move_to_end(member := next(iter(group.members)))
            if is_eligible(member.session) and self._may_receive(member):
                return member
        return None

    def _assign_to_group_member(self, group_delivery: MailboxCopy, member: HubSubscription) -> None:
        member_delivery = _delivery_for_group_member(member, group_delivery)
        if member_delivery.qos:
            self._save_and_register(member_delivery)
            self._send_delivery(member.session, member_delivery)
        else:
            self._send_qos0(member.session, member_delivery)
        self.delete(group_delivery)

    def _send_delivery(self, session: HubSession, delivery: MailboxCopy) -> None:
        """Queue a QoS 1 or 2 delivery for the client's node, after giving it a packet id if needed."""
        is_repeated = bool(delivery.packet_id) and not delivery.is_undelivered
        delivery.is_undelivered = False
        if not delivery.packet_id:
            if 0 < delivery.message.expires_at_ms < self._rows.now_ms:
                self.expire(delivery)
                return
            # Starting at 1 again would often reuse an id that the client has just seen.
            last_packet_id = (
                delivery.number if session.last_packet_id is None else session.last_packet_id
            )
            packet_ids = (
                GUEST_PACKET_IDS if session.guest_key and not self._rows.hub else self._packet_ids
            )
            delivery.packet_id = packet_ids[
                (last_packet_id + 1 - packet_ids.start) % len(packet_ids)
            ]
            while delivery.packet_id in session.by_packet_id:
                delivery.packet_id = packet_ids[
                    (delivery.packet_id + 1 - packet_ids.start) % len(packet_ids)
                ]
            session.by_packet_id[delivery.packet_id], session.last_packet_id = (
                delivery,
                delivery.packet_id,
            )
            self._rows.set_timer(delivery, 0)  # A delivery that has begun does not expire.
            self._rows.save(delivery)
        del session.waiting[delivery.number]
        session.in_flight[delivery] = is_repeated
        session.in_flight_bytes += delivery.message.size_bytes
        session.last_notification = self._send_queues[session.member].add(
            None if delivery.is_released else delivery.message,
            connection=session.connection,
            copy=delivery.number,
            qos=delivery.qos,
            packet_id=delivery.packet_id,
            is_repeated=is_repeated,
            **_unusual_options(delivery),
        )

    def _send_qos0(self, session: HubSession, delivery: MailboxCopy) -> None:
        if not session.member:
            return
        if (send_queue := self._send_queues[session.member]).has_room:
            connection = session.connection
            session.last_notification = send_queue.add(
                delivery.message,
                connection=connection,
                **_unusual_options(delivery),
            )
        else:
            self._services.count_messages("skipped", 1)


def _unusual_options(delivery: MailboxCopy) -> dict[str, Any]:
    """Return the fields of a `Notice` that most deliveries lack. Setting an empty field takes time too."""
    if delivery.retain or delivery.identifiers:
        return {"retain": delivery.retain, "identifiers": delivery.identifiers}
    return {}


def _delivery_for_group_member(member: HubSubscription, group_delivery: MailboxCopy) -> MailboxCopy:
    qos = min(group_delivery.qos, member.qos)
    retain = group_delivery.retain and member.retain_as_published
    return MailboxCopy(
        member.session,
        group_delivery.message,
        qos,
        retain,
        member.identifiers,
        group_delivery.mailbox.number,
    )


def _is_connected(session: HubSession) -> bool:
    return bool(session.member)


def _has_in_flight_room(session: HubSession) -> bool:
    is_below_count_limit = len(session.in_flight) < min(session.receive_max, IN_FLIGHT_MAX)
    return (
        bool(session.member)
        and is_below_count_limit
        and session.in_flight_bytes < IN_FLIGHT_BYTES_MAX
    )


def _is_idle_with_room(session: HubSession) -> bool:
    return not session.waiting and _has_in_flight_room(session)
