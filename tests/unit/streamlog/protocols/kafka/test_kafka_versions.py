"""Every version of an API that Kafka 3.x or 4.x serves is announced here, and is answered."""

import pytest
from aiokafka.record.legacy_records import LegacyRecordBatchBuilder
from aiokafka.record.memory_records import MemoryRecords

from contract.pages.kafka_apis import message_classes
from jepsen_like.kafka_wire import STREAM, request_frame
from jepsen_like.sim.ports.scheduler import silence
from replication.ports import CallFailed
from streamlog.model.access import scram
from streamlog.protocols.kafka.admin.configs import TOPIC
from streamlog.protocols.kafka.frames import peek_acks_and_timeout
from streamlog.protocols.kafka.messages import list_offsets
from streamlog.protocols.kafka.messages.api_versions import ApiVersionsRequest
from streamlog.protocols.kafka.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from streamlog.protocols.kafka.messages.metadata import MetadataRequest
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from streamlog.protocols.kafka.messages.sasl_handshake import SaslHandshakeRequest
from tests.support.kafka_administration import asking, creating, describing, errors
from tests.support.kafka_batches import BASE_MS, KINDS, Event, batch, read_batches
from tests.support.simulated.closed_world import PASSWORD, salted
from tests.support.simulated.kafka_world import ClosedKafkaWorld

NEWEST = """
    Produce 13 Fetch 18 ListOffsets 10 Metadata 13 OffsetCommit 9 OffsetFetch 9 FindCoordinator 6
    JoinGroup 9 Heartbeat 4 LeaveGroup 5 SyncGroup 5 DescribeGroups 6 ListGroups 5 SaslHandshake 1
    ApiVersions 4 CreateTopics 7 DeleteTopics 6 DeleteRecords 2 InitProducerId 5 DescribeAcls 3
    CreateAcls 3 DeleteAcls 3 DescribeConfigs 4 AlterConfigs 2 DescribeLogDirs 4 SaslAuthenticate 2
    CreatePartitions 3 DeleteGroups 2 IncrementalAlterConfigs 1 AlterPartitionReassignments 1
    DescribeClientQuotas 1 DescribeCluster 2 ConsumerGroupHeartbeat 1 ConsumerGroupDescribe 1
    ElectLeaders 2 DescribeQuorum 2 DescribeTopicPartitions 0
""".split()  # noqa: SIM905
"""The newest version in Kafka 4.1. Kafka 3.9 serves these APIs from version 0."""
REQUESTS = {each.KEY: each for each in message_classes("Request")}


@pytest.fixture(scope="module")
def world():
    with silence():
        world = ClosedKafkaWorld()
        yield world
        world.dispose()


@pytest.fixture
def ask(world):
    return world.kafka(token=world.admin).ask


def producing(topic, records, **fields):
    data = TopicProduceData(topic, [PartitionProduceData(0, records)], **fields)
    return ProduceRequest(acks=1, topic_data=[data])


def fetched(ask, topic, offset, version, size=1 << 20):
    wanted = FetchTopic(
        topic, partitions=[FetchPartition(0, fetch_offset=offset, partition_max_bytes=size)]
    )
    return ask(FetchRequest(topics=[wanted]), version).responses[0].partitions[0].records


def message_set(magic, compression, events):
    builder = LegacyRecordBatchBuilder(magic, compression, 1 << 30)
    for number, event in enumerate(events):
        builder.append(number, event.timestamp_ms, event.key, event.value)
    return bytes(builder.build())


def read_messages(data):
    found, messages = {}, MemoryRecords(data)
    while message := messages.next_batch():
        assert message.validate_crc()
        found |= {each.offset: (each.key, each.value, each.timestamp) for each in message}
    return found


def test_the_versions_of_kafka_3_and_4_are_announced(ask):
    announced = {
        REQUESTS[each.api_key].__name__.removesuffix("Request"): (
            each.min_version,
            each.max_version,
        )
        for each in ask(ApiVersionsRequest()).api_keys
    }
    expected = {api: (0, int(last)) for api, last in zip(NEWEST[::2], NEWEST[1::2], strict=True)}
    assert {api: announced[api] for api in expected} == expected


def test_no_announced_version_closes_the_connection(world, ask):
    for api in ask(ApiVersionsRequest()).api_keys:
        kind = REQUESTS[api.api_key]
        for version in range(api.min_version, api.max_version + 1):
            body = kind(acks=1) if kind is ProduceRequest else kind()
            own = world.kafka(token=world.admin).ask if "Sasl" in kind.__name__ else ask
            assert (answer := own(body, version)), (kind, version)
            assert not {"UNSUPPORTED_VERSION", "UNKNOWN_SERVER_ERROR"} & {*errors(answer)}, answer


