"""Produces the due messages of one topic, a round at a time, and forgets their ids later."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import cache, partial
from math import inf
from typing import Final

from replication.background import is_defect
from streamlog.cluster.metadata.state import Topic
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import default_partitioner
from streamlog.partitions.leader_calls import unavailable
from streamlog.queues.schedule import decisions, holds
from streamlog.queues.schedule.state import Command, Schedule, State
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1.queues_pb2 import Outbox
from streamlog.queues.v1.schedules_pb2 import ScheduleRound
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.v1.record_pb2 import Record

RETRY_S: Final = 0.1
SLEEP_MS_MAX: Final = 5_000
"""The longest sleep, so that the sender notices a changed clock or a deleted topic."""
FORGET_LATE_MS: Final = 1_000
"""An extra delay before ids are forgotten, so that one change forgets many."""
LEAP_MS: Final = 1_000
"""The wall clock has jumped if it gains more than this on the monotonic clock."""
LEAP_HOLD_SHARE: Final = 0.2
"""The fraction of REMEMBERED_MS for which no id is forgotten after a jump. That is twice as long as
clients retry by default.
"""


class Sender:
    """Appends the due messages of one topic during one term of its coordinator."""

    def __init__(
        self,
        topic_id: int,
        execute: Callable[[Command], Awaitable[object]],
        topic_access: TopicAccess,
        now_ms: Callable[[], int],
        caught_up: asyncio.Event,
    ) -> None:
        """Create the sender.

        `caught_up` is set once the node has the metadata that it missed while down.
        """
        self._caught_up = caught_up
        self._topic_id, self._execute, self._topic_access, self._now_ms = (
            topic_id,
            execute,
            topic_access,
            now_ms,
        )
        self._fenced_append, self._fenced_append_is_used = Outbox(), True
        self._stored: dict[int, None] = {}
        """The partitions that have stored their batch of the round."""
        self._tried: dict[int, None] = {}
        """Partitions to which this sender may have written a batch of the round."""
        self._withdrawn: dict[str, None] = {}
        """Ids that are being taken out of the round. The change may commit even if its call fails,
        so these must not be sent in this round, whatever permission returns."""
        self._holds: dict[bytes, str] = {}
        """The holds that were logged."""
        self._wall_ahead_ms = self._held_until_ms = -inf
        self.changed = asyncio.Event()
        self.problem = ""

    async def run(self, state: Callable[[], State]) -> None:
        """Send messages and forget old ids until the schedule is empty."""
        while schedule := state().get(self._topic_id):
            self.changed.clear()
            try:
                await self._step(schedule)
            except Exception as error:
                if is_defect(error):
                    raise
                self.problem = to_streamlog_error(error).message
                await asyncio.sleep(RETRY_S)

    async def _step(self, schedule: Schedule) -> None:
        """Do the next thing that is due: drop, forget, send a round, begin a round, or sleep."""
        topic_id, now_ms = self._topic_id, self._now_ms()
        ended_ms = next((each.time_ms for each in schedule.ended), inf)
        forget_ms = ended_ms + decisions.REMEMBERED_MS + FORGET_LATE_MS
        forget_ms = max(forget_ms, now_ms + self._held_ms(now_ms))
        if self._topic_access.is_deleted(topic_id):
            await self._execute(partial(decisions.drop, topic_id))
        elif forget_ms < now_ms:
            await self._execute(partial(decisions.forget, topic_id, now_ms))
        elif schedule.round is not None:
            await self._send(schedule, schedule.round, now_ms)
            self.problem = ""
        elif (
            self._fenced_append_is_used
        ):  # Ahead of time: it may take a call to the metadata's leader.
            self._fenced_append = await self._topic_access.next_fenced_append(
                self._fenced_append, (topic_id, 0)
            )
            self._fenced_append_is_used = False
        elif (due := self._due(schedule, now_ms)).allowed:
            self._fenced_append_is_used, self._stored, self._tried, self._withdrawn = (
                True,
                {},
                {},
                {},
            )
            begin = partial(
                decisions.begin_round, self._topic(), self._fenced_append, due.allowed, now_ms
            )
            await self._execute(begin)
        else:
            self.problem = ""
            sleep_ms = min(min(due.next_ms, forget_ms) + 1 - now_ms, SLEEP_MS_MAX)
            with suppress(TimeoutError):
                async with asyncio.timeout(sleep_ms / 1_000):
                    await self.changed.wait()

    def _topic(self) -> Topic:
        if (topic := self._topic_access.view.topic_by_id(self._topic_id)) is None:
            raise unavailable("the coordinator does not know the topic yet")
        return topic

    def _due(self, schedule: Schedule, now_ms: int) -> holds.Due:
        topic = self._topic()
        due = holds.find_due(self._topic_access.view, topic, schedule, now_ms)
        if not self._caught_up.is_set() and (due.held or any(due.allowed)):
            raise unavailable("the coordinator has just started, and may have missed a revocation")
        holds.log_changes(topic, self._holds, due)
        self._holds = due.held
        return due

    def _held_ms(self, now_ms: int) -> float:
        """Return how much longer all ids must be kept.

        After the clock jumps, ids look old although their calls may still be retried. A new sender
        cannot rule out such a jump.
        """
        monotonic_ms = asyncio.get_running_loop().time() * 1_000
        before_ms, self._wall_ahead_ms = self._wall_ahead_ms, now_ms - monotonic_ms
        if self._wall_ahead_ms > before_ms + LEAP_MS:
            self._held_until_ms = monotonic_ms + LEAP_HOLD_SHARE * decisions.REMEMBERED_MS
        return self._held_until_ms - monotonic_ms

    async def _send(self, schedule: Schedule, round_: ScheduleRound, now_ms: int) -> None:
        """Append a round's messages to their partitions, and then commit the round's end."""
        batches: dict[int, list[Record]] = {}
        # A round that an earlier coordinator began may be in any partition already.
        is_own = round_.outbox == self._fenced_append
        held_reason = cache(partial(holds.held_reason, self._topic_access.view, self._topic()))
        for id_ in round_.ids:
            entry = schedule.entry(id_)
            record = entry.parsed().record
            record.timestamp_delta_ms = now_ms
            key = record.key if record.HasField("key") else id_.encode()
            partition = default_partitioner(key) % round_.partition_count
            batches.setdefault(partition, []).append(record)
            if is_own and partition not in self._tried and held_reason(entry.owner):
                self._withdrawn[id_] = None
        if withdrawn := [each for each in round_.ids if each in self._withdrawn]:
            await self._execute(partial(decisions.withdraw, self._topic_id, round_, withdrawn))
            return

        async def append(partition: int) -> None:
            fenced_append = Outbox(partition=partition)
            fenced_append.MergeFrom(round_.outbox)
            is_first_try = partition not in self._tried
            self._tried[partition] = None
            try:
                await self._topic_access.append(fenced_append, batches[partition])
            except StreamlogError as error:
                if (
                    is_first_try and error.reason is Reason.LEADER_NOT_AVAILABLE
                ):  # Nothing was done.
                    del self._tried[partition]
                raise
            self._stored[partition] = None

        appends = (append(each) for each in batches if each not in self._stored)
        for error in await asyncio.gather(*appends, return_exceptions=True):
            if error is not None:
                raise error
        await self._execute(partial(decisions.end_round, self._topic_id, round_, self._now_ms()))
