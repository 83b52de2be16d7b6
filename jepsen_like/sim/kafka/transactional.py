"""This module models one instance of a transactional Kafka producer, in either flow.

An instance repeats each request until it gets a final answer. Sometimes it abandons a connection
as if a request had timed out there, and that request arrives up to seconds later.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any, Final

from jepsen_like.kafka_wire import COMPRESSIONS, batch_of
from jepsen_like.sim.checks.transactions import Outcome, Place, Transaction, Write
from jepsen_like.sim.kafka.client import (
    BACKOFF_S,
    MOVED,
    NO_NODE,
    Connection,
    Fatal,
    KafkaClient,
    expect,
)
from jepsen_like.sim.ports.clock import SimClock
from streamlog.protocols.kafka.codec import Message
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages import produce, txn_offset_commit
from streamlog.protocols.kafka.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from streamlog.protocols.kafka.messages.add_partitions_to_txn import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
)
from streamlog.protocols.kafka.messages.api_versions import ApiVersionsRequest
from streamlog.protocols.kafka.messages.end_txn import EndTxnRequest
from streamlog.protocols.kafka.messages.find_coordinator import FindCoordinatorRequest
from streamlog.protocols.kafka.messages.init_producer_id import InitProducerIdRequest
from streamlog.protocols.kafka.messages.metadata import MetadataRequest, MetadataRequestTopic

GROUP: Final = 0
TRANSACTION: Final = 1
"""These are the key types of FindCoordinator."""
LATE_S: Final = (0.02, 0.1, 0.4, 2.0)
"""The longest delays of a request on an abandoned connection."""
ANSWER_LOST_PROBABILITY: Final = 0.06
REPEAT_WITHIN_S: Final = 3.0
"""An instance that has lost the answer to its commit may repeat it after its successor has written."""
_MOVED: Final = (*MOVED, ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE)
_RETRIED: Final = (
    *_MOVED,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.OPERATION_NOT_ATTEMPTED,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.UNSTABLE_OFFSET_COMMIT,
)
_FENCED: Final = (
    ErrorCode.PRODUCER_FENCED,
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.FENCED_INSTANCE_ID,
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.ILLEGAL_GENERATION,
)

Route = tuple[str, str | int] | tuple[int, str]
"""A partition, or the type and key of a coordinator."""


class Fenced(Exception):
    """The instance was replaced, its transaction was aborted for it, or its id has expired."""


class Requests:
    """This class sends one process's requests to leaders and coordinators."""

    def __init__(self, client: KafkaClient, counts: Counter[str], late_probability: float) -> None:
        self.client, self.counts, self._late_probability = client, counts, late_probability
        self._ids_expire = bool(client.options.id_expiry_ms)
        self._nodes: dict[Route, int] = {}
        self._greeted: dict[Route, Connection] = {}

    async def ask(
        self,
        route: Route,
        body: Message,
        version: int = -1,
        code_of: Callable[[Any], int] = lambda answer: answer.error_code,
        *,
        may_be_late: bool = False,
        tolerated: Collection[int] = (),
        on_doubt: Callable[[], None] = lambda: None,
    ) -> Any:
        """Return the final answer. Raises Fenced or Fatal.

        `on_doubt` is called after each attempt that may take effect without this answer saying so.
        """
        rng, name = self.client.rng, type(body).__name__
        while True:
            if (connection := await self._connection(route)) is None:
                await asyncio.sleep(BACKOFF_S)
                continue
            if may_be_late and rng.random() < self._late_probability:
                self.client.abandon(connection)
                late = partial(self._send_late, connection, body, version)
                self.client.loop.call_later(rng.random() * rng.choice(LATE_S), late)
                on_doubt()
                continue
            answer = await connection.send(body, self.client.timeout_s, version)
            code = code_of(answer) if answer else ErrorCode.NOT_COORDINATOR
            has_expired = code == ErrorCode.INVALID_PRODUCER_ID_MAPPING and self._ids_expire
            self.counts["id expired"] += has_expired
            if code in _FENCED or has_expired:
                raise Fenced(f"{name} was answered {ErrorCode(code).name}")
            if code in tolerated or expect(code, name, _RETRIED):
                return answer
            self.counts["offset was unstable"] += code == ErrorCode.UNSTABLE_OFFSET_COMMIT
            if code in _MOVED:
                self._nodes.pop(route, None)
            on_doubt()
            await asyncio.sleep(BACKOFF_S * rng.random())

    def _send_late(self, connection: Connection, body: Message, version: int) -> None:
        if not connection.closed:
            self.counts["late EndTxn" if isinstance(body, EndTxnRequest) else "late write"] += 1
            connection.send(body, self.client.timeout_s, version)

    async def _connection(self, route: Route) -> Connection | None:
        """Return a connection on which the node has answered ApiVersions, as all clients require."""
        client = self.client
        if route not in self._nodes:
            if (node := await self._look_up(route)) == NO_NODE:
                return None
            self._nodes[route] = node
        connection = client.connection(self._nodes[route], repr(route))
        if self._greeted.get(route) is not connection:
            if not await connection.send(ApiVersionsRequest(), client.timeout_s, 0):
                del self._nodes[route]
                return None
            self._greeted[route] = connection
        return connection

    async def _look_up(self, route: Route) -> int:
        kind, key = route
        if isinstance(kind, int):
            request = FindCoordinatorRequest(key_type=kind, coordinator_keys=[str(key)])
            (found,) = (await self.client.ask_any(request)).coordinators
            return found.node_id if expect(found.error_code, "FindCoordinator", _RETRIED) else -1
        answer = await self.client.ask_any(MetadataRequest([MetadataRequestTopic(name=kind)]))
        leaders = {each.partition_index: each.leader_id for each in answer.topics[0].partitions}
        return int(leaders.get(key, NO_NODE))


