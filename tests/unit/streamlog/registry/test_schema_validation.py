"""A topic that validates schemas stores only valid records, whichever way they come in."""

import asyncio
from typing import Any

import pytest

from jepsen_like.sim.ports.scheduler import silence
from replication.ports import ComputeWorker
from streamlog.client import ClientError, Operation, PermissionDenied, RecordRejected, compiled
from streamlog.client import SchemaDefinition as Definition
from streamlog.model.cluster_version import VERSION_WITH_SCHEMA_VALIDATION
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from streamlog.registry import lookup_cache, validation
from streamlog.registry.service import SchemaService
from streamlog.schemas import join_header
from streamlog.schemas.avro.schema import AvroSchema
from tests.support.avro_schemas import FIRST, MONEY, PRICED, SECOND
from tests.support.cluster_versions import release_with
from tests.support.kafka_batches import Event, batch
from tests.support.simulated.client_world import ClientWorld, on_topic, simulated
from tests.support.simulated.kafka_world import KafkaWorld
from tests.support.simulated.queue_world import QueueWorld, values

GOOD = join_header(1, b"\x02")
"""An order with the id 1, written with the first schema that a test registers."""
CUT_OFF = join_header(1, b"\x80")
FOREIGN = join_header(2, b"\x02")


async def validate(world, level="payload", schema=FIRST, part="value"):
    await world.admin.register_schema(f"orders-{part}", schema)
    await world.admin.alter_topic("orders", config={f"{part}.schema.validation": level})


async def refusal(world, value, key=None):
    """Send one record with a new producer, and return its error or None."""
    async with world.root.producer() as producer:
        try:
            await producer.send("orders", value, key=key)
        except RecordRejected as error:
            return error
    return None


@pytest.fixture
def questions(monkeypatch):
    """The methods of the registry that nodes have called for themselves."""
    called, read = [], SchemaService._call_as_node

    def counting(self, name, **fields):
        called.append(name)
        return read(self, name, **fields)

    monkeypatch.setattr(SchemaService, "_call_as_node", counting)
    return called


@pytest.mark.parametrize("level", ["id", "payload"])
@simulated
async def test_only_values_with_an_id_of_the_topics_subject_are_stored(world, level):
    await validate(world, level)
    await world.admin.register_schema("others-value", SECOND)
    for value in (b"", b"\0\0\0\0", b'{"id": 1}', b"\0\xff\xff\xff\xff\x02"):
        assert "its value does not start with a schema id" in (await refusal(world, value)).message
    foreign = await refusal(world, FOREIGN)
    assert (
        "has the schema id 2, which is not a version of subject 'orders-value'" in foreign.message
    )
    assert (foreign.reason, foreign.retriable, foreign.indefinite) == (
        "SCHEMA_VIOLATION",
        False,
        False,
    )
    assert (await refusal(world, CUT_OFF) is None) == (level == "id")
    assert await refusal(world, GOOD, key=b"any key") is None
    assert await refusal(world, None, key=b"a tombstone") is None
    assert await world.stored() == [CUT_OFF] * (level == "id") + [GOOD, None]


@simulated
async def test_keys_have_their_own_setting_and_subject(world):
    await validate(world, part="key")
    assert "its key does not match" in (await refusal(world, b"v", key=CUT_OFF)).message
    assert (await refusal(world, GOOD, key=b"")).metadata["subject"] == "orders-key"
    assert await refusal(world, b"keyed", key=GOOD) is None
    assert await refusal(world, b"no key") is None
    assert await world.stored() == [b"keyed", b"no key"]


