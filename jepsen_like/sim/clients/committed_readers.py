"""These readers get only committed records, from leaders and followers, in both protocols."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final

from jepsen_like.access.load import is_defect
from jepsen_like.kafka_wire import fetched_batches
from jepsen_like.sim.checks.transactions import Place, Read
from jepsen_like.sim.clients.recorder import name_of
from jepsen_like.sim.clients.transaction_load import TransactionLoad
from jepsen_like.sim.clients.workload import POLL_MS
from jepsen_like.sim.kafka.client import BACKOFF_S, MOVED, Fatal, KafkaClient, expect
from streamlog.client.consume.consumer import Consumer
from streamlog.client.errors import ClientError
from streamlog.client.records import TopicPartition
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from streamlog.protocols.kafka.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
)

_EARLIEST: Final = -2
_RETRIED: Final = (*MOVED, ErrorCode.REPLICA_NOT_AVAILABLE, ErrorCode.OFFSET_NOT_AVAILABLE)


class CommittedReaders:
    """Two readers follow all partitions, and now and then start again from the beginning."""

    def __init__(
        self, load: TransactionLoad, places: Sequence[Place], follows: Callable[[int, Place], bool]
    ) -> None:
        """`follows` says whether a node is a follower of a partition."""
        workload, self._follows = load.workload, follows
        self.rewinds = True
        """Set this to False to keep the readers from going back."""
        self.positions = {"library reader": Counter[Place](), "kafka reader": Counter[Place]()}
        self._workload, self._evidence, self._counts = workload, load.evidence, load.counts
        self._scheduler, self._options, self._places = workload.scheduler, workload.options, places

    def start(self) -> list[asyncio.Task[None]]:
        """Return tasks that read until they are cancelled."""
        library = self._workload.client("library reader", "keeper")
        kafka = self._workload.client("kafka reader")
        rng = self._scheduler.random("kafka reader kafka")
        client = KafkaClient(kafka.network, self._options, "keeper", rng)

        async def by_library() -> None:
            rng = self._scheduler.random("library reader load")
            while True:
                rack = rng.choice(["", f"rack{rng.randint(1, self._options.nodes)}"])
                addresses, environment = self._workload.addresses, library.environment
                try:
                    async with Consumer(
                        addresses, rack=rack, below_start="earliest", environment=environment
                    ) as consumer:
                        await self._follow(consumer, self._scheduler.now + 8 * rng.random())
                except ClientError as error:
                    if is_defect(error):
                        self._workload.defects.append(f"the library reader was told: {error}")
                    await asyncio.sleep(BACKOFF_S)

        by_kafka = (self._follow_by_kafka(client, place) for place in self._places)
        return [library.loop.create_task(by_library()), *map(kafka.loop.create_task, by_kafka)]

    async def _follow(self, consumer: Consumer, until_s: float) -> None:
        positions = self.positions["library reader"]
        positions.clear()
        consumer.assign([TopicPartition(*place) for place in self._places], start=0)
        while not self.rewinds or self._scheduler.now < until_s:
            for (topic, number), records in (await consumer.getmany(timeout_ms=POLL_MS)).items():
                got = tuple((each.offset, name_of(each.value)) for each in records)
                place, end = (topic, number), got[-1][0] + 1
                read = Read("library reader", self._now_s, place, positions[place], end, got)
                self._note(read._replace(skips_deleted=True))
                positions[place] = end

    async def _follow_by_kafka(self, client: KafkaClient, place: Place) -> None:
        rng, positions = client.rng, self.positions["kafka reader"]
        while True:
            positions[place] = (await self.fetch(client, place, positions[place])).end
            if self.rewinds and rng.random() < 0.05:
                positions[place] = rng.randint(0, positions[place])
            await asyncio.sleep(0.2 * rng.random())

    async def fetch(self, client: KafkaClient, place: Place, offset: int) -> Read:
        """Fetch from a random replica until one answers, and note the result. Raises Fatal."""
        rng, (topic, number) = client.rng, place
        while True:
            node, max_bytes = rng.choice(list(client.addresses)), rng.choice([2_000, 1 << 20])
            wanted = FetchPartition(number, -1, offset, partition_max_bytes=max_bytes)
            request = FetchRequest(
                max_wait_ms=300,
                min_bytes=1,
                isolation_level=1,
                topics=[FetchTopic(topic, partitions=[wanted])],
                rack_id=f"rack{node}",
            )
            response = await client.connection(node, topic).send(request, client.timeout_s, 12)
            if response and expect(response.error_code, "Fetch"):
                answer = response.responses[0].partitions[0]
                is_behind = answer.error_code == ErrorCode.OFFSET_OUT_OF_RANGE
                if not is_behind and expect(answer.error_code, "Fetch", _RETRIED):
                    break
                if is_behind and (start := await self._start(client, node, place)) > offset:
                    self._counts["reader skipped deleted records"] += 1
                    offset = start
            await asyncio.sleep(BACKOFF_S * rng.random())
        records, end = fetched_batches(answer.records or b"")
        if answer.records and end <= offset:
            raise Fatal(f"a fetch from offset {offset} of {place} ends at {end}")
        got = tuple((at, name_of(value)) for at, _, value, *_ in records if at >= offset)
        if got and self._follows(node, place):
            self._workload.witnessed["Kafka read on follower"] += 1
        self._counts["reader held up"] += answer.last_stable_offset < answer.high_watermark
        return self._note(Read(client.name, self._now_s, place, offset, max(offset, end), got))

    async def _start(self, client: KafkaClient, node: int, place: Place) -> int:
        """Return the partition's first offset, or -1 if the node does not say."""
        topics = [ListOffsetsTopic(place[0], [ListOffsetsPartition(place[1], timestamp=_EARLIEST)])]
        request = ListOffsetsRequest(-1, 1, topics)
        response = await client.connection(node, place[0]).send(request, client.timeout_s)
        return int(response.topics[0].partitions[0].offset) if response else -1

    @property
    def _now_s(self) -> float:
        return self._scheduler.now

    def _note(self, read: Read) -> Read:
        if read.end > read.first:
            self._evidence.reads.append(read)
            self._counts["committed records read"] += len(read.records)
        return read
