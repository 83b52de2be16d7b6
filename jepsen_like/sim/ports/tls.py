"""What TLS decides, without its bytes: whether a new connection comes about.

Everybody verifies the node that it calls; a node verifies the nodes that call it. Connections that are
open stay. Clients trust every CA of the cluster.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

FOREIGN_CA: Final = -1
"""The cluster's own are numbered from 0."""


@dataclass(slots=True)
class Certificates:
    """What a node presents, and whom it trusts."""

    issuer: int = 0
    trusted: tuple[int, ...] = (0,)
    expired: bool = False


def handshake_failure(nodes: Mapping[str, Certificates], client: str, server: str) -> str:
    """Why two hosts do not connect; empty: they do."""
    for holder, verifier in ((server, client), (client, server)):
        if (shown := nodes.get(holder)) is None:
            continue
        if shown.expired:
            return f"the certificate of {holder} has expired"
        unknown = verifier in nodes and shown.issuer not in nodes[verifier].trusted
        if unknown or shown.issuer == FOREIGN_CA:
            return f"{verifier} does not trust the CA of {holder}"
    return ""
