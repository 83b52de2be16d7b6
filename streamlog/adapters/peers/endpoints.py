"""Where another node takes the calls of nodes: its `bind` tells (`PeerEndpoint`), to anybody.

While a cluster is being closed that address speaks clear text on some nodes and TLS on others, so
both are tried. Nothing rests on the answer once peer.tls is required: the question holds no secret,
and whoever listens at the port that is told must show a node's certificate.
"""

from __future__ import annotations

import asyncio
import logging
import time
from typing import Final, TypeVar
from weakref import WeakValueDictionary

from google.protobuf.message import DecodeError

from replication.ports import CallFailed, StatusCode
from replication.v1 import peer_service_pb2 as pb
from streamlog.adapters.grpc.client import ask
from streamlog.adapters.peers.frames import VERSION
from streamlog.adapters.tls.certificates import Certificates
from streamlog.model.log_limit import LogLimit
from streamlog.model.settings.address import PORT_MAX

SERVICE: Final = pb.DESCRIPTOR.services_by_name["PeerService"].full_name
ENDPOINT: Final = "PeerEndpoint"
ENDPOINTS_MAX: Final = 1_000
"""Remembered; with more, all are asked for again."""
OPENING_MAX: Final = 8
"""Connections with TLS that are made at a time: of hundreds at once all would time out."""
_BAD_CERTIFICATE: Final = ("certificate_verify_failed", "verification", "not in peer certificate")
"""Words of gRPC, which has no status for it."""

_LOG = logging.getLogger(__name__)
Value = TypeVar("Value")


class Endpoints:
    """One for all channels of a network. Everything is by the address for clients."""

    def __init__(self, certificates: Certificates, *, tls_first: bool) -> None:
        """`tls_first`: what a `bind` is expected to speak that has not answered yet."""
        self._certificates, self._tls_first = certificates, tls_first
        self.known: dict[str, pb.PeerEndpointResponse] = {}
        self.last: dict[str, pb.PeerEndpointResponse] = {}
        """Also those that are in doubt."""
        self._speaks_tls: dict[str, bool] = {}
        self._unreachable: dict[str, int] = {}
        """Ports that no connection led to; the node is told when it is asked next."""
        self._turns = WeakValueDictionary[tuple[str, int | None], asyncio.Semaphore]()
        self._log_limit = LogLimit(time.monotonic)

    async def find(self, address: str, timeout_ms: float) -> pb.PeerEndpointResponse:
        """Ask the node. Raises CallFailed."""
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
        """To connect. Raft names the node, and so does not wait behind calls made for clients."""
        return self._turns.setdefault((address, node_id), asyncio.Semaphore(OPENING_MAX))

    def forget(self, address: str) -> None:
        """It may be another one by now."""
        self.known.pop(address, None)

    def unreachable(self, address: str, port: int) -> None:
        """No connection led there."""
        _remember(self._unreachable, address, port)

    def refused(self, address: str, reason: str) -> CallFailed:
        """Tell the operator that TLS stands between this node and that one; the caller's error."""
        self.forget(address)
        if self._log_limit.allows(address, reason):
            _LOG.warning("peer_tls_refused", extra={"peer": address, "reason": reason})
        return CallFailed(StatusCode.UNAVAILABLE, f"{address}: {reason}")

    async def _ask(self, address: str, request: bytes, timeout_ms: float) -> bytes:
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
                if own is None and "Connection refused" in failure.message:
                    raise  # an open node does not load the public CAs for one that is down
                failures.append(failure)
            else:
                _remember(self._speaks_tls, address, tls)
                return answer
        for said in (each.message.removeprefix(f"{address}: ") for each in failures):
            if any(words in said.lower() for words in _BAD_CERTIFICATE):
                reason = "the certificate of its bind is not for that host, or not of tls.ca.file"
                raise self.refused(address, f"{reason}: {said}")
        raise failures[0]


def _remember(table: dict[str, Value], address: str, value: Value) -> None:
    if len(table) >= ENDPOINTS_MAX:
        table.clear()
    table[address] = value
