"""This module serves librdkafka's producers, its consumers, and the commits of a consumer group.

It decodes requests with streamlog's codec, does not look into batches, and serves reads from memory.
A topic is a file that holds its number of partitions. Server 0 coordinates every consumer group.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Any

from benchmarks.peers.prototype.log import FramedConnection, ReplicatedLog
from replication.pieces import join_pieces
from streamlog.protocols.kafka.codec import Message
from streamlog.protocols.kafka.frames import KafkaRequestFrame
from streamlog.protocols.kafka.messages import (
    api_versions,
    consumer_group_heartbeat,
    fetch,
    find_coordinator,
    init_producer_id,
    list_offsets,
    metadata,
    offset_commit,
    offset_fetch,
    produce,
)

MEMBERS = 100
"""Every consumer group is taken to get this many members."""
_RECORD_COUNT = slice(57, 61)

Respond = Callable[[Message], None]


@dataclass
class _Partition:
    """A partition has its batches, and the offset at which each ends."""

    batches: list[bytes] = field(default_factory=list)
    ends: list[int] = field(default_factory=list)
    committed_offset: int = -1

    @property
    def end(self) -> int:
        return self.ends[-1] if self.ends else 0

    def read(self, offset: int, size_max: int) -> bytes:
        first = last = bisect_right(self.ends, offset)
        while last < len(self.batches) and (size_max := size_max - len(self.batches[last])) >= 0:
            last += 1
        return b"".join(self.batches[first:last])


class Broker:
    """This class has one method for each request, which calls `respond` now or later."""

    def __init__(self, log: ReplicatedLog, topics: Path, addresses: list[tuple[str, int]]) -> None:
        self._log, self._topics, self._addresses = log, topics, addresses
        self._partitions = defaultdict[tuple[str, int], _Partition](_Partition)
        self._members = defaultdict[str, int](int)
        self.handlers: dict[int, tuple[type[Message], int, Callable[[Any, Respond], None]]] = {
            request.KEY: (request, newest_version, handler)
            for request, newest_version, handler in (
                (api_versions.ApiVersionsRequest, 3, self._api_versions),
                (metadata.MetadataRequest, 12, self._metadata),
                (init_producer_id.InitProducerIdRequest, 4, self._init_producer_id),
                (produce.ProduceRequest, 9, self._produce),
                (fetch.FetchRequest, 12, self._fetch),
                (list_offsets.ListOffsetsRequest, 5, self._list_offsets),
                (find_coordinator.FindCoordinatorRequest, 2, self._find_coordinator),
                (consumer_group_heartbeat.ConsumerGroupHeartbeatRequest, 1, self._heartbeat),
                (offset_commit.OffsetCommitRequest, 9, self._commit),
                (offset_fetch.OffsetFetchRequest, 7, self._fetch_offsets),
            )
        }

    def _partition_counts(self) -> dict[str, int]:
        return {path.name: int(path.read_text()) for path in self._topics.iterdir()}

    def _api_versions(self, _: Message, respond: Respond) -> None:
        versions = [api_versions.ApiVersion(key, 0, each[1]) for key, each in self.handlers.items()]
        respond(api_versions.ApiVersionsResponse(0, versions))

    def _metadata(self, _: Message, respond: Respond) -> None:
        counts, nodes = self._partition_counts(), range(len(self._addresses))
        for key in [key for key in self._partitions if key[0] not in counts]:
            del self._partitions[key]
        topics = [
            metadata.MetadataResponseTopic(
                name=name,
                topic_id=_topic_id(name),
                partitions=[
                    metadata.MetadataResponsePartition(0, n, n % len(nodes), 0, nodes, nodes)
                    for n in range(count)
                ],
            )
            for name, count in counts.items()
        ]
        brokers = [metadata.MetadataResponseBroker(n, *self._addresses[n]) for n in nodes]
        respond(metadata.MetadataResponse(0, brokers, "prototype", 0, topics))

    def _init_producer_id(self, _: Message, respond: Respond) -> None:
        respond(init_producer_id.InitProducerIdResponse(producer_id=1))

    def _produce(self, request: produce.ProduceRequest, respond: Respond) -> None:
        (topic,) = request.topic_data
        (data,) = topic.partition_data
        partition, sent = self._partitions[topic.name, data.index], memoryview(data.records or b"")
        result = produce.PartitionProduceResponse(data.index, 0, partition.end)
        partition.batches.append(batch := partition.end.to_bytes(8) + sent[8:])
        partition.ends.append(partition.end + int.from_bytes(batch[_RECORD_COUNT]))
        response = produce.ProduceResponse([produce.TopicProduceResponse(topic.name, [result])])
        self._log.append(batch, lambda: respond(response))

    def _fetch(self, request: fetch.FetchRequest, respond: Respond) -> None:
        response = fetch.FetchResponse(responses=[])
        for topic in request.topics:
            results = []
            for each in topic.partitions:
                partition = self._partitions[topic.topic, each.partition]
                records = partition.read(each.fetch_offset, each.partition_max_bytes)
                request.max_wait_ms *= not records
                end = partition.end
                results.append(fetch.PartitionData(each.partition, 0, end, end, records=records))
            response.responses = [
                *response.responses,
                fetch.FetchableTopicResponse(topic.topic, partitions=results),
            ]
        if wait_ms := request.max_wait_ms:
            request.max_wait_ms = 0
            asyncio.get_running_loop().call_later(wait_ms / 1_000, self._fetch, request, respond)
        else:
            respond(response)

    def _list_offsets(self, request: list_offsets.ListOffsetsRequest, respond: Respond) -> None:
        (topic,) = request.topics
        starts = [
            list_offsets.ListOffsetsPartitionResponse(each.partition_index, offset=0)
            for each in topic.partitions
        ]
        respond(
            list_offsets.ListOffsetsResponse(
                0, [list_offsets.ListOffsetsTopicResponse(topic.name, starts)]
            )
        )

    def _find_coordinator(self, _: Message, respond: Respond) -> None:
        respond(find_coordinator.FindCoordinatorResponse(0, 0, None, 0, *self._addresses[0]))

    def _heartbeat(
        self, request: consumer_group_heartbeat.ConsumerGroupHeartbeatRequest, respond: Respond
    ) -> None:
        response = consumer_group_heartbeat.ConsumerGroupHeartbeatResponse(
            member_id=request.member_id, member_epoch=1, heartbeat_interval_ms=5_000
        )
        if not request.member_epoch:
            (name,) = request.subscribed_topic_names or ()
            numbers = range(self._members[name] % MEMBERS, self._partition_counts()[name], MEMBERS)
            self._members[name] += 1
            share = consumer_group_heartbeat.TopicPartitions(_topic_id(name), numbers)
            response.assignment = consumer_group_heartbeat.Assignment([share])
        respond(response)

    def _commit(self, request: offset_commit.OffsetCommitRequest, respond: Respond) -> None:
        (topic,) = request.topics
        (each,) = topic.partitions
        self._partitions[topic.name, each.partition_index].committed_offset = each.committed_offset
        results = [offset_commit.OffsetCommitResponsePartition(each.partition_index)]
        response = offset_commit.OffsetCommitResponse(
            0, [offset_commit.OffsetCommitResponseTopic(topic.name, results)]
        )
        self._log.append(each.committed_offset.to_bytes(16), lambda: respond(response))

    def _fetch_offsets(self, request: offset_fetch.OffsetFetchRequest, respond: Respond) -> None:
        (topic,) = request.topics or ()
        offsets = [
            offset_fetch.OffsetFetchResponsePartition(
                n, self._partitions[topic.name, n].committed_offset
            )
            for n in topic.partition_indexes
        ]
        respond(
            offset_fetch.OffsetFetchResponse(
                0, [offset_fetch.OffsetFetchResponseTopic(topic.name, offsets)]
            )
        )


class KafkaConnection(FramedConnection):
    """This connection answers each request as soon as it can. librdkafka accepts any order."""

    def __init__(self, broker: Broker) -> None:
        self._handlers = broker.handlers

    def handle(self, frame: bytes) -> None:
        request_class, _, handler = self._handlers[int.from_bytes(frame[:2])]
        request = KafkaRequestFrame.decode(request_class, frame)

        def respond(response: Message) -> None:
            data = join_pieces(request.encode_response(response) or b"")
            if not self.transport.is_closing():
                self.transport.writelines((len(data).to_bytes(4), data))

        handler(request.body, respond)


def _topic_id(name: str) -> bytes:
    return sha256(name.encode()).digest()[:16]
