"""Runs one Raft group's work on its segment files, one step at a time, apart from journal flushes.

All of this work goes through one task. The task exists only while there is work, so an idle group
costs nothing. It works in this order of priority:

1. While a truncation is not yet durable in the journal, do nothing. Newer bytes must not overwrite
older ones that may still be valid.
2. Cut the files back to the end that the truncation left. If they are damaged, the byte position
cannot be found. The damage is then reported, and jobs that are allowed before a cut repair it or
replace the log.
3. Write and fsync large appends (the direct path), and then journal their references.
4. Run jobs that need exclusive use of the files: checkpoint, trim and install.
5. Write pending frames, if there are enough of them or a write was requested.

Invariant: at most one asynchronous call into the segment log is in progress.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from typing import Any, Final, Protocol, TypeVar

from replication.errors import LogCorrupt, StorageFailed
from replication.types import GroupId, WriteSequence
from streamlog.storage.disk_space import DiskSpace
from streamlog.storage.group.write_queue import WriteQueue
from streamlog.storage.journal.journal import Journal
from streamlog.storage.segments.segment_log import SegmentLog
from streamlog.storage.segments.segment_logs import SegmentLogFactory
from streamlog.storage.store_settings import StoreSettings

ResultT = TypeVar("ResultT")

REPAIR_TIMEOUT_S: Final = 30.0
"""How long to wait for the repair of segment files whose damage prevents a log truncation.

After that the node stops. Until then, appended entries stay in the journal, and no checkpoint
shortens the journal.
"""


@dataclass(frozen=True, slots=True)
class _QueuedJob:
    """A job that waits for exclusive use of a log's files, and the future for the job's result."""

    job: Callable[[], Awaitable[object]]
    before_cut: bool
    done: asyncio.Future[Any]


class LogHost(Protocol):
    """The services of the node's store that each `GroupLog` uses, such as the journal and checkpoints."""

    @property
    def journal(self) -> Journal: ...

    @property
    def settings(self) -> StoreSettings: ...

    @property
    def segment_logs(self) -> SegmentLogFactory: ...

    @property
    def space(self) -> DiskSpace: ...

    def check_capacity(self, size_bytes: int, *, essential: bool) -> None:
        """Raise DiskFull or Overloaded if `size_bytes` of data cannot be accepted.

        `essential` marks a log that must keep working on a full disk.
        """
        ...

    def count_appended_bytes(self, size_bytes: int) -> None:
        """Add newly appended bytes to the store's total and to its estimate of disk usage."""
        ...

    def mark_changed(self, group_id: GroupId) -> None:
        """Note that the Raft group has changed, so that the next checkpoint stores its new state."""
        ...

    def on_write_durable(self, group_id: GroupId, sequence: WriteSequence) -> None:
        """Note that a write is durable. The `LogListener` is notified when the journal flush ends."""
        ...

    def set_unwritten_bytes(self, group_id: GroupId, pending_bytes: int) -> None:
        """Record how many of the Raft group's appended bytes are not yet written to its segment files."""
        ...

    def count_direct_append(self, size_bytes: int) -> None:
        """Count the bytes of a large append that bypassed the journal for its segment file."""
        ...

    async def checkpoint_now(self) -> None:
        """Take a checkpoint, which is durable on return. Raises StorageFailed."""
        ...

    def request_journal_purge(self, topic_id: int) -> None:
        """Schedule the erasure of the journal's present contents, which may hold deleted records."""
        ...

    def spawn(self, work: Coroutine[None, None, None], name: str) -> asyncio.Task[None]:
        """Run `work` as a background task that the store owns and awaits."""
        ...

    def fail(self, error: StorageFailed) -> None:
        """Stop the whole store after a disk failure."""
        ...


