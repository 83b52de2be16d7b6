"""This module models a Kafka consumer that belongs to no consumer group.

It keeps a long poll at each node, seeks at random, and reads from followers (KIP-392).
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from jepsen_like.kafka_wire import values_of
from jepsen_like.sim.clients.group_member import TOPIC
from jepsen_like.sim.clients.recorder import Recorder, name_of
from jepsen_like.sim.kafka.client import BACKOFF_S, MOVED, NO_NODE, Fatal, KafkaClient, expect
from jepsen_like.task_group import OrderedTaskGroup
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.fetch import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    PartitionData,
)
from streamlog.protocols.kafka.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
)
from streamlog.protocols.kafka.records.offsets import EARLIEST, LATEST

SEEK_EVERY_S: Final = 1.0
_RETRIED: Final = (*MOVED, ErrorCode.REPLICA_NOT_AVAILABLE, ErrorCode.OFFSET_NOT_AVAILABLE)


@dataclass(slots=True)
class _Place:
    partition: int
    offset: int = EARLIEST
    """The next offset to fetch. A negative value must be resolved with ListOffsets first."""
    follower: int = NO_NODE


class KafkaConsumer:
    """This consumer reads all partitions.

    It stays with a follower until that follower fails, because real consumers stay for minutes.
    """

    def __init__(
        self,
        client: KafkaClient,
        recorder: Recorder,
        counts: Counter[str],
        polled: Callable[[str, int, tuple[tuple[int, str], ...]], None],
    ) -> None:
        self.reset_from: Counter[int] = Counter()
        """The offset after the highest one that was abandoned as out of range, by partition."""
        rng = client.rng
        self._client, self._recorder, self._counts, self._polled = client, recorder, counts, polled
        self._places = [_Place(number) for number in range(client.options.partitions)]
        self._rack = client.options.reader_rack
        self._version = rng.choice(range(11 if self._rack else 4, 18))  # Those with batches.
        self._min_bytes = rng.choice([1, 1, 2_000])
        self._max_bytes = rng.choice([1_000, 20_000, 1 << 20])

    async def run(self, working: Callable[[], bool]) -> None:
        """Read while `working`, and then up to the last acknowledged record. Raises Fatal."""
        client, rng, ends = self._client, self._client.rng, self._recorder.ends
        async with OrderedTaskGroup() as tasks:
            work = [client.watch_metadata(), *map(self._read_at, client.addresses)]
            running = [tasks.create_task(each) for each in work]
            while working():
                if rng.random() < BACKOFF_S / SEEK_EVERY_S:
                    place = rng.choice(self._places)
                    back = max(0, place.offset - rng.choice([1, 10, 100]))
                    self._seek(
                        place, rng.choice([back, back, ends.get(place.partition, 0), LATEST])
                    )
                await asyncio.sleep(BACKOFF_S)
            while any(place.offset < ends[place.partition] for place in self._places):
                await asyncio.sleep(BACKOFF_S)
            for task in running:
                task.cancel()

    def _seek(self, place: _Place, offset: int) -> None:
        place.offset = offset
        if offset >= 0:
            self._recorder.happened(self._client.name, "assign", place.partition, offset=offset)

    def _source(self, place: _Place) -> int:
        if place.follower == NO_NODE or place.offset < 0:
            return self._client.leaders.get(place.partition, NO_NODE)
        return place.follower

    async def _read_at(self, node: int) -> None:
        while True:
            places = [place for place in self._places if self._source(place) == node]
            self._client.rng.shuffle(places)
            for place in places:
                if place.offset < 0:
                    await self._look_up(node, place)
            if places := [place for place in places if place.offset >= 0]:
                await self._fetch(node, places)
            await asyncio.sleep(BACKOFF_S * (self._client.rng.random() / 2 if places else 1))

    async def _look_up(self, node: int, place: _Place) -> None:
        client, wanted = self._client, place.offset
        least = self._recorder.ends.get(place.partition, 0) if wanted == LATEST else 0
        topic = ListOffsetsTopic(TOPIC, [ListOffsetsPartition(place.partition, timestamp=wanted)])
        request = ListOffsetsRequest(replica_id=-1, topics=[topic])
        response = await client.connection(node).send(request, client.timeout_s)
        answer = response and response.topics[0].partitions[0]
        if not answer or not expect(answer.error_code, "ListOffsets", _RETRIED):
            client.stale.set()
        elif answer.offset < least:
            raise Fatal(f"{least} was acknowledged before ListOffsets told {answer}")
        else:
            self._seek(place, answer.offset)

    async def _fetch(self, node: int, places: list[_Place]) -> None:
        client, limit = self._client, self._max_bytes
        wanted = [
            FetchPartition(place.partition, fetch_offset=place.offset, partition_max_bytes=limit)
            for place in places
        ]
        request = FetchRequest(
            max_wait_ms=500,
            min_bytes=self._min_bytes,
            max_bytes=2 * limit,
            topics=[FetchTopic(TOPIC, client.topic_id, wanted)],
            rack_id=self._rack,
        )
        response = await client.connection(node).send(request, client.timeout_s, self._version)
        answers = [PartitionData(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)] * len(places)
        if response and expect(response.error_code, "Fetch"):
            answers = response.responses[0].partitions
        for place, asked, answer in zip(places, wanted, answers, strict=True):
            if place.offset == asked.fetch_offset and self._source(place) == node:
                self._take(place, answer)
        if any(answer.error_code for answer in answers):
            await asyncio.sleep(BACKOFF_S)

    def _take(self, place: _Place, answer: PartitionData) -> None:
        client, number, code = self._client, place.partition, answer.error_code
        if code == ErrorCode.OFFSET_OUT_OF_RANGE:
            doubts = client.is_java or place.offset > answer.high_watermark
            if place.follower == NO_NODE or not doubts:
                self.reset_from[number] = max(self.reset_from[number], place.offset + 1)
                place.offset = EARLIEST
            place.follower = NO_NODE
        elif not expect(code, "Fetch", (*_RETRIED, ErrorCode.UNKNOWN_TOPIC_ID)):
            if client.is_java or code != ErrorCode.OFFSET_NOT_AVAILABLE:
                place.follower = NO_NODE
                client.stale.set()
        elif answer.preferred_read_replica != NO_NODE:
            place.follower = answer.preferred_read_replica
        elif answer.records:
            values = values_of(answer.records)
            got = tuple((at, name_of(value)) for at, value in values if at >= place.offset)
            if not got or got[-1][0] >= answer.high_watermark:
                raise Fatal(f"Fetch from {place.offset} brought {got} with {answer}")
            self._polled(client.name, number, got)
            self._counts["Kafka read on follower"] += place.follower != NO_NODE
            place.offset = got[-1][0] + 1
