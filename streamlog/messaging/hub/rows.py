"""Defines the hub's rows, and collects the changes to them.

`proto/streamlog/messaging/v1/rows.proto` explains the stored fields. The other fields are derived
when a hub starts. A row's number is higher than those of the rows that it refers to. It is used again
only by a chunk that replaces the row, and when that chunk is unpacked.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from sortedcontainers import SortedList

from streamlog.messaging.catalog.state import Stored
from streamlog.messaging.v1 import catalog_pb2, rows_pb2

ROW_BYTES: Final = 400
"""The memory that is charged for each row, in addition to its message."""

ResultT = TypeVar("ResultT")
Work = Generator[None, None, ResultT]
"""A generator that changes a hub's state, and yields after each small step for the event loop."""


@dataclass(slots=True, eq=False, kw_only=True)
class Row:
    """The base class of everything that a hub stores. `number` is 0 until the row is saved."""

    number: int = 0
    due_ms: int = 0
    """When `Rows.take_due` returns the row, on the wall clock, or 0 for never."""


@dataclass(slots=True, eq=False)
class Message(Row):
    """A message in a hub. It is stored for as long as another row refers to it."""

    record: bytes
    expires_at_ms: int = 0
    holders: int = 0
    copies: int = 0
    payer: str = ""
    """The user who is charged for the message's memory while it is in any mailbox."""
    offset: int = -1
    """The offset at which the message was last written to `__mailboxes`, or -1 if unknown."""
    is_counted: bool = False
    """Whether a chunk already includes the message's record in its `disk_bytes`."""
    position: int = 0
    """The central hub's `Rows.position` when the message passed it, or 0 if unknown."""

    @property
    def size_bytes(self) -> int:
        """The memory that is charged for the message."""
        return len(self.record) + ROW_BYTES


@dataclass(slots=True, eq=False)
class Mailbox(Row):
    """The base class of a session and a shared subscription, which both hold undelivered messages."""

    vhost: str
    user: str
    dropped: int = 0
    restored_to: int = 0
    count: int = 0
    size_bytes: int = 0
    """The number and the size of its messages, whether they are in flight, waiting or on disk."""
    waiting: OrderedDict[int, Copy | Chunk] = field(default_factory=OrderedDict)
    """The copies and chunks that wait to be sent, by their row numbers, in delivery order."""


@dataclass(slots=True, eq=False)
class Session(Mailbox):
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
    subscriptions: dict[tuple[str, str], Subscription] = field(default_factory=dict)
    groups: dict[Group, Subscription] = field(default_factory=dict)
    receipts: dict[int, Receipt] = field(default_factory=dict)
    by_packet_id: dict[int, Copy] = field(default_factory=dict)
    sent: dict[Copy, bool] = field(default_factory=dict)
    """The unacknowledged copies on this connection, each with whether it was sent before."""
    sent_bytes: int = 0
    last_packet_id: int | None = None
    """The last packet id that was assigned. It is None after a failover or a restore."""


@dataclass(slots=True, eq=False)
class Group(Mailbox):
    """An MQTT shared subscription, whose members take turns to get its messages."""

    name: str = ""
    pattern: str = ""
    members: OrderedDict[Subscription, None] = field(default_factory=OrderedDict)
    busy_at_ms: int = 0
    """The time of the last round in which no member had room.

    A member that gets room takes the waiting messages itself.
    """


@dataclass(slots=True, eq=False)
class Subscription(Row):
    """A session's subscription to the routing keys that match a pattern."""

    session: Session
    pattern: str
    group: str
    qos: int
    no_local: bool
    retain_as_published: bool
    identifier: int
    since: int = 0
    """The central hub's position at which the subscription got its retained messages.

    Messages up to this position are not delivered again.
    """

    @property
    def identifiers(self) -> tuple[int, ...]:
        """The subscription identifier of MQTT 5 as a tuple, which is empty if there is none."""
        return (self.identifier,) if self.identifier else ()


