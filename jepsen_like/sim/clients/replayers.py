"""These readers replay the compacted topic from its start again and again, and switch replicas."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from typing import Final

from jepsen_like.access.load import is_defect
from jepsen_like.kafka_wire import fetched_batches
from jepsen_like.sim.checks.compacted_replicas import TOPIC, CompactedReplicas, stored
from jepsen_like.sim.checks.compaction import Read
from jepsen_like.sim.clients.workload import POLL_MS, Workload
from jepsen_like.sim.kafka.client import BACKOFF_S, MOVED, NO_NODE, KafkaClient, expect
from streamlog.client.consume.consumer import Consumer
from streamlog.client.errors import ClientError
from streamlog.client.records import TopicPartition
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.fetch import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    PartitionData,
)

SWITCH_PROBABILITY: Final = 0.3
"""The probability that a reader turns to another replica after a response."""
_RETRIED: Final = (
    *MOVED,
    ErrorCode.REPLICA_NOT_AVAILABLE,
    ErrorCode.OFFSET_NOT_AVAILABLE,
    ErrorCode.OFFSET_OUT_OF_RANGE,
    ErrorCode.UNKNOWN_TOPIC_ID,
)


class Replayers:
    """One reader uses the client library, and one uses Kafka's protocol."""

    def __init__(
        self, workload: Workload, replicas: CompactedReplicas, counts: Counter[str]
    ) -> None:
        self.working = True
        """Set this to False to stop the readers."""
        self._workload, self._replicas, self._counts = workload, replicas, counts
        self._scheduler, self._options = workload.scheduler, workload.options
        self._rng = self._scheduler.random("replayers")
        self._library = workload.client("replayer", "keeper")
        self._kafka = workload.client("kafka replayer")

    def start(self) -> list[asyncio.Task[None]]:
        """Return tasks that end after `working` becomes False."""
        return [
            self._library.loop.create_task(self._replay_by_library()),
            self._kafka.loop.create_task(self._replay_by_kafka()),
        ]

    async def _replay_by_library(self) -> None:
        for count in itertools.count():
            topic_partition = TopicPartition(TOPIC, self._rng.randrange(self._options.partitions))
            offset: int | None = 0
            while offset is not None:
                await asyncio.sleep(self._rng.random())
                if not self.working:
                    return
                try:
                    offset = await self._read_in_a_rack(
                        f"replayer {count}", topic_partition, offset
                    )
                except ClientError as error:
                    if is_defect(error):
                        self._workload.defects.append(f"the replayer was told: {error}")
                    break

    async def _read_in_a_rack(
        self, replay: str, topic_partition: TopicPartition, offset: int
    ) -> int | None:
        """Read with a new consumer. Return the offset at which to continue, or None at the end."""
        rng, scheduler, reads = (
            self._rng,
            self._scheduler,
            self._replicas.evidence[topic_partition[1]].reads,
        )
        # The consumer reads ahead, so each of its records may be as old as the consumer.
        began_s, is_current = (
            scheduler.now,
            not self._replicas.has_deposed_leader(topic_partition.partition),
        )
        async with Consumer(
            self._workload.addresses,
            below_start="earliest",
            rack=f"rack{rng.randint(1, self._options.nodes)}",
            environment=self._library.environment,
        ) as consumer:
            consumer.assign([topic_partition], start=offset)
            while self.working:
                polled = await consumer.getmany(max_records=60, timeout_ms=2 * POLL_MS)
                got = tuple(
                    stored(each.offset, each.key, each.value, each.timestamp_ms, each.headers)
                    for each in polled.get(topic_partition, ())
                )
                first, offset = offset, await consumer.position(topic_partition)
                read = Read(replay, began_s, scheduler.now, first, offset, got, is_current)
                reads.append(read._replace(is_whole=False))
                self._counts["records replayed"] += len(got)
                if len(got) < 3:
                    return None
                if rng.random() < SWITCH_PROBABILITY:
                    break
        return offset

    async def _replay_by_kafka(self) -> None:
        rng = self._scheduler.random("kafka replayer kafka")
        client = KafkaClient(self._kafka.network, self._options, "keeper", rng, TOPIC)
        for count in itertools.count():
            if not self.working:
                return
            await self._replay_once(client, f"kafka replayer {count}")
            await asyncio.sleep(0.4 * rng.random())

    async def _replay_once(self, client: KafkaClient, replay: str) -> None:
        rng, scheduler = client.rng, self._scheduler
        number, nodes = rng.randrange(self._options.partitions), list(client.addresses)
        reads = self._replicas.evidence[number].reads
        max_bytes, pause_s = rng.choice([4_000, 20_000, 1 << 20]), rng.choice([0.0, 0.0, 0.05])
        offset, node, served_by = 0, rng.choice(nodes), NO_NODE
        while self.working:
            began_s, is_current = scheduler.now, not self._replicas.has_deposed_leader(number)
            answer = await self._fetch(
                client, node, FetchPartition(number, -1, offset, partition_max_bytes=max_bytes)
            )
            if answer.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                # A node that is wrong about its start would otherwise never be asked for less.
                first, offset = offset, max(offset, answer.log_start_offset)
                reads.append(Read(replay, began_s, scheduler.now, first, offset, (), is_current))
                if offset > first:
                    continue
            if not expect(answer.error_code, "Fetch", _RETRIED):
                node = rng.choice(nodes)
                await asyncio.sleep(BACKOFF_S)
                continue
            if not answer.records:
                return
            records, end = fetched_batches(answer.records)
            got = tuple(stored(*each) for each in records if each[0] >= offset)
            reads.append(Read(replay, began_s, scheduler.now, offset, end, got, is_current))
            self._counts["records replayed"] += len(got)
            self._counts["reader switched replica"] += served_by not in {node, NO_NODE}
            self._workload.witnessed["Kafka read on follower"] += any(
                at.node_id == node and not each.is_leader
                for at, _, each in self._replicas.of(number)
            )
            if end <= offset:
                self._workload.defects.append(f"a fetch from offset {offset} ends at {end}")
            if end <= offset or end >= answer.high_watermark:
                return
            offset, served_by = end, node
            if rng.random() < SWITCH_PROBABILITY:
                node = rng.choice(nodes)
            await asyncio.sleep(pause_s)

    async def _fetch(self, client: KafkaClient, node: int, wanted: FetchPartition) -> PartitionData:
        """Fetch from any replica, by naming the rack of its node. Version 12 has topic names."""
        topics = [FetchTopic(TOPIC, client.topic_id, [wanted])]
        request = FetchRequest(max_wait_ms=100, min_bytes=1, topics=topics, rack_id=f"rack{node}")
        response = await client.connection(node).send(request, client.timeout_s, 12)
        if response and expect(response.error_code, "Fetch"):
            answer: PartitionData = response.responses[0].partitions[0]
            return answer
        return PartitionData(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)
