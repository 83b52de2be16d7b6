"""Determines whether a partition stays available without some nodes, also during a move.

The metadata has the desired voters, and the Raft group's log has the actual ones. During a move, a
commit may need a majority of the old replicas, of the new ones, or of both. The metadata does not
know which, so every set that may be in force must keep a majority.
"""

from __future__ import annotations

from collections.abc import Collection

from replication.types import NodeId, Position
from streamlog.cluster.metadata.state import Partition


def is_majority(present_count: int, total_count: int) -> bool:
    """Return whether `present_count` members out of `total_count` are a majority."""
    return 2 * present_count > total_count


def keeps_majority(members: Collection[NodeId], unavailable: Collection[NodeId]) -> bool:
    """Return whether a majority of `members` remains without the nodes in `unavailable`."""
    return is_majority(sum(node_id not in unavailable for node_id in members), len(members))


def stays_available_without(partition: Partition, unavailable: Collection[NodeId]) -> bool:
    """Return whether the partition keeps a Raft majority if the `unavailable` nodes are down.

    During a move, both the new and the earlier voters must keep a majority. A replica whose data was
    lost cannot vote, even though its node is alive.
    """
    if not keeps_majority(partition.node_ids, unavailable):
        return False
    if not partition.moving:
        return True
    non_voting_node_ids = (
        *unavailable,
        *(replica.node_id for replica in partition.lost_leaving_replicas),
    )
    return all(
        keeps_majority(voter_node_ids, non_voting_node_ids)
        for voter_node_ids in _earlier_voter_sets(partition, non_voting_node_ids)
    )


def _earlier_voter_sets(
    partition: Partition, unavailable: Collection[NodeId]
) -> list[list[NodeId]]:
    """Return the sets of nodes that may still be a partition's Raft voters while it is being moved.

    The first set is the replicas from before the move: the leaving ones and those that stay. A replica
    that the newest assignment added is left out. It is recognised by being placed after all others.

    If the leaving replicas are the newest, a move was reverted. A second set then has the leaving nodes,
    filled up to the replica count with other nodes. The metadata does not say which nodes those are, so
    the worst case is assumed: nodes in `unavailable`. If a move had several assignments, the voters of
    the intermediate ones are unknown.
    """
    all_replicas = (*partition.replicas, *partition.leaving)
    offsets_by_replica = dict(zip(all_replicas, partition.placed_offsets, strict=True))
    newest_assigned_offset = max(offsets_by_replica[replica] for replica in partition.replicas)
    newest_leaving_offset = max(
        (offsets_by_replica[replica] for replica in partition.leaving), default=Position(-1)
    )
    staying_node_ids = [
        replica.node_id
        for replica in partition.replicas
        if offsets_by_replica[replica] < newest_assigned_offset
        or newest_assigned_offset <= newest_leaving_offset
    ]
    leaving_node_ids = list(dict.fromkeys(replica.node_id for replica in partition.leaving))
    voter_sets = [list(dict.fromkeys((*leaving_node_ids, *staying_node_ids)))]
    if newest_assigned_offset < newest_leaving_offset:
        unavailable_first_node_ids = sorted(
            partition.node_ids, key=lambda node_id: node_id not in unavailable
        )
        other_node_ids = [
            node_id for node_id in unavailable_first_node_ids if node_id not in leaving_node_ids
        ]
        voter_sets.append(
            leaving_node_ids
            + other_node_ids[: max(0, len(partition.replicas) - len(leaving_node_ids))]
        )
    return voter_sets
