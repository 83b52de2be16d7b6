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


def apis(parts: KafkaNodeServices) -> list[AnyApi]:
    return [
        KafkaApi(
            InitProducerIdRequest,
            partial(producers.init_producer, parts),
            producers.init_producer_error_response,
        ),
        KafkaApi(
            AddPartitionsToTxnRequest,
            partial(producers.add_partitions, parts),
            producers.add_partitions_error_response,
        ),
        KafkaApi(
            AddOffsetsToTxnRequest,
            partial(producers.add_offsets_to_transaction, parts),
            producers.add_offsets_error_response,
        ),
        KafkaApi(
            TxnOffsetCommitRequest,
            partial(producers.commit_offsets, parts, producers.OffsetCommitConnectionFence()),
            producers.commit_offsets_error_response,
        ),
        KafkaApi(
            EndTxnRequest,
            partial(producers.end_transaction, parts, producers.EarlyCommitTracker()),
            producers.end_transaction_error_response,
        ),
        KafkaApi(
            ListTransactionsRequest,
            partial(inspection.list_transactions, parts),
            inspection.list_transactions_error_response,
        ),
        KafkaApi(DescribeTransactionsRequest, partial(inspection.describe_transactions, parts)),
        KafkaApi(DescribeProducersRequest, partial(inspection.describe_producers, parts)),
        KafkaApi(
            WriteTxnMarkersRequest,
            partial(inspection.abort_transactions, parts),
            inspection.abort_error_response,
        ),
    ]
