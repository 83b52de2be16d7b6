"""MirrorMaker 2 copies topics, their settings and group offsets from a real Kafka, and back."""

from contextlib import closing, suppress

import confluent_kafka as kafka
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from confluent_kafka.cimpl import NewTopic

from tests.support.patience import PATIENCE_S
from tests.support.processes.kafka_import import results

TOPIC, KEYS = "mirrored", 20


class Side:
    """One of the two clusters, as Kafka's clients see it."""

    def __init__(self, alias, bootstrap, replicas):
        self.alias, self.bootstrap, self.replicas = alias, bootstrap, replicas
        self.settings = {"bootstrap.servers": bootstrap, "log_level": 0}
        self.admin = AdminClient(self.settings)
        self.copy = f"{alias}.{TOPIC}"
        """The name of this side's topic at the other side."""
        self.group = f"mirrored-from-{alias}"
        self.sent = {}

    def send(self, round_):
        """Give every key a new value, and delete one key."""
        producer = kafka.Producer({**self.settings, "enable.idempotence": True})
        for number in range(KEYS):
            key = b"key-%d" % number
            self.sent[key] = None if number == round_ else b"%d" % round_
            producer.produce(TOPIC, self.sent[key], key)
        assert producer.flush(PATIENCE_S) == 0

    def read(self, topic):
        """Return the latest value of each key, and the topic's end. Both are empty after an error."""
        latest = {}
        settings = {**self.settings, "group.id": "unused", "enable.partition.eof": True}
        with closing(kafka.Consumer(settings | {"enable.auto.commit": False})) as consumer:
            consumer.assign([kafka.TopicPartition(topic, 0, kafka.OFFSET_BEGINNING)])
            while (message := consumer.poll(PATIENCE_S)) is not None:
                if error := message.error():
                    if error.code() == kafka.KafkaError._PARTITION_EOF:
                        return latest, message.offset()
                    break
                latest[message.key()] = message.value()
        return {}, None

    def commit(self, offset):
        at = kafka.ConsumerGroupTopicPartitions(
            self.group, [kafka.TopicPartition(TOPIC, 0, offset)]
        )
        with suppress(kafka.KafkaException):
            (answer,) = results(self.admin.alter_consumer_group_offsets([at]))
            return not answer.topic_partitions[0].error
        return False

    def committed(self, group):
        with suppress(kafka.KafkaException):
            asked = [kafka.ConsumerGroupTopicPartitions(group)]
            (answer,) = results(self.admin.list_consumer_group_offsets(asked))
            return {each.topic: each.offset for each in answer.topic_partitions}
        return {}

    def config(self, topic):
        """Return the settings that are set for the topic itself."""
        (entries,) = results(self.admin.describe_configs([ConfigResource("topic", topic)]))
        return {name: each.value for name, each in entries.items() if each.source == 1}

    def alter(self, name, value):
        entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("topic", TOPIC, incremental_configs=[entry])
        results(self.admin.incremental_alter_configs([resource]))


def mirror_maker(site, flows):
    """Return the settings for both directions. MirrorMaker listens on no port by default."""
    settings = {
        "clusters": ",".join(source.alias for source, _ in flows),
        "topics": TOPIC,
        "groups": "mirrored-.*",
        "sync.group.offsets.enabled": "true",
        "offset.lag.max": 0,
    }
    syncs = "emit.checkpoints", "sync.group.offsets", "sync.topic.configs"
    for task in (*syncs, "refresh.groups", "refresh.topics"):
        settings[f"{task}.interval.seconds"] = 2
    for source, target in flows:
        flow = f"{source.alias}->{target.alias}"
        settings[f"{source.alias}.bootstrap.servers"] = source.bootstrap
        settings[f"{source.alias}.plugin.discovery"] = "service_load"
        settings[f"{source.alias}.offset.flush.interval.ms"] = 500
        settings[f"{flow}.enabled"] = "true"
        settings[f"{flow}.offset-syncs.topic.replication.factor"] = source.replicas
        for prefix in ("", "checkpoints.topic.", "heartbeats.topic."):
            settings[f"{flow}.{prefix}replication.factor"] = target.replicas
        for store in ("config", "offset", "status"):
            own = {"replication.factor": target.replicas, **site.cleaning}
            own |= {} if store == "config" else {"partitions": 1}
            settings |= {f"{target.alias}.{store}.storage.{k}": v for k, v in own.items()}
    return "org.apache.kafka.connect.mirror.MirrorMaker", site.properties("mirror", settings)


def test_topics_settings_and_group_offsets_are_copied_both_ways(site, real_kafka):
    """Our topic has holes before it is copied, so its offsets differ from those of the copy."""
    theirs, ours = Side("kafka", real_kafka, 1), Side("streamlog", site.bootstrap, 3)
    flows = (theirs, ours), (ours, theirs)
    config = {"cleanup.policy": "delete,compact", "compression.type": "lz4", **site.cleaning}
    config |= {"delete.retention.ms": "3600000", "max.compaction.lag.ms": "1000"}
    for side in (theirs, ours):
        results(side.admin.create_topics([NewTopic(TOPIC, 1, side.replicas, config=config)]))
        side.send(0)
        side.send(1)
        site.until(lambda s=side: s.commit(0), "the group exists")
    site.await_cleaning(TOPIC)
    site.start("mirror", *mirror_maker(site, flows))

    def is_copied():
        return all(target.read(source.copy)[0] == source.sent for source, target in flows)

    site.until(is_copied, "the first records are copied")
    killed = site.kill_leader_of(theirs.copy)
    for round_ in (2, 3):
        theirs.send(round_)
        ours.send(round_)
        site.until(is_copied, "later records are copied")
    site.restart(killed)

    for source, target in flows:
        source.alter("min.cleanable.dirty.ratio", "0.02")
        site.until(lambda s=source: s.commit(s.read(TOPIC)[1] or 0), "the group has read all")

        def has_followed(source=source, target=target):
            at_end = {source.copy: target.read(source.copy)[1]}
            altered = config | {"min.cleanable.dirty.ratio": "0.02"}
            return (target.committed(source.group), target.config(source.copy)) == (at_end, altered)

        site.until(has_followed, f"the group and the settings have arrived at {target.alias}")
    for topic in (theirs.copy, "mm2-offsets.kafka.internal"):
        site.await_cleaning(topic)
    assert is_copied()