@pytest.mark.parametrize(
    ("schema", "good", "bad", "field"),
    [
        (PRICED, b"\x02", b"\x80", "price.cents"),
        (
            Definition('{"properties": {"tags": {"items": {"type": "string"}}}}', "JSON"),
            b'{"tags": ["a"]}',
            b'{"tags": ["a", 1]}',
            "tags[1]",
        ),
        (
            Definition('syntax = "proto3"; message Order { string note = 1; }', "PROTOBUF"),
            b"\0\x0a\x01a",
            b"\0\x08\x01",
            "note",
        ),
    ],
    ids=["avro with a reference", "json", "protobuf"],
)
@simulated
async def test_the_error_names_the_record_and_the_field(world, schema, good, bad, field):
    await world.admin.register_schema("money", MONEY)
    await validate(world, schema=schema)
    good, bad = join_header(2, good), join_header(2, bad)
    async with world.root.producer() as producer:
        with pytest.raises(RecordRejected) as refused:
            await producer.append_batch(
                "orders", 0, [(None, v, None, None) for v in (good, good, bad)]
            )
        await producer.send("orders", good)
    assert refused.value.message.startswith(
        "topic 'orders' refuses the record at index 2 of the batch, because its value does not match"
        f" the schema with the id 2: the field '{field}' "
    )
    expected = {"record_index": "2", "field": field, "schema_id": "2", "subject": "orders-value"}
    assert expected.items() <= refused.value.metadata.items()
    assert await world.stored() == [good]


@simulated
async def test_a_subject_without_versions_refuses_every_value(world):
    await world.admin.alter_topic("orders", config={"value.schema.validation": "id"})
    assert "subject 'orders-value' has no versions" in (await refusal(world, GOOD)).message


@simulated
async def test_a_new_version_counts_at_once_and_a_deletion_soon(world, questions):
    await validate(world)
    second = join_header(2, b"\x02\x00")
    assert await refusal(world, second) is not None
    await world.admin.register_schema("orders-value", SECOND)
    assert [await refusal(world, value) for value in (second, GOOD)] == [None, None]
    questions.clear()
    assert [await refusal(world, value) for value in (second, GOOD)] == [None, None]
    assert questions == []
    await world.admin.delete_subject("orders-value", version=1)
    await asyncio.sleep(lookup_cache.REFRESH_INTERVAL_S)
    assert "or a deleted one" in (await refusal(world, GOOD)).message
    assert await refusal(world, second) is None


@simulated
async def test_an_answer_that_was_on_its_way_does_not_refuse_a_newer_schema(world, monkeypatch):
    await validate(world, "id")
    ids = world.parts(1).data.appender.schemas._ids_by_subject
    ask = ids._look_up

    async def slowly(subject):
        answer = await ask(subject)
        await asyncio.sleep(1)
        return answer

    monkeypatch.setattr(ids, "_look_up", slowly)
    first = asyncio.ensure_future(refusal(world, GOOD))
    await asyncio.sleep(0.3)
    await world.admin.register_schema("orders-value", SECOND)
    assert (await refusal(world, FOREIGN), await first) == (None, None)


@simulated
async def test_known_ids_pass_and_others_wait_while_the_registry_is_down(world, monkeypatch):
    await validate(world)
    await world.admin.register_schema("orders-value", SECOND)
    second, now_s = join_header(2, b"\x02\x00"), asyncio.get_running_loop().time
    assert await refusal(world, GOOD) is None
    with monkeypatch.context() as patch:
        patch.setattr(SchemaService, "_call_as_node", lambda *_, **__: asyncio.Event().wait())
        await asyncio.sleep(2 * lookup_cache.REFRESH_INTERVAL_S)
        async with world.root.producer(linger_ms=0) as producer:
            began_s = now_s()
            for _ in range(20):
                await producer.send("orders", GOOD)
            assert now_s() - began_s < 4 * lookup_cache.REFRESH_WAIT_S
        async with world.root.producer(delivery_timeout_ms=8_000) as producer:
            with pytest.raises(ClientError, match="the schema registry is unavailable"):
                await producer.send("orders", second)
        waiting = asyncio.ensure_future(refusal(world, second))
        await asyncio.sleep(2)
    assert await waiting is None
    assert await world.stored() == [GOOD] * 21 + [second]


@simulated
async def test_the_order_of_a_producers_records_survives_waits_and_refusals(world):
    await validate(world)
    sent = [CUT_OFF if n % 7 == 3 else join_header(1, bytes([2 * n])) for n in range(30)]
    async with world.root.producer(linger_ms=0) as producer:
        sending = []
        for value in sent:
            sending.append(
                asyncio.ensure_future(
                    producer.append_batch("orders", 0, [(None, value, None, None)])
                )
            )
            await asyncio.sleep(0)
        outcomes = await asyncio.gather(*sending, return_exceptions=True)
    assert [isinstance(each, RecordRejected) for each in outcomes] == [v == CUT_OFF for v in sent]
    assert await world.stored() == [value for value in sent if value != CUT_OFF]


