"""Reads what this node's metadata log says about other nodes, before anything is applied.

After a restart of all nodes, the voters of group 0 must find each other to elect a leader, and only
a leader can say what is committed. The configuration names the nodes that the cluster began with.
It may be stale, because commands can change the controllers.

The log is therefore trusted for two purposes, whether or not it is committed:
- It supplies node addresses. An address is only a hint, and the node that answers must prove its
  identity.
- It supplies the controllers with which a node compares the configured ones.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from replication.errors import LogCorrupt, OffsetOutOfRange
from replication.group import GroupHost
from replication.log import EntryCodec, ReplicaLog
from replication.types import METADATA_GROUP, NodeId, Position
from streamlog.cluster.metadata.codec import UnreadableMetadata, decode_record
from streamlog.cluster.metadata.records import NodeRegistered

CHUNK_BYTES: Final = 1 << 20


def controllers_in_local_log(group_host: GroupHost) -> tuple[NodeId, ...]:
    """Return the voters of the newest metadata configuration on this disk, in ascending order.

    A joint configuration includes its old voters. The result is empty if this node has no metadata
    log.
    """
    group = group_host.groups.get(METADATA_GROUP)
    if group is None:
        return ()
    membership = group.membership
    return tuple(
        sorted({replica.node_id for replica in (*membership.voters, *membership.old_voters)})
    )


@dataclass(frozen=True, slots=True)
class NodeAddressFromLog:
    """A node's address, taken from a registration in the log that may not be applied yet."""

    address: str
    applied_at_offset: Position
    """The offset from which the applied metadata has this address or a newer one."""


async def read_addresses_from_log(
    log: ReplicaLog, codec: EntryCodec, start_offset: Position
) -> dict[NodeId, NodeAddressFromLog]:
    """Return the newest address of each node that registered from offset `start_offset` on.

    A damaged log is read only up to the damage.
    """
    addresses_by_node: dict[NodeId, NodeAddressFromLog] = {}
    read_offset = max(
        start_offset, log.start.end
    )  # without a snapshot, `start_offset` may be below the start
    while not log.needs_install and read_offset < log.end.end:
        try:
            frames = await log.read(read_offset, log.end.end, CHUNK_BYTES)
            entries, _ = codec.split(log.creation, frames)
        except (LogCorrupt, OffsetOutOfRange):
            break  # The damage is already reported for repair, or an install replaced the log.
        if not entries:
            break
        for offset, record_bytes in codec.values(frames):
            try:
                record = decode_record(record_bytes)
            except UnreadableMetadata:
                continue  # A newer release wrote it. Applying it will show if that is an error.
            if isinstance(record, NodeRegistered):
                addresses_by_node[record.node_id] = NodeAddressFromLog(
                    record.address, Position(offset + 1)
                )
        read_offset = entries[-1].end
    return addresses_by_node
