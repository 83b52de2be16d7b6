"""Chooses a worker's next record, in order per key and concurrently otherwise.

Each key has a queue, called a lane, in which at most one record is being handled and the others
wait. A record without a key waits for no other. Ready records start in the order in which they
became ready, so no key starves.

Invariant: a lane exists only while one of its records is waiting or being handled, so there are
never more lanes than records.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable
from typing import Generic, TypeVar

WorkT = TypeVar("WorkT")


class KeyOrderedQueue(Generic[WorkT]):
    """Queues a worker's records so that only one record of each key is handled at a time, in order."""

    def __init__(self) -> None:
        self._ready_records: deque[tuple[Hashable, WorkT]] = deque()
        self._waiting: dict[Hashable, deque[WorkT]] = {}
        """For each key with a running or ready record, the records that wait behind it."""
        self._queued_count = 0

    @property
    def queued_count(self) -> int:
        """The number of records that wait for a free handler, or for an earlier record with their key."""
        return self._queued_count

    @property
    def ready(self) -> int:
        """The number of queued records that may start now."""
        return len(self._ready_records)

    def add(self, key: Hashable | None, work: WorkT) -> None:
        """Queue a record behind those with its key. With the key None, it is ready at once."""
        self._queued_count += 1
        if key is None:
            self._ready_records.append((None, work))
            return
        waiting_records = self._waiting.get(key)
        if waiting_records is None:
            self._waiting[key] = deque()
            self._ready_records.append((key, work))
        else:
            waiting_records.append(work)

    def next(self) -> tuple[Hashable | None, WorkT] | None:
        """Take the next record that may be handled now, with its key, or return None.

        The caller must call `release` with the key when the handler has ended.
        """
        if not self._ready_records:
            return None
        self._queued_count -= 1
        return self._ready_records.popleft()

    def release(self, key: Hashable | None) -> None:
        """Note that the handler has finished a record of this key, so the key's next record may start."""
        if key is None:
            return
        waiting_records = self._waiting[key]
        if waiting_records:
            self._ready_records.append((key, waiting_records.popleft()))
        else:
            del self._waiting[key]

    def drop_matching(self, unwanted: Callable[[WorkT], bool]) -> int:
        """Remove the queued records for which `unwanted` is true, and return how many there were.

        Records that are being handled are not affected.
        """
        previous_count = self._queued_count
        self._queued_count = 0
        for key, waiting_records in self._waiting.items():
            self._waiting[key] = kept_records = deque(
                job for job in waiting_records if not unwanted(job)
            )
            self._queued_count += len(kept_records)
        ready_records = self._ready_records
        self._ready_records = deque()
        for key, work in ready_records:
            if unwanted(work):
                self.release(key)  # The next record of its key becomes ready.
            else:
                self._ready_records.append((key, work))
                self._queued_count += 1
        return previous_count - self._queued_count
