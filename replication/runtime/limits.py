"""The limits of the state machine runtime."""

from __future__ import annotations

from dataclasses import dataclass

ENTRY_RECORDS_MAX = 16_384
"""The most records in one entry (`EntryDraft.span`)."""


@dataclass(frozen=True, slots=True)
class RuntimeLimits:
    """The limits of one state machine's runtime. Every value must be at least 1."""

    queued_commands: int = 10_000
    """The most commands that may wait to be decided. Further ones raise Overloaded."""
    parked_batches: int = 1_000
    """The most batches of commands that may wait for their commit. At this limit, commands stay queued."""
    batch_commands: int = 1_000
    """The most commands that are decided in one batch."""
    batch_bytes: int = 1 << 20
    """The size in bytes of a batch's encoded records at which no more commands are added to it.

    The last command may take the batch beyond this size.
    """
    barrier_timeout_ms: int = 30_000
    """How long a command that appended nothing waits for a majority to confirm leadership."""
    chunk_bytes: int = 256 << 10
    """The most bytes of committed entries that are replayed before yielding to the event loop."""
    snapshot_bytes: int = 8 << 20
    """The number of log bytes after which a snapshot is taken."""
    snapshot_records: int = 50_000
    """The number of records after which a snapshot is taken."""
