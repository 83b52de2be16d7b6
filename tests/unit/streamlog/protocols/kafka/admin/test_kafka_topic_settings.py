"""Topic settings as a declarative tool uses them: what it sets is what it reads back."""

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.cluster.metadata import checks
from streamlog.model.cluster_version import VERSION_WITH_COMPACTION
from streamlog.protocols.kafka.admin.configs import APPEND, DELETE, SET, SUBTRACT, TOPIC
from streamlog.protocols.kafka.messages import alter_configs as whole
from streamlog.protocols.kafka.messages import create_topics as create
from tests.support.cluster_versions import release_with
from tests.support.kafka_administration import altering, describing, errors
from tests.support.simulated.kafka_world import ClosedKafkaWorld

DECLARED = {
    "cleanup.policy": "delete",
    "compression.gzip.level": "6",
    "compression.lz4.level": "17",
    "compression.type": "lz4",
    "compression.zstd.level": "19",
    "delete.retention.ms": "3600000",
    "file.delete.delay.ms": "60000",
    "flush.messages": "10000",
    "flush.ms": "1000",
    "follower.replication.throttled.replicas": "*",
    "index.interval.bytes": "1024",
    "leader.replication.throttled.replicas": "0:1,1:2",
    "local.retention.bytes": "1000000",
    "local.retention.ms": "-1",
    "max.compaction.lag.ms": "86400000",
    "max.message.bytes": "1048588",
    "message.downconversion.enable": "false",
    "message.format.version": "3.0-IV1",
    "message.timestamp.difference.max.ms": "9223372036854775807",
    "message.timestamp.type": "CreateTime",
    "min.cleanable.dirty.ratio": "0.10",
    "min.compaction.lag.ms": "1000",
    "min.insync.replicas": "1",
    "preallocate": "true",
    "remote.storage.enable": "false",
    "retention.bytes": "-1",
    "retention.ms": "604800000",
    "segment.bytes": "2147483647",
    "segment.index.bytes": "1048576",
    "segment.jitter.ms": "100",
    "segment.ms": "100",
    "unclean.leader.election.enable": "false",
}


class World(ClosedKafkaWorld):
    def __init__(self):
        super().__init__()
        self.ask = self.kafka(token=self.admin).ask

    def create(self, settings):
        configs = [create.CreatableTopicConfig(*each) for each in settings.items()]
        answer = self.ask(
            create.CreateTopicsRequest([create.CreatableTopic("t", 1, 1, (), configs)])
        )
        assert not errors(answer), answer
        return set_for_the_topic(answer.topics[0].configs)

    def described(self):
        return set_for_the_topic(self.ask(describing(TOPIC, "t")).results[0].configs)

    def native(self):
        entries = self.call("DescribeTopic", self.admin, name="t").config
        return {each.key: each.value for each in entries if each.overridden}


def set_for_the_topic(configs):
    return {each.name: each.value for each in configs if each.config_source == 1}


@pytest.fixture
def world(monkeypatch):
    release_with(monkeypatch, VERSION_WITH_COMPACTION)
    with silence():
        world = World()
        yield world
        world.dispose()


def test_what_is_declared_is_described_and_only_what_has_a_meaning_acts(world):
    assert world.create(DECLARED) == world.described() == DECLARED
    assert world.native() == {
        "compression.level": "6",
        "delete.retention.ms": "3600000",
        "max.compaction.lag.ms": "86400000",
        "min.cleanable.dirty.ratio": "0.1",
        "min.compaction.lag.ms": "1000",
        "max.batch.bytes": "1048588",
        "segment.bytes": str(1 << 30),
        "segment.ms": "1000",
    }
    assert not errors(world.ask(altering(("preallocate", DELETE), ("flush.ms", SET, "7"))))
    expected = {**DECLARED, "flush.ms": "7"}
    del expected["preallocate"]
    assert world.described() == expected
    only = whole.AlterConfigsResource(
        TOPIC, "t", [whole.AlterableConfig("compression.type", "gzip")]
    )
    assert not errors(world.ask(whole.AlterConfigsRequest([only])))
    assert (world.described(), world.native()) == ({"compression.type": "gzip"}, {})


def test_a_native_change_overrides_what_was_declared(world):
    world.create({"compression.type": "snappy", "retention.ms": "0", "preallocate": "true"})
    changes = {"set": {"compression.type": "zstd"}, "unset": ["retention.ms"]}
    world.call("AlterTopic", world.admin, name="t", **changes)
    assert world.described() == {"compression.type": "zstd", "preallocate": "true"}
    for key, value in (("kafka.colour", "red"), ("kafka.preallocate", "x" * 100_000)):
        assert (
            world.outcome("AlterTopic", world.admin, name="t", set={key: value}) == "INVALID_CONFIG"
        )


def test_the_policy_is_a_list_that_keeps_its_declared_order(world):
    policy = "cleanup.policy"
    world.create({})
    for operation, value, described, native in (
        (APPEND, "compact", "delete,compact", "compact,delete"),
        (SUBTRACT, "delete", "compact", "compact"),
        (APPEND, "compact", "compact", "compact"),
        (SET, "compact , delete", "compact,delete", "compact,delete"),
    ):
        assert not errors(world.ask(altering((policy, operation, value))))
        assert (world.described(), world.native()) == ({policy: described}, {policy: native})


def test_the_cleaners_native_settings_are_described_with_kafkas_values(world):
    lag = "max.compaction.lag.ms"
    world.create({lag: "5"})
    changes = {"set": {"delete.retention.ms": "1h", "merge.batches": "true"}, "unset": [lag]}
    world.call("AlterTopic", world.admin, name="t", **changes)
    assert world.described() == {"delete.retention.ms": "3600000"}
    configs = world.ask(describing(TOPIC, "t")).results[0].configs
    assert {each.name: each.value for each in configs}[lag] == str(2**63 - 1)


def test_the_timestamp_limit_of_kafka_3_sets_both_limits(world):
    name, before, after = (
        f"message.timestamp.{w}.max.ms" for w in ("difference", "before", "after")
    )
    world.create({after: "9", name: "5000"})
    assert world.native() == {before: "5000", after: "9"}
    assert world.described()[name] == "5000"
    world.ask(altering((name, DELETE)))
    assert world.native() == {after: "9"}


def test_topics_are_created_and_altered_while_an_older_node_leads_the_metadata(world, monkeypatch):
    monkeypatch.setattr(checks, "is_declaration", lambda _: False)
    assert world.create({"retention.ms": "5", "preallocate": "true"}) == {"retention.ms": "5"}
    assert not errors(world.ask(altering(("retention.ms", DELETE), ("segment.ms", SET, "5000"))))
    assert world.described() == {"segment.ms": "5000"}
