"""Counts how far a backup, a check or a restore has got."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class BackupProgress:
    """The progress of the current phase of a backup, a verification or a restore."""

    phase: str = "starting"
    total: int = 0
    """The amount of work in the phase, in a unit of the phase's choice, or 0 if it is not known."""
    done: int = 0
    records: int = 0
    size_bytes: int = 0

    def begin_phase(self, phase: str, total: int = 0) -> None:
        """Start a phase, such as "copying", with `total` units of work, and reset the counters."""
        self.phase = phase
        self.total = total
        self.done = self.records = self.size_bytes = 0

    def add(self, done: int, records: int, size_bytes: int) -> None:
        """Add finished units of work, records and bytes to the counters of the current phase."""
        self.done += done
        self.records += records
        self.size_bytes += size_bytes