@simulated
async def test_an_invalid_record_aborts_its_transaction(world):
    await validate(world)
    async with world.root.producer(transactional_id="shop") as producer:

        async def write(*records):
            async with producer.transaction() as transaction:
                for value in records:
                    await transaction.send("orders", value)

        with pytest.raises(ClientError, match="the field 'id' is cut off"):
            await write(GOOD, CUT_OFF)
        await write(GOOD)
    assert await world.stored() == [GOOD]


@simulated
async def test_a_producer_needs_only_the_permission_on_the_topic(world, questions):
    await validate(world)
    await world.grant(on_topic(Operation.DESCRIBE))
    async with world.client().producer() as producer:
        with pytest.raises(PermissionDenied):
            await producer.send("orders", CUT_OFF)
    assert questions == []
    await world.grant(on_topic(Operation.WRITE))
    async with world.client().producer() as producer:
        await producer.send("orders", GOOD)


@simulated
async def test_other_topics_never_reach_the_validator(world, monkeypatch):
    await validate(world)
    monkeypatch.setattr(world.parts(1).data.appender, "schemas", None)
    await world.store("others", b"anything")
    assert await world.stored("others") == [b"anything"]


@simulated
async def test_payloads_are_checked_on_the_worker_in_slices(world, monkeypatch):
    await validate(world)
    jobs: list[Any] = []
    check = AvroSchema.validate

    class Counting(ComputeWorker):
        async def run(self, work):
            jobs.append(0)
            try:
                return work()
            finally:
                jobs.append(None)

    def counted(self, payload):
        jobs[-1] += 1  # This fails outside of a job.
        check(self, payload)

    monkeypatch.setattr(world.parts(1).data.appender.schemas._parser, "_worker", Counting())
    monkeypatch.setattr(AvroSchema, "validate", counted)
    async with world.root.producer() as producer:
        await producer.append_batch("orders", 0, [(None, GOOD, None, None)] * 2_500)
    counts = list(filter(None, jobs))
    assert sum(counts) == 2_500
    assert max(counts) <= validation.PAYLOAD_BYTES_PER_JOB // validation.PAYLOAD_OVERHEAD_BYTES


def test_the_setting_needs_a_cluster_in_which_every_node_knows_it(monkeypatch):
    release_with(monkeypatch, VERSION_WITH_SCHEMA_VALIDATION - 1)
    with silence():
        world = ClientWorld()
        for key in ("key.schema.validation", "value.schema.validation"):
            with pytest.raises(ClientError, match=f"{key}=id need cluster version 12"):
                world.complete(world.admin.alter_topic("orders", config={key: "id"}))
        world.dispose()


@pytest.mark.parametrize("world", [{"nodes": 3}], indirect=True)
def test_every_leader_validates(world):
    world.complete(validate(world))
    topic_id = world.cluster.topic_id("orders")
    for _ in range(2):
        assert world.complete(refusal(world, CUT_OFF)).metadata["field"] == "id"
        assert world.complete(refusal(world, GOOD)) is None
        leader = world.node(world.parts(1).data.leader_calls.leader_of((topic_id, 0)))
        world.cluster.kill(leader, power_cut=True)
        world.run(5)
        world.cluster.start(leader)
        world.wait(lambda: leader.is_serving)  # noqa: B023
    assert world.complete(world.stored()) == [GOOD, GOOD]


class World(KafkaWorld, QueueWorld):
    def validate(self, topic):
        schema = {"schema_type": "SCHEMA_TYPE_AVRO", "text": FIRST.text}
        self.call("RegisterSchema", self.admin, subject=f"{topic}-value", schema=schema)
        self.call("AlterTopic", self.admin, name=topic, set={"value.schema.validation": "payload"})

    def produce(self, connection, *records, **header):
        events = [Event(value) for value in records]
        data = TopicProduceData("t", [PartitionProduceData(0, batch(events, **header))])
        response = connection.ask(ProduceRequest(acks=1, topic_data=[data]))
        return response.responses[0].partition_responses[0]


