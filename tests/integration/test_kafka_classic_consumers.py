"""Consumers of librdkafka and aiokafka in classic groups of a real node. A group is named as its topic."""

import asyncio
import json
from contextlib import ExitStack
from uuid import uuid4

import aiokafka
import confluent_kafka
import pytest
from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient

from streamlog.client import Admin, Consumer, MembershipRefused, OffsetAndMetadata
from tests.support.kafka_batches import Event
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import Shell
from tests.support.processes.kafka_traffic import native_write
from tests.support.processes.node_processes import WAIT_SECONDS, until


@pytest.fixture
async def name(kafka_node):
    made = f"classic-{uuid4()}"
    async with Admin(kafka_node.bootstrap, policy=PATIENT) as admin:
        await admin.create_topic(made, partitions=4)
    return made


@pytest.fixture
def revoked():
    return []


@pytest.fixture
def member(kafka_node, name, revoked):
    def make(**settings):
        settings = {
            "bootstrap_servers": kafka_node.kafka_bootstrap,
            "group_id": name,
            "heartbeat_interval_ms": 100,
            "fetch_wait_max_ms": 10,
            "auto_offset_reset": "earliest",
            "enable_auto_commit": False,
            **settings,
        }
        made = confluent_kafka.Consumer({k.replace("_", "."): v for k, v in settings.items()})
        made.subscribe([name], on_revoke=lambda _, partitions: revoked.extend(partitions))
        return stack.enter_context(made)

    with ExitStack() as stack:
        yield make


def share(*members):
    def shared():
        assert [each.poll(0) for each in members] == [None] * len(members)
        owned = [{p.partition for p in each.assignment()} for each in members]
        return (
            all(len(each) == 4 // len(members) for each in owned) and len(set().union(*owned)) == 4
        )

    until(shared, "they share the partitions")


@pytest.mark.parametrize(("assignor", "given_up"), [("range", 4), ("cooperative-sticky", 2)])
def test_rebalances(member, revoked, assignor, given_up):
    share(a := member(partition_assignment_strategy=assignor))
    share(a, b := member(partition_assignment_strategy=assignor))
    assert len(revoked) == given_up
    a.close()
    share(b)


async def test_a_static_member_restarts_unnoticed(kafka_node, name, member):
    share(a := member(group_instance_id="a"))
    share(a, b := member(group_instance_id="b"))
    async with Admin(kafka_node.bootstrap, policy=PATIENT) as admin:
        epoch = (await admin.describe_group(name)).epoch
        a.close()
        share(a := member(group_instance_id="a"), b)
        share(a, member(group_instance_id="b"))
        assert (await admin.describe_group(name)).epoch == epoch
    assert "fenced" in b.poll(WAIT_SECONDS).error().str()


def aiokafka_member(node, name):
    return aiokafka.AIOKafkaConsumer(
        name,
        bootstrap_servers=node.kafka_bootstrap,
        group_id=name,
        heartbeat_interval_ms=100,
        session_timeout_ms=45_000,
        fetch_max_wait_ms=10,
    )


@pytest.mark.quick
async def test_two_libraries_share_a_group(kafka_node, name, member):
    async with asyncio.timeout(WAIT_SECONDS), aiokafka_member(kafka_node, name) as a:
        b = member()
        while b.poll(0) or not len(a.assignment()) == len(b.assignment()) == 2:
            await a.getmany(timeout_ms=20)
        assert len({each.partition for each in (*a.assignment(), *b.assignment())}) == 4
    share(b)


async def test_each_client_goes_on_where_the_other_stopped(kafka_node, name, member):
    at = list(await native_write(kafka_node, name, [Event(b"v")] * 5))
    with member() as first:
        assert first.poll(WAIT_SECONDS).offset() == at[0]
        first.seek(TopicPartition(name, 0, at[4]))
        assert first.poll(WAIT_SECONDS).offset() == at[4]
        first.commit(offsets=[TopicPartition(name, 0, at[1], "ü")], asynchronous=False)
        async with Consumer(kafka_node.bootstrap, group=name, policy=PATIENT) as native:
            with pytest.raises(MembershipRefused, match="classic"):
                await native.subscribe([name])
    async with Consumer(kafka_node.bootstrap, group=name, policy=PATIENT) as native:
        await native.subscribe([name])
        assert (await anext(aiter(native))).offset == at[1]
        await native.commit({(name, 0): OffsetAndMetadata(at[2])})
        with pytest.raises(aiokafka.errors.InconsistentGroupProtocolError):
            await (refused := aiokafka_member(kafka_node, name)).start()
        await refused.stop()
    async with aiokafka_member(kafka_node, name) as third:
        assert (await third.getone()).offset == at[2]
    assert member().poll(WAIT_SECONDS).offset() == at[3]


def test_administration(kafka_node, name, member, tmp_path):
    admin, shell = (
        AdminClient({"bootstrap.servers": kafka_node.kafka_bootstrap}),
        Shell(kafka_node.bootstrap, tmp_path),
    )
    offsets = [ConsumerGroupTopicPartitions(name, [TopicPartition(name, 0, 0, "ü")])]
    altered = admin.alter_consumer_group_offsets(offsets)[name].result()
    assert not altered.topic_partitions[0].error
    share(a := member(client_id="mine"))
    (listed,) = (e for e in admin.list_consumer_groups().result().valid if e.group_id == name)
    assert (listed.type.name, listed.state.name) == ("CLASSIC", "STABLE")
    (told,) = admin.describe_consumer_groups([name])[name].result().members
    assert (told.client_id, len(told.assignment.topic_partitions)) == ("mine", 4)
    assert told.host == "127.0.0.1"
    shown = json.loads(shell.ok("group", "describe", name, "-o", "json"))
    assert [each["member"] for each in shown["partitions"]] == [told.member_id] * 4
    assert shown["protocol_type"] == "consumer"
    assert shown["partitions"][0]["metadata"].rstrip("\0") == "ü"  # This client adds a NUL.
    assert "stop its members" in shell.run("group", "reset", name, "--to", "latest", "--yes").stderr
    with pytest.raises(KafkaException, match="NON_EMPTY_GROUP"):
        admin.delete_consumer_groups([name])[name].result()
    a.close()
    admin.delete_consumer_groups([name])[name].result()
    left = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(name)])[name].result()
    assert not left.topic_partitions
