"""The state of one transaction coordinator, and the records that change it.

proto/streamlog/transactions/v1/transactions.proto describes the fields. All values are immutable.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Final, assert_never

BUCKETS: Final = 256
"""The number of hash buckets over which a coordinator's transactional ids are spread.

The state is immutable, and this way a change copies only one small dictionary.
"""


class Phase(Enum):
    """The state of a transactional id's latest transaction. The values are those of the protobuf enum."""

    EMPTY = 1
    OPEN = 2
    COMMITTING = 3
    ABORTING = 4
    COMMITTED = 5
    ABORTED = 6

    @property
    def is_ending(self) -> bool:
        """Whether the outcome is decided, and markers may still be missing."""
        return self in (Phase.COMMITTING, Phase.ABORTING)

    @property
    def is_active(self) -> bool:
        """Whether the transaction is still open, or is being committed or aborted."""
        return self is Phase.OPEN or self.is_ending

    @property
    def is_commit(self) -> bool:
        """Whether the outcome is a commit."""
        return self in (Phase.COMMITTING, Phase.COMMITTED)


@dataclass(frozen=True, slots=True)
class Producer:
    """One instance of a transactional producer."""

    producer_id: int
    epoch: int


@dataclass(frozen=True, slots=True)
class Entry:
    """The coordinator's state for one transactional id: its producer and its latest transaction."""

    transactional_id: str
    producer: Producer
    timeout_ms: int
    user: str
    changed_at_ms: int
    phase: Phase = Phase.EMPTY
    serial: int = 0
    began_at_ms: int = 0
    writer: Producer | None = None
    partitions: tuple[tuple[int, int], ...] = ()
    groups: tuple[str, ...] = ()
    predecessor: Producer | None = None
    was_interrupted: bool = False
    committers: tuple[Producer, ...] = ()

    def is_latest_transaction(self, producer_id: int, serial: int) -> bool:
        """Return whether a producer id and a serial identify the id's latest transaction."""
        writer = self.writer
        return writer is not None and (writer.producer_id, self.serial) == (producer_id, serial)


@dataclass(frozen=True, slots=True)
class Extended:
    """The record that adds partitions or consumer groups to a running transaction."""

    transactional_id: str
    partitions: tuple[tuple[int, int], ...]
    groups: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Expired:
    """The record that removes an unused transactional id."""

    transactional_id: str


Record = Entry | Extended | Expired


@dataclass(frozen=True, slots=True)
class TransactionTable:
    """The state of all transactional ids of one coordinator."""

    buckets: tuple[Mapping[str, Entry], ...] = ({},) * BUCKETS
    ids_per_user: Mapping[str, int] = field(default_factory=dict)
    """The number of transactional ids that each user has at this coordinator."""

    def __iter__(self) -> Iterator[Entry]:
        return (entry for bucket in self.buckets for entry in bucket.values())

    def get(self, transactional_id: str) -> Entry | None:
        """Return the state of a transactional id, or None if the id is unknown."""
        return self.buckets[_bucket_of(transactional_id)].get(transactional_id)

    def with_record(self, record: Record) -> TransactionTable:
        """Return a copy of this table with one record of the coordinator's log applied."""
        transactional_id = record.transactional_id
        previous_entry = self.get(transactional_id)
        bucket_index = _bucket_of(transactional_id)
        bucket = dict(self.buckets[bucket_index])
        id_counts_by_user = self.ids_per_user
        match record:
            case Entry():
                bucket[transactional_id] = record
                if previous_entry is None:
                    id_counts_by_user = _with_adjusted_id_count(id_counts_by_user, record.user, 1)
            case Extended():
                if previous_entry is not None:
                    bucket[transactional_id] = replace(
                        previous_entry,
                        partitions=previous_entry.partitions + record.partitions,
                        groups=previous_entry.groups + record.groups,
                    )
            case Expired():
                if previous_entry is not None:
                    del bucket[transactional_id]
                    id_counts_by_user = _with_adjusted_id_count(
                        id_counts_by_user, previous_entry.user, -1
                    )
            case _:
                assert_never(record)
        return TransactionTable(
            (*self.buckets[:bucket_index], bucket, *self.buckets[bucket_index + 1 :]),
            id_counts_by_user,
        )

    @classmethod
    def from_entries(cls, entries: Iterator[Entry]) -> TransactionTable:
        """Build the state from entries with distinct ids."""
        buckets: list[dict[str, Entry]] = [{} for _ in range(BUCKETS)]
        id_counts_by_user: dict[str, int] = {}
        for entry in entries:
            buckets[_bucket_of(entry.transactional_id)][entry.transactional_id] = entry
            id_counts_by_user[entry.user] = id_counts_by_user.get(entry.user, 0) + 1
        return cls(tuple(buckets), id_counts_by_user)


def _bucket_of(transactional_id: str) -> int:
    # The low bits of this checksum have chosen the coordinator, so all its ids may share them.
    return (zlib.crc32(transactional_id.encode()) >> 16) % BUCKETS


def _with_adjusted_id_count(
    id_counts_by_user: Mapping[str, int], user: str, delta: int
) -> Mapping[str, int]:
    new_counts = {**id_counts_by_user, user: id_counts_by_user.get(user, 0) + delta}
    if not new_counts[user]:
        del new_counts[user]
    return new_counts
