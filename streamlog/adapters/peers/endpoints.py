"""Discovers another node's peer port, by calling `PeerEndpoint` at its `bind` address.

That call needs no login. While a cluster is being secured, `bind` uses clear text on some nodes and
TLS on others, so both are tried. Once peer.tls is required, the answer need not be trusted: the
request holds no secret, and the listener at the reported port must present a node's certificate.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import time
from typing import Final, TypeVar
from weakref import WeakValueDictionary

from google.protobuf.message import DecodeError

from replication.ports import CallFailed, StatusCode
from replication.v1 import peer_service_pb2 as pb
from streamlog.adapters.grpc.client import call_once
from streamlog.adapters.peers.frames import VERSION
from streamlog.adapters.tls.certificates import NodeCertificates
from streamlog.model.hosts import PORT_MAX
from streamlog.model.log_limit import LogRateLimiter
from streamlog.model.settings.address import host_of

PEER_SERVICE_NAME: Final = pb.DESCRIPTOR.services_by_name["PeerService"].full_name
PEER_ENDPOINT_METHOD: Final = "PeerEndpoint"
ENDPOINTS_MAX: Final = 1_000
"""The most other nodes whose peer port and TLS mode are cached. At the limit, the cache is cleared."""
CONCURRENT_TLS_OPENS_MAX: Final = 8
"""The most TLS connections that are opened to a node at once. Hundreds at once would all time out.
"""
_BAD_CERTIFICATE_PHRASES: Final = (
    "certificate_verify_failed",
    "verification",
    "not in peer certificate",
)
"""The phrases by which gRPC reports a bad certificate, since it has no status code for that."""
_NO_TLS_ERROR: Final = "WRONG_VERSION_NUMBER"
"""The OpenSSL error that a TLS client gets from a port that speaks clear text.

