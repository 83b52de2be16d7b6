"""Defines the objects that an MQTT hub stores, called *rows*, and collects the changes to them.

A row is a session, a subscription, a message, a pending delivery or the like.
`proto/streamlog/messaging/v1/rows.proto` explains the stored fields. The other fields are derived
when a hub starts.

A row's number is higher than the numbers of the rows that it refers to. A number is used again only
by a chunk that replaces the row, and by the row itself when that chunk is read back from disk.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from sortedcontainers import SortedList

from streamlog.messaging.catalog.state import CatalogState
from streamlog.messaging.v1 import catalog_pb2, rows_pb2

ROW_OVERHEAD_BYTES: Final = 400
"""The memory that is charged for each object that a hub stores, in addition to any message in it."""

ResultT = TypeVar("ResultT")
HubWork = Generator[None, None, ResultT]
"""A generator that changes a hub's state, and yields after each small step for the event loop."""


@dataclass(slots=True, eq=False, kw_only=True)
class HubRow:
    """The base class of the objects that an MQTT hub stores in its log, such as sessions and messages.

    `number` identifies the row within its hub, and is 0 until the row is saved.
    """

    number: int = 0
    due_ms: int = 0
    """The wall-clock time at which this object's timer fires, as for its expiry, or 0 for never.

    `HubRows.take_due_row` then returns the object.
    """


@dataclass(slots=True, eq=False)
class HubMessage(HubRow):
    """A message that an MQTT hub stores once for all its subscribers.

    It is kept for as long as a delivery, a retained message or a pending forward refers to it.
    """

    record: bytes
    expires_at_ms: int = 0
    reference_count: int = 0
    copy_count: int = 0
    charged_user: str = ""
    """The user who is charged for the message's memory while it is in any mailbox."""
    offset: int = -1
    """The offset at which the message was last written to `__mailboxes`, or -1 if unknown."""
    is_counted_on_disk: bool = False
    """Whether the message's record in `__mailboxes` is already included in some chunk's `disk_bytes`.

    This keeps a message for several subscribers from being counted more than once.
    """
    central_position: int = 0
    """The central hub's logical clock (`HubRows.position`) when it handled this message, or 0 if unknown."""
    publisher: int = 0
    follows_refusal: bool = False

    @property
    def size_bytes(self) -> int:
        """The bytes that the message counts as against the hub's memory limits."""
        return len(self.record) + ROW_OVERHEAD_BYTES


@dataclass(slots=True, eq=False)
class Mailbox(HubRow):
    """The base class of a session and a shared subscription, which both hold undelivered messages."""

    vhost: str
    user: str
    dropped: int = 0
    restored_to: int = 0
    count: int = 0
    size_bytes: int = 0
    """The number and the size of its messages, whether they are in flight, waiting or on disk."""
    waiting: OrderedDict[int, MailboxCopy | MailboxChunk] = field(default_factory=OrderedDict)
    """The unsent deliveries and on-disk chunks of deliveries, by their row numbers, in delivery order."""


@dataclass(slots=True, eq=False)
class HubSession(Mailbox):
    """An MQTT session: one client's subscriptions, messages, will and current connection."""

    client_id: str = ""
    roles: tuple[str, ...] = ()
    member: int = 0
    connection: int = 0
    connected_at_ms: int = 0
    left_at_ms: int = 0
    expiry_s: int = 0
    receive_max: int = 0
    will: bytes = b""
    will_delay_s: int = 0
    guest_key: int = 0
    ticket: int = 0
    has_refusal: bool = False
    is_nearby: bool = False
    subscriptions: dict[tuple[str, str], HubSubscription] = field(default_factory=dict)
    shared_subscriptions: dict[SharedSubscription, HubSubscription] = field(default_factory=dict)
    qos2_receipts: dict[int, Qos2Receipt] = field(default_factory=dict)
    by_packet_id: dict[int, MailboxCopy] = field(default_factory=dict)
    in_flight: dict[MailboxCopy, bool] = field(default_factory=dict)
    """The unacknowledged deliveries on the current connection, each with whether it is a redelivery."""
    in_flight_bytes: int = 0
    last_packet_id: int | None = None
    """The last packet id that was assigned. It is None after a failover or a restore."""
    last_notification: int = 0
    """The number of the last delivery that was queued for the connection, in its node's `NodeSendQueue`."""

    @property
    def connection_id(self) -> int:
        """A number that tells the current connection from those of all nodes."""
        return self.member ^ self.connection


