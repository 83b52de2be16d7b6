"""librdkafka with group.protocol=consumer at a real node, alone and beside a native consumer."""

import asyncio
from uuid import uuid4

import confluent_kafka
import pytest
from confluent_kafka.admin import AdminClient

from streamlog.client import Admin, Consumer, Producer
from tests.support.patience import PATIENCE_S, PATIENT, until


class Group:
    """Named as its topic. `read` has the values that Kafka's consumers got."""

    def __init__(self, node):
        self.node, self.name = node, uuid4().hex
        self.members, self.read, self.lost, self.errors = [], [], [], []

    def join(self, *topics, **settings):
        member = confluent_kafka.Consumer(
            {
                "bootstrap.servers": self.node.kafka_bootstrap,
                "group.id": self.name,
                "group.protocol": "consumer",
                "auto.offset.reset": "earliest",
                "fetch.wait.max.ms": 20,
                **{name.replace("_", "."): value for name, value in settings.items()},
            }
        )
        member.subscribe([*topics] or [self.name], on_lost=lambda _, lost: self.lost.extend(lost))
        self.members.append(member)

    def poll(self):
        """How many partitions each has."""
        for member in self.members:
            for message in member.consume(100, 0):
                if message.error():
                    self.errors.append(message.error().str())
                else:
                    self.read.append(int(message.value()))
        owned = [member.assignment() for member in self.members]
        assert len({p for each in owned for p in each}) == sum(map(len, owned))
        return [len(each) for each in owned]

    async def write(self, *values):
        """One to each partition; their offsets."""
        async with Producer(self.node.bootstrap, policy=PATIENT) as producer:
            return [
                (await producer.send(self.name, b"%d" % value, partition=number)).offset
                for number, value in enumerate(values)
            ]

    async def reads(self, *values):
        await until(lambda: self.poll() and len(self.read) >= len(values))
        assert sorted(self.read) == [*values]
        self.read.clear()


@pytest.fixture
def group(kafka_node):
    made = Group(kafka_node)
    yield made
    for member in made.members:
        member.close()


@pytest.fixture
async def admin(kafka_node):
    async with Admin(kafka_node.bootstrap, policy=PATIENT) as made:
        yield made


async def test_both_kinds_share_a_group_and_read_each_record_once(group, admin):
    await admin.create_topic(group.name, partitions=3)
    await group.write(1, 2, 3)
    group.join()
    await group.reads(1, 2, 3)
    group.join(group_remote_assignor="uniform")
    async with Consumer(group.node.bootstrap, group=group.name, topics=[group.name]) as native:
        first = asyncio.ensure_future(anext(aiter(native)))
        await until(lambda: group.poll() == [1, 1] and native.assignment)
        await group.write(4, 5, 6)
        group.read.append(int((await asyncio.wait_for(first, PATIENCE_S)).value or b""))
        await group.reads(4, 5, 6)
        await native.commit()
        tool = AdminClient({"bootstrap.servers": group.node.kafka_bootstrap})
        found = tool.describe_consumer_groups([group.name])[group.name].result()
        assert (found.type.name, found.partition_assignor) == ("CONSUMER", "uniform")
        assert [len(each.assignment.topic_partitions) for each in found.members] == [1, 1, 1]
        assert [each.host for each in found.members if each.client_id == "rdkafka"] == [
            "127.0.0.1"
        ] * 2
    group.members.pop(0).close()
    await group.write(7, 8, 9)
    await group.reads(7, 8, 9)
    assert group.lost == group.errors == []


async def test_a_regex_follows_a_late_topic_a_reset_and_a_namesake(group, admin):
    group.join(f"^{group.name[:-1]}.*", "^none$")
    await admin.create_topic(group.name, partitions=2)
    offset, _ = await group.write(1, 2)
    await group.reads(1, 2)
    await admin.reset_group_offsets(group.name, {(group.name, 0): offset})
    await group.reads(1)
    await admin.delete_topic(group.name)
    await admin.create_topic(group.name, partitions=2)
    await group.write(3, 4)
    await group.reads(3, 4)


async def test_a_static_member_comes_back_and_its_double_is_refused(group, admin):
    await admin.create_topic(group.name, partitions=2)
    for instance in "ab":
        group.join(group_instance_id=instance, group_remote_assignor="range")
    await until(lambda: group.poll() == [1, 1])
    group.members.pop().close()
    group.join(group_instance_id="b", group_remote_assignor="range")
    await until(lambda: group.poll() == [1, 1])
    assert (await admin.describe_group(group.name)).rebalances[-1].cause == "member_returned"
    group.join(group_instance_id="b")
    await until(lambda: group.poll() and group.errors)
    assert "instance" in group.errors[0]


async def test_it_is_refused_beside_a_classic_member_and_goes_on_after_it(group, admin):
    await admin.create_topic(group.name, partitions=1)
    await group.write(1)
    group.join(group_protocol="classic")
    await group.reads(1)
    group.join()
    await until(lambda: group.poll() and group.errors)
    assert "Inconsistent group protocol" in group.errors[0]
    group.members.pop(0).close()
    group.join()
    await group.write(2)
    await group.reads(2)