gRPC's text for it also mentions verification, so it must not be mistaken for a bad certificate.
"""

_LOG = logging.getLogger(__name__)
Value = TypeVar("Value")


class PeerEndpointCache:
    """Discovers and caches the peer port and TLS mode of each other node, keyed by its client address.

    All of a node's outgoing channels share one cache.
    """

    def __init__(self, certificates: NodeCertificates, *, tls_first: bool) -> None:
        """Start with an empty cache. `tls_first` says whether to try TLS first at a new address."""
        self._certificates = certificates
        self._tries_tls_first = tls_first
        self.cached: dict[str, pb.PeerEndpointResponse] = {}
        self.last_known_endpoints: dict[str, pb.PeerEndpointResponse] = {}
        """The last known peer port and TLS mode of each node, by its client address.

        Unlike `cached`, this keeps an entry after `forget`, as a fallback if the node cannot be asked.
        """
        self._uses_tls_by_address: dict[str, bool] = {}
        self._unreachable_ports: dict[str, int] = {}
        """The peer port of each node that this node failed to connect to, by that node's client address.

        The next `PeerEndpoint` request to such a node tells it that its port is unreachable.
        """
        self._connect_semaphores = WeakValueDictionary[tuple[str, int | None], asyncio.Semaphore]()
        self._log_limit = LogRateLimiter(time.monotonic)

    async def discover(self, address: str, timeout_ms: float) -> pb.PeerEndpointResponse:
        """Ask the node at this client address for its peer port, and cache that. Raises CallFailed."""
        request = pb.PeerEndpointRequest(unreachable_port=self._unreachable_ports.pop(address, 0))
        response_bytes = await self._request_peer_endpoint(
            address, request.SerializeToString(), timeout_ms
        )
        try:
            endpoint = pb.PeerEndpointResponse.FromString(response_bytes)
        except DecodeError as error:
            raise CallFailed(StatusCode.UNAVAILABLE, f"{address}: {error}") from error
        if endpoint.version != VERSION or not 0 < endpoint.port <= PORT_MAX:
            raise CallFailed(
                StatusCode.UNAVAILABLE,
                f"{address} speaks version {endpoint.version} of the protocol between nodes, on port"
                f" {endpoint.port}, and this node version {VERSION}: upgrade all nodes to one release",
            )
        _put_in_bounded_cache(self.cached, address, endpoint)
        _put_in_bounded_cache(self.last_known_endpoints, address, endpoint)
        return endpoint

    def connect_semaphore(self, address: str, node_id: int | None) -> asyncio.Semaphore:
        """Return the semaphore that limits how many TLS connections to this node are opened at once.

        Raft's calls pass a node id, and calls on behalf of clients do not. They therefore get separate
        semaphores, and Raft never waits behind clients.
        """
        return self._connect_semaphores.setdefault(
            (address, node_id), asyncio.Semaphore(CONCURRENT_TLS_OPENS_MAX)
        )

    def forget(self, address: str) -> None:
        """Drop the node's peer port from the cache, because the port may have changed."""
        self.cached.pop(address, None)

    def mark_unreachable(self, address: str, port: int) -> None:
        """Record that the node's peer port could not be reached."""
        _put_in_bounded_cache(self._unreachable_ports, address, port)

    def report_tls_refusal(self, address: str, reason: str) -> CallFailed:
        """Log that TLS prevents a connection to the node, and return the error for the caller."""
        self.forget(address)
        if self._log_limit.allows(address, reason):
            _LOG.warning("peer_tls_refused", extra={"peer": address, "reason": reason})
        return CallFailed(StatusCode.UNAVAILABLE, f"{address}: {reason}")

    async def _request_peer_endpoint(
        self, address: str, request: bytes, timeout_ms: float
    ) -> bytes:
        """Call `PeerEndpoint`, trying both clear text and TLS. Raises CallFailed."""
        listener_tls = self._certificates.listener
        tries_tls_first = self._uses_tls_by_address.get(address, self._tries_tls_first)
        failures = []
        for uses_tls in (tries_tls_first, not tries_tls_first):
            trusted_ca_pem = (listener_tls.ca if listener_tls else b"") if uses_tls else None
            try:
                response = await call_once(
                    address,
                    f"/{PEER_SERVICE_NAME}/{PEER_ENDPOINT_METHOD}",
                    request,
                    timeout_ms,
                    trusted_ca_pem,
                )
            except CallFailed as failure:
                if failure.code is not StatusCode.UNAVAILABLE:
                    raise
                if "Connection refused" in failure.message and (
                    listener_tls is None or await _has_one_ip_address(address)
                ):
                    # The node is down. Trying TLS could load the public CAs, and a node that has
                    # started meanwhile would log the wrong protocol as a failed handshake.
                    raise
                failures.append(failure)
            else:
                _put_in_bounded_cache(self._uses_tls_by_address, address, uses_tls)
                return response
        for error_text in (failure.message.removeprefix(f"{address}: ") for failure in failures):
            if _NO_TLS_ERROR not in error_text and any(
                phrase in error_text.lower() for phrase in _BAD_CERTIFICATE_PHRASES
            ):
                reason = (
                    "its certificate is not valid for that host, or not from a CA in tls.ca.file"
                )
                raise self.report_tls_refusal(address, f"{reason}: {error_text}")
        raise failures[0]


async def _has_one_ip_address(address: str) -> bool:
    """Return whether the address's host name resolves to exactly one IP address.

    If it resolves to several, gRPC reports the connection error of only one of them.
    """
    host = host_of(address)
    loop = asyncio.get_running_loop()
    try:
        return len(await loop.getaddrinfo(host, None, type=socket.SOCK_STREAM)) == 1
    except OSError:
        return False


def _put_in_bounded_cache(values_by_address: dict[str, Value], address: str, value: Value) -> None:
    """Store a value by address, and clear the table first if it has ENDPOINTS_MAX entries."""
    if len(values_by_address) >= ENDPOINTS_MAX:
        values_by_address.clear()
    values_by_address[address] = value
