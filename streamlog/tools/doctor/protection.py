"""Determines how far a cluster is secured, by the steps of docs/operators/securing-a-cluster.md."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from streamlog.model import cluster_version
from streamlog.model.node_security import NodeSecurity
from streamlog.model.settings.address import CLIENTS_LISTENER, GRPC, GRPC_MTLS, GRPC_TLS
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import nodes_phrase

_SECURING_STEPS: Final[tuple[tuple[Callable[[NodeSecurity], bool], str], ...]] = (
    (
        lambda node: node.peer_tls == "off",
        "restart {} with certs.dir (streamlog certs init), peer.tls = optional and bind.protocol = grpc",
    ),
    (lambda node: node.peer_tls == "optional", "restart {} with peer.tls = required"),
    (
        lambda node: {GRPC_TLS, GRPC_MTLS}.isdisjoint(node.listeners.values()),
        "restart {} with a grpc-tls listener in listeners",
    ),
    (
        lambda node: node.authentication == "off",
        "restart {} with admin.password.file and authentication = optional",
    ),
    (
        lambda node: node.authentication == "optional",
        "once an administrator and all clients can log in, restart {} with authentication = required",
    ),
    (
        lambda node: node.listeners.get(CLIENTS_LISTENER) == GRPC,
        "once all clients use TLS, restart {} with bind.protocol = grpc-tls",
    ),
)
"""The steps to secure a cluster, in order.

Each is a function that returns whether a node still needs the step, and the instruction to show.
"""


@dataclass(frozen=True, slots=True)
class ClusterSecurityState:
    """The state of TLS and authentication across the nodes of a cluster."""

    version: int
    nodes: Mapping[int, NodeSecurity | None]
    """The security settings of every node, by node id.

    The value is None if the node is down, does not answer, or is too old to report them.
    """

    @classmethod
    def of(cls, facts: ClusterFacts) -> ClusterSecurityState:
        """Collect the security settings that the nodes reported."""
        security_by_node = {report.node_id: report.security for report in facts.health_reports}
        version = facts.cluster.cluster_version if facts.cluster else 0
        return cls(
            version, {node.node_id: security_by_node.get(node.node_id) for node in facts.nodes}
        )

    @property
    def is_unsecured(self) -> bool | None:
        """Whether any node admits unauthenticated clients or peers.

        The value is None if all nodes that reported are secured, but some node did not report.
        """
        if self._node_ids_where(lambda node: {node.peer_tls, node.authentication} != {"required"}):
            return True
        return None if self._unreported_node_ids else False

    @property
    def next_step(self) -> str | None:
        """The next step to secure the cluster, or None if the reporting nodes need none."""
        for needs_step, step in _SECURING_STEPS:
            if pending_node_ids := self._node_ids_where(needs_step):
                if (
                    self._unreported_node_ids
                ):  # A silent node may be a step behind, and would be cut off.
                    return f"start {nodes_phrase(self._unreported_node_ids)} on the current release"
                if self.version < cluster_version.VERSION_WITH_ACLS:
                    return "streamlog cluster raise-version"
                return step.format(
                    nodes_phrase(pending_node_ids)
                    + (", one at a time," if pending_node_ids[1:] else "")
                )
        return None

    @property
    def _unreported_node_ids(self) -> list[int]:
        return [node_id for node_id, node in self.nodes.items() if node is None]

    def _node_ids_where(self, predicate: Callable[[NodeSecurity], bool]) -> list[int]:
        return [
            node_id
            for node_id, security in self.nodes.items()
            if security is not None and predicate(security)
        ]
