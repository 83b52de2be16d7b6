"""This module indexes a history once for all checkers, and derives each partition's final log.

The final log of a partition is what its last drain read. If the history has no drain of the
partition, the final log consists of all records that any reader polled. It then starts at the
lowest offset that a consumer was assigned, and nothing is known beyond the last record that was
read. That is Jepsen's rule for lost writes. A drain makes the check stricter, because one reader
has read the whole log.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from jepsen_like.checkers.history import Attempt, Operation
from jepsen_like.checkers.shares import shares_of


@dataclass(frozen=True, slots=True)
class Send(Attempt):
    """A send is a producer's attempt to store one record."""

    @property
    def offset(self) -> int:
        """The offset in the acknowledgement, or -1 if there is none."""
        return self.ended.offset if self.acknowledged and self.ended is not None else -1

    @property
    def lines(self) -> tuple[int, ...]:
        """The line numbers of the send's invocation and completion."""
        return lines(*([self.invoked] if self.ended is None else [self.invoked, self.ended]))


class FinalLog:
    """A final log holds the records that a partition is known to contain at the end."""

    def __init__(
        self,
        partition: int,
        start: int,
        records: Sequence[tuple[int, str]],
        drain: Operation | None,
        told: Iterable[int] = (),
    ) -> None:
        """Index the records. `told` has all offsets at which a client was told of a record."""
        self.partition = partition
        self.start = start
        """The offset at which the known part of the log begins."""
        self.records = tuple(records)
        self.drain = drain
        """The drain that read the log, or None if the log was derived from polls."""
        last = max((offset + 1 for offset, _ in self.records), default=start)
        self.end = last if drain is None else max(last, drain.end)
        """The exclusive end of the known part of the log."""
        self.offsets = sorted({offset for offset, _ in self.records})
        self._let_go = sorted({offset for offset in told if offset < start})
        self._at: dict[int, str] = {}
        self._first: dict[str, int] = {}
        for offset, value in self.records:
            self._at.setdefault(offset, value)
            self._first.setdefault(value, offset)

    def at(self, offset: int) -> str | None:
        """Return the value at an offset, or None if there is no record."""
        return self._at.get(offset)

    def offset_of(self, value: str) -> int:
        """Return the first offset of a value, or -1 if the log does not contain it."""
        return self._first.get(value, -1)

    def next_from(self, offset: int) -> int | None:
        """Return the offset of the first record at or after `offset`, or None."""
        place = bisect_left(self.offsets, offset)
        return self.offsets[place] if place < len(self.offsets) else None

    def next_let_go(self, offset: int) -> int | None:
        """Return the first offset at or after `offset` of a trimmed record, or None.

        A trimmed record is one below the log's start that some client was told about.
        """
        place = bisect_left(self._let_go, offset)
        return self._let_go[place] if place < len(self._let_go) else None


class Evidence:
    """Evidence is a history with the indexes that the checkers share."""

    def __init__(self, history: Sequence[Operation]) -> None:
        self.history = history
        ends = {o.op: o for o in history if o.what == "send" and o.kind != "invoke"}
        self.sends = [
            Send(o, ends.get(o.op)) for o in history if o.what == "send" and o.kind == "invoke"
        ]
        """All sends, in the order of their invocations."""
        self.by_value = {send.invoked.value: send for send in self.sends}
        self.acknowledged = [send for send in self.sends if send.acknowledged]
        self.assignments = [o for o in history if o.what == "assign" and o.kind == "ok"]
        self.polls = [o for o in history if o.what == "poll" and o.kind == "ok"]
        self.drains = [o for o in history if o.what == "drain" and o.kind == "ok"]
        self.reads = sorted([*self.polls, *self.drains], key=lambda o: o.index)
        self.replicas = [o for o in history if o.what == "replica" and o.kind == "ok"]
        self.uses = [o for o in history if o.what == "use" and o.kind in {"ok", "fail"}]
        self.deliveries = [o for o in history if o.what == "deliver" and o.kind == "ok"]
        self._began = {o.op: o.index for o in history if o.kind == "invoke"}
        self._logs = self._final_logs()
        self.shares = shares_of(history)
        """The operations on each partition of each consumer group."""

    def began(self, ended: Operation) -> int:
        """Return the index of an operation's invocation, or of its completion if it has none."""
        return self._began.get(ended.op, ended.index)

    def log(self, partition: int) -> FinalLog | None:
        """Return a partition's final log, or None if nobody read the partition."""
        return self._logs.get(partition)

    def position(self, send: Send) -> int:
        """Return the offset of a send's record, or -1 if it is unknown.

        The offset comes from the acknowledgement, or else from the final log. A record that is not
        idempotent may be stored twice, so only its acknowledgement counts.
        """
        if send.offset >= 0:
            return send.offset
        log = self.log(send.invoked.partition)
        if log is None or not send.invoked.idempotent:
            return -1
        return log.offset_of(send.invoked.value)

    def _told_of(self, partition: int) -> Iterator[int]:
        """Yield the offsets at which an acknowledgement or a poll reported a record."""
        for send in self.acknowledged:
            if send.invoked.partition == partition and send.offset >= 0:
                yield send.offset
        for poll in self.polls:
            if poll.partition == partition:
                yield from (offset for offset, _ in poll.records)

    def _final_logs(self) -> dict[int, FinalLog]:
        logs: dict[int, FinalLog] = {}
        for drain in self.drains:
            number = drain.partition
            told = self._told_of(number) if drain.offset > 0 else ()
            logs[number] = FinalLog(number, max(0, drain.offset), drain.records, drain, told)
        starts: dict[int, int] = {}
        seen: dict[int, dict[int, str]] = {}
        for operation in sorted([*self.assignments, *self.polls], key=lambda o: o.index):
            number = operation.partition
            if number in logs:
                continue
            offsets = [offset for offset, _ in operation.records]
            if operation.what == "assign" and operation.offset >= 0:
                offsets = [operation.offset]
            starts[number] = min([*offsets, starts.get(number, 1 << 63)])
            for offset, value in operation.records:
                seen.setdefault(number, {}).setdefault(offset, value)
        for number, values in seen.items():
            logs[number] = FinalLog(number, starts[number], sorted(values.items()), None)
        return logs


def lines(*operations: Operation) -> tuple[int, ...]:
    """Return the operations' distinct line numbers in ascending order."""
    return tuple(sorted({operation.index + 1 for operation in operations}))