@pytest.mark.parametrize(
    ("version", "magic", "compression"), [(0, 0, 0), (1, 0, 1), (2, 1, 0), (2, 1, 2), (2, 1, 3)]
)
def test_old_producers_are_read_by_new_consumers(ask, version, magic, compression):
    ask(creating(name := f"old-{version}-{compression}"))
    sent = [each._replace(headers=()) for each in KINDS]
    answer = ask(producing(name, message_set(magic, compression, sent)), version)
    assert not errors(answer)
    first = answer.responses[0].partition_responses[0].base_offset
    found = read_batches(fetched(ask, name, first, 12))
    assert list(found) == [*range(first, first + len(sent))]
    compared = 4 if magic else 3  # Magic 0 has no timestamps.
    assert [each[:compared] for each in found.values()] == [each[:compared] for each in sent]


def test_quotas_find_the_timeout_of_every_version_of_produce():
    for version in ProduceRequest.VERSIONS:
        frame = request_frame(ProduceRequest(acks=1, timeout_ms=7_000), version, 0, b"test")
        assert peek_acks_and_timeout(frame) == (1, 7_000)


@pytest.mark.long
def test_a_damaged_message_set_stores_nothing(ask):
    ask(creating("damaged"))
    good = message_set(1, 0, [Event(b"one"), Event(b"two")])
    twice = message_set(1, 1, [Event(bytes(40 << 20))]) * 2
    for records in (good[:-1], good[:-1] + b"x", good + b"\0", b"", twice):
        assert errors(ask(producing("damaged", records), 2)) == ["INVALID_RECORD"]
    assert fetched(ask, "damaged", 1, 12) == b""


@pytest.mark.parametrize("version", range(4))
def test_old_consumers_read_from_the_middle_of_a_new_batch(ask, version):
    ask(creating(name := f"new-{version}"))
    answer = ask(producing(name, batch(KINDS, "zstd")), 9)
    first = answer.responses[0].partition_responses[0].base_offset
    expected = {
        first + number: (each.key, each.value, each.timestamp_ms if version >= 2 else None)
        for number, each in enumerate(KINDS)
        if number
    }
    assert read_messages(fetched(ask, name, first + 1, version)) == expected
    assert list(read_messages(fetched(ask, name, first + 1, version, size=1))) == [first + 1]
    for timestamp, offset in ((-2, 0), (-1, first + 4), (BASE_MS + 10**9, first + 4)):
        wanted = list_offsets.ListOffsetsPartition(0, timestamp=timestamp)
        request = list_offsets.ListOffsetsRequest(
            topics=[list_offsets.ListOffsetsTopic(name, [wanted])]
        )
        assert ask(request, 0).topics[0].partitions[0].old_style_offsets == [offset]


def test_produce_names_topics_by_id_from_version_13(ask):
    ask(creating("by-id"))
    uuid = ask(asking("by-id")).topics[0].topic_id
    answer = ask(producing("", batch(), topic_id=uuid), 13)
    assert (errors(answer), answer.responses[0].topic_id) == ([], uuid)
    assert len(read_batches(fetched(ask, "by-id", 0, 12))) == 1
    assert errors(ask(producing("", batch(), topic_id=b"x" * 16), 13)) == ["UNKNOWN_TOPIC_ID"]


def test_the_first_describe_configs_says_what_is_a_default(ask):
    ask(creating("described", config=("retention.ms", "5")))
    configs = ask(describing(TOPIC, "described"), 0).results[0].configs
    assert [each.name for each in configs if not each.is_default] == ["retention.ms"]


@pytest.mark.parametrize("password", [PASSWORD, "wrong"])
def test_after_the_first_sasl_handshake_tokens_travel_without_headers(world, password):
    """kafka-python 2.0 and older releases of sarama log in this way."""
    world.user(user := f"ann-{len(password)}")
    exchange = scram.ScramClient(scram.SHA_256, user, b"nonce")

    async def log_in():
        stream = world.network.connect(world.node(1).config.listeners[-1].advertised).stream(STREAM)

        async def ask(frame):
            await stream.send(frame)
            return await stream.receive()

        await ask(request_frame(SaslHandshakeRequest(scram.SHA_256), 0, 1, b"old"))
        challenge = exchange.read_challenge(await ask(exchange.first_message))
        try:
            final = await ask(exchange.final_message(salted(scram.SHA_256, password, *challenge)))
            return final and (final[:2], await ask(request_frame(MetadataRequest(), 1, 2, b"old")))
        except CallFailed:
            return None

    outcome = world.complete(log_in())
    if password == PASSWORD:
        assert (outcome[0], outcome[1][:4]) == (b"v=", (2).to_bytes(4))
        assert world.events("login")[-1]["principal"] == f"User:{user}"
    else:
        assert outcome is None
        assert world.events("login_refused")[-1]["client_id"] == "old"
