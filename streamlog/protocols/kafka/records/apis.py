"""Lists Kafka's APIs for records, with their handlers."""

from __future__ import annotations

from functools import partial

from streamlog.protocols.kafka.api import AnyApi, KafkaApi, KafkaNodeServices
from streamlog.protocols.kafka.messages.fetch import FetchRequest
from streamlog.protocols.kafka.messages.list_offsets import ListOffsetsRequest
from streamlog.protocols.kafka.messages.produce import ProduceRequest
from streamlog.protocols.kafka.records.fetch import fetch
from streamlog.protocols.kafka.records.offsets import list_offsets
from streamlog.protocols.kafka.records.produce import KafkaProduceHandler
from streamlog.protocols.kafka.records.versions import fetch_any_version


def apis(parts: KafkaNodeServices) -> list[AnyApi]:
    return [
        KafkaApi(ProduceRequest, KafkaProduceHandler(parts).produce),
        KafkaApi(FetchRequest, partial(fetch_any_version, parts, partial(fetch, parts))),
        KafkaApi(ListOffsetsRequest, partial(list_offsets, parts)),
    ]
