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


def apis(node_services: KafkaNodeServices) -> list[AnyApi]:
    return [
        KafkaApi(ProduceRequest, KafkaProduceHandler(node_services).produce),
        KafkaApi(
            FetchRequest, partial(fetch_any_version, node_services, partial(fetch, node_services))
        ),
        KafkaApi(ListOffsetsRequest, partial(list_offsets, node_services)),
    ]
