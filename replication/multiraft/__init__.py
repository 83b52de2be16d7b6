"""Drives the Raft groups of one node, and carries out their effects on storage and transport.

- `host` runs all groups of a node, with the shared components in `context`, `settings` and `counters`.
- `group` is one group's local replica, and `replica_driver` carries out the effects of its Raft core.
- `proposals`, `read_rounds` and `requests` track the operations that callers wait for.
- `entry_sender` sends a leader's entries, and `held_messages` holds messages back until an fsync.
- `following` decides when a replica starts an election. `elections` keeps those deadlines on one
  timer, and `rounds` does the same for other delayed work.
- `liveness` detects failed nodes with heartbeats, and `heartbeat_sets` says which groups those cover.
- `mesh` chooses the nodes to exchange heartbeats with, and `reports` informs a node about the others.
- `directory` remembers the announced leaders of all groups in the cluster.
- `install_sender` and `install_receiver` copy a whole log to a follower, and `suspended_installs`
  keeps an interrupted copy for the next attempt.
- `budget` limits memory, and `copy_rate` limits the data sent to new replicas.
- `outstanding_writes` detects a stalled disk, and `lost_leaderships` logs why leaderships were lost.
- `forced_recovery` checks whether a group may continue without its majority.
"""

from replication.multiraft.host import MultiRaft
from replication.multiraft.settings import ReplicationSettings, SettingOutOfRange
from replication.transport.identity import NodeIdentity

__all__ = ["MultiRaft", "NodeIdentity", "ReplicationSettings", "SettingOutOfRange"]
