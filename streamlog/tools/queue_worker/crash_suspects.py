"""Remembers which messages a process of `streamlog queue work` held when it crashed.

Any of them may have caused the crash, so each runs alone from then on, in whichever process gets it.
The lists are in shared memory, which outlasts a crash and never makes a worker wait. They hold
checksums of message ids. A collision only makes a healthy message run alone.
"""

from __future__ import annotations

from ctypes import c_uint32, c_uint64
from multiprocessing.sharedctypes import RawArray, RawValue
from typing import TYPE_CHECKING, Any, Final
from zlib import crc32

if TYPE_CHECKING:
    from streamlog.client.queues.message import Message

SUSPECTS_MAX: Final = 65_536
"""The most messages that are remembered as possible causes of a worker's crash.

Beyond this number, the oldest are forgotten.
"""


class CrashSuspects:
    """The messages that may have crashed a worker process, as checksums of their ids in shared memory.

    Only the supervisor process adds to them.
    """

    def __init__(self) -> None:
        self._checksums = RawArray(c_uint32, SUSPECTS_MAX)
        self._added_count = RawValue(c_uint64)
        self._added_count_when_cached = 0
        self._cached_checksums: set[int] = set()

    def add(self, checksum: int) -> None:
        """Record that the message with this checksum may have caused a crash. All workers see that."""
        self._checksums[self._added_count.value % SUSPECTS_MAX] = checksum
        self._added_count.value += 1

    def __contains__(self, checksum: int) -> bool:
        if (added_count := self._added_count.value) != self._added_count_when_cached:
            self._added_count_when_cached, self._cached_checksums = (
                added_count,
                set(self._checksums[: min(added_count, SUSPECTS_MAX)]),
            )
        return checksum in self._cached_checksums


class WorkerInFlightMessages:
    """The messages that one worker process is handling, kept in shared memory in case it crashes.

    A few messages that the process has recently finished may still be listed.
    """

    def __init__(self, suspects: CrashSuspects, concurrency: int) -> None:
        self._suspects = suspects
        slot_count = 2 * concurrency  # A handler begins while its predecessor's message is settled.
        self._checksums = RawArray(c_uint32, slot_count)
        self._messages: list[Message[Any] | None] = [None] * slot_count
        self._last_slot_index = 0

    def record_arrival(self, message: Message[Any]) -> bool:
        """Record that the worker process has received a message.

        Return whether the message is suspected of an earlier crash, and so must be handled with no
        others.
        """
        for _ in self._messages:
            self._last_slot_index = (self._last_slot_index + 1) % len(self._messages)
            if (
                slot_occupant := self._messages[self._last_slot_index]
            ) is None or slot_occupant.is_settled:
                break
        checksum = crc32(message.id.encode()) or 1  # 0 marks an empty slot.
        self._messages[self._last_slot_index] = message
        self._checksums[self._last_slot_index] = checksum
        return message.deliveries > 1 and checksum in self._suspects

    def mark_as_suspects(self) -> None:
        """Mark a crashed worker's messages as possible causes of the crash. The supervisor calls this."""
        for checksum in set(self._checksums) - {0}:
            self._suspects.add(checksum)
