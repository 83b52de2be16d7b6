"""Nodes in virtual time that require a login, and the client library's users of them."""

from __future__ import annotations

import asyncio
import hashlib
import random
from collections import Counter
from collections.abc import Callable, Coroutine
from contextlib import ExitStack
from dataclasses import replace
from functools import cache, wraps
from typing import Any
from unittest.mock import patch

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
TOPICS = ("orders", "others")
_cached_pbkdf2_hmac = cache(hashlib.pbkdf2_hmac)
"""All worlds use the same salts, so each password is hashed only once in a process."""


def on_topic(operation: Operation, name: str = "orders", user: str = "alice") -> Acl:
    return Acl(f"User:{user}", operation, ResourceType.TOPIC, name)


class ClientWorld(NodeWorld):
    """With the topics `orders` and `others`, a record in each, and the user `alice` without rights."""

    def __init__(self, nodes: int = 1, **settings: Any) -> None:
        self._patches = ExitStack()
        self._patches.enter_context(patch.object(hashlib, "pbkdf2_hmac", _cached_pbkdf2_hmac))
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
        self._connect_root()
        self.complete(self._furnish())

    def _connect_root(self) -> None:
        self.root = Client(self.address, environment=self._environment(self._node_network))
        self.admin = self.root.admin()

    async def _verify(self, token: str, now_ms: int) -> JwtClaims:
        """A token "jwt-…" is an administrator's for 20 s from its first use."""
        if not token.startswith("jwt-"):
            raise TokenRefused("not signed")
        return JwtClaims(
            "jo", ("admin",), self._expiries.setdefault(token, now_ms + 20_000), lambda: True
        )

    async def _furnish(self) -> None:
        await self.admin.create_user("alice", PASSWORD)
        for name in TOPICS:
            await self._create_topic(name)

    async def _create_topic(self, name: str) -> None:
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

    def _close_clients(self) -> None:
        for client in (*self._clients, self.root):
            self.complete(client.close(0))
        self._clients.clear()

    def dispose(self) -> None:
        with self._patches:
            self._close_clients()
            super().dispose()


class SharedClientWorld(ClientWorld):
    """One node that several tests use in turn, with a call of `restore` after each.

    A test needs its own `ClientWorld` if it injects faults, or if it depends on state that `restore`
    leaves alone: schemas, transactions, passwords, scheduled messages and the node's condition.
    """

    def __init__(self) -> None:
        super().__init__()
        self._clean_entries = self.complete(self.admin.describe_access())
        self._clean_states = {name: self._state_of(name) for name in TOPICS}

    def _state_of(self, name: str) -> object:
        """Return a value that changes with the topic's settings, partitions and records."""
        topic = self.parts(1).cluster.view.topic(name)
        if topic is None:
            return None
        partition = self.parts(1).data.partitions.find(topic.topic_id, 0)
        assert partition is not None
        return topic, partition.start, partition.data_end

    def restore(self) -> None:
        """End the test's clients and tasks, and undo its queues, groups, topics and access entries."""
        self._close_clients()
        for task in asyncio.all_tasks(self.loop):
            task.cancel()
        self.calls.clear()
        self._connect_root()
        self.complete(self._undo_changes())
        assert self.cluster.all_failures() == []

    async def _undo_changes(self) -> None:
        for queue in await self.admin.list_queues():
            await self.admin.delete_queue(queue.name)
        for group in await self.admin.list_groups():
            await self.admin.delete_group(group.name)
        entries = await self.admin.describe_access()
        if added_entries := [entry for entry in entries if entry not in self._clean_entries]:
            await self.revoke(*added_entries)
        changed_names = [
            name for name in TOPICS if self._state_of(name) != self._clean_states[name]
        ]
        for topic in await self.admin.list_topics():
            is_kept = topic.name in TOPICS or topic.name.startswith("__")
            if topic.name in changed_names or not is_kept:
                await self.admin.delete_topic(topic.name)
        for name in changed_names:
            await self._create_topic(name)
            self._clean_states[name] = self._state_of(name)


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
