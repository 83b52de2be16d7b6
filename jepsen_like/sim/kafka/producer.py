"""This module models a Kafka producer with retries and five requests in flight.

The producer raises its own epoch (KIP-360). It behaves like one of two real clients:

| | Java | librdkafka |
|---|---|---|
| A request holds | one batch per partition | one batch |
| Retries are sent | one at a time | together, once no batch of the partition is in flight |
| A new leader gets batches | at once | once no batch of the partition is in flight |
| OUT_OF_ORDER_SEQUENCE_NUMBER after an unacknowledged batch causes | a retry | a new epoch |
| A new epoch renumbers the unacknowledged batches | of that partition | of all partitions |
| Batches expire | in some runs, and the gap then needs a new epoch | never, because it would send other batches twice |
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import Any, Final

from jepsen_like.checkers.history import Operation
from jepsen_like.kafka_wire import COMPRESSIONS, NO_PRODUCER, Keyed, batch_of
from jepsen_like.sim.clients.recorder import Recorder
from jepsen_like.sim.kafka.client import BACKOFF_S, MOVED, NO_NODE, Fatal, KafkaClient, expect
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.task_group import OrderedTaskGroup
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.init_producer_id import InitProducerIdRequest
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    TopicProduceData,
)

IN_FLIGHT_MAX: Final = 5
_GAPS: Final = (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.UNKNOWN_PRODUCER_ID)
_RETRIED: Final = (*MOVED, *_GAPS, ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_ENOUGH_REPLICAS)


@dataclass(slots=True, eq=False)
class _Batch:
    expires_s: float
    sends: list[Operation] = field(default_factory=list)
    values: list[bytes | None] = field(default_factory=list)
    keyed: list[Keyed] = field(default_factory=list)
    sequence: int | None = None
    node: int = NO_NODE
    """The node to which the batch is in flight, or NO_NODE."""
    was_sent: bool = False
    may_be_stored: bool = False
    is_done: bool = False


@dataclass(slots=True, eq=False)
class _Queue:
    """A queue holds one partition's batches, starting at the oldest that is not done."""

    partition: int
    batches: deque[_Batch] = field(default_factory=deque)
    epoch: int = 0
    sequence: int = 0
    retry_s: float = 0.0
    has_gap: bool = False
    """Whether a batch expired, so that the log may lack its sequence numbers."""
    needs_epoch: bool = False


