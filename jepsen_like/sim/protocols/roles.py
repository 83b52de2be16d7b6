"""This module has the things that applications do with a connection, whatever its protocol.

A publisher returns when the faults have ended. The roles that receive run until they are cancelled.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from math import inf
from typing import Any, TypeVar

from jepsen_like.sim.messaging.evidence import LOG
from jepsen_like.sim.protocols import evidence as seen
from jepsen_like.sim.protocols.faults import AimedFaults
from jepsen_like.sim.protocols.load import Load
from jepsen_like.sim.protocols.wire.client import Client, Closed, GivenUp, QueueClient
from jepsen_like.sim.protocols.wire.redis import RedisClient
from jepsen_like.sim.protocols.wire.servicebus import ServiceBusClient

ClientT = TypeVar("ClientT", bound=Client[Any])


class Roles:
    """Each role takes an open connection. `run` gives it another whenever it loses one."""

    def __init__(self, load: Load, faults: AimedFaults) -> None:
        self._load, self._rng, self._evidence, self._faults = load, load.rng, load.evidence, faults

    async def run(
        self, kind: type[ClientT], name: str, role: Callable[[ClientT], Awaitable[None]]
    ) -> None:
        """Play a role on connections to random nodes, until it returns."""
        load = self._load
        while True:
            client, silence_s = kind(load, name), 0.0
            try:
                async with client.life:
                    self._faults.clients.append(client)
                    await client.open()
                    return await role(client)
            except TimeoutError:
                load.counts["connection dropped"] += 1
                silence_s = self._rng.choice([0, 0, 3]) * self._rng.random()
            except GivenUp as error:
                client.note(f"gives up: {error}")
            except Closed as error:
                load.counts["connection lost"] += 1
                moment = client.note(f"loses its connection: {error}")
                if not self._evidence.has_faults:
                    load.defects.append(f"closed without a cause: {client.name} at #{moment}")
            finally:
                self._faults.clients.remove(client)
                client.close(silence_s)
            await asyncio.sleep(0.05 + 0.4 * self._rng.random())

    async def publish(self, addresses: Sequence[str], client: Client[Any]) -> None:
        """Send a few messages at a time to those of the addresses that the protocol can reach."""
        while not self._load.stage.is_calm:
            address = self._rng.choice([each for each in client.addresses if each in addresses])
            session = self._rng.choice(seen.SESSIONS) if address == seen.CARTS else ""
            self._faults.aim_at(client)
            count = self._rng.randint(1, 3)
            await client.send([client.new_message(address, session) for _ in range(count)])
            self._faults.doubt(client)
            await self._load.pause()

    async def consume(self, queue: str, client: QueueClient[Any]) -> None:
        """Acknowledge most messages of a queue, and give the others back."""
        await client.consume(queue, self._rng.choice([1, 3, 10]))
        while True:
            await self._settle(client, await client.receive())

    async def pop(self, client: RedisClient) -> None:
        """Pop the elements of the list."""
        while True:
            self._faults.aim_at(client)
            await client.pop()
            await self._load.dawdle()

    async def _settle(self, client: QueueClient[Any] | RedisClient, got: seen.Delivery) -> None:
        await self._load.dawdle()
        got.outcome = "acknowledged"
        if isinstance(client, QueueClient) and self._load.by_chance(0.15):
            got.outcome = self._rng.choice(client.outcomes)
        got.settled = client.note(f"has {got.outcome} {got.message} from {got.source}")
        self._faults.aim_at(client)
        await client.settle(got)
        if got.committed < inf:
            self._faults.doubt(client)

    # Transactions.

    async def work(self, client: QueueClient[Any]) -> None:
        """Process each message of ORDERS in a transaction."""
        await client.consume(seen.ORDERS, self._rng.choice([1, 2]))
        while True:
            await self._process(client, await client.receive())

    async def _process(self, client: QueueClient[Any] | RedisClient, got: seen.Delivery) -> None:
        await self._load.dawdle()
        while self._load.by_chance(0.15):
            await self._prepare(client, got)
            client.note("rolls back")
            await client.roll_back()
            self._load.counts["rolled back"] += 1
            if not client.keeps_after_rollback:
                return
        transaction = await self._prepare(client, got)
        got.outcome = "acknowledged"
        got.settled = transaction.asked = client.note(f"commits the results of {got.message}")
        self._faults.aim_at(client)
        try:
            await client.commit(transaction)
        finally:
            self._load.counts[f"commit {transaction.answer or 'unanswered'}"] += 1
        self._load.counts[f"committed by {client.protocol}"] += 1
        self._faults.doubt(client)
        client.committed(got)
        for each in transaction.results:
            client.confirmed(each)

    async def _prepare(
        self, client: QueueClient[Any] | RedisClient, got: seen.Delivery
    ) -> seen.Transaction:
        addresses = [seen.RESULTS, seen.WORK, *[LOG] * (self._rng.random() < 0.3)]
        transaction = seen.Transaction([client.new_message(each) for each in addresses], got)
        self._evidence.transactions.append(transaction)
        await client.prepare(got, transaction.results)
        return transaction

    # Consumer groups of the stream.

    async def read_group(self, group: str, consumer: str, client: RedisClient) -> None:
        """Read and claim entries, leave some of them pending, and list the pending ones."""
        load, finish = self._load, self._process if group == seen.WORKERS else self._settle
        entries = await client.read_history(group, consumer)
        while True:
            for each in entries:
                if not load.by_chance(0.2):
                    await finish(client, each)
            await load.pause()
            self._faults.aim_at(client)
            if (load.stage.is_calm or load.by_chance(0.3)) and await client.list_pending(group):
                entries = await client.claim(group, consumer)
            else:
                entries = await client.read_new(group, consumer)

    # Sessions of Service Bus.

    async def hold_sessions(self, client: ServiceBusClient) -> None:
        """Compete for sessions. Read the state of each, and change it while processing messages."""
        load = self._load
        while True:
            wanted = self._rng.choice(seen.SESSIONS) if load.by_chance(0.6) else None
            self._faults.aim_at(client)
            session = await client.accept(wanted, self._rng.choice([1, 1, 3]))
            tenure = seen.Tenure(client.name, session, client.note(f"holds the session {session}"))
            self._evidence.tenures.append(tenure)
            load.counts["session held"] += 1
            await self._use_state(client, tenure, writes=False)
            while not load.by_chance(0.15) and (got := await _receive_soon(client)):
                if self._rng.random() < 0.5:
                    await self._use_state(client, tenure, writes=True)
                await self._settle(client, got)
                tenure.served = int(got.settled)
                if self._rng.random() < 0.3:
                    await self._manage(client, tenure, "renew-session-lock")
            await self._use_state(client, tenure, writes=self._rng.random() < 0.5)
            await client.leave()
            await load.pause()

    async def _use_state(
        self, client: ServiceBusClient, tenure: seen.Tenure, *, writes: bool
    ) -> None:
        began = client.note(f"{'writes' if writes else 'reads'} the state of {tenure.session}")
        call = seen.StateCall(tenure.session, began, began, inf)
        if writes:
            self._evidence.states.append(call)
            await self._manage(client, tenure, "set-session-state", b"%d" % began)
        else:
            response = await self._manage(client, tenure, "get-session-state")
            call.value = int(response["session-state"] or 0)
            self._evidence.states.append(call)
        call.answered = client.note(f"has the state {call.value}")

    async def _manage(
        self, client: ServiceBusClient, tenure: seen.Tenure, operation: str, state: bytes = b""
    ) -> Any:
        began, arguments = self._evidence.now(), {"session-id": tenure.session}
        self._faults.aim_at(client)
        response = await client.manage(operation, {**arguments, "session-state": state})
        tenure.served = began
        return response


async def _receive_soon(client: ServiceBusClient) -> seen.Delivery | None:
    with suppress(TimeoutError):
        async with asyncio.timeout(0.4):
            return await client.receive()
    return None