@dataclass(slots=True, eq=False)
class SharedSubscription(Mailbox):
    """An MQTT shared subscription, whose members take turns to get its messages."""

    name: str = ""
    pattern: str = ""
    members: OrderedDict[HubSubscription, None] = field(default_factory=OrderedDict)
    all_busy_at_ms: int = 0
    """The wall-clock time at which the hub last found that no member could take another message.

    The hub then skips further searches during the same commit. A member that gets room takes the
    waiting messages itself.
    """


@dataclass(slots=True, eq=False)
class HubSubscription(HubRow):
    """A session's subscription to the routing keys that match a pattern."""

    session: HubSession
    pattern: str
    group: str
    qos: int
    no_local: bool
    retain_as_published: bool
    identifier: int
    retained_position: int = 0
    """The central hub's logical clock (`HubRows.position`) when the retained messages were fetched.

    Messages that the central hub handled up to then are not delivered to this subscription again.
    """

    @property
    def identifiers(self) -> tuple[int, ...]:
        """The subscription identifier of MQTT 5 as a tuple, which is empty if there is none."""
        return (self.identifier,) if self.identifier else ()


@dataclass(slots=True, eq=False)
class MailboxCopy(HubRow):
    """The pending delivery of one message to one MQTT session or shared subscription.

    A delivery with QoS 0 is never stored.
    """

    mailbox: Mailbox
    message: HubMessage
    qos: int
    retain: bool
    identifiers: tuple[int, ...] = ()
    origin: int = 0
    packet_id: int = 0
    is_released: bool = False
    is_undelivered: bool = False
    """Whether the delivery is known never to have reached the client, although it has a packet id."""

    @property
    def size_bytes(self) -> int:
        """The bytes that the delivery counts as against memory limits, not including its message."""
        return ROW_OVERHEAD_BYTES + 16 * len(self.identifiers)


@dataclass(slots=True, eq=False)
class MailboxChunk(HubRow):
    """A run of one subscriber's unsent deliveries whose messages were moved to disk.

    It holds only their offsets in `__mailboxes` and their options, and is never changed.
    """

    mailbox: Mailbox
    index: bytes
    count: int
    size_bytes: int
    disk_bytes: int
    first_offset: int
    expires_at_ms: int

    @property
    def memory_bytes(self) -> int:
        """The bytes that the chunk's index counts as against memory limits. Its messages are on disk."""
        return ROW_OVERHEAD_BYTES + 2 * len(self.index)


@dataclass(slots=True, eq=False)
class HubRetainedMessage(HubRow):
    """An MQTT retained message, which each new subscriber of its routing key gets."""

    vhost: str
    key: str
    user: str
    message: HubMessage
    qos: int


@dataclass(slots=True, eq=False)
class Qos2Receipt(HubRow):
    """The record of a published QoS 2 message, by which a repetition of its packet id is recognized."""

    session: HubSession
    packet_id: int
    checksum: int
    refused: tuple[str, ...] = ()
    refusal: bytes = b""
    forwards: int = 0
    token: int = 0


@dataclass(slots=True, eq=False)
class PendingForward(HubRow):
    """A message that a topic, a queue or another hub has yet to store."""

    vhost: str
    kind: str
    destination: str
    user: str
    message: HubMessage
    receipt: int
    stamp: tuple[int, ...] = ()


