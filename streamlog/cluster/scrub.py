"""Reads all stored logs periodically, to find damage while other replicas are still intact.

A read that fails its check reports the segment or snapshot (`storage/damage`). Scrubbing only
reads, and does so slowly enough that clients do not notice.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final, cast

from replication.errors import LogCorrupt, OffsetOutOfRange, ReplicationError
from replication.group import GroupHost, ReplicatedGroup
from replication.log import ReplicaLog
from replication.pacer import BytePacer
from replication.ports import Clock, Random
from replication.types import Offset, Position
from streamlog.model.batch import iterate_frames
from streamlog.storage.damage import DamageReports
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.history.history import ReplicaHistory

READ_BYTES: Final = 1 << 20
FIRST_ROUND_WITHIN_MS: Final = 600_000
"""The longest delay between a node's start and its first check of all logs for corruption.

The limit ensures that nodes that restart often are checked too.
"""

_LOG = logging.getLogger(__name__)


class Scrubber:
    """Periodically reads all logs on this node, at a limited rate, to detect corrupt data early."""

    def __init__(
        self,
        host: GroupHost,
        clock: Clock,
        random: Random,
        damage: DamageReports,
        bytes_per_second: Callable[[], int],
    ) -> None:
        """Create the scrubber, which checks this node's logs for corruption.

        `bytes_per_second` is a function that returns the current limit on the read rate, at least 1. It is
        called after every read, and during long pauses.
        """
        self._group_host = host
        self._clock = clock
        self._random = random
        self._damage_reports = damage
        self._pacer = BytePacer(clock.monotonic_ms, bytes_per_second)
        self.complete_round_count = 0
        """How many passes over all logs have read every log to its end, since the node started."""
        self.incomplete_round_count = 0
        """How many passes over all logs could not read some log to its end, since the node started."""
        self.scrubbed_bytes = 0
        """The number of bytes that have been read to check for corruption since the node started."""

    async def run_round(self) -> None:
        """Read the committed part of every log once, skipping ranges that are reported as damaged.

        The logs are read in random order, so that interrupted rounds do not always miss the same ones.
        """
        were_all_logs_read = True
        for group in sorted(self._group_host.groups.values(), key=lambda _: self._random.random()):
            try:
                await self._scrub_log(group)
            except (ReplicationError, OSError) as error:
                group_id = group.creation.group_id
                if self._group_host.groups.get(group_id) is not group or group.log.needs_install:
                    continue  # Removed, or a snapshot install is on its way: nothing is left to read.
                were_all_logs_read = False
                _LOG.info("scrub_interrupted", extra={"group": group_id, "reason": str(error)})
        if were_all_logs_read:
            self.complete_round_count += 1
        else:
            self.incomplete_round_count += 1

    async def _scrub_log(self, group: ReplicatedGroup) -> None:
        """Read one log to its end. Raises ReplicationError or OSError if that fails."""
        log = cast("GroupLog", group.log)
        if log.needs_install:
            return
        if group.creation.freed_by_snapshots:
            await self._scrub_snapshot(log)
        if log.orders:
            await self._scrub_history(log.records.history)
        read_offset = log.start.end
        commit_end = group.commit_end
        while read_offset < commit_end:
            began_ms = self._clock.monotonic_ms()
            try:
                frames = await log.read_file(read_offset, commit_end, READ_BYTES)
            except (LogCorrupt, OffsetOutOfRange):
                resume_offset = self._offset_after_failed_read(group, read_offset)
                if resume_offset is None:
                    raise
                read_offset = resume_offset
                continue
            if not frames:
                return
            for _, header in iterate_frames(frames):
                read_offset = Position(header.raft_positions()[1])
            await self._throttle(len(frames), began_ms)

    async def _scrub_snapshot(self, log: ReplicaLog) -> None:
        began_ms = self._clock.monotonic_ms()
        try:
            snapshot = await log.load_snapshot()
        except LogCorrupt:
            return
        if snapshot is not None:
            await self._throttle(len(snapshot[1]), began_ms)

    async def _scrub_history(self, history: ReplicaHistory) -> None:
        await history.scrub_manifest()
        for history_file in history.files:
            read_offset = history_file.info.base
            while (
                read_offset < history_file.info.end and history_file in history.files
            ):  # The cleaner may replace it.
                began_ms = self._clock.monotonic_ms()
                try:
                    with history.pin_files(history_file):
                        frames = await history_file.read(read_offset, READ_BYTES)
                except LogCorrupt:
                    return  # A copy will replace the whole history.
                for _, header in iterate_frames(frames):
                    read_offset = Offset(header.end_offset)
                await self._throttle(len(frames), began_ms)

    async def _throttle(self, size_bytes: int, began_ms: float) -> None:
        """Add a finished read to `scrubbed_bytes`, and sleep as needed to respect the rate limit."""
        self.scrubbed_bytes += size_bytes
        self._pacer.charge(size_bytes, credit_ms=self._clock.monotonic_ms() - began_ms)
        await self._pacer.wait_until_allowed(self._pacer.charged_bytes)

    def _offset_after_failed_read(
        self, group: ReplicatedGroup, failed_offset: Position
    ) -> Position | None:
        """Return the offset at which to resume after a failed read, or None if it is unknown.

        That is the log's start if it has moved past `failed_offset`, or else the end of the damaged segment.
        """
        if failed_offset < group.log.start.end:
            return group.log.start.end
        damage_ends = [
            damaged_range.end
            for damaged_range in self._damage_reports.unrepaired.values()
            if damaged_range.group_id == group.creation.group_id
            and damaged_range.start <= failed_offset < damaged_range.end
        ]
        return damage_ends[0] if damage_ends else None