@dataclass(slots=True, eq=False)
class Copy(Row):
    """One message's entry in one mailbox. A copy with QoS 0 is never saved."""

    mailbox: Mailbox
    message: Message
    qos: int
    retain: bool
    identifiers: tuple[int, ...] = ()
    origin: int = 0
    packet_id: int = 0
    is_released: bool = False
    is_unseen: bool = False
    """Whether the copy is known never to have reached the client, although it has a packet id."""

    @property
    def size_bytes(self) -> int:
        """The memory that is charged for the copy, without its message."""
        return ROW_BYTES + 16 * len(self.identifiers)


@dataclass(slots=True, eq=False)
class Chunk(Row):
    """An immutable row that replaces consecutive unsent copies, whose messages are on disk."""

    mailbox: Mailbox
    index: bytes
    count: int
    size_bytes: int
    disk_bytes: int
    first_offset: int
    expires_at_ms: int

    @property
    def memory_bytes(self) -> int:
        """The memory that is charged for the chunk itself, whose messages are on disk."""
        return ROW_BYTES + 2 * len(self.index)


@dataclass(slots=True, eq=False)
class Retained(Row):
    """An MQTT retained message, which each new subscriber of its routing key gets."""

    vhost: str
    key: str
    user: str
    message: Message
    qos: int


@dataclass(slots=True, eq=False)
class Receipt(Row):
    """The record of a published QoS 2 message, by which a repetition of its packet id is recognized."""

    session: Session
    packet_id: int
    checksum: int
    refused: tuple[str, ...] = ()
    refusal: bytes = b""
    forwards: int = 0
    token: int = 0


@dataclass(slots=True, eq=False)
class Forward(Row):
    """A message that a topic, a queue or another hub has yet to store."""

    vhost: str
    kind: str
    destination: str
    user: str
    message: Message
    receipt: int
    stamp: tuple[int, ...] = ()


@dataclass(slots=True, eq=False)
class Sender(Row):
    """The last batch of operations from a node or another hub, with the response for a repetition."""

    member: int
    batch: int = 0
    response: bytes = b""


@dataclass(slots=True, eq=False)
class Commit(Row):
    """A transaction's messages until it ends, and then its outcome until its node fetches that."""

    user: str
    refusal: bytes = b""
    staged: bytes = b""
    serial: int = 0
    size_bytes: int = ROW_BYTES
    forwards: int = 0


@dataclass(slots=True, eq=False)
class Spread(Row):
    """A row whose presence says that sessions are spread over several hubs."""

    hub: int


_CLASSES: Final[dict[str, Any]] = {
    "message": Message,
    "session": Session,
    "group": Group,
    "subscription": Subscription,
    "copy": Copy,
    "chunk": Chunk,
    "retained": Retained,
    "receipt": Receipt,
    "forward": Forward,
    "sender": Sender,
    "commit": Commit,
    "spread": Spread,
}
"""The class for each field of the protobuf message `Row`. Their own fields are matched by name."""
_FIELDS: Final = {
    _CLASSES[kind.name]: (kind.name, [each.name for each in kind.message_type.fields])
    for kind in rows_pb2.Row.DESCRIPTOR.fields
    if kind.message_type
}
_LARGE_FIELDS: Final[dict[type, str]] = {
    Message: "record",
    Session: "will",
    Commit: "staged",
    Chunk: "index",
}
_REFERENCES: Final = ("session", "mailbox", "message")


