"""Runs the disk's blocking calls on threads, and returns their results to the event loop.

Each kind of work has its own threads:

| threads | what runs there | why they are separate |
|---|---|---|
| journal (1) | `write_durable` of journal files | Nothing may delay a journal flush. |
| writes | segment writes, direct durable appends, truncation, zero-filling | Order matters only per file, so a few suffice. |
| syncs | fdatasync of checkpoints | Each takes tens of ms when many files are dirty. |
| reads | reads that miss the page cache | A cold read then delays only other cold reads. |
| housekeeping | open, close, list, rename, remove, directories | Unlinking a large file is slow. |

Threads return results through `CompletionQueue`, which wakes the loop once for all results that have
accumulated.

The queues have no limit of their own, because each job has a caller that waits for it. If the
caller is cancelled, a queued read is skipped, but a write is still carried out.

`loop.run_in_executor` is not used, because it costs a wake-up, a lock and two futures per call, and
has one queue for all kinds of work.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from queue import SimpleQueue
from typing import Any

WRITE_THREADS = 2
SYNC_THREADS = 2
READ_THREADS = 4
HOUSEKEEPING_THREADS = 2


@dataclass(slots=True, eq=False)
class DiskJob:
    """A blocking file system call for an I/O thread to run, with its result or its error."""

    work: Callable[[], object]
    future: asyncio.Future[Any]
    """The future that receives the result or the exception, unless it was cancelled."""
    on_finished: Callable[[], None]
    """A callback that runs on the loop after the work was done or skipped."""
    is_skippable: bool = False
    """Whether the work may be skipped if the future is cancelled before it starts."""
    result: object = None
    error: BaseException | None = None


class CompletionQueue:
    """Passes finished disk jobs from the I/O threads to the event loop.

    Invariant: if `_finished_jobs` is not empty, `_deliver_results` is running or scheduled. A thread appends its
    job before it reads `_is_result_delivery_scheduled`, and `_deliver_results` clears that flag before it takes jobs. So
    each job is either taken by a running `_deliver_results`, or schedules the next one.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._finished_jobs: deque[DiskJob] = deque()
        self._is_result_delivery_scheduled = False

    def post(self, job: DiskJob) -> None:
        """Hand a finished job to the loop. Any thread may call this."""
        self._finished_jobs.append(job)
        if not self._is_result_delivery_scheduled:
            self._is_result_delivery_scheduled = True
            try:
                self._loop.call_soon_threadsafe(self._deliver_results)
            except RuntimeError:
                # The loop was closed during the work, so nobody waits for the result.
                self._finished_jobs.clear()

    def _deliver_results(self) -> None:
        self._is_result_delivery_scheduled = False
        while self._finished_jobs:
            job = self._finished_jobs.popleft()
            if not job.future.done():
                if job.error is None:
                    job.future.set_result(job.result)
                else:
                    job.future.set_exception(job.error)
            job.on_finished()


class IoThreadPool:
    """A fixed number of threads that take jobs from one first-in, first-out queue.

    With one thread, jobs run in the order in which they were submitted.
    """

    def __init__(self, name: str, count: int, completions: CompletionQueue) -> None:
        self._queue: SimpleQueue[DiskJob | None] = SimpleQueue()
        self._completions = completions
        self._threads = [
            # Daemons: a call that the disk never answers must not keep the process alive.
            threading.Thread(target=self._run_jobs, name=f"{name}-{index}", daemon=True)
            for index in range(count)
        ]
        for thread in self._threads:
            thread.start()

    def submit(self, job: DiskJob) -> None:
        self._queue.put(job)

    def stop(self) -> None:
        """Ask the threads to exit after the submitted jobs, without waiting for them."""
        for _ in self._threads:
            self._queue.put(None)

    def join(self, timeout_seconds: float) -> None:
        """Block until the threads have exited, waiting at most `timeout_seconds` for each."""
        for thread in self._threads:
            thread.join(timeout_seconds)

    def _run_jobs(self) -> None:
        while (job := self._queue.get()) is not None:
            if not (job.is_skippable and job.future.cancelled()):
                try:
                    job.result = job.work()
                except BaseException as error:  # It is raised in the caller.
                    job.error = error
            self._completions.post(job)
            # Otherwise the job's buffers would stay alive until the next job arrives.
            del job


@dataclass(frozen=True, slots=True)
class DiskThreads:
    """A disk's I/O thread pools: one each for the journal, writes, fsyncs, reads and housekeeping."""

    journal: IoThreadPool
    writes: IoThreadPool
    syncs: IoThreadPool
    reads: IoThreadPool
    housekeeping: IoThreadPool

    @classmethod
    def start(cls, loop: asyncio.AbstractEventLoop) -> DiskThreads:
        """Start all threads. Their results are delivered on `loop`."""
        completion_queue = CompletionQueue(loop)
        return cls(
            journal=IoThreadPool("journal", 1, completion_queue),
            writes=IoThreadPool("write", WRITE_THREADS, completion_queue),
            syncs=IoThreadPool("sync", SYNC_THREADS, completion_queue),
            reads=IoThreadPool("read", READ_THREADS, completion_queue),
            housekeeping=IoThreadPool("housekeeping", HOUSEKEEPING_THREADS, completion_queue),
        )

    def all_pools(self) -> tuple[IoThreadPool, ...]:
        return (self.journal, self.writes, self.syncs, self.reads, self.housekeeping)
