"""Holds the data of a `Table`: the latest value of each key of a topic, in memory.

Only the event loop changes the contents. Other threads may read `entries`, with operations of a
dict that are atomic.

Invariant: `size_bytes` is the sum of the sizes of all entries and remembered tombstones, and never
exceeds the table's `max_bytes`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final
from weakref import WeakSet, WeakValueDictionary

from streamlog.client.consume.record_source import Deserializer
from streamlog.client.errors import ClientError, RecordUndecodable, TableFull, WrongUse
from streamlog.client.log import LOG
from streamlog.client.records import ConsumerRecord
from streamlog.client.tables.watch import ABSENT, TableWatch, UndecodableTableValue
from streamlog.model.errors import RESOURCE_EXHAUSTED
from streamlog.model.text import format_count

ENTRY_OVERHEAD_BYTES: Final = 300
"""About how much memory a key takes in addition to its bytes and those of its value."""
ENTRIES_PER_YIELD: Final = 10_000
"""The number of entries that a removal looks at before it lets other tasks run."""

EVERY_KEY: Final = object()
"""A sentinel that is used in place of a key to watch the changes of all keys of a table."""


@dataclass(slots=True)
class TableEntry:
    """The latest value of a table's key, with the position and the size of its record."""

    value: Any
    partition: int
    offset: int
    timestamp_ms: int
    size_bytes: int
    generation: int
    """The number of the latest scan of the topic in which this entry's record was seen.

    `TableContents.generation` counts the scans. After a rescan, entries with a lower number are
    removed.
    """


