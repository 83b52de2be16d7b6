"""This module connects the client library's transport interfaces to the simulated network."""

from __future__ import annotations

import random
from functools import partial

from jepsen_like.access.policy import Credential
from jepsen_like.sim.clients.group_tap import GroupTap
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.network import SimChannel, SimNetwork
from streamlog.client.connections.real_environment import build_environment
from streamlog.client.transport import Environment, TransportStream
from streamlog.protocols.native.records.connector import RemoteChannel


class _Authorized:
    """This `replication.ports.NetworkChannel` adds an authorization header to every call."""

    def __init__(self, channel: SimChannel, authorization: str) -> None:
        self.unary = partial(channel.unary, authorization=authorization)
        self.stream = partial(channel.stream, authorization=authorization)
        self.close = channel.close


class _ClientChannel:
    def __init__(self, channel: SimChannel, tap: GroupTap | None) -> None:
        self._channel, self._tap = channel, tap

    async def unary(
        self, method: str, request: bytes, timeout_ms: float, authorization: str = ""
    ) -> bytes:
        channel = RemoteChannel(_Authorized(self._channel, authorization))
        return await channel.unary(method, request, timeout_ms)

    def stream(self, method: str, authorization: str = "") -> TransportStream:
        stream = RemoteChannel(_Authorized(self._channel, authorization)).stream(method)
        return stream if self._tap is None else self._tap.tapped(method, stream)

    async def close(self) -> None:
        await self._channel.close()


class SimConnector:
    """This `streamlog.client.transport.Connector` opens channels on the simulated network."""

    def __init__(self, network: SimNetwork, tap: GroupTap | None) -> None:
        self._network, self._tap = network, tap

    def connect(self, address: str) -> _ClientChannel:
        """Return a channel, without sending anything yet."""
        return _ClientChannel(self._network.connect(address), self._tap)


def client_environment(
    network: SimNetwork, clock: SimClock, rng: random.Random, tap: GroupTap | None = None
) -> Environment:
    """Return a simulated client's environment. `tap` records its consumer group traffic."""
    return Environment(SimConnector(network, tap), clock, rng)


def logged_in(environment: Environment, credential: Credential) -> Environment:
    """Return the environment with the client library's login added to its connector."""
    return build_environment("", credential.security, environment)
