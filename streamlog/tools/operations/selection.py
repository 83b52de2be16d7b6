"""Finds the nodes that an operator means by a node's id or a host's name."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Admin


@dataclass(frozen=True, slots=True)
class NodeSelection:
    """The nodes that an operator named on the command line: one node, or all nodes of one host."""

    node_ids: tuple[int, ...]
    host: str = ""
    """The name of the host, or "" if a single node was selected."""

    def __str__(self) -> str:
        return f"host {self.host}" if self.host else f"node {self.first}"

    @property
    def first(self) -> int:
        """The id of the first selected node. Admin requests name a whole host by this node."""
        return self.node_ids[0]

    @property
    def is_host(self) -> bool:
        """Whether a whole host was selected."""
        return bool(self.host)

    @property
    def fields(self) -> dict[str, object]:
        """The fields that identify the selection in JSON output."""
        if self.host:
            return {"host": self.host, "nodes": list(self.node_ids)}
        return {"node": self.first}


async def select_nodes(admin: Admin, node_id_or_host: str) -> NodeSelection:
    """Return the node with this id, or the nodes of this host. Raises ClientError or CommandFailed."""
    if node_id_or_host.isdecimal():
        return NodeSelection((int(node_id_or_host),))
    nodes = (await admin.describe_cluster()).nodes
    if node_ids := tuple(node.node_id for node in nodes if node.host == node_id_or_host):
        return NodeSelection(node_ids, node_id_or_host)
    hosts = ", ".join(sorted({node.host for node in nodes if node.host}))
    hint = f"the hosts are {hosts}" if hosts else "no node has a host name, so give a node's id"
    raise CommandFailed(f"there is no host {node_id_or_host!r}; {hint}", EXIT_USAGE)