@pytest.fixture
def raw():
    """A node whose calls the test makes without the client library."""
    with silence():
        world = World()
        yield world
        world.dispose()


@pytest.mark.parametrize("is_compiled", [True, pytest.param(False, marks=pytest.mark.long)])
def test_kafkas_producers_get_invalid_record_and_its_index(raw, monkeypatch, is_compiled):
    if not is_compiled:
        monkeypatch.setattr(compiled, "codec", None)
    raw.validate("t")
    connection = raw.kafka(token=raw.admin)
    before = raw.produce(connection, GOOD).base_offset
    # The second batch is converted in two pieces.
    for count, compression in ((1, "none"), (17_000, "lz4")):
        answer = raw.produce(connection, *[None] * count, CUT_OFF, compression=compression)
        assert (answer.error_code, answer.base_offset) == (ErrorCode.INVALID_RECORD, -1)
        (named,) = answer.record_errors
        assert named.batch_index == count
        assert "the field 'id' is cut off" in named.batch_index_error_message
    assert raw.produce(connection, GOOD).base_offset == before + 1


def test_the_retry_of_a_stored_batch_is_never_refused(raw):
    connection = raw.kafka(token=raw.admin)
    stored = raw.produce(connection, b"plain", producer=7, sequence=0)
    raw.validate("t")
    retried = raw.produce(connection, b"plain", producer=7, sequence=0)
    assert (retried.error_code, retried.base_offset) == (ErrorCode.NONE, stored.base_offset)
    following = raw.produce(connection, b"plain", producer=7, sequence=1)
    assert following.error_code == ErrorCode.INVALID_RECORD


def test_publish_refuses_only_the_invalid_records(raw):
    raw.validate("t")
    records = [
        {"id": 1, "value": GOOD},
        {"id": 2, "value": CUT_OFF},
        {"id": 3, "value": b"plain", "topic": "dlq"},
        {"id": 4, "value": FOREIGN, "topic": "t"},
        {"id": 5, "value": GOOD},
    ]
    results = raw.call("Publish", raw.admin, topic="t", records=records).results
    stream = raw.open("PublishStream", raw.admin)
    stream.send(topic="t", records=records)
    raw.run(1)
    streamed = [result for response in stream.responses for result in response.results]
    for each in (results, streamed):
        assert sorted(result.id for result in each) == [1, 2, 3, 4, 5]
        refused = {result.id: result.error.reason for result in each if result.error.reason}
        assert refused == {2: "SCHEMA_VIOLATION", 4: "SCHEMA_VIOLATION"}
    assert results[4].offset == results[0].offset + 1
    assert raw.publish(raw.user("mallory"), "t", CUT_OFF) == "PERMISSION_DENIED"


def test_the_leader_validates_what_a_node_with_older_settings_has_published(raw, monkeypatch):
    raw.validate("t")

    async def nothing(*_):
        await asyncio.sleep(0)
        return {}

    monkeypatch.setattr(validation.SchemaValidator, "find_invalid_records", nothing)
    assert raw.publish(raw.admin, "t", CUT_OFF) == "SCHEMA_VIOLATION"


def test_a_message_is_validated_when_it_is_scheduled(raw):
    raw.create()
    soon = {"topic": "t", "due": {"delay_ms": 5_000}}
    raw.call("Schedule", raw.admin, id="early", value=b"early", **soon)
    raw.validate("t")
    assert raw.outcome("Schedule", raw.admin, id="a", value=CUT_OFF, **soon) == "SCHEMA_VIOLATION"
    raw.call("Schedule", raw.admin, id="b", value=GOOD, **soon)
    raw.run(7)
    assert sorted(values(raw.receive())) == [GOOD, b"early"]


def test_an_invalid_dead_letter_waits_for_another_topic(raw):
    raw.call("CreateTopic", raw.admin, name="strict", partition_count=1)
    raw.validate("strict")
    raw.create(dead_letter_topic="strict")
    raw.send(b"poison")
    raw.run(1)
    raw.settle("REJECT", raw.receive())
    raw.run(2)
    assert "topic 'strict' refuses a dead message, because" in raw.status().problems[0]
    raw.change(dead_letter_topic="dlq")
    raw.run(2)
    assert values(raw.dead_letters()) == [b"poison"]
