"""Serves the requests of transactional producers, except Produce, and gives out producer ids.

There are two flows. In the older one, a producer adds each partition and group to its transaction,
and keeps its epoch. In that of KIP-890, a write adds its partition or group, and each transaction
has its own epoch. The version of a request says which flow it belongs to.

Invariant: a request whose outcome is unknown gets a code that clients retry.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from consumer_groups.commands import StageOffsets
from streamlog.access.permit import require_permission
from streamlog.model.access.rules import WRITE_TRANSACTIONS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.api import CloseConnection, KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.groups import offsets
from streamlog.protocols.kafka.groups.classic import build_classic_caller
from streamlog.protocols.kafka.messages import (
    add_offsets_to_txn,
    add_partitions_to_txn,
    end_txn,
    init_producer_id,
    txn_offset_commit,
)
from streamlog.transactions.state import Producer
from streamlog.transactions.transactions import TransactionWriter
from streamlog.v1.log_service_pb2 import InitProducerRequest, InitProducerResponse

KIP_890_SINCE_VERSION: Final = 5
"""The version of EndTxn and of TxnOffsetCommit with which the flow of KIP-890 begins."""
EARLY_COMMITS_MAX: Final = 1_000
FENCE_TRACKED_PRODUCERS_MAX: Final = 10_000

_InitRequest = KafkaRequest[init_producer_id.InitProducerIdRequest]
_InitResponse = init_producer_id.InitProducerIdResponse
_AddPartitionsRequest = KafkaRequest[add_partitions_to_txn.AddPartitionsToTxnRequest]
_AddPartitionsResponse = add_partitions_to_txn.AddPartitionsToTxnResponse
_AddOffsetsRequest = KafkaRequest[add_offsets_to_txn.AddOffsetsToTxnRequest]
_AddOffsetsResponse = add_offsets_to_txn.AddOffsetsToTxnResponse
_OffsetCommitRequest = KafkaRequest[txn_offset_commit.TxnOffsetCommitRequest]
_OffsetCommitResponse = txn_offset_commit.TxnOffsetCommitResponse
_EndRequest = KafkaRequest[end_txn.EndTxnRequest]
_PartitionErrors = dict[tuple[str, int], ErrorCode]


async def init_producer(node_services: KafkaNodeServices, request: _InitRequest) -> _InitResponse:
    """Handle InitProducerId: allocate a producer id, or raise the epoch of a transactional producer."""
    body = request.body
    user = request.call.principal.user
    if (
        transactional_id := body.transactional_id
    ) is None:  # Such producers raise their own epochs.
        response = await request.call_native(
            "InitProducer", InitProducerRequest(), InitProducerResponse
        )
        return _InitResponse(
            producer_id=response.producer_id, producer_epoch=response.producer_epoch
        )
    require_permission(request.call, WRITE_TRANSACTIONS, transactional_id)
    resumed_producer = (
        None if body.producer_id < 0 else producer_of(body.producer_id, body.producer_epoch)
    )
    producer = await node_services.transactions.routing.call(
        transactional_id,
        lambda coordinator: coordinator.init_producer(
            transactional_id, body.transaction_timeout_ms, user, resumed_producer
        ),
    )
    return _InitResponse(producer_id=producer.producer_id, producer_epoch=producer.epoch)


def init_producer_error_response(request: _InitRequest, error: StreamlogError) -> _InitResponse:
    reason_info = error.reason.info
    if request.body.transactional_id is not None:
        code = _coordinator_error_code(request, error, fenced_since=4)
    elif reason_info.retriable or reason_info.indefinite:
        code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    else:
        code = kafka_error_code(error)
    return _InitResponse(error_code=code, producer_epoch=-1)


async def add_partitions(
    parts: KafkaNodeServices, request: _AddPartitionsRequest
) -> _AddPartitionsResponse:
    """Handle AddPartitionsToTxn. If any partition is unknown or forbidden, none is added."""
    body = request.body
    partitions = []
    errors_by_partition: _PartitionErrors = {}
    for topic in body.v3_and_below_topics:
        partitions_or_errors = offsets.find_partitions(
            parts, request.call, topic.name, [*topic.partitions]
        )
        for partition_number, partition_or_error in partitions_or_errors.items():
            if isinstance(partition_or_error, ErrorCode):
                errors_by_partition[topic.name, partition_number] = partition_or_error
            else:
                partitions.append(
                    (int(partition_or_error.topic_id), int(partition_or_error.partition))
                )
    if errors_by_partition:
        return _add_partitions_response(
            request, ErrorCode.OPERATION_NOT_ATTEMPTED, errors_by_partition
        )
    transactional_id = body.v3_and_below_transactional_id
    producer = producer_of(body.v3_and_below_producer_id, body.v3_and_below_producer_epoch)
    await _close_if_outdated_connection(parts, request, transactional_id)
    await parts.transactions.routing.call(
        transactional_id,
        lambda coordinator: coordinator.add_to_transaction(
            transactional_id, producer, partitions, (), request.connected_ms
        ),
    )
    return _add_partitions_response(request, ErrorCode.NONE, {})


def add_partitions_error_response(
    request: _AddPartitionsRequest, error: StreamlogError
) -> _AddPartitionsResponse:
    return _add_partitions_response(request, _coordinator_error_code(request, error), {})


def _add_partitions_response(
    request: _AddPartitionsRequest, error_code: int, errors_by_partition: _PartitionErrors
) -> _AddPartitionsResponse:
    result_type = add_partitions_to_txn.AddPartitionsToTxnPartitionResult
    topics = [
        add_partitions_to_txn.AddPartitionsToTxnTopicResult(
            topic.name,
            [
                result_type(
                    partition_number,
                    errors_by_partition.get((topic.name, partition_number), error_code),
                )
                for partition_number in topic.partitions
            ],
        )
        for topic in request.body.v3_and_below_topics
    ]
    return _AddPartitionsResponse(results_by_topic_v3_and_below=topics)


async def add_offsets_to_transaction(
    node_services: KafkaNodeServices, request: _AddOffsetsRequest
) -> _AddOffsetsResponse:
    """Handle AddOffsetsToTxn, which lets the transaction commit offsets for a consumer group."""
    body = request.body
    transactional_id = request.body.transactional_id
    producer = producer_of(body.producer_id, body.producer_epoch)
    await node_services.native.group_coordinators.locate(body.group_id)  # This checks the name.
    await _close_if_outdated_connection(node_services, request, transactional_id)
    await node_services.transactions.routing.call(
        transactional_id,
        lambda coordinator: coordinator.add_to_transaction(
            transactional_id, producer, (), (body.group_id,), request.connected_ms
        ),
    )
    return _AddOffsetsResponse()


def add_offsets_error_response(
    request: _AddOffsetsRequest, error: StreamlogError
) -> _AddOffsetsResponse:
    return _AddOffsetsResponse(error_code=_coordinator_error_code(request, error))


class OffsetCommitConnectionFence:
    """Rejects a TxnOffsetCommit that arrives late on a connection that its producer has since replaced.

    Such a request would overwrite the offsets of a later transaction. So this remembers each producer's
    newest connection. Producers that use KIP-890 do not need it, because each of their transactions has
    its own epoch.
    """

    def __init__(self) -> None:
        self._newest_connection_opened_ms: dict[tuple[int, str], float] = {}

    def check_connection(self, request: _OffsetCommitRequest) -> None:
        """Raise CloseConnection if the producer has already sent offsets on a newer connection.

        Otherwise remember the request's connection as the producer's newest.
        """
        producer_and_group = request.body.producer_id, request.body.group_id
        if request.connected_ms < self._newest_connection_opened_ms.get(
            producer_and_group, request.connected_ms
        ):
            raise CloseConnection("the producer has sent offsets on a newer connection")
        self._newest_connection_opened_ms.pop(
            producer_and_group, None
        )  # This keeps the least recently used key in front.
        self._newest_connection_opened_ms[producer_and_group] = request.connected_ms
        if len(self._newest_connection_opened_ms) > FENCE_TRACKED_PRODUCERS_MAX:
            del self._newest_connection_opened_ms[next(iter(self._newest_connection_opened_ms))]


async def commit_offsets(
    parts: KafkaNodeServices,
    connections: OffsetCommitConnectionFence,
    request: _OffsetCommitRequest,
) -> _OffsetCommitResponse:
    """Handle TxnOffsetCommit: store a group's offsets, to take effect when the transaction commits.

    Clients send this request to the group's coordinator.
    """
    body = request.body
    group_coordinators = parts.native.group_coordinators
    producer = producer_of(body.producer_id, body.producer_epoch)
    located_coordinator = await offsets.wait_for_loaded_coordinator(parts, body.group_id)
    offsets_to_commit, errors_by_partition = offsets.parse_offsets(parts, request.call, body.topics)
    if offsets_to_commit:
        caller = build_classic_caller(
            body.group_id, body.member_id, body.group_instance_id, body.generation_id
        )
        catalog = parts.consumer_groups.catalogs.current()
        user = request.call.principal.user
        command = StageOffsets(
            caller, tuple(offsets_to_commit), catalog, parts.clock.wall_ms(), user
        )
        writer = TransactionWriter(
            body.transactional_id, producer, request.version >= KIP_890_SINCE_VERSION
        )
        connection_check = (
            None if writer.adds_itself else partial(connections.check_connection, request)
        )
        try:
            await parts.transactions.writes.stage_offsets(
                located_coordinator, writer, command, connection_check
            )
        except CloseConnection:
            raise
        except Exception as failure:
            raise group_coordinators.translate_error(located_coordinator, failure) from failure
    return _commit_offsets_response(request, ErrorCode.NONE, errors_by_partition)


def commit_offsets_error_response(
    request: _OffsetCommitRequest, error: StreamlogError
) -> _OffsetCommitResponse:
    code = kafka_error_code(error, coordinator=True)
    if code is ErrorCode.CONCURRENT_TRANSACTIONS:  # Older clients do not retry that code here.
        code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    return _commit_offsets_response(request, code, {})


def _commit_offsets_response(
    request: _OffsetCommitRequest, error_code: int, errors_by_partition: _PartitionErrors
) -> _OffsetCommitResponse:
    result_type = txn_offset_commit.TxnOffsetCommitResponsePartition
    topics = []
    for topic in request.body.topics:
        partition_numbers = (partition.partition_index for partition in topic.partitions)
        results = [
            result_type(
                partition_number,
                errors_by_partition.get((topic.name, partition_number), error_code),
            )
            for partition_number in partition_numbers
        ]
        topics.append(txn_offset_commit.TxnOffsetCommitResponseTopic(topic.name, results))
    return _OffsetCommitResponse(topics=topics)


class EarlyCommitTracker:
    """Lets a producer retry once if its EndTxn arrives before the batches of its transaction.

    Java's producer sends EndTxn ahead of the batches if its network thread is paused at the wrong moment.
    With KIP-890 no transaction is open yet, and the usual error for that is fatal for the producer. After
    a retriable error instead, the producer sends the batches first and then commits again.
    """

    def __init__(self) -> None:
        self._producers_asked_to_retry: dict[Producer, None] = {}

    def error_to_report(self, producer: Producer, error: StreamlogError) -> StreamlogError:
        """Return the error to send for a failed EndTxn.

        A producer's first INVALID_TRANSACTION_STATE becomes the retriable CONCURRENT_TRANSACTIONS. Any
        other error is returned unchanged.
        """
        if (
            error.reason is not Reason.INVALID_TRANSACTION_STATE
            or producer in self._producers_asked_to_retry
        ):
            return error
        self._producers_asked_to_retry[producer] = None
        if len(self._producers_asked_to_retry) > EARLY_COMMITS_MAX:
            del self._producers_asked_to_retry[next(iter(self._producers_asked_to_retry))]
        return StreamlogError(Reason.CONCURRENT_TRANSACTIONS, error.message)


async def end_transaction(
    node_services: KafkaNodeServices, early_commit_tracker: EarlyCommitTracker, request: _EndRequest
) -> end_txn.EndTxnResponse:
    """Commit or abort the transaction."""
    body = request.body
    transactional_id = request.body.transactional_id
    routing = node_services.transactions.routing
    producer = producer_of(body.producer_id, body.producer_epoch)
    should_bump_epoch = request.version >= KIP_890_SINCE_VERSION
    if not should_bump_epoch:
        await _close_if_outdated_connection(node_services, request, transactional_id)
    try:
        producer = await routing.call(
            transactional_id,
            lambda coordinator: coordinator.end_transaction(
                transactional_id, producer, commit=body.committed, new_epoch=should_bump_epoch
            ),
        )
    except StreamlogError as error:
        raise (
            early_commit_tracker.error_to_report(producer, error) if should_bump_epoch else error
        ) from None
    return end_txn.EndTxnResponse(producer_id=producer.producer_id, producer_epoch=producer.epoch)


def end_transaction_error_response(
    request: _EndRequest, error: StreamlogError
) -> end_txn.EndTxnResponse:
    return end_txn.EndTxnResponse(error_code=_coordinator_error_code(request, error))


async def _close_if_outdated_connection(
    node_services: KafkaNodeServices, request: KafkaRequest[Any], transactional_id: str
) -> None:
    """Raise CloseConnection if the producer may have abandoned the connection of this request.

    A producer that still uses the connection simply reconnects. Without KIP-890, a request does not say
    which transaction it belongs to. A delayed EndTxn would end the next transaction early. A delayed
    AddPartitionsToTxn or AddOffsetsToTxn would begin an empty transaction, whose abort would then be
    reported to a producer that repeats its commit.
    """
    coordinator = (
        await node_services.transactions.routing.find_coordinator(transactional_id)
    ).coordinator
    if coordinator.is_connection_outdated(transactional_id, request.connected_ms):
        raise CloseConnection("the request came on a connection that is older than its transaction")


def producer_of(producer_id: int, epoch: int) -> Producer:
    """Build a `Producer` from an id and an epoch. Raises UNKNOWN_TRANSACTIONAL_ID if one is negative."""
    if producer_id < 0 or epoch < 0:
        raise StreamlogError(
            Reason.UNKNOWN_TRANSACTIONAL_ID,
            f"the producer id is {producer_id} and its epoch {epoch}: initialize the producer first",
        )
    return Producer(producer_id, epoch)


def _coordinator_error_code(
    request: KafkaRequest[Any], error: StreamlogError, fenced_since: int = 2
) -> ErrorCode:
    """Return the Kafka code for an error from the transaction coordinator.

    A fenced producer gets PRODUCER_FENCED from request version `fenced_since` on, and
    INVALID_PRODUCER_EPOCH in older versions.
    """
    code = kafka_error_code(error, coordinator=True)
    is_fenced = code is ErrorCode.INVALID_PRODUCER_EPOCH and request.version >= fenced_since
    return ErrorCode.PRODUCER_FENCED if is_fenced else code
