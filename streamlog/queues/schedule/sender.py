"""Appends one topic's scheduled messages in batches when they are due, and later forgets their ids."""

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
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.schedule import decisions, holds
from streamlog.queues.schedule.state import ScheduleCommand, ScheduleStates, TopicSchedule
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1.queues_pb2 import Outbox
from streamlog.queues.v1.schedules_pb2 import ScheduleRound
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.v1.record_pb2 import Record

RETRY_S: Final = 0.1
SLEEP_MS_MAX: Final = 5_000
"""The longest sleep, so that the sender notices a changed clock or a deleted topic."""
FORGET_DELAY_MS: Final = 1_000
"""An extra delay before sent or cancelled messages' ids are forgotten, so that one commit covers many."""
CLOCK_JUMP_MS: Final = 1_000
"""The wall clock has jumped if it gains more than this on the monotonic clock."""
ID_RETENTION_FRACTION_AFTER_CLOCK_JUMP: Final = 0.2
"""The fraction of ID_RETENTION_MS for which no message id is forgotten after the wall clock jumps.

That is twice as long as clients retry by default.
"""


class ScheduleSender:
    """Appends the due messages of one topic during one term of its coordinator."""

    def __init__(
        self,
        topic_id: int,
        execute: Callable[[ScheduleCommand], Awaitable[object]],
        topic_access: TopicAccess,
        now_ms: Callable[[], int],
        caught_up: asyncio.Event,
    ) -> None:
        """Create the sender.

        `caught_up` is set once the node has the metadata that it missed while down.
        """
        self._metadata_caught_up = caught_up
        self._topic_id = topic_id
        self._execute_command = execute
        self._topic_access = topic_access
        self._now_ms = now_ms
        self._fenced_append = Outbox()
        self._fenced_append_is_used = True
        self._stored_partitions: dict[int, None] = {}
        """The partitions that have stored their part of the batch of due messages that is being sent."""
        self._tried_partitions: dict[int, None] = {}
        """The partitions to which this sender may have written their part of the batch of due messages."""
        self._withdrawn_ids: dict[str, None] = {}
        """The ids of the messages that are being taken out of the current batch for lack of a permission.

        The withdrawal may commit even if its call fails. These messages must therefore not be sent in this
        batch, even if the permission is granted again.
        """
        self._logged_holds: dict[bytes, str] = {}
        """The last logged reason why each owner's due messages are held back, by serialized owner."""
        self._wall_clock_offset_ms = self._keep_ids_until_ms = -inf
        self.changed = asyncio.Event()
        self.problem = ""

    async def run(self, state: Callable[[], ScheduleStates]) -> None:
        """Send the topic's due messages, and later forget their ids, until its schedule is empty."""
        while schedule := state().get(self._topic_id):
            self.changed.clear()
            try:
                await self._run_step(schedule)
            except Exception as error:
                if is_defect(error):
                    raise
                self.problem = to_streamlog_error(error).message
                await asyncio.sleep(RETRY_S)

    async def _run_step(self, schedule: TopicSchedule) -> None:
        """Do the next piece of work on the topic's schedule, or sleep until some is due.

        The work is to drop the schedule of a deleted topic, to forget old ids, to send the chosen batch
        of due messages, or to choose the next batch.
        """
        topic_id = self._topic_id
        now_ms = self._now_ms()
        oldest_ended_at_ms = next((entry.time_ms for entry in schedule.ended), inf)
        forget_ids_at_ms = oldest_ended_at_ms + decisions.ID_RETENTION_MS + FORGET_DELAY_MS
        forget_ids_at_ms = max(forget_ids_at_ms, now_ms + self._remaining_id_hold_ms(now_ms))
        if self._topic_access.is_deleted(topic_id):
            await self._execute_command(partial(decisions.drop_schedule, topic_id))
        elif forget_ids_at_ms < now_ms:
            await self._execute_command(partial(decisions.forget_old_ids, topic_id, now_ms))
        elif schedule.round is not None:
            await self._send_round(schedule, schedule.round, now_ms)
            self.problem = ""
        elif (
            self._fenced_append_is_used
        ):  # Ahead of time: it may take a call to the metadata's leader.
            self._fenced_append = await self._topic_access.next_fenced_append(
                self._fenced_append, (topic_id, 0)
            )
            self._fenced_append_is_used = False
        elif (due_owners := self._find_due_owners(schedule, now_ms)).allowed:
            self._fenced_append_is_used = True
            self._stored_partitions = {}
            self._tried_partitions = {}
            self._withdrawn_ids = {}
            begin_command = partial(
                decisions.begin_round,
                self._require_topic(),
                self._fenced_append,
                due_owners.allowed,
                now_ms,
            )
            await self._execute_command(begin_command)
        else:
            self.problem = ""
            sleep_ms = min(min(due_owners.next_ms, forget_ids_at_ms) + 1 - now_ms, SLEEP_MS_MAX)
            with suppress(TimeoutError):
                async with asyncio.timeout(sleep_ms / 1_000):
                    await self.changed.wait()

    def _require_topic(self) -> Topic:
        if (topic := self._topic_access.view.topic_by_id(self._topic_id)) is None:
            raise leader_unavailable_error("the coordinator does not know the topic yet")
        return topic

    def _find_due_owners(self, schedule: TopicSchedule, now_ms: int) -> holds.DueOwners:
        topic = self._require_topic()
        due_owners = holds.find_due_owners(self._topic_access.view, topic, schedule, now_ms)
        if not self._metadata_caught_up.is_set() and (due_owners.held or any(due_owners.allowed)):
            raise leader_unavailable_error(
                "the coordinator has just started, and may have missed a revocation"
            )
        holds.log_hold_changes(topic, self._logged_holds, due_owners)
        self._logged_holds = due_owners.held
        return due_owners

    def _remaining_id_hold_ms(self, now_ms: int) -> float:
        """Return how much longer the ids of sent messages must be kept because the clock may have jumped.

        After a jump forward, ids look old although the calls that made them may still be retried. A new
        sender cannot rule out such a jump.
        """
        monotonic_ms = asyncio.get_running_loop().time() * 1_000
        previous_offset_ms = self._wall_clock_offset_ms
        self._wall_clock_offset_ms = now_ms - monotonic_ms
        if self._wall_clock_offset_ms > previous_offset_ms + CLOCK_JUMP_MS:
            self._keep_ids_until_ms = (
                monotonic_ms + ID_RETENTION_FRACTION_AFTER_CLOCK_JUMP * decisions.ID_RETENTION_MS
            )
        return self._keep_ids_until_ms - monotonic_ms

    async def _send_round(
        self, schedule: TopicSchedule, round_: ScheduleRound, now_ms: int
    ) -> None:
        """Append a batch of due messages to the topic's partitions, and commit that they are sent."""
        records_by_partition: dict[int, list[Record]] = {}
        # A round that an earlier coordinator began may be in any partition already.
        was_begun_by_this_sender = round_.outbox == self._fenced_append
        held_reason = cache(
            partial(holds.held_reason, self._topic_access.view, self._require_topic())
        )
        for id_ in round_.ids:
            entry = schedule.entry(id_)
            record = entry.parsed().record
            record.timestamp_delta_ms = now_ms
            key = record.key if record.HasField("key") else id_.encode()
            partition = default_partitioner(key) % round_.partition_count
            records_by_partition.setdefault(partition, []).append(record)
            if (
                was_begun_by_this_sender
                and partition not in self._tried_partitions
                and held_reason(entry.owner)
            ):
                self._withdrawn_ids[id_] = None
        if withdrawn_ids := [id_ for id_ in round_.ids if id_ in self._withdrawn_ids]:
            await self._execute_command(
                partial(decisions.withdraw_from_round, self._topic_id, round_, withdrawn_ids)
            )
            return

        async def append(partition: int) -> None:
            fenced_append = Outbox(partition=partition)
            fenced_append.MergeFrom(round_.outbox)
            is_first_try = partition not in self._tried_partitions
            self._tried_partitions[partition] = None
            try:
                await self._topic_access.append(fenced_append, records_by_partition[partition])
            except StreamlogError as error:
                if (
                    is_first_try and error.reason is Reason.LEADER_NOT_AVAILABLE
                ):  # Nothing was done.
                    del self._tried_partitions[partition]
                raise
            self._stored_partitions[partition] = None

        appends = (
            append(partition)
            for partition in records_by_partition
            if partition not in self._stored_partitions
        )
        for error in await asyncio.gather(*appends, return_exceptions=True):
            if error is not None:
                raise error
        await self._execute_command(
            partial(decisions.end_round, self._topic_id, round_, self._now_ms())
        )
