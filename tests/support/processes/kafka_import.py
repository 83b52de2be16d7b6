"""Somebody who imports one topic: both sides of it, and the command."""

import json
import shlex
import uuid
from contextlib import contextmanager, suppress

import confluent_kafka as kafka
import pytest
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from typer.testing import CliRunner

from streamlog.cli.main import build
from streamlog.client import GroupUnknown, TopicPartition, TopicUnknown
from streamlog.client.sync import Client
from streamlog.model.command_failure import CommandFailed
from tests.support.patience import PATIENCE_S, PATIENT
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import until


def results(futures):
    return [future.result(PATIENCE_S) for future in futures.values()]


class Migration:
    def __init__(self, source, bootstrap, directory):
        self.topic = f"t{uuid.uuid4().hex[:8]}"
        self.settings = {"bootstrap.servers": source, "log_level": 0}
        self.kafka = AdminClient(self.settings)
        self.client = Client(bootstrap, policy=PATIENT)
        self.admin = self.client.admin()
        self.shell = Shell(bootstrap, directory)
        self.command = ["import", "kafka", "--from", source, "-b", bootstrap, self.topic]

    def close(self):
        self.client.close()

    # The source.

    def create(self, partitions=1, **config):
        config = {key.replace("_", "."): str(value) for key, value in config.items()}
        results(self.kafka.create_topics([NewTopic(self.topic, partitions, config=config)]))
        self.await_partitions(partitions)

    def await_partitions(self, count):
        def listed():
            topic = self.kafka.list_topics(timeout=PATIENCE_S).topics.get(self.topic)
            return topic and sum(each.leader > 0 for each in topic.partitions.values()) == count

        until(listed, "the partitions have leaders")

    def producer(self, **more):
        more = {key.replace("_", "."): value for key, value in more.items()}
        return kafka.Producer({**self.settings, "message.max.bytes": 30_000_000, **more})

    def send(self, *values, partition=0, producer=None, **parts):
        """Gives the offsets."""
        producer = self.producer(max_in_flight=1) if producer is None else producer
        told = []
        for value in values:
            producer.produce(
                self.topic,
                value,
                partition=partition,
                on_delivery=lambda *a: told.append(a),
                **parts,
            )
        producer.flush(PATIENCE_S)
        assert [error for error, _ in told] == [None] * len(values)
        return [message.offset() for _, message in told]

    def commit(self, group, offset):
        at = [kafka.TopicPartition(self.topic, 0, offset)]
        request = [kafka.ConsumerGroupTopicPartitions(self.topic + group, at)]

        def committed():
            with suppress(kafka.KafkaException):
                (told,) = results(self.kafka.alter_consumer_group_offsets(request))
                return not told.topic_partitions[0].error

        until(committed, "the coordinator takes it")

    def delete_before(self, offset):
        results(self.kafka.delete_records([kafka.TopicPartition(self.topic, 0, offset)]))

    # The command.

    def run(self, options=""):
        """In this process; gives its result, with its notes."""
        arguments = [*self.command, "--no-follow", "-o", "json", *shlex.split(options)]
        done = CliRunner().invoke(build(["import"]), arguments, catch_exceptions=False)
        assert done.exit_code == 0, done.output
        return json.loads(done.stdout) | {"notes": done.stderr}

    def refused(self, words, options=""):
        with pytest.raises(CommandFailed, match=words):
            self.run(options)

    @contextmanager
    def following(self):
        """A process that is killed in the end."""
        with self.shell.start(*self.command) as process:
            try:
                yield process
            finally:
                process.kill()

    # The copy.

    def records(self, partition=0, start=0):
        return list(self.client.read(self.topic, partitions=[partition], start=start))

    def values(self, partition=0, start=0):
        return [record.value for record in self.records(partition, start)]

    def end(self, partition=0):
        topic_partition = TopicPartition(self.topic, partition)
        with suppress(TopicUnknown):
            if partition < len(self.admin.describe_topic(self.topic).partitions):
                return self.admin.list_offsets([topic_partition], "latest")[topic_partition].offset
        return 0

    def unread(self, group):
        with suppress(GroupUnknown):
            (at,) = self.admin.group_offsets(self.topic + group).values()
            return self.values(start=at.offset)

    def config(self):
        return {each.key: each.value for each in self.admin.describe_topic(self.topic).config}
