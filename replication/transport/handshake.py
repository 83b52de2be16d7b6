"""The Hello exchange with which both sides of every stream identify and check each other.

A peer is refused, with a reason, if any of the following applies:

- It belongs to another cluster. The cluster id 0 (a node that has not joined yet) matches every
  cluster.
- Raft configurations bind its node id to another data directory (a blank disk under an old id).
- It uses another protocol version.
- It is not the node that was called.

Each side also sends the last journal position that it knows of the other side. A node that has not
reached that position is running on an old copy of its data directory, and learns so before it is
asked for a vote.

The caller also states whether its Raft configurations contain the called node. If such a caller
belongs to another cluster, a node that lost its disk learns that it has formed a separate cluster,
or is about to.
"""

from __future__ import annotations

from replication.group import MembershipClaim
from replication.transport.identity import NodeIdentity
from replication.types import (
    NO_JOURNAL_POSITION,
    DirectoryId,
    NodeId,
    PeerJournalPosition,
    join_128_bits,
    split_128_bits,
)
from replication.v1 import peer_service_pb2 as pb

PROTOCOL_VERSION = 1


def build_hello(
    identity: NodeIdentity,
    called_member: NodeId | None = None,
    heard: PeerJournalPosition = NO_JOURNAL_POSITION,
) -> pb.Hello:
    """Build the Hello message with which this node identifies itself at the start of a peer stream.

    `called_member` is the peer's node id, if the peer is a member of one of this node's Raft groups.
    `heard` is how far the peer last reported its own journal to be durable.
    """
    cluster_high, cluster_low = split_128_bits(identity.cluster_id)
    directory_high, directory_low = split_128_bits(identity.directory_id)
    return pb.Hello(
        protocol_version=PROTOCOL_VERSION,
        cluster_id_high=cluster_high,
        cluster_id_low=cluster_low,
        node_id=identity.node_id,
        directory_id_high=directory_high,
        directory_id_low=directory_low,
        boot_id=identity.boot_id,
        called_member_id=called_member or 0,
        heard_boot_id=heard.boot_id,
        heard_lsn=heard.lsn,
    )


def own_journal_position_in(hello: pb.Hello) -> PeerJournalPosition:
    """Return how far this node's journal was durable, according to the peer that sent this Hello."""
    return PeerJournalPosition(hello.heard_boot_id, hello.heard_lsn)


def membership_claim_in(hello: pb.Hello, identity: NodeIdentity) -> MembershipClaim | None:
    """Return a `MembershipClaim` if the Hello shows that another cluster counts this node as a member.

    Otherwise return None. If this node has not joined a cluster yet, every peer's cluster counts as
    another cluster.
    """
    cluster_id = join_128_bits(hello.cluster_id_high, hello.cluster_id_low)
    if hello.called_member_id != identity.node_id or cluster_id in {0, identity.cluster_id}:
        return None
    return MembershipClaim(NodeId(hello.node_id), cluster_id)


def handshake_refusal_reason(
    hello: pb.Hello,
    identity: NodeIdentity,
    expected_node: NodeId | None,
    known_directory_ids: tuple[DirectoryId, ...],
) -> str | None:
    """Return why this node refuses the sender of `hello`, or None if it accepts the sender.

    Args:
        hello: The peer's Hello.
        identity: The identity of this node.
        expected_node: The node that was called, or None on the called side.
        known_directory_ids: The data directories that Raft configurations name for the peer. It is
            empty if none is known.
    """
    if hello.protocol_version != PROTOCOL_VERSION:
        return (
            f"protocol version {hello.protocol_version} is not spoken by node "
            f"{identity.node_id}: it speaks {PROTOCOL_VERSION}"
        )
    if not 1 <= hello.node_id < 1 << 31:
        return f"node id {hello.node_id} is out of range: 1 to {(1 << 31) - 1}"
    if hello.node_id == identity.node_id:
        return f"node id {hello.node_id} is this node's own: two nodes were given one id"
    if expected_node is not None and hello.node_id != expected_node:
        return f"node {expected_node} was called and node {hello.node_id} answered"
    cluster_id = join_128_bits(hello.cluster_id_high, hello.cluster_id_low)
    if cluster_id and identity.cluster_id and cluster_id != identity.cluster_id:
        return (
            f"node {hello.node_id} belongs to cluster {cluster_id:032x}, "
            f"node {identity.node_id} to cluster {identity.cluster_id:032x}"
        )
    directory_id = join_128_bits(hello.directory_id_high, hello.directory_id_low)
    if known_directory_ids and directory_id not in known_directory_ids:
        directories_text = ", ".join(f"{directory:032x}" for directory in known_directory_ids)
        return (
            f"node {hello.node_id} came with data directory {directory_id:032x}, but its replicas "
            f"are in {directories_text}: a blank or foreign disk under an old node id"
        )
    return None
