"""Identifies the node at the other end of a TLS connection, and ends connections that lose trust.

A handshake checks a certificate only once, but Raft's streams last for months. So
`close_untrusted_connections` closes a connection if either end's certificate has expired, if a CA was
removed from peer.ca.file since the handshake, or if the node was removed from the cluster. Nodes that
are still trusted reconnect.

Host names are not checked, because a certificate names a node id, and nodes may change address.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from streamlog.adapters.peers.protocol import PeerConnection
from streamlog.adapters.tls.certificates import NodeCertificates, PeerTls, node_id_in_uris
from streamlog.model.log_limit import LogRateLimiter

METHOD_FOR_REMOVED_NODES: Final = "/streamlog.cluster.v1.ClusterService/DescribeNode"
"""The only method that a node may still call after it was removed from the cluster.

The method is read-only, and lets that node find out that it was removed and must stop.
"""
_PEM_BEGIN_MARKER: Final = b"-----BEGIN"

_LOG = logging.getLogger(__name__)


class CertificateRefused(Exception):
    """A certificate comes from a trusted CA, but is not acceptable. The message says why."""


@dataclass(frozen=True, slots=True)
class _VerifiedPeer:
    node_id: int
    expires_at_ms: int
    tls: PeerTls
    """This node's certificates at the time of the handshake."""


class PeerTrust:
    """Identifies the node at the other end of each TLS connection by its certificate.

    It remembers these identities, so that it can close connections that are no longer trusted.
    """

    def __init__(self, certificates: NodeCertificates, *, required: bool) -> None:
        self._certificates = certificates
        self.is_tls_required = required
        """Whether clear text is forbidden in both directions."""
        self.is_node_removed: Callable[[int], bool] = lambda _node_id: False
        """A callback that says whether a node id was removed. The owner of the metadata sets it."""
        self._verified_peers: dict[PeerConnection, _VerifiedPeer] = {}

    @property
    def tls(self) -> PeerTls | None:
        """The certificates for the next handshake, or None if peer.tls is off."""
        return self._certificates.peer

    def identify_node(
        self, connection: PeerConnection, transport: asyncio.BaseTransport, tls: PeerTls
    ) -> int:
        """Return the id of the node that completed a TLS handshake, and start tracking the connection.

        `tls` is this node's certificates in that handshake. Raises CertificateRefused.
        """
        certificate = transport.get_extra_info("peercert")
        alt_names = certificate.get("subjectAltName", ())
        node_id = node_id_in_uris(name for name_type, name in alt_names if name_type == "URI")
        if node_id is None:
            subject = ", ".join(
                "=".join(attribute)
                for name_component in certificate["subject"]
                for attribute in name_component
            )
            raise CertificateRefused(f"the certificate of {subject!r} has no URI streamlog:node:N")
        expires_at_ms = min(
            tls.expires_at_ms, ssl.cert_time_to_seconds(certificate["notAfter"]) * 1_000
        )
        self._verified_peers[connection] = _VerifiedPeer(node_id, expires_at_ms, tls)
        connection.closed.add_done_callback(lambda _: self._verified_peers.pop(connection))
        return node_id

    def check_not_removed(self, node_id: int) -> None:
        """Raise CertificateRefused if the node was removed. A removed node's id is never reused."""
        if self.is_node_removed(node_id):
            raise CertificateRefused(
                f"the certificate is that of node {node_id}, which was removed from the cluster"
            )

    def may_reuse_connection(self, connection: PeerConnection) -> bool:
        """Return whether an existing connection is still trusted enough to carry a new call.

        It is not if this node has reloaded its certificates since the handshake, or if
        `close_untrusted_connections` would close the connection.
        """
        verified_peer = self._verified_peers.get(connection)
        if verified_peer is None:
            return not connection.closed.done()  # An open one uses clear text.
        try:
            self._check_still_trusted(verified_peer)
        except CertificateRefused:
            return False
        return verified_peer.tls is self.tls

    def close_untrusted_connections(self) -> None:
        """Close each connection whose certificate has expired, or whose CA or node has been removed."""
        log_limit = LogRateLimiter(time.monotonic)
        for connection, verified_peer in list(self._verified_peers.items()):
            try:
                self._check_still_trusted(verified_peer)
            except CertificateRefused as error:
                if log_limit.allows(str(verified_peer.node_id), str(error)):
                    _LOG.info(
                        "peer_connection_ended",
                        extra={"peer": connection.peer, "reason": str(error)},
                    )
                connection.abort()

    def _check_still_trusted(self, verified_peer: _VerifiedPeer) -> None:
        assert self.tls is not None
        self.check_not_removed(verified_peer.node_id)
        if time.time() * 1_000 > verified_peer.expires_at_ms:
            raise CertificateRefused("a certificate of the connection has expired")
        if not all(ca in self.tls.ca for ca in verified_peer.tls.ca.split(_PEM_BEGIN_MARKER)):
            raise CertificateRefused("a CA was removed from peer.ca.file after the handshake")
