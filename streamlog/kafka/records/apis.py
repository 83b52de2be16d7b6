"""The APIs of records."""

from __future__ import annotations

from functools import partial

from streamlog.kafka.api import AnyApi, Api, Parts
from streamlog.kafka.messages.fetch import FetchRequest
from streamlog.kafka.messages.init_producer_id import InitProducerIdRequest
from streamlog.kafka.messages.list_offsets import ListOffsetsRequest
from streamlog.kafka.messages.produce import ProduceRequest
from streamlog.kafka.records.fetch import fetch
from streamlog.kafka.records.offsets import list_offsets
from streamlog.kafka.records.produce import Producers, init_producer_id


def apis(parts: Parts) -> list[AnyApi]:
    """Of one node."""
    return [
        # librdkafka uses gzip, snappy and lz4 only where it is shown version 0.
        Api(ProduceRequest, Producers(parts).produce, shown_from=0),
        Api(FetchRequest, partial(fetch, parts)),
        Api(ListOffsetsRequest, partial(list_offsets, parts)),
        Api(InitProducerIdRequest, init_producer_id),
    ]
