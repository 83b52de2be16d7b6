"""This module checks what readers saw of a compacted partition against its committed log.

The evidence is every record as it was committed, before any cleaner could touch it. A reader may
miss one of those records only for a reason that `_Checker._may_be_gone` accepts. The module imports
nothing from streamlog, and jepsen_like/README.md lists the violations.

Times are true seconds since the simulation began.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple


class Stored(NamedTuple):
    """A record as it was committed or read."""

    offset: int
    key: bytes
    value: str | None
    """The name and checksum of the value, or None for a tombstone."""
    timestamp_ms: int
    headers: tuple[tuple[str, bytes | None], ...] = ()


class Read(NamedTuple):
    """One response, which claims to hold every retained record in [first, end)."""

    replay: str
    """Names one pass of one reader from the partition's start. Its reads are consecutive."""
    began_s: float
    ended_s: float
    first: int
    end: int
    records: tuple[Stored, ...]
    is_current: bool = True
    """False if a deposed leader may have answered, which cannot know of recent removals."""
    is_whole: bool = True
    """False if the records may have come in several responses."""


class Trim(NamedTuple):
    """A request to delete the records below an offset. `done_s` is inf unless it was confirmed."""

    before: int
    began_s: float
    done_s: float = inf


class Erased(NamedTuple):
    """A committed erasure of a key below an offset. At `done_s`, it was reported as complete."""

    key: bytes
    before: int
    committed_s: float
    done_s: float = inf


@dataclass(frozen=True, slots=True)
class Policy:
    """What the topic's settings allow. Each time is that of the first request for the setting."""

    compacts_from_s: float = inf
    deletes_from_s: float = inf
    retention_s: float = inf
    min_lag_s: float = 0.0
    delete_retention_s: float = 0.0
    drift: float = 0.0
    """The largest fraction by which a node's clock runs fast or slow."""
    clocks_jump: bool = False
    """Whether nodes may agree on a wrong time, so that no age or duration can be checked."""


@dataclass(slots=True)
class Evidence:
    """Everything that was observed of one partition."""

    log: list[Stored] = field(default_factory=list)
    """The committed records, in order."""
    committed_s: dict[int, float] = field(default_factory=dict)
    """When each of their offsets was committed."""
    sent_s: dict[int, float] = field(default_factory=dict)
    """When each of them was sent, which is no later than its timestamp."""
    acknowledged: list[tuple[int, bytes, str | None]] = field(default_factory=list)
    reads: list[Read] = field(default_factory=list)
    trims: list[Trim] = field(default_factory=list)
    erasures: list[Erased] = field(default_factory=list)
    finals: list[Read] = field(default_factory=list)
    """What each replica serves, from its start to its end, once its cleaner has finished."""
    is_fully_compacted: bool = False
    """Whether the settings require that no old value is left, and no tombstone but a last record."""


def violations(evidence: Evidence, policy: Policy) -> list[str]:
    """Return a description of each violation, which begins with its kind."""
    checker = _Checker(evidence, policy)
    found = [*checker.writes()]
    for read in (*evidence.reads, *evidence.finals):
        found += checker.content(read)
    return [*found, *checker.returns(), *checker.missed_tombstones(), *checker.finals()]


