"""librdkafka and aiokafka administer a real node."""

import pytest
from aiokafka import TopicPartition as AioPartition
from aiokafka import admin as aio
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from confluent_kafka import KafkaException, Producer, TopicCollection, TopicPartition
from confluent_kafka import admin as rd

from streamlog.client import Admin
from tests.support.kafka_batches import KINDS
from tests.support.patience import PATIENCE_S, PATIENT
from tests.support.processes import kafka_traffic as traffic


@pytest.fixture
def client(kafka_node):
    return rd.AdminClient({"bootstrap.servers": kafka_node.kafka_bootstrap})


def one(futures):
    (future,) = futures.values()
    return future.result(PATIENCE_S)


@pytest.mark.quick
def test_a_topics_life_with_librdkafka(kafka_node, client):
    name = "by-librdkafka"
    with pytest.raises(KafkaException, match=r"INVALID_CONFIG.*cleanup\.policy = 'shred'"):
        one(client.create_topics([rd.NewTopic(name, config={"cleanup.policy": "shred"})]))
    one(client.create_topics([rd.NewTopic(name, 2, config={"max.message.bytes": "5000"})]))
    one(client.create_partitions([rd.NewPartitions(name, 3, [[1]])]))
    found = one(client.describe_topics(TopicCollection([name]), include_authorized_operations=True))
    assert len(found.partitions) == 3
    assert rd.AclOperation.WRITE in found.authorized_operations
    assert client.describe_cluster().result(PATIENCE_S).controller.id == 1

    change = rd.ConfigEntry("retention.ms", "-1", incremental_operation=rd.AlterConfigOpType.SET)
    resource = rd.ConfigResource(rd.ResourceType.TOPIC, name, incremental_configs=[change])
    one(client.incremental_alter_configs([resource]))
    configs = one(client.describe_configs([resource])).values()
    changed = {each.name: each.value for each in configs if not each.is_default}
    assert changed == {"max.message.bytes": "5000", "retention.ms": "-1"}
    broker = one(client.describe_configs([rd.ConfigResource(rd.ResourceType.BROKER, "1")]))
    assert broker["auto.create.topics.enable"].value == "false"

    producer, sent = Producer({"bootstrap.servers": kafka_node.kafka_bootstrap}), []
    producer.produce(name, b"v", partition=2, on_delivery=lambda _, at: sent.append(at.offset()))
    assert producer.flush(PATIENCE_S) == 0
    assert [one(client.delete_records([TopicPartition(name, 2, -1)])).low_watermark - 1] == sent
    one(client.delete_topics([name]))
    assert name not in client.list_topics(timeout=PATIENCE_S).topics


def test_a_user_and_its_acl_with_librdkafka(client):
    info = rd.ScramCredentialInfo(rd.ScramMechanism.SCRAM_SHA_512, 4_096)
    one(
        client.alter_user_scram_credentials(
            [rd.UserScramCredentialUpsertion("rd", info, b"pencil")]
        )
    )
    (found,) = one(client.describe_user_scram_credentials(["rd"])).scram_credential_infos
    assert vars(found) == vars(info)
    fields = ("topic", "eu.", "prefixed", "User:rd", "*", "read", "allow")
    acl, wanted = rd.AclBinding(*fields), rd.AclBindingFilter(*fields)
    one(client.create_acls([acl]))
    assert client.describe_acls(wanted).result(PATIENCE_S) == [acl]
    assert one(client.delete_acls([wanted])) == [acl]
    assert client.describe_acls(wanted).result(PATIENCE_S) == []


async def test_a_topics_life_with_aiokafka(kafka_node):
    name, client = (
        "by-aiokafka",
        aio.AIOKafkaAdminClient(bootstrap_servers=kafka_node.kafka_bootstrap),
    )
    await client.start()
    try:
        await client.create_topics([aio.NewTopic(name, 1, 1, topic_configs={"segment.ms": "5000"})])
        end = max(await traffic.aiokafka_write(kafka_node, name, KINDS, "none")) + 1
        first = AioPartition(name, 0)
        assert await client.delete_records({first: aio.RecordsToDelete(end)}) == {first: end}
        await client.create_partitions({name: aio.NewPartitions(2)})
        assert len((await client.describe_topics([name]))[0]["partitions"]) == 2
        wanted = {"message.timestamp.type": "LogAppendTime"}
        resource = ConfigResource(ConfigResourceType.TOPIC, name, wanted)
        await client.alter_configs([resource])
        (described,) = await client.describe_configs([resource])
        assert {key: value for key, value, *_ in described.resources[0][4]} == wanted
        async with Admin(kafka_node.bootstrap, policy=PATIENT) as native:
            overrides = await native.alter_topic(name, unset=["retention.ms"])
        assert overrides == {"message.timestamp.type": "append"}
        await client.delete_topics([name])
        assert name not in await client.list_topics()
    finally:
        await client.close()
