"""Lists Kafka's APIs for records, with their handlers."""

from __future__ import annotations

from functools import partial

from streamlog.protocols.kafka.api import AnyApi, Api, Parts
from streamlog.protocols.kafka.messages.fetch import FetchRequest
from streamlog.protocols.kafka.messages.list_offsets import ListOffsetsRequest
from streamlog.protocols.kafka.messages.produce import ProduceRequest
from streamlog.protocols.kafka.records.fetch import fetch
from streamlog.protocols.kafka.records.offsets import list_offsets
from streamlog.protocols.kafka.records.produce import Producers
from streamlog.protocols.kafka.records.versions import fetch_any_version


def apis(parts: Parts) -> list[AnyApi]:
    return [
        Api(ProduceRequest, Producers(parts).produce),
        Api(FetchRequest, partial(fetch_any_version, parts, partial(fetch, parts))),
        Api(ListOffsetsRequest, partial(list_offsets, parts)),
    ]
