"""Which node is at the other end of a connection with TLS, and for how long that is believed.

A handshake checks a certificate once, and Raft's streams last for months. So `review` ends a
connection when a certificate of either end has expired, when a CA that it was checked against has
left peer.ca.file, or when its node was removed. Whoever is still trusted connects again.

Host names are not checked: a certificate says which node it is, and nodes may move.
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
from streamlog.adapters.tls.certificates import Certificates, PeerTls, node_named
from streamlog.model.log_limit import LogLimit

FOR_REMOVED_NODES: Final = "/streamlog.cluster.v1.ClusterService/DescribeNode"
"""How a node learns that it was removed, and stops; it changes nothing."""
_PEM_BEGINNING: Final = b"-----BEGIN"

_LOG = logging.getLogger(__name__)


class CertificateRefused(Exception):
    """It comes from a trusted CA, and is of no use all the same; the text says why."""


@dataclass(frozen=True, slots=True)
class _Verified:
    node_id: int
    expires_at_ms: int
    ca: bytes


class PeerTrust:
    """Of one network: for the connections that it makes and those that it takes."""

    def __init__(self, certificates: Certificates, *, required: bool) -> None:
        self._certificates = certificates
        self.required = required
        """Clear text is neither sent nor taken."""
        self.is_removed: Callable[[int], bool] = lambda _node_id: False
        """Set by whoever knows the metadata."""
        self._verified: dict[PeerConnection, _Verified] = {}

    @property
    def tls(self) -> PeerTls | None:
        """For the next handshake; None: peer.tls is off."""
        return self._certificates.peer

    def identify(
        self, connection: PeerConnection, transport: asyncio.BaseTransport, tls: PeerTls
    ) -> int:
        """The node of a connection whose handshake was made with `tls`. Raises CertificateRefused."""
        certificate = transport.get_extra_info("peercert")
        names = certificate.get("subjectAltName", ())
        node_id = node_named(name for kind, name in names if kind == "URI")
        if node_id is None:
            subject = ", ".join("=".join(part) for each in certificate["subject"] for part in each)
            raise CertificateRefused(f"the certificate of {subject!r} has no URI streamlog:node:N")
        ends_ms = min(tls.expires_at_ms, ssl.cert_time_to_seconds(certificate["notAfter"]) * 1_000)
        self._verified[connection] = _Verified(node_id, ends_ms, tls.ca)
        connection.closed.add_done_callback(lambda _: self._verified.pop(connection))
        return node_id

    def check_member(self, node_id: int) -> None:
        """Raises CertificateRefused for a node that was removed: its id never comes back."""
        if self.is_removed(node_id):
            raise CertificateRefused(
                f"the certificate is that of node {node_id}, which was removed from the cluster"
            )

    def review(self) -> None:
        """End the connections whose handshake proves nothing any more."""
        limit = LogLimit(time.monotonic)
        for connection, verified in list(self._verified.items()):
            try:
                self._check(verified)
            except CertificateRefused as error:
                if limit.allows(str(verified.node_id), str(error)):
                    _LOG.info(
                        "peer_connection_ended",
                        extra={"peer": connection.peer, "reason": str(error)},
                    )
                connection.abort()

    def _check(self, verified: _Verified) -> None:
        assert self.tls is not None
        self.check_member(verified.node_id)
        if time.time() * 1_000 > verified.expires_at_ms:
            raise CertificateRefused("a certificate that it was made with has expired")
        if not all(ca in self.tls.ca for ca in verified.ca.split(_PEM_BEGINNING)):
            raise CertificateRefused("a CA was taken out of peer.ca.file since it was made")
