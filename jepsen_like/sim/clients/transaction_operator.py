"""This operator aborts running transactions, and trims the topic `tail` wherever it likes."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from math import inf
from typing import Final

from jepsen_like.access.load import is_defect
from jepsen_like.sim.checks.transactions import Write
from jepsen_like.sim.clients.transaction_load import TAIL, TransactionLoad
from jepsen_like.sim.clients.workload import Client
from jepsen_like.sim.kafka.transactional import Fenced, Requests
from streamlog.client import Admin, CallPolicy, ClientError
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages import write_txn_markers as markers

RECENT: Final = 12
"""The operator aims at one of this many latest records, whose transactions may still be open."""


class TransactionOperator:
    """The operator's methods run until the faults have ended."""

    def __init__(self, load: TransactionLoad, process: Client, requests: Requests) -> None:
        self._load, self._process, self._requests = load, process, requests
        self._rng, self._counts = requests.client.rng, load.counts

    async def run(self) -> None:
        """Trim in two of three seeds, and abort equally often."""
        load, rng = self._load, self._rng
        actions = [each for each in (self._trim, self._abort) if rng.random() < 2 / 3]
        addresses, environment = load.workload.addresses, self._process.environment
        policy = CallPolicy(1_000, 2_000)
        async with Admin(addresses, policy=policy, environment=environment) as admin:
            while actions and not load.is_calm:
                await asyncio.sleep(0.6 * rng.random())
                try:
                    await rng.choice(actions)(admin)
                except ClientError as error:
                    if is_defect(error):
                        load.workload.defects.append(f"{self._process.name} was told: {error}")

    def _recent(self, topic: str = "") -> Write | None:
        writes = [
            each for each in self._load.evidence.writes.values() if topic in ("", each.place[0])
        ]
        stored = [each for each in writes[-RECENT:] if each.offset is not None]
        return self._rng.choice([*stored, *stored[-1:] * len(stored)]) if stored else None

    async def _trim(self, admin: Admin) -> None:
        if (write := self._recent(TAIL)) is None or write.offset is None:
            return
        place, before, evidence = (
            write.place,
            write.offset + self._rng.randrange(2),
            self._load.evidence,
        )
        evidence.deletable_below[place] = max(before, evidence.deletable_below.get(place, 0))
        self._load.workload.trace.add("operator", f"trims {place} before {before}")
        await admin.trim({place: before})
        self._counts["trimmed"] += 1
        self._counts["trimmed inside a transaction"] += write.transaction.is_running

    async def _abort(self, admin: Admin) -> None:
        if (write := self._recent()) is None or not write.transaction.is_running:
            return
        transaction = write.transaction
        self._load.workload.trace.add("operator", f"aborts {transaction.name}")
        # In a secured cluster, only its administrators may use Kafka's request.
        if not self._load.options.closed and self._rng.random() < 0.5:
            await self._abort_by_kafka(write)
            return
        found = (await admin.describe_transaction(transaction.transactional_id)).transaction
        # Unless the producer has asked to commit, the serial is its own or it is aborted already.
        is_aimed = transaction.commit_sent_s == inf
        if found.serial:
            answer = await admin.abort_transaction(found.transactional_id, serial=found.serial)
            transaction.is_aborted_by_operator |= is_aimed and answer.aborted
            self._counts["aborted by the operator"] += is_aimed and answer.aborted

    async def _abort_by_kafka(self, write: Write) -> None:
        """Its success does not say whether anything was open, so only its effects are judged."""
        (topic, number), (producer_id, epoch) = write.place, write.transaction.producer
        topics = [markers.WritableTxnMarkerTopic(topic, [number])]
        with suppress(Fenced):
            await self._requests.ask(
                write.place,
                markers.WriteTxnMarkersRequest(
                    [markers.WritableTxnMarker(producer_id, epoch, topics=topics)]
                ),
                code_of=lambda answer: answer.markers[0].topics[0].partitions[0].error_code,
                tolerated=[ErrorCode.INVALID_TXN_STATE],
            )
            self._counts["abort by WriteTxnMarkers"] += 1
