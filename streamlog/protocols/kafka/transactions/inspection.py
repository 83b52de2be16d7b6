"""Serves the requests of `kafka-transactions`, which list, describe and abort transactions."""

from __future__ import annotations

import asyncio
from itertools import groupby
from typing import Final

from replication.errors import ReplicationError
from replication.raft.effects import Role
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.partition import LocalPartition
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import (
    ErrorCode,
    error_code_for_leader_retry,
    kafka_error_code,
)
from streamlog.protocols.kafka.messages import describe_producers as producers
from streamlog.protocols.kafka.messages import describe_transactions as described
from streamlog.protocols.kafka.messages import list_transactions as listed
from streamlog.protocols.kafka.messages import write_txn_markers as markers
from streamlog.protocols.kafka.records.leaders import consumer_error_code, find_partition_as_leader
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.transactions.state import Entry, Phase

STATE_NAME_BY_PHASE: Final = {
    Phase.EMPTY: "Empty",
    Phase.OPEN: "Ongoing",
    Phase.COMMITTING: "PrepareCommit",
    Phase.ABORTING: "PrepareAbort",
    Phase.COMMITTED: "CompleteCommit",
    Phase.ABORTED: "CompleteAbort",
}
_KNOWN_STATES: Final = (*STATE_NAME_BY_PHASE.values(), "Dead", "PrepareEpochFence")
_NO_EPOCH: Final = -1
"""The coordinator epoch that is reported for a producer. Partitions here do not track one."""


async def list_transactions(
    parts: KafkaNodeServices, request: KafkaRequest[listed.ListTransactionsRequest]
) -> listed.ListTransactionsResponse:
    """List the transactional ids that this node coordinates.

    A client gets the full list by sending ListTransactions to every node.
    """
    body = request.body
    now_ms = parts.clock.wall_ms()
    state_filters = frozenset(body.state_filters)
    producer_ids = frozenset(body.producer_id_filters)

    def is_shown(entry: Entry) -> bool:
        return (
            (not state_filters or STATE_NAME_BY_PHASE[entry.phase] in state_filters)
            and (not producer_ids or entry.producer.producer_id in producer_ids)
            and (
                body.duration_filter < 0
                or _is_open_longer_than(entry, body.duration_filter, now_ms)
            )
            and request.call.permit.allows(entry.transactional_id)
        )

    transaction_states = []
    for coordinator in parts.transactions.coordinators():
        if coordinator.group.role is Role.LEADER:
            for bucket in (await coordinator.current_state()).buckets:
                transaction_states += [
                    listed.TransactionState(
                        transactional_id,
                        entry.producer.producer_id,
                        STATE_NAME_BY_PHASE[entry.phase],
                    )
                    for transactional_id, entry in bucket.items()
                    if is_shown(entry)
                ]
                if bucket:
                    await asyncio.sleep(0)
    unknown_states = [state for state in body.state_filters if state not in _KNOWN_STATES]
    return listed.ListTransactionsResponse(
        unknown_state_filters=unknown_states, transaction_states=transaction_states
    )


def list_transactions_error_response(
    request: object, error: StreamlogError
) -> listed.ListTransactionsResponse:
    del request, error  # Every failure means that one of this node's coordinators is changing.
    return listed.ListTransactionsResponse(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)


def _is_open_longer_than(entry: Entry, duration_ms: int, now_ms: int) -> bool:
    return entry.phase.is_active and now_ms - entry.began_at_ms > duration_ms


async def describe_transactions(
    node_services: KafkaNodeServices, request: KafkaRequest[described.DescribeTransactionsRequest]
) -> described.DescribeTransactionsResponse:
    """Answer DescribeTransactions. An id that the request names several times is described once."""
    states = []
    for transactional_id in dict.fromkeys(request.body.transactional_ids):
        await asyncio.sleep(0)  # A request may have thousands of ids.
        try:
            request.call.permit.require(transactional_id)
            states.append(
                _describe_transaction(
                    node_services,
                    transactional_id,
                    await node_services.transactions.entry_of(transactional_id),
                )
            )
        except StreamlogError as error:
            states.append(
                described.TransactionState(
                    kafka_error_code(error, coordinator=True), transactional_id
                )
            )
    return described.DescribeTransactionsResponse(transaction_states=states)


def _describe_transaction(
    node_services: KafkaNodeServices, transactional_id: str, entry: Entry | None
) -> described.TransactionState:
    if entry is None:
        return described.TransactionState(ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, transactional_id)
    topics = [
        described.TopicData(topic.name, [partition_number for _, partition_number in partitions])
        for topic_id, partitions in groupby(
            sorted(entry.partitions), lambda partition: partition[0]
        )
        if (topic := node_services.cluster.view.topic_by_id(topic_id)) is not None
    ]
    return described.TransactionState(
        ErrorCode.NONE,
        transactional_id,
        STATE_NAME_BY_PHASE[entry.phase],
        entry.timeout_ms,
        entry.began_at_ms if entry.serial else -1,
        entry.producer.producer_id,
        entry.producer.epoch,
        topics,
    )


