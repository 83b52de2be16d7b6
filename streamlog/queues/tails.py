"""Waits for new records once per partition, for all the queues of a node that have read to its end.

A new record wakes only the queues whose filters it passes, and an index finds those. The others
sleep on. When they wake, they learn how far the records that did not concern them reach. The cost
of a record therefore does not depend on the number of queues that it does not match.

Invariant: no record between a sleeper's offset and its tail's offset passes the sleeper's filters,
and none of those offsets is a control entry.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from replication.background import start_background
from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.model.record_filter import Token, needed_tokens, passes, tokens_of
from streamlog.queues.topic_access import Batch, TopicAccess
from streamlog.v1.queue_service_pb2 import RecordFilter

TURN_RECORDS: Final = 500
TURN_CHECKS: Final = 1_000
"""One turn tries filters this often. Further candidates wake, and filter the records themselves."""
_ALWAYS: Final[Token] = ("",)
"""The token of the filters that need no other. No condition has an empty name."""


@dataclass(slots=True, eq=False)
class Sleeper:
    """A reader that waits at the end of a partition."""

    partition: PartitionId
    offset: int
    filters: Sequence[RecordFilter]
    """The filters of which a record must pass one. If there are none, every record wakes it."""
    skip_to: Callable[[int], None]
    """It is called when the sleeper wakes, if the records below this offset did not concern it."""
    woken: asyncio.Future[tuple[int, int] | StreamlogError | None]
    """The result is the start and the end of the log, or the error of reading it, if either is new."""
    tokens: list[Token] = field(default_factory=list)


@dataclass(slots=True)
class _Tail:
    offset: int
    sleepers: dict[Sleeper, None] = field(default_factory=dict)
    unfiltered: dict[Sleeper, None] = field(default_factory=dict)
    by_token: dict[Token, dict[Sleeper, None]] = field(default_factory=dict)
    reading: asyncio.Task[None] | None = None


class Tails:
    """The ends of the partitions at which readers on this node sleep."""

    def __init__(self, topic_access: TopicAccess) -> None:
        self._topic_access = topic_access
        self._tails: dict[PartitionId, _Tail] = {}

    def join(self, sleeper: Sleeper) -> bool:
        """Add a sleeper, which the caller must later `wake` or `leave`.

        Return False if the tail has passed its offset, in which case it must read by itself.
        """
        if (tail := self._tails.get(partition := sleeper.partition)) is None:
            tail = self._tails[partition] = _Tail(sleeper.offset)
            tail.reading = start_background(self._read(partition, tail), "tail of a partition")
        elif tail.offset > sleeper.offset:
            return False
        tail.sleepers[sleeper] = None
        if not sleeper.filters:
            tail.unfiltered[sleeper] = None
        for each in sleeper.filters:
            sleeper.tokens += min(
                needed_tokens(each),
                key=lambda tokens: sum(len(tail.by_token.get(token, ())) for token in tokens),
                default=[_ALWAYS],
            )
        for token in sleeper.tokens:
            tail.by_token.setdefault(token, {})[sleeper] = None
        return True

    def has_skipped(self, sleeper: Sleeper) -> bool:
        """Return whether records have passed a sleeper by."""
        tail = self._tails.get(sleeper.partition)
        return tail is not None and tail.offset > sleeper.offset

    def wake(self, sleeper: Sleeper, news: tuple[int, int] | StreamlogError | None = None) -> None:
        """Let a sleeper skip what did not concern it, and end its wait."""
        if (tail := self.leave(sleeper)) is None or sleeper.woken.done():
            return
        if tail.offset > sleeper.offset:
            sleeper.skip_to(tail.offset)
        sleeper.woken.set_result(news)

    def leave(self, sleeper: Sleeper) -> _Tail | None:
        """Remove a sleeper, and return its tail, or None if it had left already."""
        tail = self._tails.get(sleeper.partition)
        if tail is None or sleeper not in tail.sleepers:
            return None
        del tail.sleepers[sleeper]
        tail.unfiltered.pop(sleeper, None)
        for token in dict.fromkeys(sleeper.tokens):
            del tail.by_token[token][sleeper]
            if not tail.by_token[token]:
                del tail.by_token[token]
        if not tail.sleepers:
            del self._tails[sleeper.partition]
            if tail.reading and tail.reading is not asyncio.current_task():
                tail.reading.cancel()
        return tail

    async def _read(self, partition: PartitionId, tail: _Tail) -> None:
        while tail.sleepers:
            try:
                bounds = await self._topic_access.load(partition, tail.offset)
            except StreamlogError as error:
                for sleeper in list(tail.sleepers):
                    self.wake(sleeper, error)
                return
            batch = self._topic_access.cached(partition, tail.offset)
            if batch is None:  # The log no longer has this offset.
                for sleeper in list(tail.sleepers):
                    self.wake(sleeper, bounds)
            while batch is not None and tail.sleepers:
                end = min(batch.header.end_offset, tail.offset + TURN_RECORDS)
                for sleeper in _concerned(tail, batch, end):
                    if sleeper.offset < end:
                        self.wake(sleeper, bounds)
                tail.offset = end
                if tail.sleepers and (batch := self._topic_access.cached(partition, end)):
                    await asyncio.sleep(0)


def _concerned(tail: _Tail, batch: Batch, end: int) -> list[Sleeper]:
    """Return the sleepers that must read the batch up to `end`. A control entry concerns all."""
    if not batch.records:
        return list(tail.sleepers)
    concerned, base, checks = dict(tail.unfiltered), batch.header.base_offset, 0
    all_woken: set[Token] = set()
    for record in batch.records[tail.offset - base : end - base] if tail.by_token else ():
        for token in (_ALWAYS, *tokens_of(record)):
            if token not in tail.by_token or token in all_woken:
                continue
            if checks >= TURN_CHECKS:
                all_woken.add(token)
            for sleeper in tail.by_token[token]:
                checks += len(sleeper.filters)
                if sleeper not in concerned and (
                    checks > TURN_CHECKS or any(passes(each, record) for each in sleeper.filters)
                ):
                    concerned[sleeper] = None
    return list(concerned)
