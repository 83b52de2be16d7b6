"""This model of TLS decides only whether a new connection succeeds.

Every caller verifies the node that it calls, and a node also verifies the nodes that call it.
Existing connections are unaffected. Clients trust every CA of the cluster.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

FOREIGN_CA: Final = -1
"""A CA that nobody trusts. The cluster's own CAs are numbered from 0."""


@dataclass(slots=True)
class Certificates:
    """This describes the certificate that a node presents, and the CAs that it trusts."""

    issuer: int = 0
    trusted: tuple[int, ...] = (0,)
    expired: bool = False


def handshake_failure(nodes: Mapping[str, Certificates], client: str, server: str) -> str:
    """Return why two hosts cannot connect, or an empty string if they can."""
    for holder, verifier in ((server, client), (client, server)):
        if (shown := nodes.get(holder)) is None:
            continue
        if shown.expired:
            return f"the certificate of {holder} has expired"
        unknown = verifier in nodes and shown.issuer not in nodes[verifier].trusted
        if unknown or shown.issuer == FOREIGN_CA:
            return f"{verifier} does not trust the CA of {holder}"
    return ""
