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
from streamlog.adapters.grpc.client import ask
from streamlog.adapters.peers.frames import VERSION
from streamlog.adapters.tls.certificates import Certificates
from streamlog.model.hosts import PORT_MAX
from streamlog.model.log_limit import LogLimit
from streamlog.model.settings.address import host_of

SERVICE: Final = pb.DESCRIPTOR.services_by_name["PeerService"].full_name
ENDPOINT: Final = "PeerEndpoint"
ENDPOINTS_MAX: Final = 1_000
"""The most endpoints that are cached. At the limit, the cache is cleared."""
OPENING_MAX: Final = 8
"""The most TLS connections that are opened to a node at once. Hundreds at once would all time out.
"""
_BAD_CERTIFICATE: Final = ("certificate_verify_failed", "verification", "not in peer certificate")
"""The phrases by which gRPC reports a bad certificate, since it has no status code for that."""
_NO_TLS: Final = "WRONG_VERSION_NUMBER"
"""The error of a port without TLS, whose text also mentions the verification of certificates."""

_LOG = logging.getLogger(__name__)
Value = TypeVar("Value")


class Endpoints:
    """Caches peer endpoints by the nodes' client addresses. All channels of a network share it."""

    def __init__(self, certificates: Certificates, *, tls_first: bool) -> None:
        """Start with an empty cache. `tls_first` says whether to try TLS first at a new address."""
        self._certificates, self._tls_first = certificates, tls_first
        self.known: dict[str, pb.PeerEndpointResponse] = {}
        self.last: dict[str, pb.PeerEndpointResponse] = {}
        """The last known endpoints, including those that `forget` has removed from `known`."""
        self._speaks_tls: dict[str, bool] = {}
        self._unreachable: dict[str, int] = {}
        """The peer ports that could not be reached, by address.

        The next `PeerEndpoint` request to each node reports its port.
        """
        self._turns = WeakValueDictionary[tuple[str, int | None], asyncio.Semaphore]()
        self._log_limit = LogLimit(time.monotonic)

    async def find(self, address: str, timeout_ms: float) -> pb.PeerEndpointResponse:
        """Ask the node for its endpoint, and cache it. Raises CallFailed."""
        request = pb.PeerEndpointRequest(unreachable_port=self._unreachable.pop(address, 0))
        answer = await self._ask(address, request.SerializeToString(), timeout_ms)
        try:
            endpoint = pb.PeerEndpointResponse.FromString(answer)
        except DecodeError as error:
            raise CallFailed(StatusCode.UNAVAILABLE, f"{address}: {error}") from error
        if endpoint.version != VERSION or not 0 < endpoint.port <= PORT_MAX:
            raise CallFailed(
                StatusCode.UNAVAILABLE,
                f"{address} speaks version {endpoint.version} of the protocol between nodes, on port"
                f" {endpoint.port}, and this node version {VERSION}: upgrade all nodes to one release",
            )
        _remember(self.known, address, endpoint)
        _remember(self.last, address, endpoint)
        return endpoint

    def turns(self, address: str, node_id: int | None) -> asyncio.Semaphore:
        """Return the semaphore that limits concurrent connection attempts.

        Raft's calls name a node id, so they do not wait behind calls that are made for clients.
        """
        return self._turns.setdefault((address, node_id), asyncio.Semaphore(OPENING_MAX))

    def forget(self, address: str) -> None:
        """Drop the cached endpoint, because it may have changed."""
        self.known.pop(address, None)

    def unreachable(self, address: str, port: int) -> None:
        """Record that the node's peer port could not be reached."""
        _remember(self._unreachable, address, port)

    def refused(self, address: str, reason: str) -> CallFailed:
        """Log that TLS prevents a connection to the node, and return the error for the caller."""
        self.forget(address)
        if self._log_limit.allows(address, reason):
            _LOG.warning("peer_tls_refused", extra={"peer": address, "reason": reason})
        return CallFailed(StatusCode.UNAVAILABLE, f"{address}: {reason}")

    async def _ask(self, address: str, request: bytes, timeout_ms: float) -> bytes:
        """Call `PeerEndpoint`, trying both clear text and TLS. Raises CallFailed."""
        own = self._certificates.listener
        first = self._speaks_tls.get(address, self._tls_first)
        failures = []
        for tls in (first, not first):
            ca = (own.ca if own else b"") if tls else None
            try:
                answer = await ask(address, f"/{SERVICE}/{ENDPOINT}", request, timeout_ms, ca)
            except CallFailed as failure:
                if failure.code is not StatusCode.UNAVAILABLE:
                    raise
                if "Connection refused" in failure.message and (
                    own is None or await _has_one_ip_address(address)
                ):
                    # The node is down. Trying TLS could load the public CAs, and a node that has
                    # started meanwhile would log the wrong protocol as a failed handshake.
                    raise
                failures.append(failure)
            else:
                _remember(self._speaks_tls, address, tls)
                return answer
        for said in (each.message.removeprefix(f"{address}: ") for each in failures):
            if _NO_TLS not in said and any(words in said.lower() for words in _BAD_CERTIFICATE):
                reason = (
                    "its certificate is not valid for that host, or not from a CA in tls.ca.file"
                )
                raise self.refused(address, f"{reason}: {said}")
        raise failures[0]


async def _has_one_ip_address(address: str) -> bool:
    """Return whether the host has one IP address. With several, gRPC reports only one's error."""
    host, loop = host_of(address), asyncio.get_running_loop()
    try:
        return len(await loop.getaddrinfo(host, None, type=socket.SOCK_STREAM)) == 1
    except OSError:
        return False


def _remember(table: dict[str, Value], address: str, value: Value) -> None:
    """Store a value by address, and clear the table first if it has ENDPOINTS_MAX entries."""
    if len(table) >= ENDPOINTS_MAX:
        table.clear()
    table[address] = value
