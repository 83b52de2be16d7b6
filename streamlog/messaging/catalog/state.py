"""The replicated state machine of `__messaging`, which stores the catalog and an MQTT hub's state.

It has two maps, each with its own version. One holds the catalog's entries. The other holds the
hub's *rows*, which are numbered items such as sessions, subscriptions and messages.

The rules are in `decisions` and in the hub. The machine only makes sure that each change applies to
the version on which it was decided.
"""

from __future__ import annotations

from io import BytesIO
from typing import Any, Final, NamedTuple

from replication.runtime.machine import CommandDecision, StateMachine
from replication.types import Position
from streamlog.messaging.v1 import catalog_pb2 as pb
from streamlog.model.messaging.entries import ENTRY_KINDS, CatalogEntry, entry_key

ROW_BUCKETS: Final = 1_024
_ENTRY_CLASS_BY_KIND_NAME: Final[dict[str | None, Any]] = {
    name: kind for kind, (name, _) in ENTRY_KINDS.items()
}


def encode_entry(entry: CatalogEntry) -> bytes:
    """Serialize a catalog entry, such as an exchange, a queue or a binding, as protobuf."""
    return pb.Entry(**{ENTRY_KINDS[type(entry)].name: entry._asdict()}).SerializeToString()


def decode_entry(encoded_entry: bytes) -> CatalogEntry:
    """Parse a serialized catalog entry. Raises ValueError if only a newer release knows its kind."""
    message = pb.Entry.FromString(encoded_entry)
    if (kind_name := message.WhichOneof("kind")) is None:
        raise ValueError("the messaging catalog has an entry that only a newer release knows")
    entry_class = _ENTRY_CLASS_BY_KIND_NAME[kind_name]
    kind_message = getattr(message, kind_name)
    values = (getattr(kind_message, field_name) for field_name in entry_class._fields)
    entry: CatalogEntry = entry_class._make(
        value if isinstance(value, str | int) else tuple(value) for value in values
    )
    return entry


class CatalogState(NamedTuple):
    """The committed entries of the messaging catalog, and the state of the MQTT hub that shares their log.

    The hub's state is in `rows`: numbered, serialized items such as sessions and messages. The entries
    are divided into buckets by the first byte of their keys, so that a change copies only one small
    dict.
    """

    version: int = 0
    buckets: tuple[dict[bytes, bytes], ...] = ({},) * 256
    rows_version: int = 0
    rows: tuple[dict[int, bytes], ...] = ({},) * ROW_BUCKETS

    def has_entry(self, entry: CatalogEntry) -> bool:
        """Return whether an entry with the same key exists."""
        return (key := entry_key(entry)) in self.buckets[key[0]]

    def sorted_rows(self) -> list[tuple[int, bytes]]:
        """Return the MQTT hub's stored items as (number, serialized item) pairs, sorted by number.

        Each item, or row, is a session, a subscription, a message or another part of the hub's state.
        """
        return sorted([row for bucket in self.rows for row in bucket.items()])

    def entries(self) -> list[CatalogEntry]:
        """Decode and return all catalog entries."""
        return [
            decode_entry(encoded_entry)
            for bucket in self.buckets
            for encoded_entry in bucket.values()
        ]


class CatalogMachine(StateMachine[CatalogState, pb.Change, pb.Change]):
    """The replicated state machine of the messaging catalog.

    A command is a `Change` record. It is accepted only if it builds on the current version, and the
    response says whether it was accepted.
    """

    def initial(self) -> CatalogState:
        return CatalogState()

    def decide(self, state: CatalogState, command: pb.Change) -> CommandDecision[pb.Change]:
        if command.HasField("rows"):  # The hub repeats a change whose outcome it does not know.
            rows_change = command.rows
            is_new = rows_change.previous == state.rows_version < rows_change.version
            is_accepted = is_new or rows_change.version == state.rows_version
            return CommandDecision((command,) if is_new else (), is_accepted)
        builds_on_current_version = command.previous == state.version
        return CommandDecision(
            (command,) if builds_on_current_version and command.version > state.version else (),
            builds_on_current_version,
        )

    def replay(self, state: CatalogState, record: pb.Change, offset: Position) -> CatalogState:
        if record.HasField("rows"):
            state = _apply_row_changes(state, record.rows)
        if not record.version:
            return state
        encoded_entries_by_key = {
            entry_key(decode_entry(encoded_entry)): encoded_entry for encoded_entry in record.put
        }
        buckets = list(state.buckets)
        for bucket_index in dict.fromkeys(
            key[0] for key in (*record.removed, *encoded_entries_by_key)
        ):
            buckets[bucket_index] = dict(buckets[bucket_index])
        for key in record.removed:
            buckets[key[0]].pop(key, None)
        for key, encoded_entry in encoded_entries_by_key.items():
            buckets[key[0]][key] = encoded_entry
        return state._replace(version=record.version, buckets=tuple(buckets))

    def encode(self, record: pb.Change) -> bytes:
        return record.SerializeToString()

    def decode(self, data: bytes) -> pb.Change:
        return pb.Change.FromString(data)

    def snapshot(self, state: CatalogState) -> bytes:
        encoded_entries = [
            encoded_entry for bucket in state.buckets for encoded_entry in bucket.values()
        ]
        # Serialized messages can be joined, and small steps let other threads run.
        buffer = BytesIO()
        buffer.write(pb.Change(version=state.version, put=encoded_entries).SerializeToString())
        for bucket_index, bucket in enumerate(state.rows if state.rows_version else ()):
            if bucket or not bucket_index:
                rows_change = pb.RowsChange(
                    version=state.rows_version, numbers=bucket, values=bucket.values()
                )
                buffer.write(pb.Change(rows=rows_change).SerializeToString())
        return buffer.getvalue()  # This makes no second copy, as joining a list would.

    def restore(self, data: bytes) -> CatalogState:
        return self.replay(CatalogState(), self.decode(data), Position(0))


def _apply_row_changes(state: CatalogState, change: pb.RowsChange) -> CatalogState:
    buckets = list(state.rows)
    for row_number, encoded_row in zip(change.numbers[:], change.values[:], strict=True):
        bucket_index = (
            row_number >> 6
        ) % ROW_BUCKETS  # Rows of the same age tend to change together.
        if buckets[bucket_index] is state.rows[bucket_index]:
            buckets[bucket_index] = dict(buckets[bucket_index])
        if encoded_row:
            buckets[bucket_index][row_number] = encoded_row
        else:
            buckets[bucket_index].pop(row_number, None)
    return state._replace(rows_version=change.version, rows=tuple(buckets))
