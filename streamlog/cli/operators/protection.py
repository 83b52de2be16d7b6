"""What `cluster status` says of TLS and logins: how each node stands, and what to do next.

The steps are those of docs/securing-a-cluster.md. None of this changes the exit code.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass
from typing import Any, Final

from streamlog.cli.operators.arrivals import listed
from streamlog.cli.output import table, time_text
from streamlog.model import cluster_version
from streamlog.model.node_security import NodeSecurity
from streamlog.model.settings.address import CLIENTS, GRPC, GRPC_MTLS, GRPC_TLS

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
        "once all clients log in, restart {} with authentication = required",
    ),
    (
        lambda node: node.listeners.get(CLIENTS) == GRPC,
        "once all clients use TLS, restart {} with bind.protocol = grpc-tls",
    ),
)
"""In order: which nodes have a step before them, and the step."""


@dataclass(frozen=True, slots=True)
class Protection:
    """Of a cluster."""

    version: int
    nodes: Mapping[int, NodeSecurity | None]
    """All of them; None: it is down, silent, or of a release that does not tell."""

    @property
    def is_open(self) -> bool | None:
        """Some node lets strangers in; None: one that did not tell may."""
        if self._where(lambda node: {node.peer_tls, node.authentication} != {"required"}):
            return True
        return None if self._silent else False

    @property
    def next_step(self) -> str | None:
        """Towards a closed cluster; None: the nodes that told have none left."""
        for is_before, step in _STEPS:
            if behind := self._where(is_before):
                if self._silent:  # it may be a step behind, and would be cut off
                    return f"have {_named(self._silent)} run and answer, with this release"
                if self.version < cluster_version.ACCESS:
                    return "streamlog cluster raise-version"
                return step.format(_named(behind) + (", one at a time," if behind[1:] else ""))
        return None

    def lines(self) -> list[str]:
        """A table, once any node has a certificate or logins."""
        rows = [
            {
                "node": node_id,
                "peer_tls": node.peer_tls,
                "listeners": ["=".join(each) for each in sorted(node.listeners.items())],
                "authentication": node.authentication,
                "certificate_expires_at_ms": node.certificate_expires_at_ms or None,
            }
            for node_id, node in self.nodes.items()
            if node is not None
        ]
        begun = any(
            row["certificate_expires_at_ms"] or row["authentication"] != "off" for row in rows
        )
        return [table(rows)] if begun else []

    def warnings(self) -> list[str]:
        """For standard error."""
        found = [
            f"warning: a certificate of node {node_id} is valid until"
            f" {time_text(node.certificate_expires_at_ms)} only: streamlog certs renew"
            for node_id, node in self.nodes.items()
            if node is not None and node.renewal_due
        ]
        if self.is_open:
            found.append(
                "warning: the cluster is open: whoever reaches it may read and change everything"
            )
        if self.next_step:
            found.append(f"next step to close it: {self.next_step}")
        return found

    def as_json(self) -> dict[str, Any]:
        """All of it."""
        told = [{"node": n, **asdict(node)} for n, node in self.nodes.items() if node is not None]
        return {"open": self.is_open, "next_step": self.next_step, "nodes": told}

    @property
    def _silent(self) -> list[int]:
        return [node_id for node_id, node in self.nodes.items() if node is None]

    def _where(self, holds: Callable[[NodeSecurity], bool]) -> list[int]:
        return [n for n, node in self.nodes.items() if node is not None and holds(node)]


def _named(node_ids: list[int]) -> str:
    return f"{'nodes' if node_ids[1:] else 'node'} {listed(node_ids)}"
