"""This module chooses the protocols and the roles of a seed, and leads them to the end."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial
from itertools import chain
from typing import Any, Final

from jepsen_like.access.policy import with_key
from jepsen_like.sim.clients.workload import Workload
from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.messaging.evidence import stamping
from jepsen_like.sim.messaging.stage import STEP_WITHIN_S, USER, Stage, Until
from jepsen_like.sim.protocols import checks
from jepsen_like.sim.protocols import evidence as seen
from jepsen_like.sim.protocols.checks.live import unserved
from jepsen_like.sim.protocols.faults import AimedFaults
from jepsen_like.sim.protocols.load import Load
from jepsen_like.sim.protocols.remains import remains, undrained, unstored
from jepsen_like.sim.protocols.roles import ClientT, Roles
from jepsen_like.sim.protocols.wire.amqp import AmqpClient
from jepsen_like.sim.protocols.wire.amqp1 import Amqp1Client
from jepsen_like.sim.protocols.wire.client import Client, QueueClient
from jepsen_like.sim.protocols.wire.nats import NatsClient
from jepsen_like.sim.protocols.wire.redis import RedisClient
from jepsen_like.sim.protocols.wire.servicebus import ServiceBusClient
from jepsen_like.sim.protocols.wire.stomp import StompClient
from streamlog.model.messaging.names import TOPIC_EXCHANGE, TOPIC_PREFIX

TRANSACTING: Final[tuple[type[QueueClient[Any]], ...]] = (AmqpClient, StompClient, Amqp1Client)
"""The protocols whose transactions can acknowledge the messages of a queue."""
SETTLING: Final[tuple[type[QueueClient[Any]], ...]] = (*TRANSACTING, ServiceBusClient)
PROTOCOLS: Final[tuple[type[Client[Any]], ...]] = (*SETTLING, RedisClient, NatsClient)
QUIET_S: Final = 1.0
"""How long the queues must stay empty before their consumers leave."""


class ProtocolClients:
    """This class runs three of the protocols, or all six. Any three include one of SETTLING."""

    def __init__(self, cluster: SimCluster, workload: Workload, until: Until) -> None:
        self._scheduler, self._until = workload.scheduler, until
        self._rng = rng = self._scheduler.random("protocols")
        self.stage = stage = Stage(cluster, workload, rng)
        self.create = stage.create
        self._evidence = evidence = seen.Evidence(has_faults=bool(stage.options.faults))
        secret = str(with_key(USER)[1].security.token)  # A password would need TLS.
        self.load = Load(stage, rng, workload.defects, secret, evidence)
        self._faults = AimedFaults(cluster, self._scheduler, self.load)
        self._roles = Roles(self.load, self._faults)
        self._kinds = rng.sample(PROTOCOLS, rng.choice([3, 3, 3, 3, len(PROTOCOLS)]))
        has_transactions, has_redis = rng.random() < 0.6, RedisClient in self._kinds
        self._workers = [each for each in TRANSACTING if each in self._kinds and has_transactions]
        evidence.groups = [seen.WORKERS if has_transactions else seen.READERS] * has_redis
        wanted = {
            seen.WORK: True,
            seen.LIST: has_redis,
            seen.CARTS: ServiceBusClient in self._kinds,
            seen.ORDERS: bool(self._workers),
            seen.RESULTS: bool(self._workers) or seen.WORKERS in evidence.groups,
        }
        self._queues = [name for name, is_wanted in wanted.items() if is_wanted]
        self._publishers: list[asyncio.Task[None]] = []
        self._receivers: list[asyncio.Task[None]] = []

    def patches(self) -> AbstractContextManager[object]:
        """Return the changes to the nodes that apply during the run."""
        return stamping(self._evidence)

    def start(self) -> None:
        """Create the queues and the stream, and then start the load."""
        stage = self.stage
        stage.trace.add("messenger", f"runs {', '.join(each.protocol for each in self._kinds)}")
        self._wait("not started", self._starting)
        if self._evidence.groups:
            self._complete("not declared", RedisClient, self._create_groups)
        self._complete("not declared", AmqpClient, self._declare)
        self._faults.start()
        addresses = [*self._queues, seen.NEWS, seen.STREAM]
        publish = partial(self._roles.publish, addresses)
        self._publishers = [self._play(each, "publisher", publish) for each in self._kinds]
        self._receivers = list(self._start_receivers())

    def _start_receivers(self) -> Iterator[asyncio.Task[None]]:
        roles, play = self._roles, self._play
        settling = [each for each in SETTLING if each in self._kinds]
        for kind in settling:
            yield play(kind, "consumer", partial(roles.consume, seen.WORK))
        if seen.RESULTS in self._queues:
            yield play(self._rng.choice(settling), "auditor", partial(roles.consume, seen.RESULTS))
        for kind in self._workers * (2 if len(self._workers) == 1 else 1):
            yield play(kind, "worker", roles.work)
        if RedisClient in self._kinds:
            yield play(RedisClient, "popper", roles.pop)
            yield play(RedisClient, "subscriber", RedisClient.listen)
        for name in ("ada", "bob"):
            for group in self._evidence.groups:
                yield play(RedisClient, name, partial(roles.read_group, group, name))
            if ServiceBusClient in self._kinds:
                yield play(ServiceBusClient, name, roles.hold_sessions)
            if NatsClient in self._kinds:
                yield play(NatsClient, name, NatsClient.listen)

    def finish(self) -> asyncio.Task[None]:
        """Wait for all messages, close all connections, and start a task that reads the topic."""
        evidence, load, nodes = self._evidence, self.load, self.stage.nodes
        self._wait("not answered", lambda: self._unfinished(self._publishers))
        self._complete("subscribers get no messages", AmqpClient, self._serve_subscribers)
        self._wait("not stored", lambda: unstored(nodes(), load.sockets - load.abandoned))
        if evidence.groups:
            self._complete("not read", RedisClient, RedisClient.read_stream)
        known = -1
        while known < len(evidence.deliveries):
            self._wait("not delivered", lambda: chain(checks.missing(evidence), undrained(nodes())))
            known = len(evidence.deliveries)
            self._scheduler.run(self._scheduler.now + QUIET_S)
        if evidence.groups:
            self._wait("not acknowledged", self._pending)
        for task in self._receivers:
            self.stage.process.loop.call_soon(task.cancel)
        if evidence.groups:
            self._complete("not destroyed", RedisClient, self._destroy_groups)
        self._wait("not cleaned up", lambda: remains(nodes()))
        return self.stage.spawn(self._read_topic())

    def violations(self) -> list[str]:
        """Judge the evidence."""
        return list(checks.violations(self._evidence))

    def _play(
        self, kind: type[ClientT], name: str, role: Callable[[ClientT], Awaitable[None]]
    ) -> asyncio.Task[None]:
        return self.stage.spawn(self._roles.run(kind, name, role))

    def _complete(
        self, failure: str, kind: type[ClientT], role: Callable[[ClientT], Awaitable[None]]
    ) -> None:
        task = self._play(kind, "operator", role)
        self._wait(failure, lambda: self._unfinished([task]))

    def _wait(self, failure: str, obstacles: Callable[[], Iterator[str]]) -> None:
        self._until(failure, STEP_WITHIN_S, lambda: next(obstacles(), None))

    def _starting(self) -> Iterator[str]:
        if len(self.stage.nodes()) < self.stage.options.nodes:
            yield "a node does not serve yet"

    def _unfinished(self, tasks: list[asyncio.Task[None]]) -> Iterator[str]:
        if not all(each.done() for each in tasks):
            yield f"the connections are {[each.name for each in self._faults.clients]}"

    def _pending(self) -> Iterator[str]:
        if not self._evidence.pending or self._evidence.pending[-1].holders:
            yield f"the last pending entries were {self._evidence.pending[-1:]}"

    # The operator's tasks. Each may be repeated on another connection.

    async def _create_groups(self, client: RedisClient) -> None:
        for group in self._evidence.groups:
            await client.call("XGROUP", "CREATE", seen.STREAM, group, 0, "MKSTREAM")

    async def _declare(self, client: AmqpClient) -> None:
        lock_ms = self._rng.choice([1_000, 3_000])
        for name in self._queues:
            arguments = {"x-lock-duration": lock_ms, "x-requires-session": name == seen.CARTS}
            await client.call("queue.declare", queue=name, durable=True, arguments=arguments)
        for name in [seen.WORK, *[TOPIC_PREFIX + seen.STREAM] * bool(self._evidence.groups)]:
            await client.call(
                "queue.bind", queue=name, exchange=TOPIC_EXCHANGE, routing_key=seen.NEWS
            )

    async def _serve_subscribers(self, client: AmqpClient) -> None:
        """Publish until every live subscription has got a message that was sent after the faults."""
        since = self._evidence.now()
        while any(unserved(self._evidence, since)):
            await client.send([client.new_message(seen.NEWS)])
            await asyncio.sleep(0.5)

    async def _destroy_groups(self, client: RedisClient) -> None:
        await client.read_stream()
        for group in self._evidence.groups:
            await client.call("XGROUP", "DESTROY", seen.STREAM, group)

    async def _read_topic(self) -> None:
        self._evidence.logged = await self.stage.read_topic()
