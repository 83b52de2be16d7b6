"""Lists Kafka's APIs for transactions, with their handlers."""

from __future__ import annotations

from functools import partial

from streamlog.protocols.kafka.api import AnyApi, Api, Parts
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


def apis(parts: Parts) -> list[AnyApi]:
    return [
        Api(InitProducerIdRequest, partial(producers.init, parts), producers.init_refused),
        Api(
            AddPartitionsToTxnRequest,
            partial(producers.add_partitions, parts),
            producers.add_partitions_refused,
        ),
        Api(
            AddOffsetsToTxnRequest,
            partial(producers.add_offsets, parts),
            producers.add_offsets_refused,
        ),
        Api(
            TxnOffsetCommitRequest,
            partial(producers.commit_offsets, parts, producers.StagingConnections()),
            producers.commit_offsets_refused,
        ),
        Api(
            EndTxnRequest,
            partial(producers.end, parts, producers.EarlyCommits()),
            producers.end_refused,
        ),
        Api(
            ListTransactionsRequest,
            partial(inspection.list_transactions, parts),
            inspection.list_refused,
        ),
        Api(DescribeTransactionsRequest, partial(inspection.describe_transactions, parts)),
        Api(DescribeProducersRequest, partial(inspection.describe_producers, parts)),
        Api(WriteTxnMarkersRequest, partial(inspection.abort, parts), inspection.abort_refused),
    ]
