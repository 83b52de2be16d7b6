"""Nodes in virtual time that require a login, and the client library's users of them."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Coroutine
from dataclasses import replace
from functools import wraps
from typing import Any

from jepsen_like.sim.clients.client_adapter import client_environment
from jepsen_like.sim.ports.network import SimNetwork
from streamlog.access.ports import AccessPorts, JwtClaims, TokenRefused
from streamlog.client import Acl, Client, Operation, ResourceType, Security
from streamlog.client.connections.real_environment import SystemClock
from streamlog.model.access import scram
from tests.support.simulated.node_world import NodeWorld

PASSWORD = "pässword, with=all"
ALICE = Security(user="alice", password=PASSWORD)
SESSION_S = 60


def on_topic(operation: Operation, name: str = "orders", user: str = "alice") -> Acl:
    return Acl(f"User:{user}", operation, ResourceType.TOPIC, name)


class ClientWorld(NodeWorld):
    """With the topics `orders` and `others`, a record in each, and the user `alice` without rights."""

    def __init__(self, nodes: int = 1, **settings: Any) -> None:
        self._expiries: dict[str, int] = {}
        self.audit: list[Any] = []
        credential = scram.derive_credential(scram.SHA_256, PASSWORD, bytes(32))
        super().__init__(
            nodes=nodes,
            access=AccessPorts(self.audit.append, self._verify, (credential,)),
            authentication="required",
            session_lifetime_ms=SESSION_S * 1_000,
            **settings,
        )
        self.calls: Counter[str] = Counter()
        """Of all clients but `root`, by method."""
        self.address = self.node(1).address
        self._random = random.Random(1)
        self._node_network = SimNetwork(self.fabric, "operator", self.loop, node_id=9)
        self._clients: list[Client] = []
        self.root = Client(self.address, environment=self._environment(self._node_network))
        self.admin = self.root.admin()
        self.complete(self._furnish())

    async def _verify(self, token: str, now_ms: int) -> JwtClaims:
        """A token "jwt-…" is an administrator's for 20 s from its first use."""
        if not token.startswith("jwt-"):
            raise TokenRefused("not signed")
        return JwtClaims(
            "jo", ("admin",), self._expiries.setdefault(token, now_ms + 20_000), lambda: True
        )

    async def _furnish(self) -> None:
        await self.admin.create_user("alice", PASSWORD)
        for name in ("orders", "others"):
            await self.admin.create_topic(
                name,
                partitions=1,
                replication_factor=len(self.cluster.nodes),
                config={"retention.ms": -1},
            )
            await self.store(name, b"first")

    async def store(self, topic: str, value: bytes) -> None:
        async with self.root.producer() as producer:
            await producer.send(topic, value)

    async def stored(self, topic: str = "orders") -> list[bytes]:
        """After the first record."""
        return [record.value async for record in self.root.read(topic)][1:]

    async def grant(self, *entries: Any) -> None:
        await self.admin.alter_access(put=entries)

    async def revoke(self, *entries: Any) -> None:
        await self.admin.alter_access(remove=entries)

    def _environment(self, network: SimNetwork) -> Any:
        clock: Any = _Clock()
        return client_environment(network, clock, self._random)

    def client(self, security: Security | None = ALICE, *, as_node: bool = False) -> Client:
        environment = self._environment(self._node_network if as_node else self.network)
        environment = replace(environment, connector=_Counted(environment.connector, self.calls))
        self._clients.append(Client(self.address, security=security, environment=environment))
        return self._clients[-1]

    def dispose(self) -> None:
        for client in (*self._clients, self.root):
            self.complete(client.close(0))
        super().dispose()


class _Clock(SystemClock):
    def wall_ms(self) -> int:
        return 1_600_000_000_000


class _Counted:
    """A connector, or a channel of it."""

    def __init__(self, inner: Any, calls: Counter[str]) -> None:
        self._inner, self._calls = inner, calls

    def connect(self, address: str) -> _Counted:
        return _Counted(self._inner.connect(address), self._calls)

    def unary(self, method: str, *arguments: Any, **options: Any) -> Any:
        self._calls[method.rpartition("/")[2]] += 1
        return self._inner.unary(method, *arguments, **options)

    def stream(self, method: str, **options: Any) -> Any:
        self._calls[method.rpartition("/")[2]] += 1
        return self._inner.stream(method, **options)

    async def close(self) -> None:
        await self._inner.close()


def simulated(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """The coroutine runs in the time of its fixture `world`."""

    @wraps(test)
    def run(world: ClientWorld, **others: Any) -> None:
        world.complete(test(world, **others))

    return run
