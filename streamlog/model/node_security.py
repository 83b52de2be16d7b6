"""Defines the summary of a node's security that `streamlog cluster status` shows."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NodeSecurity:
    """A node's effective security settings and the state of its certificates."""

    peer_tls: str
    """Whether the node uses TLS with other nodes: "off", "optional" or "required"."""
    authentication: str
    """Whether clients must log in to the node: "off", "optional" or "required"."""
    listeners: Mapping[str, str]
    """The protocol of each listener, by name. The listener of `bind` is named "clients"."""
    certificate_expires_at_ms: int = 0
    """When the earliest of the node's certificates expires, in Unix milliseconds, or 0 if it has none."""
    renewal_due: bool = False
    """Whether a certificate expires soon or has expired."""
    refused_certificate: str = ""
    """Why the node refuses its changed certificate files, or "" if it does not."""