@dataclass(slots=True, eq=False)
class LastAppliedBatch(HubRow):
    """The number of the last batch of operations that a hub has applied for one node or other hub.

    The response is kept too, and is sent again if the sender repeats the batch.
    """

    member: int
    batch: int = 0
    response: bytes = b""


@dataclass(slots=True, eq=False)
class HubTransaction(HubRow):
    """One transaction at an MQTT hub.

    It holds the transaction's messages until the commit or the abort. After a commit, it holds the
    outcome until the publisher's node has fetched it.
    """

    user: str
    refusal: bytes = b""
    staged: bytes = b""
    serial: int = 0
    size_bytes: int = ROW_OVERHEAD_BYTES
    forwards: int = 0


@dataclass(slots=True, eq=False)
class SpreadMarker(HubRow):
    """A stored flag that says that new MQTT sessions are spread over several hubs."""

    hub: int


_CLASS_BY_KIND: Final[dict[str, Any]] = {
    "message": HubMessage,
    "session": HubSession,
    "group": SharedSubscription,
    "subscription": HubSubscription,
    "copy": MailboxCopy,
    "chunk": MailboxChunk,
    "retained": HubRetainedMessage,
    "receipt": Qos2Receipt,
    "forward": PendingForward,
    "sender": LastAppliedBatch,
    "commit": HubTransaction,
    "spread": SpreadMarker,
}
"""The Python class for each kind of stored object, by its field name in the protobuf message `Row`.

A class's attributes have the same names as the fields of its protobuf message.
"""
_STORED_FIELDS: Final = {
    _CLASS_BY_KIND[kind.name]: (kind.name, [each.name for each in kind.message_type.fields])
    for kind in rows_pb2.Row.DESCRIPTOR.fields
    if kind.message_type
}
_LARGE_FIELD_BY_CLASS: Final[dict[type, str]] = {
    HubMessage: "record",
    HubSession: "will",
    HubTransaction: "staged",
    MailboxChunk: "index",
}
_REFERENCE_FIELDS: Final = ("session", "mailbox", "message")