async def describe_producers(
    node_services: KafkaNodeServices, request: KafkaRequest[producers.DescribeProducersRequest]
) -> producers.DescribeProducersResponse:
    """Answer DescribeProducers with each partition's known producers and their open transactions."""
    topics = []
    for topic in request.body.topics:
        partition_responses = []
        for partition_number in dict.fromkeys(topic.partition_indexes):
            await asyncio.sleep(0)
            partition_responses.append(
                partition_response := producers.PartitionResponse(partition_number)
            )
            try:
                partition_response.active_producers = _producer_states(
                    find_partition_as_leader(
                        node_services, request.call, topic.name, partition_number
                    )
                )
            except (StreamlogError, ReplicationError) as error:
                partition_response.error_code = consumer_error_code(
                    node_services, "Kafka/DescribeProducers", error
                )
        topics.append(producers.TopicResponse(topic.name, partition_responses))
    return producers.DescribeProducersResponse(topics=topics)


def _producer_states(partition: LocalPartition) -> list[producers.ProducerState]:
    states_by_producer_id = {}
    for producer_id, (epoch, batches) in partition.log.segment_log.state.producers().items():
        last_batch = batches[-1]
        states_by_producer_id[producer_id] = producers.ProducerState(
            producer_id, epoch, last_batch.last_sequence, last_batch.max_timestamp_ms, _NO_EPOCH
        )
    for producer_id, transaction in partition.transactions.table().open.items():
        state = states_by_producer_id.get(producer_id)
        if state is None or state.producer_epoch != transaction.epoch:
            state = producers.ProducerState(
                producer_id, transaction.epoch, -1, transaction.began_at_ms, _NO_EPOCH
            )
        state.current_txn_start_offset = partition.creation.offset_at(transaction.position)
        states_by_producer_id[producer_id] = state
    return list(states_by_producer_id.values())


async def abort_transactions(
    node_services: KafkaNodeServices, request: KafkaRequest[markers.WriteTxnMarkersRequest]
) -> markers.WriteTxnMarkersResponse:
    """Serve WriteTxnMarkers, which aborts the transactions that are open in the named partitions.

    Each transaction is aborted in all of its partitions.
    """
    response = _write_txn_markers_response(request.body, ErrorCode.NONE)
    for marker, result in zip(request.body.markers, response.markers, strict=True):
        for topic in result.topics:
            for partition_result in topic.partitions:
                try:
                    await _abort_in_partition(
                        node_services, topic.name, partition_result.partition_index, marker
                    )
                except (StreamlogError, ReplicationError, TimeoutError) as error:
                    partition_result.error_code = _abort_error_code(to_streamlog_error(error))
    return response


async def _abort_in_partition(
    node_services: KafkaNodeServices,
    topic_name: str,
    partition_number: int,
    marker: markers.WritableTxnMarker,
) -> None:
    if (topic := node_services.cluster.view.topic(topic_name)) is None:
        raise StreamlogError(Reason.UNKNOWN_TOPIC, f"no topic is named {topic_name[:249]!r}")
    partition = node_services.data.partitions.find_leader_in_topic(topic, partition_number)
    if marker.transaction_result:
        raise StreamlogError(Reason.INVALID_REQUEST, "only its producer can commit a transaction")
    await partition.last_offset()  # A deposed leader might not know of the transaction.
    if (transaction := partition.transactions.table().open.get(marker.producer_id)) is None:
        return
    if transaction.epoch != marker.producer_epoch:
        raise StreamlogError(
            Reason.PRODUCER_FENCED, f"the transaction has the epoch {transaction.epoch}"
        )
    await node_services.transactions.writes.abort(partition, transaction)


def abort_error_response(
    request: KafkaRequest[markers.WriteTxnMarkersRequest], error: StreamlogError
) -> markers.WriteTxnMarkersResponse:
    return _write_txn_markers_response(request.body, _abort_error_code(error))


def _abort_error_code(error: StreamlogError) -> ErrorCode:
    """Return the Kafka error code for a failed abort of a transaction.

    Most temporary errors become NOT_LEADER_OR_FOLLOWER, because Kafka's admin client retries only after
    a change of leader.
    """
    return error_code_for_leader_retry(error, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


def _write_txn_markers_response(
    body: markers.WriteTxnMarkersRequest, error_code: int
) -> markers.WriteTxnMarkersResponse:
    def marker_result_for_topic(
        topic: markers.WritableTxnMarkerTopic,
    ) -> markers.WritableTxnMarkerTopicResult:
        results = [
            markers.WritableTxnMarkerPartitionResult(partition_number, error_code)
            for partition_number in topic.partition_indexes
        ]
        return markers.WritableTxnMarkerTopicResult(topic.name, results)

    return markers.WriteTxnMarkersResponse(
        [
            markers.WritableTxnMarkerResult(
                marker.producer_id, list(map(marker_result_for_topic, marker.topics))
            )
            for marker in body.markers
        ]
    )
