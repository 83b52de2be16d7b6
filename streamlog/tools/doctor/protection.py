"""Determines how far a cluster is secured, by the steps of docs/operators/securing-a-cluster.md."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from streamlog.model import cluster_version
from streamlog.model.node_security import NodeSecurity
from streamlog.model.settings.address import CLIENTS, GRPC, GRPC_MTLS, GRPC_TLS
from streamlog.tools.doctor.facts import Facts
from streamlog.tools.doctor.finding import nodes_named

_STEPS: Final[tuple[tuple[Callable[[NodeSecurity], bool], str], ...]] = (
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
        lambda node: node.listeners.get(CLIENTS) == GRPC,
        "once all clients use TLS, restart {} with bind.protocol = grpc-tls",
    ),
)
"""The steps in order. Each has a test for whether a node still needs it, and its instruction."""


@dataclass(frozen=True, slots=True)
class Protection:
    """The state of TLS and authentication across the nodes of a cluster."""

    version: int
    nodes: Mapping[int, NodeSecurity | None]
    """The security settings of every node, by node id.

    The value is None if the node is down, does not answer, or is too old to report them.
    """

    @classmethod
    def of(cls, facts: Facts) -> Protection:
        """Collect the security settings that the nodes reported."""
        reported = {each.node_id: each.security for each in facts.answers}
        version = facts.cluster.cluster_version if facts.cluster else 0
        return cls(version, {node.node_id: reported.get(node.node_id) for node in facts.nodes})

    @property
    def is_open(self) -> bool | None:
        """Whether any node admits unauthenticated clients or peers.

        It is None if no reporting node does, but some node did not report.
        """
        if self._where(lambda node: {node.peer_tls, node.authentication} != {"required"}):
            return True
        return None if self._silent else False

    @property
    def next_step(self) -> str | None:
        """The next step to secure the cluster, or None if the reporting nodes need none."""
        for is_before, step in _STEPS:
            if behind := self._where(is_before):
                if self._silent:  # A silent node may be a step behind, and would be cut off.
                    return f"start {nodes_named(self._silent)} on the current release"
                if self.version < cluster_version.ACCESS:
                    return "streamlog cluster raise-version"
                return step.format(nodes_named(behind) + (", one at a time," if behind[1:] else ""))
        return None

    @property
    def _silent(self) -> list[int]:
        return [node_id for node_id, node in self.nodes.items() if node is None]

    def _where(self, holds: Callable[[NodeSecurity], bool]) -> list[int]:
        return [n for n, node in self.nodes.items() if node is not None and holds(node)]