class HubRows:
    """All objects that one MQTT hub stores, by row number, and which of them have yet to be committed."""

    def __init__(
        self, stored: CatalogState, number_min: int = 0, now_ms: int = 0, hub: int = 0
    ) -> None:
        self.hub = hub
        self.by_number: dict[int, HubRow] = {}
        for row_number, encoded_row in stored.sorted_rows():
            self.by_number[row_number] = self._decode_row(row_number, encoded_row)
        self._version = stored.rows_version
        self._last_row_number = max(stored.rows_version, number_min)
        self._changed: dict[int, None] = {}
        self._timers: SortedList[tuple[int, int]] = SortedList()
        self.edit_count = self.changed_bytes = 0
        self.now_ms = now_ms
        """The wall-clock time at which the hub began the work for its next commit."""
        self.is_spread = any(isinstance(row, SpreadMarker) for row in self.by_number.values())

    @property
    def position(self) -> int:
        """The hub's logical clock, which rises with each new row and each commit that changes a row."""
        return self._last_row_number

    def allocate_number(self) -> int:
        """Return a unique number that is higher than all earlier row numbers of this hub.

        The caller must also change a row before the next commit, so that the number is never issued
        again.
        """
        self._last_row_number += 1
        return self._last_row_number

    def mark_sessions_spread(self) -> None:
        """Record that sessions are spread over several hubs."""
        if not self.is_spread:
            self.is_spread = True
            self.save(SpreadMarker(self.hub))

    def save(self, row: HubRow) -> None:
        """Mark a new or changed object, such as a session, to be written by the hub's next commit.

        A new object gets its row number here. Any further changes to it before that commit are written too.
        """
        if row.number not in self.by_number:
            if isinstance(row, MailboxCopy | HubRetainedMessage | PendingForward):
                if not row.message.reference_count:
                    self.save(row.message)
                row.message.reference_count += 1
            row.number = self._last_row_number = self._last_row_number + 1
            self.by_number[row.number] = row
        if field_name := _LARGE_FIELD_BY_CLASS.get(type(row)):
            self.changed_bytes += len(getattr(row, field_name))
        self._changed[row.number] = None
        self.edit_count += 1

    def save_with_number(self, row: HubMessage | MailboxCopy | MailboxChunk) -> None:
        """Save a row that already has a number, such as a delivery that was read back from disk.

        No other row may have that number now.
        """
        if isinstance(row, MailboxCopy):
            if not row.message.reference_count:
                self.save_with_number(row.message)
            row.message.reference_count += 1
        self.by_number[row.number] = row
        self.save(row)

    def delete(self, row: HubRow) -> None:
        """Delete a row. If it was the last row that referred to a message, delete that message too."""
        self.set_timer(row, 0)
        del self.by_number[row.number]
        self._changed[row.number] = None
        self.edit_count += 1
        if isinstance(row, MailboxCopy | HubRetainedMessage | PendingForward):
            row.message.reference_count -= 1
            if not row.message.reference_count:
                self.delete(row.message)

    def set_timer(self, row: HubRow, due_ms: int) -> None:
        """Set the time at which `take_due_row` returns a saved row. A time of 0 cancels the timer."""
        if row.due_ms:
            self._timers.remove((row.due_ms, row.number))
        if due_ms:
            self._timers.add((due_ms, row.number))
        row.due_ms = due_ms

    def take_due_row(self) -> HubRow | None:
        """Return the next stored object whose timer has fired, and clear that timer. Return None if none has."""
        if not self._timers or self._timers[0][0] > self.now_ms:
            return None
        self.set_timer(row := self.by_number[self._timers[0][1]], 0)
        return row

    def take_change(self) -> HubWork[catalog_pb2.Change]:
        """Return the rows that were saved or deleted since the last call, as one `Change` to commit.

        The version of the rows rises only if one has changed.
        """
        change = catalog_pb2.Change()
        changed_row_numbers = self._changed
        self._changed = {}
        change.rows.previous = self._version
        self.changed_bytes = 0
        if changed_row_numbers:
            self._version = self._last_row_number = self._last_row_number + 1
        change.rows.version = self._version
        change.rows.numbers.extend(changed_row_numbers)
        encoded_rows = []
        for row in map(self.by_number.get, changed_row_numbers):
            encoded_rows.append(b"" if row is None else _encode_row(row))
            if row is not None:
                yield
        change.rows.values.extend(encoded_rows)
        return change

    def _decode_row(self, row_number: int, encoded_row: bytes) -> HubRow:
        row_proto = rows_pb2.Row.FromString(encoded_row)
        if (kind := row_proto.WhichOneof("kind")) is None:
            raise ValueError("the messaging hub has a row that only a newer release knows")
        fields = getattr(row_proto, kind)
        values_by_field = dict[str, Any]()
        for field_name in _STORED_FIELDS[_CLASS_BY_KIND[kind]][1]:
            value = getattr(fields, field_name)
            if field_name in _REFERENCE_FIELDS:
                values_by_field[field_name] = self.by_number[value]
            else:
                values_by_field[field_name] = (
                    value if isinstance(value, int | str | bytes) else tuple(value)
                )
        if "message" in values_by_field:
            values_by_field["message"].reference_count += 1
        row: HubRow = _CLASS_BY_KIND[kind](**values_by_field, number=row_number)
        return row


def _encode_row(row: HubRow) -> bytes:
    kind, field_names = _STORED_FIELDS[type(row)]
    values_by_field = {
        field_name: value.number if field_name in _REFERENCE_FIELDS else value
        for field_name in field_names
        if (value := getattr(row, field_name))
    }
    return rows_pb2.Row(**{kind: values_by_field}).SerializeToString()
