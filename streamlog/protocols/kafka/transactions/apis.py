"""Lists Kafka's APIs for transactions, with their handlers."""

from __future__ import annotations

from functools import partial

from streamlog.protocols.kafka.api import AnyApi, KafkaApi, KafkaNodeServices
from streamlog.protocols.kafka.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from streamlog.protocols.kafka.messages.add_partitions_to_txn import AddPartitionsToTxnRequest
from streamlog.protocols.kafka.messages.describe_producers import DescribeProducersRequest
from streamlog.protocols.kafka.messages.describe_transactions import DescribeTransactionsRequest
from streamlog.protocols.kafka.messages.end_txn import EndTxnRequest
from streamlog.protocols.kafka.messages.init_producer_id import InitProducerIdRequest
from streamlog.protocols.kafka.messages.list_transactions import ListTransactionsRequest
from streamlog.protocols.kafka.messages.txn_offset_commit import TxnOffsetCommitRequest
from streamlog.protocols.kafka.messages.write_txn_markers import WriteTxnMarkersRequest
from streamlog.protocols.kafka.transactions import inspection, producers


def apis(node_services: KafkaNodeServices) -> list[AnyApi]:
    return [
        KafkaApi(
            InitProducerIdRequest,
            partial(producers.init_producer, node_services),
            producers.init_producer_error_response,
        ),
        KafkaApi(
            AddPartitionsToTxnRequest,
            partial(producers.add_partitions, node_services),
            producers.add_partitions_error_response,
        ),
        KafkaApi(
            AddOffsetsToTxnRequest,
            partial(producers.add_offsets_to_transaction, node_services),
            producers.add_offsets_error_response,
        ),
        KafkaApi(
            TxnOffsetCommitRequest,
            partial(
                producers.commit_offsets, node_services, producers.OffsetCommitConnectionFence()
            ),
            producers.commit_offsets_error_response,
        ),
        KafkaApi(
            EndTxnRequest,
            partial(producers.end_transaction, node_services, producers.EarlyCommitTracker()),
            producers.end_transaction_error_response,
        ),
        KafkaApi(
            ListTransactionsRequest,
            partial(inspection.list_transactions, node_services),
            inspection.list_transactions_error_response,
        ),
        KafkaApi(
            DescribeTransactionsRequest, partial(inspection.describe_transactions, node_services)
        ),
        KafkaApi(DescribeProducersRequest, partial(inspection.describe_producers, node_services)),
        KafkaApi(
            WriteTxnMarkersRequest,
            partial(inspection.abort_transactions, node_services),
            inspection.abort_error_response,
        ),
    ]
