"""A compacted topic on whole nodes in virtual time."""

from typing import Any

from jepsen_like.sim.numbering import new_topics_with
from replication.types import Offset
from streamlog.model.batch import iterate_frames
from streamlog.model.kafka_records import records_of
from tests.support.simulated.queue_world import QueueWorld

EAGER = {
    "cleanup.policy": "compact",
    "segment.bytes": "16384",
    "max.compaction.lag.ms": "1000",
    "delete.retention.ms": "1h",
}
"""Everything is compacted within a few seconds."""
RARE_HEARTBEATS: dict[str, Any] = {"heartbeat_interval_ms": 1_000, "election_timeout_ms": 5_000}
"""These node settings make virtual time cheap, for tests without a failover."""


class CompactedWorld(QueueWorld):
    """The topic "c" has one partition, with these settings beside EAGER. None leaves one out."""

    def __init__(self, config=(), *, nodes=1, slot_bits=12, **settings):
        super().__init__(nodes=nodes, **{"retention_check_ms": 500, **settings})
        config = {key: text for key, text in {**EAGER, **dict(config)}.items() if text is not None}
        with new_topics_with(slot_bits):
            made = self.call("CreateTopic", self.admin, name="c", partition_count=1, config=config)
        self.topic_id = made.topic.topic_id
        self.run(2)

    def up(self):
        return [number for number, node in self.cluster.nodes.items() if node.is_serving]

    def replica(self, number):
        return self.parts(number).data.partitions.find(self.topic_id, 0)

    def leader(self):
        """Return the number of the node that leads the partition."""

        def leaders():
            return [
                number for number in self.up() if self.replica(number).group.is_established_leader
            ]

        self.wait(lambda: bool(leaders()))
        return leaders()[0]

    def follower(self):
        return next(number for number in self.up() if number != self.leader())

    def at(self, number, work):
        """Run a coroutine on a node's event loop."""
        life = self.node(number).life
        assert life is not None
        return self.scheduler.complete(life.loop.create_task(work), 60)

    def put(self, *pairs):
        """Store keys and values in one batch, and return their offsets. None is a tombstone."""
        records = [{"key": key, "value": value} for key, value in pairs]
        results = self.call(
            "Publish", self.admin, self.leader(), topic="c", records=records
        ).results
        assert [each.error.message for each in results if each.error.reason] == []
        return [each.offset for each in results]

    def headers(self, number=None):
        return [header for header, _ in self._batches(number or self.leader())]

    def records(self, number=None):
        """Return the offset, key and value of every record that a replica serves."""
        number = number or self.leader()
        return [
            (at, record.key, record.value if record.HasField("value") else None)
            for header, payload in self._batches(number)
            if not header.control
            for record in records_of(header, payload)
            if (at := header.base_offset + record.offset_delta) >= self.replica(number).start
        ]

    def _batches(self, number):
        partition = self.replica(number)
        offset = partition.start
        while offset < partition.readable_end:
            frames = self.at(number, partition.read(offset, 1 << 20))
            for at, header in iterate_frames(frames):
                assert header.base_offset <= offset < header.end_offset
                yield header, header.payload(frames, at)
                offset = Offset(header.end_offset)

    def trim(self, before):
        trims = [{"topic_id": self.topic_id, "before_offset": before}]
        (result,) = self.call("TrimPartitions", self.admin, self.leader(), trims=trims).results
        return result.error.message or result.start_offset

    def configure(self, **config):
        config = {key.replace("_", "."): str(value) for key, value in config.items()}
        self.call("AlterTopic", self.admin, self.leader(), name="c", set=config)

    def stop(self, *numbers):
        for number in numbers:
            self.cluster.kill(self.node(number), power_cut=True)
            self.channels.pop(number, None)

    def start(self, *numbers):
        for number in numbers:
            self.cluster.start(self.node(number))
        self.wait(lambda: set(numbers) <= set(self.up()))

    def restart(self):
        numbers = self.up()
        self.stop(*numbers)
        self.start(*numbers)
        self.run(3)
