"""Keeps two replicas of a partition, or two controllers, off one host.

A node without a host name counts as a host of its own. Nodes can get their host names after they
got their replicas, so the rule refuses only changes that bring two members together. A partition
that already breaks the rule can therefore be fixed one replica at a time.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import combinations

from replication.types import NodeId
from streamlog.cluster.metadata.state import MetadataState, Node
from streamlog.model.errors import Reason, StreamlogError


def host_count(nodes: Iterable[Node]) -> int:
    """Return the number of hosts that the nodes run on."""
    return len({node.host or node.node_id for node in nodes})


def nodes_of_host(state: MetadataState, node: Node) -> list[Node]:
    """Return all nodes on the host of `node`, in the order of their ids."""
    if not node.host:
        return [node]
    return [
        cluster_node
        for _, cluster_node in sorted(state.nodes.items())
        if cluster_node.host == node.host
    ]


def check_distinct_hosts(
    state: MetadataState,
    subject: str,
    desired_node_ids: Iterable[NodeId],
    current_node_ids: Collection[NodeId] = (),
) -> None:
    """Raise INVALID_REQUEST if two of the desired nodes run on the same host.

    A pair is tolerated if both nodes are in `current_node_ids`, the current members. `subject` is the subject of the
    error message, such as "the controllers".
    """
    for first_node_id, second_node_id in combinations(desired_node_ids, 2):
        host = state.nodes[first_node_id].host
        if (
            host
            and host == state.nodes[second_node_id].host
            and not (first_node_id in current_node_ids and second_node_id in current_node_ids)
        ):
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"{subject} must be on different hosts, but nodes {first_node_id} and {second_node_id} both run on {host}",
            )
