"""Defines the hub's rows, and collects the changes to them.

`proto/streamlog/messaging/v1/rows.proto` explains the stored fields. The other fields are derived
when a hub begins. A row's number is higher than those of the rows that it refers to. It is used again
only by a chunk that replaces the row, and when that chunk gives the row back.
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
"""The memory that a row counts as, in addition to its message."""

ResultT = TypeVar("ResultT")
Work = Generator[None, None, ResultT]
"""A change that yields after each small step, so that the event loop can run other things."""


@dataclass(slots=True, eq=False, kw_only=True)
class Row:
    """An element of the hub's state. Its number is 0 until it is saved."""

    number: int = 0
    due_ms: int = 0


@dataclass(slots=True, eq=False)
class Message(Row):
    """A message, which is stored for as long as another row holds it."""

    record: bytes
    expires_at_ms: int = 0
    holders: int = 0
    copies: int = 0
    payer: str = ""
    """The user whose share of the mailboxes' memory it uses while it has copies."""
    offset: int = -1
    """Where it was last written to `__mailboxes`, if this hub knows that."""
    is_counted: bool = False
    """Whether a chunk counts that record among its `disk_bytes`."""
    position: int = 0
    """Where the central hub took it, if it has passed there and this hub knows that."""

    @property
    def size_bytes(self) -> int:
        """The memory that the message counts as."""
        return len(self.record) + ROW_BYTES


@dataclass(slots=True, eq=False)
class Mailbox(Row):
    """A session or a group, with the copies that it has yet to send."""

    vhost: str
    user: str
    dropped: int = 0
    restored_to: int = 0
    count: int = 0
    size_bytes: int = 0
    """The number and the size of its messages, whether they are in flight, waiting or on disk."""
    waiting: OrderedDict[int, Copy | Chunk] = field(default_factory=OrderedDict)
    """The rows by their numbers, in order."""


@dataclass(slots=True, eq=False)
class Session(Mailbox):
    """Everything that the cluster knows about one client."""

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
    """The copies in flight on this connection, and whether each is repeated. All others are waiting."""
    sent_bytes: int = 0
    last_packet_id: int | None = None
    """It is not stored, so it is None after a failover or a restore."""


@dataclass(slots=True, eq=False)
class Group(Mailbox):
    """A shared subscription. Its members take turns."""

    name: str = ""
    pattern: str = ""
    members: OrderedDict[Subscription, None] = field(default_factory=OrderedDict)
    busy_at_ms: int = 0
    """The last round in which no member had room. A member that gets room serves itself."""


@dataclass(slots=True, eq=False)
class Subscription(Row):
    """A session's interest in the routing keys that match a pattern."""

    session: Session
    pattern: str
    group: str
    qos: int
    no_local: bool
    retain_as_published: bool
    identifier: int
    since: int = 0
    """Its retained messages have included the effects of all messages up to this position."""

    @property
    def identifiers(self) -> tuple[int, ...]:
        """The identifier, if there is one."""
        return (self.identifier,) if self.identifier else ()


@dataclass(slots=True, eq=False)
class Copy(Row):
    """A message for one mailbox. A copy with QoS 0 is never saved."""

    mailbox: Mailbox
    message: Message
    qos: int
    retain: bool
    identifiers: tuple[int, ...] = ()
    origin: int = 0
    packet_id: int = 0
    is_released: bool = False
    is_unseen: bool = False
    """Whether this hub knows that the client was never sent it, although it has a packet id."""

    @property
    def size_bytes(self) -> int:
        """The memory that the copy counts as, without its message."""
        return ROW_BYTES + 16 * len(self.identifiers)


@dataclass(slots=True, eq=False)
class Chunk(Row):
    """Consecutive copies that were never sent, and whose messages are on disk. It never changes."""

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
    """The message that new subscribers of a routing key get."""

    vhost: str
    key: str
    user: str
    message: Message
    qos: int


@dataclass(slots=True, eq=False)
class Receipt(Row):
    """The packet id of a QoS 2 message that its publisher may still repeat."""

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
    """The last batch of a node or of another hub, and the response to it."""

    member: int
    batch: int = 0
    response: bytes = b""


@dataclass(slots=True, eq=False)
class Commit(Row):
    """The messages of a transaction until it ends, and then the outcome until its node collects it."""

    user: str
    refusal: bytes = b""
    staged: bytes = b""
    serial: int = 0
    size_bytes: int = ROW_BYTES
    forwards: int = 0


@dataclass(slots=True, eq=False)
class Spread(Row):
    """The fact that this hub is one of several."""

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
    """All rows by their numbers, with the changes that are not committed yet."""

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
        """The time of the current round."""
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
        """Store that this hub is one of several."""
        if not self.is_spread:
            self.is_spread = True
            self.save(Spread(self.hub))

    def save(self, row: Row) -> None:
        """Store a new or changed row, as it will be at the end of the round."""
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
        """Store a row under the number that it has, which no other row may have now."""
        if isinstance(row, Copy):
            if not row.message.holders:
                self.put_back(row.message)
            row.message.holders += 1
        self.all[row.number] = row
        self.save(row)

    def delete(self, row: Row) -> None:
        """Delete a row, and its message if no other row holds that."""
        self.remind(row, 0)
        del self.all[row.number]
        self._changed[row.number] = None
        self.edits += 1
        if isinstance(row, Copy | Retained | Forward):
            row.message.holders -= 1
            if not row.message.holders:
                self.delete(row.message)

    def remind(self, row: Row, due_ms: int) -> None:
        """Have `take_due` return a saved row at this time, or with 0 never."""
        if row.due_ms:
            self._reminders.remove((row.due_ms, row.number))
        if due_ms:
            self._reminders.add((due_ms, row.number))
        row.due_ms = due_ms

    def take_due(self) -> Row | None:
        """Return the next row whose time has come."""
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
