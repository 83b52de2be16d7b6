"""The timeouts and limits of replication on a node, and their valid ranges."""

from __future__ import annotations

from dataclasses import dataclass, fields

from replication.raft.limits import RaftLimits
from replication.transport.settings import TransportSettings


class SettingOutOfRange(ValueError):
    """A setting lies outside its range."""

    def __init__(self, name: str, value: float, low: float, high: float) -> None:
        self.name = name
        self.value = value
        self.low = low
        self.high = high
        super().__init__(f"{name} is {value}: it must be {low:g} to {high:g}")


_RANGES: dict[str, tuple[float, float]] = {
    "election_timeout_ms": (50, 60_000),
    "heartbeat_interval_ms": (5, 20_000),
    "commit_flush_ms": (0, 1_000),
    "data_commit_flush_ms": (0, 1_000),
    "retry_interval_ms": (10, 10_000),
    "elections_per_second": (1, 1_000_000),
    "append_bytes_max": (4 << 10, 64 << 20),
    "inflight_bytes_max": (64 << 10, 1 << 30),
    "pending_reads_max": (1, 1_000_000),
    "group_uncommitted_bytes_max": (64 << 10, 1 << 30),
    "node_uncommitted_bytes_max": (64 << 10, 64 << 30),
    "node_unsynced_bytes_max": (64 << 10, 64 << 30),
    "peer_queue_bytes_max": (64 << 10, 1 << 30),
    "log_reads_max": (1, 1_024),
    "installs_max": (1, 64),
    "install_chunk_bytes": (4 << 10, 3 << 20),
    "install_window_bytes": (64 << 10, 8 << 20),
    "install_snapshot_bytes_max": (1 << 10, 1 << 30),
    "announced_groups_max": (1, 10_000_000),
    "full_mesh_nodes_max": (1, 1_000_000),
}


@dataclass(frozen=True, slots=True)
class ReplicationSettings:
    """The settings of the multi-Raft driver. A value outside `_RANGES` raises SettingOutOfRange."""

    election_timeout_ms: float = 1_000.0
    """How long a node may be silent before it is considered dead.

    It also limits a leadership transfer, and how long a leader's disk may stall.
    """
    heartbeat_interval_ms: float = 100.0
    """The time between two heartbeats to a node. It is at most a third of the election timeout."""
    commit_flush_ms: float = 4.0
    """How long the metadata leader waits before it sends a new commit position without entries."""
    data_commit_flush_ms: float = 50.0
    """The longest wait before a partition's leader sends a new commit position without entries.

    The shortest wait is half of it. The next entries usually carry the commit position sooner, and
    only clients that read from followers wait for it.
    """
    retry_interval_ms: float = 400.0
    """How long a leader waits before it repeats an unanswered probe."""
    elections_per_second: float = 1_000.0
    """The rate at which elections start after a node failure, which leaves time for heartbeats."""
    append_bytes_max: int = 1 << 20
    """The most bytes of entries in one AppendEntries. A larger entry is sent on its own."""
    inflight_bytes_max: int = 8 << 20
    """The most unacknowledged bytes per group and peer."""
    pending_reads_max: int = 1_024
    """The most rounds of linearizable reads that may be pending per group."""
    group_uncommitted_bytes_max: int = 16 << 20
    """The most uncommitted bytes per group. Further proposals raise Overloaded."""
    node_uncommitted_bytes_max: int = 96 << 20
    """The most uncommitted bytes of all groups that this node leads."""
    node_unsynced_bytes_max: int = 48 << 20
    """The most bytes received from leaders and not yet fsynced. Above it, append streams are
    paused.
    """
    peer_queue_bytes_max: int = 8 << 20
    """The most bytes of entries queued for one peer's stream. Above it, groups wait for room."""
    log_reads_max: int = 16
    """The most concurrent disk reads for peers that are catching up."""
    installs_max: int = 2
    """The most snapshot installs that this node sends at a time. Each peer gets one at a time."""
    install_chunk_bytes: int = 1 << 20
    install_window_bytes: int = 8 << 20
    """The most unacknowledged bytes of one snapshot install."""
    install_snapshot_bytes_max: int = 1 << 30
    """The size of the largest snapshot that is accepted from a leader."""
    announced_groups_max: int = 1_000_000
    """The most groups whose announced leaders are remembered. The oldest entry is evicted first."""
    full_mesh_nodes_max: int = 16
    """The size of the largest cluster in which every node sends heartbeats to all other nodes."""

    def __post_init__(self) -> None:
        for field in fields(self):
            value = getattr(self, field.name)
            minimum, maximum = _RANGES[field.name]
            if not minimum <= value <= maximum:
                raise SettingOutOfRange(field.name, value, minimum, maximum)
        if self.heartbeat_interval_ms > self.election_timeout_ms / 3:
            raise SettingOutOfRange(
                "heartbeat_interval_ms",
                self.heartbeat_interval_ms,
                _RANGES["heartbeat_interval_ms"][0],
                self.election_timeout_ms / 3,
            )

    def raft_limits(self) -> RaftLimits:
        """Return the settings that apply to the Raft core."""
        return RaftLimits(
            append_bytes_max=self.append_bytes_max,
            inflight_bytes_max=self.inflight_bytes_max,
            pending_reads_max=self.pending_reads_max,
        )

    def transport(self) -> TransportSettings:
        """Return the settings that apply to the transport."""
        return TransportSettings(
            connect_timeout_ms=max(self.election_timeout_ms, 500.0),
            stall_timeout_ms=2 * self.election_timeout_ms,
            append_queue_bytes_max=self.peer_queue_bytes_max,
            append_message_bytes_max=self.append_bytes_max,
        )
