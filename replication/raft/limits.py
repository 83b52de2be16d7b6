"""The limits of one replica. Everything that can grow in the core is bounded by one of them."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class RaftLimits:
    """The limits of the Raft core, which are the same for every replica of a node."""

    append_bytes_max: int = 1 << 20
    """The most bytes that one SendEntries asks for. A larger entry is still sent, on its own."""
    inflight_bytes_max: int = 8 << 20
    """The number of unacknowledged bytes per peer at which the leader stops sending.

    The last message may exceed it by `append_bytes_max` or by one entry.
    """
    pending_reads_max: int = 1024
    """The most reads that may wait for leadership confirmation. A further read evicts the oldest.
    """
