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
    return [each for _, each in sorted(state.nodes.items()) if each.host == node.host]


def check_distinct_hosts(
    state: MetadataState, what: str, wanted: Iterable[NodeId], present: Collection[NodeId] = ()
) -> None:
    """Raise INVALID_REQUEST if two of the `wanted` nodes run on the same host.

    A pair is tolerated if both nodes are in `present`, the current members. `what` is the subject of the
    error message, such as "the controllers".
    """
    for one, other in combinations(wanted, 2):
        host = state.nodes[one].host
        if host and host == state.nodes[other].host and not (one in present and other in present):
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"{what} must be on different hosts, but nodes {one} and {other} both run on {host}",
            )