class _Checker:
    def __init__(self, evidence: Evidence, policy: Policy) -> None:
        self._evidence, self._policy = evidence, policy
        self._at = {record.offset: record for record in evidence.log}
        self._start = max((final.first for final in evidence.finals), default=inf)
        self._replaced_s: dict[int, float] = {}
        """When the next record with the same key was committed, by offset."""
        latest: dict[bytes, int] = {}
        for record in evidence.log:
            if record.key in latest:
                self._replaced_s[latest[record.key]] = evidence.committed_s[record.offset]
            latest[record.key] = record.offset

    def writes(self) -> Iterator[str]:
        for offset, key, value in self._evidence.acknowledged:
            if (stored := self._at.get(offset)) is None or stored[1:3] != (key, value):
                yield f"wrong acknowledgement: {key!r}={value} at {offset}, which has {stored}"
        for value, count in Counter(record.value for record in self._evidence.log).items():
            if value is not None and count > 1:
                yield f"stored twice: {value}"

    def content(self, read: Read) -> Iterator[str]:
        offset = read.first
        for record in read.records:
            if not offset <= record.offset < read.end:
                yield f"out of order: {read.replay} got {record} at [{offset}, {read.end})"
            if record != (written := self._at.get(record.offset)):
                yield f"altered: {read.replay} got {record} instead of {written}"
            offset = record.offset + 1
        for record in self._missing(read):
            if not self._may_be_gone(record, read.ended_s):
                kind = self._kind_of_loss(record, read.ended_s)
                yield f"{kind}: {read.replay} did not get {record} at {read.ended_s:.3f} s"

    def returns(self) -> Iterator[str]:
        """Report records that were read after their trim, erasure or deletion was complete."""
        evidence = self._evidence
        reads = [*evidence.reads, *evidence.finals]
        gone: dict[bytes, dict[int, float]] = defaultdict(dict)
        """When a reader first missed each tombstone that only its age can have removed."""
        for read in reads:
            for record in self._removed_tombstones(read):
                seen_s = gone[record.key].get(record.offset, inf)
                gone[record.key][record.offset] = min(seen_s, read.ended_s)
        for read in (each for each in reads if each.is_current):
            began_s = read.began_s
            start = max((t.before for t in evidence.trims if t.done_s < began_s), default=0)
            erased = [each for each in evidence.erasures if each.done_s < began_s]
            for record in read.records:
                what = f"{read.replay} got {record} after {began_s:.3f} s"
                if record.offset < start:
                    yield f"trimmed record served: {what}"
                if any(e.key == record.key and record.offset < e.before for e in erased):
                    yield f"erased key came back: {what}"
                tombstones = gone[record.key].items()
                if record.value and any(record.offset < at and s < began_s for at, s in tombstones):
                    yield f"deleted key came back: {what}"

    def missed_tombstones(self) -> Iterator[str]:
        """Report readers that were fast enough, and still believe in the value of a deleted key."""
        values: dict[tuple[str, bytes], Read] = {}
        for read in (*self._evidence.reads, *self._evidence.finals):
            for record in sorted([*read.records, *self._removed_tombstones(read)]):
                got = values.pop((read.replay, record.key), None)
                if record.value is not None:
                    values[read.replay, record.key] = read
                elif got and got.is_current and record not in read.records:
                    limit_s = self._policy.delete_retention_s - self._error_s(read.ended_s)
                    is_one_response = got is read and read.is_whole
                    if is_one_response or read.ended_s - got.began_s < limit_s:
                        yield (
                            f"missed tombstone: {read.replay} got a value after"
                            f" {got.began_s:.3f} s, and not {record} at {read.ended_s:.3f} s"
                        )

    def finals(self) -> Iterator[str]:
        evidence = self._evidence
        for final in evidence.finals:
            other = evidence.finals[0]
            if (final.first, final.end, final.records) != (other.first, other.end, other.records):
                differing = sorted(each.offset for each in {*final.records} ^ {*other.records})
                yield (
                    f"replicas differ: {final.replay} has [{final.first}, {final.end}) and"
                    f" {other.replay} [{other.first}, {other.end}), apart at {differing}"
                )
            for record in evidence.log:
                is_outside = record.offset < final.first or record.offset >= final.end
                if is_outside and not self._is_deleted(record, final.ended_s):
                    yield f"outside the log: {final.replay} has [{final.first}, {final.end})"
                    break
            for record in final.records:
                if self._is_erased(record, final.began_s):
                    yield f"not cleaned: {final.replay} keeps the erased {record}"
                elif evidence.is_fully_compacted and (
                    (record.value is None and record != evidence.log[-1])
                    or record.offset in self._replaced_s
                ):
                    yield f"not cleaned: {final.replay} keeps {record}"

    def _missing(self, read: Read) -> Iterator[Stored]:
        log, got = self._evidence.log, {record.offset for record in read.records}
        first, end = (bisect_left(log, (offset,)) for offset in (read.first, read.end))
        return (record for record in log[first:end] if record.offset not in got)

    def _removed_tombstones(self, read: Read) -> Iterator[Stored]:
        """Yield the missing tombstones that were neither replaced, trimmed, expired nor erased."""
        for record in self._missing(read):
            if record.value is None and not (
                self._is_replaced(record, read.ended_s)
                or self._is_deleted(record, read.ended_s)
                or self._is_erased(record, read.ended_s)
            ):
                yield record

    def _may_be_gone(self, record: Stored, now_s: float) -> bool:
        if self._is_deleted(record, now_s) or self._is_erased(record, now_s):
            return True
        policy, age_s = self._policy, self._age_s_max(record, now_s)
        if policy.compacts_from_s > now_s or age_s < policy.min_lag_s:
            return False
        is_old_tombstone = record.value is None and age_s >= policy.delete_retention_s
        return is_old_tombstone or self._is_replaced(record, now_s)

    def _kind_of_loss(self, record: Stored, now_s: float) -> str:
        if record.value is not None and not self._is_replaced(record, now_s):
            return "latest record lost"
        return "removed too early"

    def _is_replaced(self, record: Stored, now_s: float) -> bool:
        return self._replaced_s.get(record.offset, inf) <= now_s

    def _is_deleted(self, record: Stored, now_s: float) -> bool:
        """Return whether a trim or retention may have moved the start past the record."""
        policy, trims = self._policy, self._evidence.trims
        if record.offset >= self._start:
            return False
        return any(record.offset < trim.before and trim.began_s <= now_s for trim in trims) or (
            policy.deletes_from_s <= now_s and self._age_s_max(record, now_s) >= policy.retention_s
        )

    def _is_erased(self, record: Stored, now_s: float) -> bool:
        return any(
            each.key == record.key and record.offset < each.before and each.committed_s <= now_s
            for each in self._evidence.erasures
        )

    def _age_s_max(self, record: Stored, now_s: float) -> float:
        """Return the highest age that a node can compute for the record."""
        return now_s - self._evidence.sent_s[record.offset] + self._error_s(now_s)

    def _error_s(self, now_s: float) -> float:
        """Return by how much two clocks can differ. Timestamps are rounded to milliseconds."""
        return inf if self._policy.clocks_jump else 2 * self._policy.drift * now_s + 0.002