class TableContents:
    """Holds the latest value of each key of a `Table`, and notifies its `TableWatch` objects of changes."""

    def __init__(
        self, max_bytes: int, of_key: Deserializer | None, of_value: Deserializer | None
    ) -> None:
        self._max_bytes = max_bytes
        self._key_deserializer = of_key
        self._value_deserializer = of_value
        self.entries: dict[Any, TableEntry] = {}
        self._tombstones: dict[Any, TableEntry] = {}
        """The recent deletions. An older record of the key may still come from another partition."""
        self._watches: WeakValueDictionary[Any, WeakSet[TableWatch]] = WeakValueDictionary()
        self.size_bytes = 0
        self.ignored_records = 0
        self.generation = 0
        self._first_key_error = ""
        """The first error of the key deserializer, or "" if it has not refused a key."""
        self._has_decoded_key = False

    def apply(self, records: Sequence[ConsumerRecord], partitions: int) -> None:
        """Set or delete keys according to new records. Raises TableFull or WrongUse.

        `partitions` is the topic's number of partitions. With several, deletions are remembered for a
        while, because an older record of the key may still come from another partition.
        """
        entries = self.entries
        tombstones = self._tombstones
        is_watched = bool(self._watches)
        for record in records:
            _, partition, offset, timestamp_ms, stored_key, stored_value, _ = record
            key = self._deserialize_key(record)
            if key is ABSENT:
                self._count_ignored_record(record)
                continue
            old_entry = entries.get(key) or tombstones.get(key)
            if (
                old_entry is not None
                and old_entry.partition != partition
                and (old_entry.timestamp_ms, old_entry.partition) > (timestamp_ms, partition)
            ):
                continue  # Offsets cannot order the records of two partitions.
            needs_entry = stored_value is not None or partitions > 1
            entry_bytes = (
                ENTRY_OVERHEAD_BYTES + len(stored_key) + len(stored_value or b"")
                if needs_entry
                else 0
            )
            new_total_bytes = (
                self.size_bytes + entry_bytes - (0 if old_entry is None else old_entry.size_bytes)
            )
            if new_total_bytes > self._max_bytes:
                raise self._table_full_error(record.topic)
            self.size_bytes = new_total_bytes
            value = ABSENT if stored_value is None else self._deserialize_value(record)
            new_entry = TableEntry(
                value, partition, offset, timestamp_ms, entry_bytes, self.generation
            )
            if value is not ABSENT:
                entries[key] = new_entry
                tombstones.pop(key, None)
            else:
                entries.pop(key, None)
                if needs_entry:
                    tombstones[key] = new_entry
            if is_watched:
                self._notify_watches(key, ABSENT if old_entry is None else old_entry.value, value)

    def mark_still_stored(self, records: Sequence[ConsumerRecord], partitions: int) -> None:
        """Mark the entries that came from these records as still present in the topic.

        The table calls this while it reads the topic again, and then removes the unmarked entries.
        """
        del partitions
        for record in records:
            entry = self.entries.get(self._deserialize_key(record))
            if entry and (entry.partition, entry.offset) == (record.partition, record.offset):
                entry.generation = self.generation

    async def remove(self, is_gone: Callable[[TableEntry], bool]) -> int:
        """Delete the entries for which `is_gone` is true, notify the watches, and return the count."""
        removed_count = 0
        for visited_count, key in enumerate(list(self.entries), start=1):
            entry = self.entries.get(key)
            if entry is not None and is_gone(entry):
                del self.entries[key]
                self.size_bytes -= entry.size_bytes
                self._notify_watches(key, entry.value, ABSENT)
                removed_count += 1
            if visited_count % ENTRIES_PER_YIELD == 0:
                await asyncio.sleep(0)
        return removed_count

    def forget_tombstones(self, ends: dict[int, int]) -> None:
        """Forget the remembered deletions of keys that lie below these end offsets.

        Call this once every partition has been read to its end, so no older record of those keys can
        arrive.
        """
        kept_tombstones = {}
        for key, entry in self._tombstones.items():
            if entry.offset < ends.get(entry.partition, 0):
                self.size_bytes -= entry.size_bytes
            else:
                kept_tombstones[key] = entry
        self._tombstones = kept_tombstones

    # Watches.

    def watch(self, key: Hashable) -> TableWatch:
        """Return a `TableWatch` for the changes of one key, or of all keys if `key` is `EVERY_KEY`."""
        return TableWatch(self._watches.setdefault(key, WeakSet()))

    def end_watches(self, error: ClientError | None) -> None:
        """End all watches, because the table has failed or is closed."""
        for watches in list(self._watches.values()):
            for watch in list(watches):
                watch._end(error)  # noqa: SLF001 - a watch is a part of the table

    def _notify_watches(self, key: Any, previous_value: Any, value: Any) -> None:
        if previous_value is not ABSENT or value is not ABSENT:
            for watched_key in (key, EVERY_KEY):
                for watch in self._watches.get(watched_key, ()):
                    watch._add_change(key, previous_value, value)  # noqa: SLF001 - as above

    # Deserializing.

    def _deserialize_key(self, record: ConsumerRecord) -> Any:
        """Return the record's key, or ABSENT if it has none or the deserializer refuses it."""
        if record.key is None:
            return ABSENT
        if self._key_deserializer is None:
            return record.key
        try:
            key = self._key_deserializer(record.key)
        except Exception as error:
            self._first_key_error = self._first_key_error or _error_text(error)
            return ABSENT
        self._has_decoded_key = True
        try:
            hash(key)
        except TypeError as error:
            raise WrongUse(
                f"the key_deserializer returned a key that is not hashable ({error}); return a"
                " string, a number or a tuple"
            ) from None
        return key

    def check_key_deserializer(self, topic: str) -> None:
        """Raise WrongUse if the key deserializer has failed on every key, which suggests a wrong one."""
        if self._first_key_error and not self._has_decoded_key:
            raise WrongUse(
                f"the key_deserializer refused every key of topic {topic} ({self._first_key_error}); it"
                " must convert the bytes of a key, as bytes.decode does"
            )

    def _deserialize_value(self, record: ConsumerRecord) -> Any:
        if self._value_deserializer is None:
            return record.value
        try:
            return self._value_deserializer(record.value)
        except Exception:
            # The exception is not kept, because its traceback would keep the whole batch alive.
            return UndecodableTableValue(
                partial(
                    _deserialize_or_raise, self._value_deserializer, record._replace(headers=())
                )
            )

    def _count_ignored_record(self, record: ConsumerRecord) -> None:
        self.ignored_records += 1
        if self.ignored_records == 1:
            key_problem = f"the key_deserializer refused its key ({self._first_key_error})"
            reason = "it has no key" if record.key is None else key_problem
            log_fields = {
                "topic": record.topic,
                "partition": record.partition,
                "offset": record.offset,
            }
            LOG.warning("table_record_ignored", extra={**log_fields, "why": reason})

    def _table_full_error(self, topic: str) -> TableFull:
        return TableFull(
            f"the table of topic {topic} needs more than max_bytes = {self._max_bytes:,} after"
            f" {format_count(len(self.entries), 'key', grouped=True)} and"
            f" {format_count(len(self._tombstones), 'deletion', grouped=True)}; raise"
            " max_bytes, or read the topic with a consumer",
            code=RESOURCE_EXHAUSTED,
        )


def _deserialize_or_raise(deserializer: Deserializer, record: ConsumerRecord) -> Any:
    try:
        return deserializer(record.value)
    except Exception as error:
        remedy = (
            f"the value_deserializer raised {_error_text(error)}. Correct it, or write another value"
            f" for the key {record.key!r:.100}"
        )
        raise RecordUndecodable(
            record.topic, record.partition, record.offset, "value", remedy
        ) from error


def _error_text(error: Exception) -> str:
    return f"{type(error).__name__}: {error!s:.200}"
