"""This module starts the devices of an MQTT seed, waits for their messages, and ends all sessions."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from math import inf
from typing import Any
from unittest.mock import Mock, patch

from jepsen_like.access.policy import with_key
from jepsen_like.sim.clients.workload import Workload
from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.messaging.evidence import PLAIN, TO_LOG, Change
from jepsen_like.sim.messaging.stage import STEP_WITHIN_S, USER, Stage, Until
from jepsen_like.sim.mqtt import evidence as seen
from jepsen_like.sim.mqtt import message_checks, session_checks
from jepsen_like.sim.mqtt.connection import Connection, Load, SessionState
from jepsen_like.sim.mqtt.device import Device
from jepsen_like.sim.mqtt.faults import HubFaults
from jepsen_like.sim.mqtt.remains import remains, stragglers
from streamlog.messaging.catalog.leader import MEMBER_TIMEOUT_S
from streamlog.messaging.catalog.state import CatalogMachine, CatalogState
from streamlog.messaging.connection.mqtt.attachment import HubAttachment
from streamlog.messaging.hub import chunks, retained, routes, spill
from streamlog.messaging.session import ChannelListener, MessagingSession
from streamlog.messaging.transport.hub_client import HubClient
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB, HubDirectory
from streamlog.messaging.v1.hub_pb2 import TellRequest, TellResponse
from streamlog.model.messaging.entries import QUEUE
from streamlog.model.messaging.mqtt_topics import pattern_of_filter
from streamlog.v1.record_pb2 import Record


class MqttClients:
    """This class runs a persistent subscriber, a shared subscription and two rival visitors."""

    def __init__(self, cluster: SimCluster, workload: Workload, until: Until) -> None:
        self._scheduler, self._until = workload.scheduler, until
        self._rng = rng = self._scheduler.random("mqtt")
        self.stage = stage = Stage(cluster, workload, rng)
        self.create = stage.create
        key = str(with_key(USER)[1].security.token)  # A password would need TLS.
        login = (USER, key) if stage.options.closed else ()
        self._evidence = evidence = seen.Evidence(has_faults=bool(stage.options.faults))
        self.load = load = Load(stage, rng, workload.defects, login, evidence)
        faults = HubFaults(cluster, workload.fabric, load)
        stage.strikes += [stage.depose, stage.depose, faults.kill]
        stage.strikes += [faults.strand] * (
            12 if stage.options.load_ms > 1_000 * MEMBER_TIMEOUT_S else 1
        )
        for name in ("keeper", seen.SHARED):
            evidence.receivers[name] = seen.Receiver(rng.choice([1, 2, 2]))
        self._devices = [
            Device(load, "keeper", "keeper"),
            *(Device(load, name, seen.SHARED) for name in ("worker1", "worker2")),
            *(Device(load, "visitor") for _ in range(rng.randint(1, 2))),
        ]
        self._bound = rng.choice([[], [TO_LOG], [PLAIN], [TO_LOG, PLAIN]])

    @contextmanager
    def patches(self) -> Iterator[None]:
        """Count snapshots, and make the hub's rare work so frequent that clients race with it.

        It soon removes unused bindings, moves backlogs to the disk, and writes them again there.
        In some seeds, the sessions are spread only during the load, as after an upgrade.
        """
        restore, read = CatalogMachine.restore, spill.MailboxLog.read

        spread, early = (
            HubDirectory.create_hubs_if_due,
            iter(range(self._rng.choice([0, 0, 0, 2, 5, 9]))),
        )

        async def spreading(directory: HubDirectory) -> None:
            if next(early, None) is None:
                await spread(directory)

        connect, insist = HubAttachment.connect, HubClient.forward_until_answered

        async def connecting(to: HubAttachment, *arguments: Any, **options: Any) -> bool:
            existed, counts = await connect(to, *arguments, **options), self.load.counts
            counts["guest attached"] += to.guest_hub is not None
            counts["session kept after spreading"] += (
                to.is_spread and to.home_hub.hub == CENTRAL_HUB
            )
            return existed

        choose = HubAttachment.choose_subscription_hub

        async def choosing(to: HubAttachment, client: Any, qos: int) -> None:
            await choose(to, client, min(qos, 1))  # A guest can get QoS 2 from a later SUBSCRIBE.
            self.load.counts["nearby guest attached"] += to.subscription_hub is not to.home_hub

        async def insisting(uplink: HubClient, request: TellRequest) -> TellResponse:
            self.load.counts["forwarded between hubs"] += len(request.operations)
            return await insist(uplink, request)

        async def reading(log: spill.MailboxLog, offsets: Iterable[int]) -> dict[int, Record]:
            self.load.counts["messages from the disk"] += len(found := await read(log, offsets))
            return found

        def counted(machine: CatalogMachine, data: bytes) -> CatalogState:
            self.load.counts["rows from a snapshot"] += any((state := restore(machine, data)).rows)
            return state

        with (
            patch.object(routes, "UNUSED_ROUTE_KEPT_MS", 1_500),
            patch.object(HubDirectory, "create_hubs_if_due", spreading),
            patch.object(retained, "PAGE_BYTES", self._rng.choice([1, retained.PAGE_BYTES])),
            patch.object(HubAttachment, "connect", connecting),
            patch.object(HubAttachment, "choose_subscription_hub", choosing),
            patch.object(HubClient, "forward_until_answered", insisting),
            patch.object(CatalogMachine, "restore", counted),
            patch.multiple(
                spill,
                SPILL_THRESHOLD_BYTES=2_000,
                TRIM_INTERVAL_S=0.7,
                GARBAGE_ALLOWANCE_BYTES=-(1 << 40),
            ),
            patch.multiple(chunks, CHUNK_COPIES_MAX=4, CHUNK_BYTES_MAX=200, STEP_COPIES=16),
            patch.object(spill.MailboxLog, "read", reading),
        ):
            yield

    def start(self) -> None:
        """Bind the topic and the stored queue, connect the devices, and then start the load."""
        self._in_session(self._bind)
        self._wait("not connected", self._unsettled)
        if self._evidence.has_faults:
            self.stage.provoke_rate = self._rng.choice([0.0, 0.1, 0.3])
        for each in self._devices:
            self.stage.spawn(each.work())

    def finish(self) -> asyncio.Task[None]:
        """Wait for all messages, end all sessions, and start a task that reads the topic."""
        self._wait("not recovered", self._unsettled)
        self._devices.append(Device(self.load, "latecomer"))  # It gets the retained messages.
        self._wait("not recovered", self._unsettled)
        for each in self.load.connections:  # This shows that the survivors are still served.
            each.publish(seen.TOPICS[0], seen.EXACTLY_ONCE)
        self._wait("not delivered", lambda: self._unsettled() or self._undelivered())
        self._end_sessions()
        self._wait("not cleaned up", lambda: next(remains(self.stage.nodes()), None))
        if PLAIN in self._bound:
            self._in_session(self._read_queue)
        return self.stage.spawn(self._read_topic())

    def violations(self) -> list[str]:
        """Judge the evidence."""
        evidence = self._evidence
        return [*message_checks.violations(evidence), *session_checks.violations(evidence)]

    def _wait(self, failure: str, waiting: Callable[[], str | None]) -> None:
        self._until(failure, STEP_WITHIN_S, waiting)

    def _unsettled(self) -> str | None:
        """Reconnect devices until each client id has one connection, with all requests answered."""
        connections = self.load.connections
        for device in self._devices:
            if all(each.visit.client_id != device.client_id for each in connections):
                device.connect()
        for each in connections:
            if not each.is_open or each.state.outgoing or each.changes:
                return f"{each.name} waits for an answer"
        if len(connections) > len({each.visit.client_id for each in connections}):
            return "two connections have the same client id"
        return next(stragglers(self.stage.nodes(), len(connections)), None)

    def _undelivered(self) -> str | None:
        return next(message_checks.missing(self._evidence), None)

    def _end_sessions(self) -> None:
        """Delete the retained messages, and replace each session with one that soon ends."""
        keeper = self._devices[0].connection
        assert keeper is not None
        for topic in seen.TOPICS:
            keeper.publish(topic, 1, retain=True, is_empty=True)
        self._wait("not recovered", self._unsettled)
        for each in self.load.connections:  # A session that ends returns its shared messages.
            each.state.receiver = seen.Receiver()
        last: dict[str, Connection] = {}

        def unended() -> str | None:
            for name in [each.client_id for each in self._devices]:
                if name not in last or last[name].visit.ended < last[name].visit.accepted == inf:
                    terms = seen.Terms(expiry_s=self._rng.choice([0, 0, 1]))
                    last[name] = Connection(self.load, name, terms, SessionState(seen.Receiver()))
                    last[name].on_accepted = last[name].say_goodbye
            return next((each.name for each in self.load.connections), None)

        self._wait("not closed", unended)

    # The bound topic and the bound queue.

    def _in_session(self, work: Callable[[MessagingSession], Awaitable[None]]) -> None:
        async def run() -> None:
            session = await self.stage.open(self.stage.nodes()[0], lambda _: None)
            await work(session)
            await session.close_and_wait()

        _, life = self.stage.serving()[0]
        self._scheduler.complete(life.loop.create_task(run()), STEP_WITHIN_S)

    async def _bind(self, session: MessagingSession) -> None:
        if PLAIN in self._bound:
            await session.declare_queue(PLAIN)
        for name in self._bound:
            await session.bind("amq.topic", QUEUE, name, pattern_of_filter(seen.STEADY))

    async def _read_queue(self, session: MessagingSession) -> None:
        channel, numbers = session.open_channel(Mock(ChannelListener)), []
        while got := await channel.get(PLAIN):
            numbers.append(int(got.record.value or 0))
        self._found(PLAIN, numbers)

    async def _read_topic(self) -> None:
        if TO_LOG in self._bound:
            self._found(TO_LOG, await self.stage.read_topic())

    def _found(self, name: str, numbers: list[int]) -> None:
        self._evidence.receivers[name] = seen.Receiver(
            changes={seen.STEADY: [Change(binds=True, queue_id=0, began=0, answered=0)]},
            arrivals=[seen.Arrival(each) for each in numbers if each],
        )
        self.load.defects.extend(message_checks.missing(self._evidence, name))
