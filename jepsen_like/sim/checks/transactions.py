"""These checks compare what transactional producers were told with what committed readers got.

They import nothing from streamlog. A transaction *counts* if its commit was confirmed, or if any
reader got one of its records. Transactions interleave in a partition, so no check expects isolation
between writers.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from math import inf
from typing import NamedTuple

Place = tuple[str, int]
"""A topic and a partition number."""


class Outcome(Enum):
    """What the producer of a transaction knows about it."""

    NOT_COMMITTED = "never asked to commit"
    UNKNOWN = "of unknown outcome"
    REFUSED = "refused at its commit"
    COMMITTED = "confirmed"


@dataclass(slots=True, eq=False)
class Transaction:
    """One transaction, as its producer saw it. It commits only if all its records are stored."""

    name: str
    outcome: Outcome = Outcome.NOT_COMMITTED
    commit_sent_s: float = inf
    group_offset: tuple[Place, int] | None = None
    """The partition that the transaction consumed, and the offset that it commits for it."""
    transactional_id: str = ""
    producer: tuple[int, int] = (-1, -1)
    """The producer id and the epoch, if its producer speaks Kafka's protocol."""
    is_running: bool = True
    """Whether its producer has not asked to end it. Only Kafka's producers report that."""
    is_aborted_by_operator: bool = False


@dataclass(slots=True)
class Write:
    """One record of a transaction."""

    transaction: Transaction
    place: Place
    key: bytes | None = None
    """It is set only in the compacted topic."""
    copy_of: str = ""
    """The name of the record from which a pipeline made this one."""
    offset: int | None = None
    """The acknowledged offset. The client library does not report it."""


class Read(NamedTuple):
    """A reader got exactly these records for the offsets [first, end)."""

    reader: str
    at_s: float
    place: Place
    first: int
    end: int
    records: tuple[tuple[int, str], ...]
    """The offset and the name of each record."""
    skips_deleted: bool = False
    """Whether the reader may have passed deleted records without saying so."""


@dataclass(slots=True)
class Evidence:
    """Everything that the clients of one run wrote and read."""

    writes: dict[str, Write] = field(default_factory=dict)
    """The records by their unique names."""
    reads: list[Read] = field(default_factory=list)
    finals: list[Read] = field(default_factory=list)
    """All records of each replica, after the last transaction has ended."""
    group_offsets: dict[Place, int] = field(default_factory=dict)
    """The final committed offset for each source of a pipeline, or 0 if it has none."""
    offsets_pass_holes: bool = False
    """Whether a pipeline may commit an offset beyond the aborted records that follow its batch."""
    deletable_below: dict[Place, float] = field(default_factory=dict)
    """The highest offset of a requested trim, or infinity if the partition has a retention."""


def violations(evidence: Evidence) -> Iterator[str]:
    """Yield the first violation of each check."""
    seen = {name: at for read in (*evidence.reads, *evidence.finals) for at, name in read.records}
    read_from = {evidence.writes[name].transaction for name in seen if name in evidence.writes}
    counted = {
        name: write if write.offset is not None else replace(write, offset=seen.get(name))
        for name, write in evidence.writes.items()
        if write.transaction in read_from or write.transaction.outcome is Outcome.COMMITTED
    }
    for found in (
        _wrong_records(evidence, counted),
        _wrong_aborts(counted),
        _wrong_starts(evidence),
        _missing_records(evidence, counted),
        _wrong_copies(evidence, counted),
        _wrong_group_offsets(evidence, counted),
    ):
        if first := next(found, None):
            yield first


def _wrong_records(evidence: Evidence, counted: Mapping[str, Write]) -> Iterator[str]:
    for read in (*evidence.reads, *evidence.finals):
        for offset, name in read.records:
            what = f"{read.reader} got {name} at offset {offset} of {_shown(read.place)}"
            if (write := evidence.writes.get(name)) is None or write.place != read.place:
                yield f"phantom read: {what}, where nobody sent it"
            elif (outcome := write.transaction.outcome) in (Outcome.NOT_COMMITTED, Outcome.REFUSED):
                yield f"aborted read: {what}, of a transaction that was {outcome.value}"
            elif read.at_s < write.transaction.commit_sent_s:
                yield f"open read: {what}, before its producer asked to commit"
            elif offset != counted[name].offset:
                yield f"wrong offset: {what}, but it is also at {counted[name].offset}"


def _wrong_aborts(counted: Mapping[str, Write]) -> Iterator[str]:
    for name, write in counted.items():
        if write.transaction.is_aborted_by_operator:
            yield f"ignored abort: {name} counts, but an operator was told that it is aborted"


def _wrong_starts(evidence: Evidence) -> Iterator[str]:
    for read in evidence.finals:
        if read.first > evidence.deletable_below.get(read.place, 0):
            yield f"records deleted: {_shown(read.place)} starts at {read.first} on {read.reader}"


def _missing_records(evidence: Evidence, counted: Mapping[str, Write]) -> Iterator[str]:
    """A record may be missing only if it was deleted, or if a later one that counts has its key."""
    starts: Counter[Place] = Counter()
    for read in evidence.finals:
        starts[read.place] = max(read.first, starts[read.place])
    logs: dict[Place, list[tuple[int, str]]] = defaultdict(list)
    for name, write in counted.items():
        if write.offset is not None:
            logs[write.place].append((write.offset, name))
        elif evidence.finals and not starts[write.place]:
            yield f"torn transaction: nobody got {name}, of a transaction that counts"
    needed = {place: _latest(sorted(log), counted) for place, log in logs.items()}
    whole = (read._replace(end=1 << 62) for read in evidence.finals)
    for read in (*evidence.reads, *whole):
        if read.skips_deleted and not evidence.finals and read.place in evidence.deletable_below:
            continue  # The run has failed early, so nobody knows which records were deleted.
        log, got = needed.get(read.place, []), set(read.records)
        first = max(read.first, starts[read.place]) if read.skips_deleted else read.first
        for record in log[bisect_left(log, (first,)) : bisect_left(log, (read.end,))]:
            if record not in got:
                offset, name = record
                yield (
                    f"torn transaction: {read.reader} passed offset {offset} of {_shown(read.place)}"
                    f" without {name}, of a transaction that counts and was"
                    f" {counted[name].transaction.outcome.value}"
                )


def _latest(log: Sequence[tuple[int, str]], writes: Mapping[str, Write]) -> list[tuple[int, str]]:
    return sorted({writes[name].key or name: (offset, name) for offset, name in log}.values())


def _wrong_copies(evidence: Evidence, counted: Mapping[str, Write]) -> Iterator[str]:
    copies = Counter(write.copy_of for write in counted.values())
    for name, write in counted.items():
        if write.place in evidence.group_offsets and copies[name] != 1:
            kind = "doubled" if copies[name] else "lost"
            yield f"{kind} by the pipeline: {name} has {copies[name]} committed copies"


def _wrong_group_offsets(evidence: Evidence, counted: Mapping[str, Write]) -> Iterator[str]:
    commits = [each.transaction.group_offset for each in counted.values()]
    for place, found in evidence.group_offsets.items():
        expected = max((each[1] for each in commits if each and each[0] == place), default=0)
        if found < expected or (found > expected and not evidence.offsets_pass_holes):
            yield (
                f"offsets and records disagree: the group is at offset {found} of {_shown(place)},"
                f" but the transactions that count have committed {expected}"
            )


def _shown(place: Place) -> str:
    return f"{place[0]}/{place[1]}"
