"""These instances of writers and pipelines use the client library, as an application does.

The library does not report the offsets of a transaction's records, so the checks learn them from
the readers. An instance that is cancelled stands for a process that is interrupted.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final

from jepsen_like.access.load import is_defect
from jepsen_like.sim.checks.transactions import Outcome, Transaction, Write
from jepsen_like.sim.clients import workload
from jepsen_like.sim.clients.recorder import name_of
from jepsen_like.sim.clients.transaction_load import SOURCE, TABLE, TARGET, TransactionLoad
from jepsen_like.sim.kafka.client import BACKOFF_S
from jepsen_like.sim.kafka.transactional import Fenced
from streamlog.client import (
    CallPolicy,
    Client,
    ClientError,
    ConsumerRecord,
    Producer,
    TransactionAborted,
    TransactionOutcomeUnknown,
)
from streamlog.model.errors import Reason

GROUP: Final = "copiers"
SESSION_MS: Final = 2_000
_REPLACED: Final = (Reason.PRODUCER_FENCED.name, Reason.INSTANCE_ID_IN_USE.name)


class _Withdrawn(Exception):
    """The application leaves a transaction's block without committing."""


class NativeInstance:
    """One instance of a writer or a pipeline. Its methods raise Fenced if it has to be replaced."""

    def __init__(self, load: TransactionLoad, process: workload.Client, rng: random.Random) -> None:
        self._load, self._process, self._rng, self._counts = load, process, rng, load.counts
        self._producer_options = {
            "linger_ms": rng.choice([0, 20]),
            "batch_bytes": rng.choice([500, 256 << 10]),
            "delivery_timeout_ms": rng.choice([1_500, 10_000]),
            "request_timeout_ms": 1_000,
        }

    @asynccontextmanager
    async def _client(self) -> AsyncIterator[Client]:
        addresses, environment = self._load.workload.addresses, self._process.environment
        policy = CallPolicy(1_000, self._rng.choice([1_000, 8_000]), unknown_topic_wait_ms=60_000)
        try:
            async with Client(addresses, policy=policy, environment=environment) as client:
                yield client
        except ClientError as error:
            is_explained = error.retriable or error.indefinite or error.reason in _REPLACED
            if is_defect(error) or not is_explained:
                self._load.workload.defects.append(f"{self._process.name} was told: {error!r}")
            await asyncio.sleep(BACKOFF_S)
            raise Fenced(str(error)) from None

    async def write(self) -> None:
        """Write transactions until the faults have ended."""
        load = self._load
        async with self._client() as client:
            producer = client.producer(
                transactional_id=self._process.name,
                transaction_timeout_ms=load.timeout_ms,
                **self._producer_options,
            )
            while not load.is_calm:
                try:
                    with suppress(_Withdrawn):
                        await self._write_one(producer)
                except TransactionAborted as aborted:
                    if not aborted.retriable:
                        raise
                    has_expired = aborted.reason == Reason.UNKNOWN_TRANSACTIONAL_ID.name
                    self._counts["native id expired"] += has_expired
                    self._counts["native transaction failed"] += 1
                await load.rest(self._rng)

    async def _write_one(self, producer: Producer) -> None:
        load, rng, tx = self._load, self._rng, producer.transaction()
        transaction = load.transaction(self._process.name)
        try:
            async with tx:
                for writes in load.batches(rng, transaction):
                    for write in writes:
                        topic, number = write.place
                        # Without offsets, the checks could not say which record replaces another.
                        write.key = b"n%d" % next(load.numbers) if topic == TABLE else None
                        value = load.value_of(rng, write)
                        await tx.send(topic, value, key=write.key, partition=number)
                    if rng.random() < 0.7:
                        await load.think(rng)
                if rng.random() < 0.3:
                    raise _Withdrawn
                self._asks_to_commit(transaction)
        except TransactionOutcomeUnknown:
            self._counts["native outcome unknown"] += 1
            await self._resolve(tx.resolve, transaction)
        finally:
            if tx.outcome == "committed":
                transaction.outcome = Outcome.COMMITTED
                self._counts["native transaction committed"] += 1
            elif tx.outcome == "aborted" and transaction.outcome is Outcome.UNKNOWN:
                transaction.outcome = Outcome.REFUSED

    async def _resolve(
        self, resolve: Callable[[], Awaitable[bool]], transaction: Transaction
    ) -> None:
        """Ask until the coordinator answers. Unless ids expire, it remembers every commit."""
        while True:
            try:
                await resolve()
            except TransactionOutcomeUnknown as unknown:
                if unknown.reason in (*_REPLACED, Reason.UNKNOWN_TRANSACTIONAL_ID.name):
                    if not self._load.options.id_expiry_ms:
                        transaction.outcome = Outcome.REFUSED
                    raise
                await asyncio.sleep(BACKOFF_S)
            else:
                return

    def _asks_to_commit(self, transaction: Transaction) -> None:
        transaction.outcome = Outcome.UNKNOWN
        transaction.commit_sent_s = self._process.loop.time()

    async def copy(self, until_copied: Callable[[], Awaitable[None]]) -> None:
        """Run a pipeline, and stop it when `until_copied` returns."""
        load, rng = self._load, self._rng
        async with self._client() as client:
            pipeline = client.pipeline(
                SOURCE,
                TARGET,
                self._copy_of,
                group=GROUP,
                instance_id="" if load.by_membership else self._process.name,
                max_records=rng.choice([2, 50, 50]),
                transaction_timeout_ms=load.timeout_ms,
                consumer_options={"session_timeout_ms": SESSION_MS},
                producer_options={**self._producer_options, "partitioner": int},
            )
            watching = asyncio.ensure_future(until_copied())
            watching.add_done_callback(lambda _: pipeline.stop())
            try:
                await pipeline.run()
                await watching
            finally:
                watching.cancel()

    async def _copy_of(self, record: ConsumerRecord) -> tuple[bytes, bytes]:
        """The pipeline hides its transactions, so each copy stands for one of unknown outcome."""
        load, rng = self._load, self._rng
        if rng.random() < 0.3:
            await load.think(rng)
        transaction, number = load.transaction(GROUP), rng.randrange(load.options.partitions)
        transaction.group_offset = (SOURCE, record.partition), record.offset + 1
        self._asks_to_commit(transaction)
        write = Write(transaction, (TARGET, number), copy_of=name_of(record.value))
        self._counts["record given to a native pipeline"] += 1
        return b"%d" % number, load.value_of(rng, write)
