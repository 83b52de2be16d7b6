"""Closed nodes in virtual time with topics "t" and "u", and requests about the group "g"."""

from contextlib import contextmanager
from typing import Any

from jepsen_like.sim.ports.scheduler import silence
from streamlog.protocols.kafka.messages.find_coordinator import FindCoordinatorRequest
from streamlog.protocols.kafka.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from streamlog.protocols.kafka.messages.offset_delete import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
)
from streamlog.protocols.kafka.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from tests.support.simulated.kafka_world import ClosedKafkaWorld


class KafkaGroupWorld(ClosedKafkaWorld):
    def __init__(self, nodes, **settings):
        super().__init__(nodes=nodes, groups_partitions=1, **settings)
        self.ids = {
            name: self.call("CreateTopic", self.admin, name=name, partition_count=2).topic.topic_id
            for name in "tu"
        }
        self.kafka(token=self.admin).ask(FindCoordinatorRequest("g"), 0)
        self.run(2)

    @property
    def coordinator(self):
        """Its node, once there is one."""

        def leaders():
            up = [n for n, node in self.cluster.nodes.items() if node.is_serving]
            return [
                n for n in up for c in self.parts(n).consumer_groups.coordinators() if c.is_leading
            ]

        self.wait(lambda: len(leaders()) == 1)
        return leaders()[0]

    def connect(self, token=""):
        return self.kafka(self.coordinator, token or self.admin)

    def native(self, method, **fields):
        return self.call(method, self.admin, self.coordinator, group="g", **fields)


@contextmanager
def kafka_group_world(nodes=1, **settings):
    with silence():
        world = KafkaGroupWorld(nodes, **settings)
        yield world
        world.dispose()


def commit(client, *offsets, by=(), version=None):
    """Of (topic, partition, offset, metadata), by (generation, member, instance); the codes."""
    topics = [
        OffsetCommitRequestTopic(topic, [OffsetCommitRequestPartition(number, offset, -1, note)])
        for topic, number, offset, note in offsets
    ]
    request = OffsetCommitRequest("g", *by)
    request.topics = topics
    return [each.partitions[0].error_code for each in client.ask(request, version).topics]


def committed(client, *topics, version=9):
    """Of partition 0 of the topics, or of all: offsets as `commit` takes them, or codes."""
    named: Any = [OffsetFetchRequestTopics(topic, [0]) for topic in topics] or None
    request = OffsetFetchRequest("g", named, [OffsetFetchRequestGroup("g", topics=named)])
    response = client.ask(request, version)
    group = response.groups[0] if version >= 8 else response
    return group.error_code or [
        each.error_code or (topic.name, each.partition_index, each.committed_offset, each.metadata)
        for topic in group.topics
        for each in topic.partitions
    ]


def delete_offsets(client, *topics):
    """Of partition 0; the codes."""
    named = [OffsetDeleteRequestTopic(each, [OffsetDeleteRequestPartition(0)]) for each in topics]
    response = client.ask(OffsetDeleteRequest("g", named))
    return response.error_code or [each.partitions[0].error_code for each in response.topics]