class SegmentFileWorker:
    """Runs the writes, truncations and other jobs on one Raft group's segment files, one at a time."""

    def __init__(
        self,
        group_id: GroupId,
        queue: WriteQueue,
        host: LogHost,
        *,
        write_bytes: int,
    ) -> None:
        self._group_id = group_id
        self._queue = queue
        self._host = host
        self._write_threshold_bytes = write_bytes
        self.segments: SegmentLog | None = None
        """The segment log. It may be replaced only before any work begins, or within a job."""
        self._is_working = False
        self._jobs: list[_QueuedJob] = []
        self._job_arrived: asyncio.Future[None] | None = None
        """Wakes the worker while it waits for a job that can repair damaged files before a truncation."""
        self._truncate_failing_since_s: float | None = None
        """When damage to the segment files first made a truncation fail, in the event loop's time.

        It is None if no truncation is failing.
        """
        self._undurable_truncation_count = 0
        self._is_write_requested = False
        self._failure: StorageFailed | None = None

    def on_appended(self) -> None:
        """Report the log's unwritten bytes to the store, and start writing them if there are enough."""
        assert self.segments is not None
        pending_bytes = self.segments.tail.pending_bytes
        self._host.set_unwritten_bytes(self._group_id, pending_bytes)
        if pending_bytes >= self._write_threshold_bytes:
            self.start_work_if_needed()

    def write_soon(self) -> None:
        """Start writing the unwritten frames to the segment files, however few there are."""
        self._is_write_requested = True
        self.start_work_if_needed()

    def pause_for_truncation(self) -> Callable[[], None]:
        """Pause all work on the segment files until a log truncation is durable in the journal.

        Return the callback that resumes the work.
        """
        self._undurable_truncation_count += 1
        return self._on_truncation_durable

    def _on_truncation_durable(self) -> None:
        self._undurable_truncation_count -= 1
        self._wake_repair_job_waiter()
        self.start_work_if_needed()

    def start_work_if_needed(self) -> None:
        """Start the task that works on the files, if there is work and the task is not running."""
        if self._is_working or self._failure is not None or not self._has_work():
            return
        self._is_working = True
        self._host.spawn(self._work_until_idle(), f"files of group {self._group_id}")

    async def run_exclusively(
        self, job: Callable[[], Awaitable[ResultT]], *, before_cut: bool = False
    ) -> ResultT:
        """Run a job while nothing else uses the segment files, and return the job's result.

        Jobs normally wait until a log truncation has been applied to the files. With `before_cut`, the
        job also runs while damage prevents that. The job runs even if the caller is cancelled. Raises
        StorageFailed, or whatever the job raises.
        """
        if self._failure is not None:
            raise self._failure
        result_future: asyncio.Future[ResultT] = asyncio.get_running_loop().create_future()
        self._jobs.append(_QueuedJob(job, before_cut, result_future))
        self._wake_repair_job_waiter()
        self.start_work_if_needed()
        return await result_future

    def fail(self, error: StorageFailed) -> None:
        """Fail all queued jobs, and start no further work."""
        self._failure = error
        while self._jobs:
            result_future = self._jobs.pop(0).done
            if not result_future.done():
                result_future.set_exception(error)
        self._wake_repair_job_waiter()

    def _has_work(self) -> bool:
        if self._undurable_truncation_count:
            return False
        if self._jobs or self._queue.has_direct_appends:
            return True
        if self.segments is None:
            return False
        pending_bytes = self.segments.pending_bytes
        if pending_bytes >= self._write_threshold_bytes or (
            self._is_write_requested and pending_bytes > 0
        ):
            return True
        return self.segments.needs_cut

    async def _work_until_idle(self) -> None:
        try:
            while self._failure is None and self._has_work():
                await self._do_next_step()
        except (OSError, LogCorrupt) as error:
            self._host.fail(StorageFailed(f"segment write of group {self._group_id}", str(error)))
        finally:
            self._is_working = False

    async def _do_next_step(self) -> None:
        segments = self.segments
        if segments is not None and segments.needs_cut:
            await self._truncate_or_repair_files(segments)
            return
        direct_writes = self._queue.direct_appends()
        if direct_writes:
            assert segments is not None
            await segments.write_and_sync()
            if self._failure is None:
                for write in direct_writes:
                    if write.direct is not None:
                        self._host.count_direct_append(write.direct.place.length)
                self._queue.on_direct_appends_synced(direct_writes)
                self._host.set_unwritten_bytes(self._group_id, segments.pending_bytes)
            return
        if self._jobs:
            await self._run_job(self._jobs.pop(0))
            return
        assert segments is not None
        self._is_write_requested = False
        await segments.write_pending_frames()
        self._host.set_unwritten_bytes(self._group_id, segments.pending_bytes)

    async def _truncate_or_repair_files(self, segments: SegmentLog) -> None:
        """Apply log truncations to the segment files or, if damage prevents that, run a repair job.

        Raises LogCorrupt if no repair job arrives in time.
        """
        try:
            await segments.cut_files()
        except LogCorrupt:
            now_s = asyncio.get_running_loop().time()
            if self._truncate_failing_since_s is None:
                self._truncate_failing_since_s = now_s
            repair_job = await self._wait_for_repair_job(
                self._truncate_failing_since_s + REPAIR_TIMEOUT_S
            )
            if repair_job is not None:
                await self._run_job(repair_job)
            elif self._failure is None:
                raise
        else:
            self._truncate_failing_since_s = None

    async def _wait_for_repair_job(self, deadline_s: float) -> _QueuedJob | None:
        """Wait for a job that may repair the damaged files, which is one queued with `before_cut`.

        Return None at the deadline or after a disk failure.
        """
        while self._failure is None:
            allowed_jobs = (
                []
                if self._undurable_truncation_count
                else [job for job in self._jobs if job.before_cut]
            )
            if allowed_jobs:
                self._jobs.remove(allowed_jobs[0])
                return allowed_jobs[0]
            self._job_arrived = asyncio.get_running_loop().create_future()
            try:
                async with asyncio.timeout_at(deadline_s):
                    await self._job_arrived
            except TimeoutError:
                return None
            finally:
                self._job_arrived = None
        return None

    def _wake_repair_job_waiter(self) -> None:
        if self._job_arrived is not None and not self._job_arrived.done():
            self._job_arrived.set_result(None)

    async def _run_job(self, queued_job: _QueuedJob) -> None:
        job = queued_job.job
        result_future = queued_job.done
        try:
            result = await job()
        except (OSError, StorageFailed) as error:
            failure = (
                error
                if isinstance(error, StorageFailed)
                else StorageFailed(f"file work of group {self._group_id}", str(error))
            )
            if not result_future.done():
                result_future.set_exception(failure)
            self._host.fail(failure)
        except Exception as error:  # The job's caller receives the error.
            if not result_future.done():
                result_future.set_exception(error)
        else:
            if not result_future.done():
                result_future.set_result(result)
