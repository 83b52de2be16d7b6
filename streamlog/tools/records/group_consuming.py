"""Reads as a member of a consumer group, and commits exactly what was printed.

A batch is committed after it has been written and flushed. The consumer commits it on the next
poll, and the command commits the last batch when it ends, even after Ctrl-C. If a write fails, the
batch is not committed, so another member or the next run prints it again.
"""

from __future__ import annotations

import asyncio
from typing import Final

from streamlog.client import ClientError, Consumer, TopicPartition
from streamlog.client.consume.consumer import prepare_bounded_read
from streamlog.tools.records.consuming import ConsumeRun, RecordSink
from streamlog.tools.reporting import NoteCallback

NOTHING_ASSIGNED_S: Final = 10.0
"""With `--exit`, a member stops if it is assigned no partitions for this long."""
NOTHING_ASSIGNED_NOTE: Final = (
    "the consumer group has given this member no partition: other members have them all, or an open"
    " transaction has offsets for them"
)
COMMIT_TIMEOUT_S: Final = 5.0
"""How long the final commit may take."""


class GroupConsumeRun(ConsumeRun):
    """Reads and prints records as a member of a consumer group.

    Invariant: a record that was not printed is never committed.
    """

    def __init__(self, consumer: Consumer, note: NoteCallback, *, exit_at_end: bool) -> None:
        super().__init__(consumer)
        self._notify_user = note
        self._transaction_watch = prepare_bounded_read(consumer) if exit_at_end else None
        """Reports open transactions that delay a bounded read. It is None for an unbounded read."""
        self._end_offsets: dict[TopicPartition, int] = {}
        """The end offset of each partition at the time when it was assigned to this member."""
        self._idle_since_s: float | None = None

    async def copy_to(self, sink: RecordSink, count: int | None) -> int:
        """Write records to the sink until the end or `count` is reached, and commit their offsets.

        Return the number of records written.
        """
        try:
            return await super().copy_to(sink, count)
        finally:
            if self._are_polled_records_written:
                await self._commit()

    async def _commit(self) -> None:
        """Commit the last printed records, so that the next run does not print them again."""
        try:
            async with asyncio.timeout(COMMIT_TIMEOUT_S):
                await self._consumer.commit()
        except (ClientError, TimeoutError) as error:
            reason = f"not within {COMMIT_TIMEOUT_S:.0f} s" if not str(error) else str(error)
            self._notify_user(
                f"the last records were not committed, and will be printed again: {reason}"
            )

    async def _is_at_end(self) -> bool:
        """Return whether a run with `exit_at_end` should stop.

        It stops when each partition has reached the end offset that it had when it was assigned, or
        when this member has had no partitions for a while.
        """
        if self._transaction_watch is None:
            return False
        membership = self._consumer.membership
        now_s = asyncio.get_running_loop().time()
        if membership.phase != "stable" or not membership.assigned:
            if self._idle_since_s is None:
                self._idle_since_s = now_s
            should_stop = (
                membership.phase == "stable" and now_s - self._idle_since_s >= NOTHING_ASSIGNED_S
            )
            if should_stop:
                self._notify_user(NOTHING_ASSIGNED_NOTE)
            return should_stop
        self._idle_since_s = None
        new_partitions = [
            partition for partition in membership.assigned if partition not in self._end_offsets
        ]
        if new_partitions:
            self._end_offsets |= await self._consumer.end_offsets(new_partitions)
        lagging_partitions = [
            partition
            for partition in membership.assigned
            if await self._position(partition) < self._end_offsets[partition]
        ]
        await self._transaction_watch.warn_if_blocked(lagging_partitions)
        return not lagging_partitions

    async def _position(self, partition: TopicPartition) -> int:
        """Return the member's position, or -1 if the partition has been revoked."""
        try:
            return await self._consumer.position(partition)
        except ValueError:
            return -1
