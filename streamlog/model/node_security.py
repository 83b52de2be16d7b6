"""How a node is protected, as it tells operators (`streamlog cluster status`)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NodeSecurity:
    """Its settings in force, and its certificates."""

    peer_tls: str
    """off, optional or required."""
    authentication: str
    """off, optional or required."""
    listeners: Mapping[str, str]
    """The protocol of each by its name; that of `bind` is "clients"."""
    certificate_expires_at_ms: int = 0
    """Of the one that expires first, in Unix milliseconds; 0: it has none."""
    renewal_due: bool = False
    """A certificate expires soon, or has expired."""
