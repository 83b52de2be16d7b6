"""Defines the sizes and limits of a node's store. Tests and the simulator reduce them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from streamlog.storage.journal.journal import JournalSettings

_MIB: Final = 1 << 20


@dataclass(frozen=True, slots=True)
class StoreSettings:
    """How the store uses memory and disk."""

    journal: JournalSettings = field(default_factory=JournalSettings)
    direct_bytes: int = 256 << 10
    """An append of at least this many bytes goes directly to its segment file (docs/adr/0005)."""
    pending_bytes_max: int = 64 * _MIB
    """The limit on bytes that wait for a flush. Beyond it, data is refused."""
    segment_write_bytes: int = 256 << 10
    """A log is written to its segment file when it has this many unwritten bytes."""
    unwritten_bytes_max: int = 32 * _MIB
    """The limit on the appended bytes of all logs that are not yet written to segment files.

    Beyond it, the oldest unwritten logs are written. At four times the limit, data is refused.
    """
    checkpoint_bytes: int = 128 * _MIB
    """Bytes journalled, or sent straight to segments, after which a checkpoint begins."""
    checkpoint_interval_ms: float = 60_000
    """The approximate maximum delay between a change and the checkpoint that includes it."""
    checkpoint_parallel: int = 4
    """The number of logs that a checkpoint fsyncs concurrently."""
    journal_purge_interval_ms: float = 300_000
    """The minimum time between two background purges, which erase the journal's old frames.

    It is measured from the end of one purge to the start of the next.
    """
    journal_reserve_bytes: int = 64 * _MIB
    """Journal space that is reserved for votes, truncations and control entries."""
    disk_reserve_bytes: int = 256 * _MIB
    """Disk space that is reserved for votes, truncations, control entries, checkpoints and deletions."""

    @property
    def direct_bytes_effective(self) -> int:
        """The size from which an append bypasses the journal and goes straight to its segment file.

        It is `direct_bytes`, capped at a quarter of the largest journal frame.
        """
        return min(self.direct_bytes, self.journal.frame_bytes_max // 4)