class TransactionalProducer:
    """An instance has one transaction at a time. Its methods raise Fenced or Fatal."""

    def __init__(self, requests: Requests, name: str, timeout_ms: int, *, own_epochs: bool) -> None:
        """With `own_epochs`, the instance follows KIP-890."""
        self._requests, self._name, self._timeout_ms = requests, name, timeout_ms
        self._client, self._own_epochs = requests.client, own_epochs
        self._coordinator: Route = (TRANSACTION, name)
        self._compression = self._client.rng.choice(["none", "none", *COMPRESSIONS])
        self._identity = (-1, -1)
        self._sequences: Counter[Place] = Counter()
        self._added: dict[Place, None] = {}

    async def init(self) -> None:
        """Take the transactional id over, or get the next epoch if this instance has had one."""
        request = InitProducerIdRequest(self._name, self._timeout_ms, *self._identity)
        self._continue_as(await self._requests.ask(self._coordinator, request))

    def _continue_as(self, answer: Any) -> None:
        before, self._identity = self._identity, (answer.producer_id, answer.producer_epoch)
        self._requests.counts["producer id renewed"] += before[0] not in (-1, answer.producer_id)
        self._sequences.clear()
        self._added.clear()

    async def add(self, places: Sequence[Place]) -> None:
        """Add partitions to the transaction, if the flow needs that."""
        new = [each for each in dict.fromkeys(places) if each not in self._added]
        if self._own_epochs or not new:
            return
        topics = [
            AddPartitionsToTxnTopic(topic, [number for of, number in new if of == topic])
            for topic in dict(new)
        ]
        await self._requests.ask(
            self._coordinator,
            AddPartitionsToTxnRequest(self._name, *self._identity, topics),
            code_of=lambda answer: max(
                each.partition_error_code
                for topic in answer.results_by_topic_v3_and_below
                for each in topic.results_by_partition
            ),
            may_be_late=True,
        )
        self._added |= dict.fromkeys(new)

    async def send(self, writes: Sequence[Write], values: Sequence[bytes]) -> None:
        """Send one batch to a partition that was added, and note its offsets."""
        topic, number = place = writes[0].place
        producer, now_ms = (*self._identity, self._sequences[place]), SimClock(self._client.loop)
        self._sequences[place] += len(writes)
        writes[0].transaction.producer = self._identity
        keyed = [(each.key, ()) for each in writes]
        batch = batch_of(
            values, self._compression, now_ms.wall_ms(), producer, keyed, transactional=True
        )
        data = [produce.TopicProduceData(topic, [produce.PartitionProduceData(number, batch)])]
        answer = await self._requests.ask(
            place,
            produce.ProduceRequest(self._name, -1, 30_000, data),
            12 if self._own_epochs else 11,
            lambda answer: _produced(answer.responses[0].partition_responses[0]),
            may_be_late=True,
        )
        for index, write in enumerate(writes):
            write.offset = answer.responses[0].partition_responses[0].base_offset + index

    async def stage(self, group: str, member: tuple[Any, ...], place: Place, offset: int) -> None:
        """Commit an offset in the transaction. `member` has a generation and two ids, or is empty."""
        if not self._own_epochs:
            adding = AddOffsetsToTxnRequest(self._name, *self._identity, group)
            await self._requests.ask(self._coordinator, adding, may_be_late=True)
        offsets = [txn_offset_commit.TxnOffsetCommitRequestPartition(place[1], offset)]
        request = txn_offset_commit.TxnOffsetCommitRequest(
            self._name, group, *self._identity, *member
        )
        request.topics = [txn_offset_commit.TxnOffsetCommitRequestTopic(place[0], offsets)]
        await self._requests.ask(
            (GROUP, group),
            request,
            5 if self._own_epochs else 4,
            lambda answer: answer.topics[0].partitions[0].error_code,
            may_be_late=self._own_epochs,  # The older flow would take it for the next transaction's.
        )

    async def end(self, transaction: Transaction, *, commit: bool) -> None:
        """Commit or abort, and note what the answers say about the outcome."""
        doubts: list[None] = []
        transaction.is_running = False
        if commit:
            transaction.outcome = Outcome.UNKNOWN
            transaction.commit_sent_s = self._client.loop.time()
        ask = partial(
            self._requests.ask,
            self._coordinator,
            EndTxnRequest(self._name, *self._identity, commit),
            5 if self._own_epochs else 4,
            may_be_late=True,
            on_doubt=lambda: doubts.append(None),
        )
        try:
            answer, rng = await ask(), self._client.rng
            if commit and rng.random() < ANSWER_LOST_PROBABILITY:
                doubts.append(None)
                await asyncio.sleep(REPEAT_WITHIN_S * rng.random())
                answer = await ask()
        except Fenced:
            # A coordinator remembers a commit until the id expires, so only then is a retry too late.
            if commit and not (doubts and self._client.options.id_expiry_ms):
                transaction.outcome = Outcome.REFUSED
            raise
        if commit:
            transaction.outcome = Outcome.COMMITTED
            is_replaced = (answer.producer_id, answer.producer_epoch) == self._identity
            self._requests.counts["commit confirmed to a replaced instance"] += (
                self._own_epochs and is_replaced
            )
        self._added.clear()
        if self._own_epochs:
            self._continue_as(answer)


def _produced(answer: produce.PartitionProduceResponse) -> int:
    """Return a batch's code. A marker that comes after its admission shows that it is fenced."""
    code = answer.error_code
    if code and answer.base_offset != -1:
        raise Fatal(f"a refused batch has an offset: {answer}")
    return ErrorCode.INVALID_PRODUCER_EPOCH if code == ErrorCode.INVALID_TXN_STATE else code
