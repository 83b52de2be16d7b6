"""Defines the summary of a node's security that `streamlog cluster status` shows."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NodeSecurity:
    """A node's effective security settings and the state of its certificates."""

    peer_tls: str
    """One of off, optional and required."""
    authentication: str
    """One of off, optional and required."""
    listeners: Mapping[str, str]
    """The protocol of each listener, by name. The listener of `bind` is named "clients"."""
    certificate_expires_at_ms: int = 0
    """When the first certificate expires, in Unix milliseconds, or 0 if the node has none."""
    renewal_due: bool = False
    """Whether a certificate expires soon or has expired."""
    refused_certificate: str = ""
    """Why the node refuses its changed certificate files, or "" if it does not."""