class KafkaProducer:
    """This producer batches and retries sends, and records the outcome of each.

    It records a send as failed only if the response to every attempt meant "not stored".
    """

    def __init__(
        self, client: KafkaClient, recorder: Recorder, counts: Counter[str], *, idempotent: bool
    ) -> None:
        rng = client.rng
        self._client, self._recorder, self._counts = client, recorder, counts
        self._idempotent, self._id = idempotent, -1
        self._compression = rng.choice(COMPRESSIONS)
        self._version = rng.choice(range(3, 10))  # Those with batches and topic names.
        self._batch_records = rng.choice([1, 4, 20])
        self._commit_ms = rng.choice([100, 30_000])
        self._delivery_s = rng.choice([0.5, 3.0, math.inf]) if client.is_java else math.inf
        self._queues = [_Queue(number) for number in range(client.options.partitions)]
        self._requests: dict[asyncio.Future[Any], dict[_Queue, _Batch]] = {}
        self._closing = False
        self._changed = asyncio.Event()

    async def send(
        self, invoked: Operation, value: bytes | None, keyed: Keyed = (None, ())
    ) -> None:
        """Add a record to its partition's newest batch, or to a new batch."""
        batches = self._queues[invoked.partition].batches
        if not batches or batches[-1].was_sent or len(batches[-1].sends) == self._batch_records:
            batches.append(_Batch(self._client.loop.time() + self._delivery_s))
        batches[-1].sends.append(invoked)
        batches[-1].values.append(value)
        batches[-1].keyed.append(keyed)
        self._changed.set()

    def close(self) -> None:
        """Make `run` return once every send has an outcome."""
        self._closing = True
        self._changed.set()

    async def run(self) -> None:
        """Send batches until the producer is closed and has none left. Raises Fatal."""
        while self._idempotent and self._id < 0:
            given = await self._client.ask_any(InitProducerIdRequest())
            if expect(given.error_code, "InitProducerId", [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS]):
                self._id = given.producer_id
            await asyncio.sleep(BACKOFF_S)
        async with OrderedTaskGroup() as tasks:
            watching = tasks.create_task(self._client.watch_metadata(self._changed.set))
            while not self._closing or any(queue.batches for queue in self._queues):
                await self._changed.wait()
                self._changed.clear()
                for answer in [each for each in self._requests if each.done()]:
                    self._take(self._requests.pop(answer), answer.result())
                for queue in self._queues:
                    self._tidy(queue)
                while self._send_request():
                    pass
            watching.cancel()

    def _tidy(self, queue: _Queue) -> None:
        """Drop finished and expired batches, and raise the epoch if needed once none is in flight."""
        batches = queue.batches
        while batches and (oldest := batches[0]).node == NO_NODE:
            if oldest.is_done:
                queue.has_gap = False
            elif self._client.loop.time() < oldest.expires_s:
                break
            else:
                queue.has_gap |= oldest.sequence is not None
                end = self._recorder.info if oldest.may_be_stored else self._recorder.fail
                for invoked in oldest.sends:
                    end(invoked, "expired")
            batches.popleft()
        queue.needs_epoch |= queue.has_gap and all(each.sequence is None for each in batches)
        if queue.needs_epoch and all(each.node == NO_NODE for each in batches):
            self._counts["Kafka epoch raised"] += 1
            queue.epoch, queue.sequence = queue.epoch + 1, 0
            queue.needs_epoch = queue.has_gap = False
            for each in batches:
                each.sequence = None

    def _next(self, queue: _Queue, leader: int) -> _Batch | None:
        """Return the batch that may be sent now, or None."""
        client = self._client
        window = [each for each in list(queue.batches)[:IN_FLIGHT_MAX] if not each.is_done]
        batch = next((each for each in window if each.node == NO_NODE), None)
        if batch is None or queue.needs_epoch or client.loop.time() < queue.retry_s:
            return None
        at = window.index(batch)
        if client.is_java:
            waits = at > 0 if batch.was_sent else queue.has_gap
        else:
            waits = any(e.node != (leader if n < at else NO_NODE) for n, e in enumerate(window))
        return None if waits or len(client.connection(leader).open) >= IN_FLIGHT_MAX else batch

    def _send_request(self) -> bool:
        client, node, batches = self._client, NO_NODE, {}
        for queue in self._queues:
            leader = client.leaders.get(queue.partition, NO_NODE)
            fits = leader != NO_NODE and (node == NO_NODE or (client.is_java and leader == node))
            if fits and (batch := self._next(queue, leader)):
                batches[queue], batch.node, batch.was_sent, node = batch, leader, True, leader
        if batches:
            data = [
                TopicProduceData(client.topic, [self._encoded(*each) for each in batches.items()])
            ]
            request = ProduceRequest(None, -1 if self._idempotent else 1, self._commit_ms, data)
            answer = client.connection(node).send(request, client.timeout_s, self._version)
            answer.add_done_callback(lambda _: self._changed.set())
            self._requests[answer] = batches
        return bool(batches)

    def _encoded(self, queue: _Queue, batch: _Batch) -> PartitionProduceData:
        producer = NO_PRODUCER
        if self._idempotent:
            if batch.sequence is None:
                batch.sequence, queue.sequence = queue.sequence, queue.sequence + len(batch.sends)
            producer = self._id, queue.epoch, batch.sequence
        now_ms = SimClock(self._client.loop).wall_ms()
        records = batch_of(batch.values, self._compression, now_ms, producer, batch.keyed)
        return PartitionProduceData(queue.partition, records)

    def _take(self, batches: dict[_Queue, _Batch], response: Any) -> None:
        client = self._client
        lost = [PartitionProduceResponse(error_code=ErrorCode.REQUEST_TIMED_OUT)] * len(batches)
        answers = response.responses[0].partition_responses if response else lost
        for (queue, batch), answer in zip(batches.items(), answers, strict=True):
            batch.node, code = NO_NODE, answer.error_code
            if expect(code, f"Produce ({answer.error_message})", _RETRIED):
                batch.is_done = True
                for number, invoked in enumerate(batch.sends):
                    self._recorder.ok(invoked, offset=answer.base_offset + number)
                continue
            self._counts["Kafka batch retried"] += 1
            batch.may_be_stored |= code == ErrorCode.REQUEST_TIMED_OUT
            queue.retry_s = client.loop.time() + BACKOFF_S
            client.loop.call_later(1.01 * BACKOFF_S, self._changed.set)
            if code in _GAPS:
                self._meet_gap(queue, batch, ErrorCode(code))
            elif code in MOVED or response is None:
                client.stale.set()

    def _meet_gap(self, queue: _Queue, batch: _Batch, code: ErrorCode) -> None:
        is_java, is_unknown = self._client.is_java, code is ErrorCode.UNKNOWN_PRODUCER_ID
        is_oldest = batch is next(each for each in queue.batches if not each.is_done)
        if (is_oldest and not queue.has_gap) or (is_unknown and not is_java):
            raise Fatal(f"{batch.sends[0].value} left no gap, and was answered {code.name}")
        for each in [queue] if is_java else self._queues:
            each.needs_epoch |= is_oldest or is_unknown or not is_java
