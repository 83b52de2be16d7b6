"""The timeouts and limits of the streams between nodes."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class TransportSettings:
    """The settings of the peer transport."""

    connect_timeout_ms: float = 1_000.0
    """How long to wait for the peer's Hello after opening a stream, from 10 to 60,000."""
    stall_timeout_ms: float = 2_000.0
    """How long the control stream may get no response before the link is reset, from 100 to 60,000.

    Without this, a connection that has lost its other end would retransmit for minutes.
    """
    backoff_min_ms: float = 50.0
    """The first pause before reconnecting. It doubles up to `backoff_max_ms`, with 50% jitter."""
    backoff_max_ms: float = 1_000.0
    founder_backoff_max_ms: float = 200.0
    """The longest pause before reconnecting to a node that founded the cluster alone.

    If that node has lost its disk, it waits only briefly for a call before it founds another cluster.
    """
    control_queue_messages_max: int = 50_000
    """The most votes, probes and similar requests that are queued per peer.

    Further ones are dropped and counted. Each is retried by its own timer.
    """
    append_queue_bytes_max: int = 8 << 20
    """The most bytes of entries queued per peer, 64 KiB to 1 GiB. At the limit, groups wait."""
    append_message_bytes_max: int = 1 << 20
    """The most bytes of entries that are batched into one message on the append stream.

    The batch may span many Raft groups. A single larger AppendEntries is sent on its own.
    """
    replies_queue_messages_max: int = 50_000
    """The most responses that are queued per stream. Further ones are dropped and counted."""
