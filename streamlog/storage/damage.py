"""Tracks unreadable ranges of logs, from their discovery until their repair.

A read that fails its check, or finds its file missing, reports the whole segment. So does
scrubbing, which reads the data that no client reads. Damaged data is not served.
`streamlog/cluster/repair` fetches the identical bytes from another replica and replaces the file.

An unreadable snapshot is reported too, as the range below the start of its log. A snapshot install
or a newer snapshot repairs it.

Invariant: a range stays in `unrepaired` as long as its segment is part of its log and is not
repaired, or as long as the snapshot is not replaced.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass

from replication.types import GroupId, Position

DamageKey = tuple[GroupId, Position, bool]

_LOG = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class DamagedLogRange:
    """A damaged segment of a Raft group's log, or the group's damaged snapshot."""

    group_id: GroupId
    start: Position
    end: Position
    """The exclusive end of the range."""
    location: str
    """The damaged file, and the byte position of the damage within it if that is known."""
    detail: str
    of_snapshot: bool = False
    """Whether the snapshot is damaged. The range then reaches from 0 to the start of the log."""
    slot_bits: int = 0
    """The number of low bits of a position that are not part of the offset. See `GroupCreation`."""

    @property
    def offsets(self) -> dict[str, int]:
        """The range's start and end, converted from log positions to offsets for use in log events."""
        return {"start": self.start >> self.slot_bits, "end": self.end >> self.slot_bits}

    @property
    def key(self) -> DamageKey:
        """The key of this range in `DamageReports.unrepaired`."""
        return self.group_id, self.start, self.of_snapshot


class DamageReports:
    """Lists the damaged segments and snapshots of one node until their repair, and reports new ones."""

    def __init__(self) -> None:
        self.unrepaired: dict[DamageKey, DamagedLogRange] = {}
        self.reported_count = 0
        """The number of ranges reported since the node started."""
        self.repaired_count = 0
        self.journal_has_gaps = False
        """Whether part of the journal was unreadable, and `streamlog.cluster` has not recorded that loss yet.

        Checkpoints store the flag, so that it survives a restart.
        """
        self._listeners: list[Callable[[], None]] = []

    def add_listener(self, listener: Callable[[], None]) -> None:
        """Call `listener` whenever a new damaged range is reported."""
        self._listeners.append(listener)

    def report(self, damaged_range: DamagedLogRange) -> None:
        """Record an unreadable range. Reporting the same range again has no effect."""
        if damaged_range.key in self.unrepaired:
            return
        self.unrepaired[damaged_range.key] = damaged_range
        self.reported_count += 1
        _LOG.error(
            "log_damaged",
            extra={
                "group": damaged_range.group_id,
                **damaged_range.offsets,
                "where": damaged_range.location,
                "reason": damaged_range.detail,
            },
        )
        for listener in self._listeners:
            listener()

    def clear_damage(
        self, group_id: GroupId, start: Position, *, repaired: bool, of_snapshot: bool = False
    ) -> None:
        """Stop listing a range as damaged, because it was repaired or is no longer part of its log."""
        if (damaged_range := self.unrepaired.pop((group_id, start, of_snapshot), None)) is None:
            return
        offset = damaged_range.offsets["start"]
        if repaired:
            self.repaired_count += 1
            _LOG.warning("log_mended", extra={"group": group_id, "start": offset})
        else:
            _LOG.warning("log_damage_gone", extra={"group": group_id, "start": offset})