class Rows:
    """A hub's rows by their numbers, with the changes that are not committed yet."""

    def __init__(self, stored: Stored, number_min: int = 0, now_ms: int = 0, hub: int = 0) -> None:
        self.hub = hub
        self.all: dict[int, Row] = {}
        for number, data in stored.sorted_rows():
            self.all[number] = self._decoded(number, data)
        self._version, self._last_number = stored.rows_version, max(stored.rows_version, number_min)
        self._changed: dict[int, None] = {}
        self._reminders: SortedList[tuple[int, int]] = SortedList()
        self.edits = self.changed_bytes = 0
        self.now_ms = now_ms
        """The wall-clock time of the current round."""
        self.is_spread = any(isinstance(each, Spread) for each in self.all.values())

    @property
    def position(self) -> int:
        """A number that rises with each new row and with each round that changes a row."""
        return self._last_number

    def next_ticket(self) -> int:
        """Return a number that is higher than all before it. The round must change a row."""
        self._last_number += 1
        return self._last_number

    def spread(self) -> None:
        """Record that sessions are spread over several hubs."""
        if not self.is_spread:
            self.is_spread = True
            self.save(Spread(self.hub))

    def save(self, row: Row) -> None:
        """Mark a new or changed row for storing. Its state at the end of the round is stored."""
        if row.number not in self.all:
            if isinstance(row, Copy | Retained | Forward):
                if not row.message.holders:
                    self.save(row.message)
                row.message.holders += 1
            row.number = self._last_number = self._last_number + 1
            self.all[row.number] = row
        if field_name := _LARGE_FIELDS.get(type(row)):
            self.changed_bytes += len(getattr(row, field_name))
        self._changed[row.number] = None
        self.edits += 1

    def put_back(self, row: Message | Copy | Chunk) -> None:
        """Save a row under its existing number, which no other row may have now."""
        if isinstance(row, Copy):
            if not row.message.holders:
                self.put_back(row.message)
            row.message.holders += 1
        self.all[row.number] = row
        self.save(row)

    def delete(self, row: Row) -> None:
        """Delete a row, and its message too if no other row refers to that."""
        self.remind(row, 0)
        del self.all[row.number]
        self._changed[row.number] = None
        self.edits += 1
        if isinstance(row, Copy | Retained | Forward):
            row.message.holders -= 1
            if not row.message.holders:
                self.delete(row.message)

    def remind(self, row: Row, due_ms: int) -> None:
        """Set the time at which `take_due` returns a saved row. A time of 0 cancels the timer."""
        if row.due_ms:
            self._reminders.remove((row.due_ms, row.number))
        if due_ms:
            self._reminders.add((due_ms, row.number))
        row.due_ms = due_ms

    def take_due(self) -> Row | None:
        """Return the next row whose timer is due, and clear that timer."""
        if not self._reminders or self._reminders[0][0] > self.now_ms:
            return None
        self.remind(row := self.all[self._reminders[0][1]], 0)
        return row

    def take_change(self) -> Work[catalog_pb2.Change]:
        """Return the changes since the last call. The version rises only if there were any."""
        change, changed, self._changed = catalog_pb2.Change(), self._changed, {}
        change.rows.previous, self.changed_bytes = self._version, 0
        if changed:
            self._version = self._last_number = self._last_number + 1
        change.rows.version = self._version
        change.rows.numbers.extend(changed)
        for row in map(self.all.get, changed):
            change.rows.values.append(b"" if row is None else _encoded(row))
            yield
        return change

    def _decoded(self, number: int, data: bytes) -> Row:
        parsed = rows_pb2.Row.FromString(data)
        if (kind := parsed.WhichOneof("kind")) is None:
            raise ValueError("the messaging hub has a row that only a newer release knows")
        fields, values = getattr(parsed, kind), dict[str, Any]()
        for name in _FIELDS[_CLASSES[kind]][1]:
            value = getattr(fields, name)
            if name in _REFERENCES:
                values[name] = self.all[value]
            else:
                values[name] = value if isinstance(value, int | str | bytes) else tuple(value)
        if "message" in values:
            values["message"].holders += 1
        row: Row = _CLASSES[kind](**values, number=number)
        return row


def _encoded(row: Row) -> bytes:
    kind, names = _FIELDS[type(row)]
    values = {n: v.number if n in _REFERENCES else v for n in names if (v := getattr(row, n))}
    return rows_pb2.Row(**{kind: values}).SerializeToString()
