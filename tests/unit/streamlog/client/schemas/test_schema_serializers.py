"""The serializers with each part of the client, against whole nodes in virtual time."""

import asyncio
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, time
from decimal import Decimal
from enum import Enum, Flag
from typing import Annotated, Any, Literal
from uuid import UUID

import pydantic
import pytest

from streamlog.client import (
    ClientClosed,
    PermissionDenied,
    RecordUndecodable,
    SchemaDefinition,
    SchemaMismatch,
    SchemaRejected,
    SchemaUnknown,
    TopicPartition,
    Worker,
    WrongUse,
)
from streamlog.client.schemas.cache import ERROR_TTL_MS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.registry import service
from streamlog.schemas import join_header
from streamlog.v1.record_pb2 import Header
from streamlog.v1.schedule_service_pb2 import ScheduleRequest
from tests.support.simulated.client_world import simulated
from tests.support.simulated.closed_world import acl

ORDERS = TopicPartition("orders", 0)
PROTO = SchemaDefinition(
    'syntax = "proto3"; message Other {} message Order { int64 id = 1; string note = 2; }',
    "PROTOBUF",
)


@dataclass(frozen=True)
class Order:
    id: int
    note: str = "none"


OLD = make_dataclass("Order", [("id", int)])


async def store(world, *values, topic="orders"):
    await world.root.producer().append_batch(topic, 0, values)


async def reader(client, into=Order):
    consumer = await client.consumer(value_deserializer=client.deserializer(into)).__aenter__()
    consumer.assign([ORDERS])
    await consumer.seek(ORDERS, [each.offset async for each in client.read("orders")][1])
    return consumer


def refuse_fetches(monkeypatch):
    async def refuse(*_):
        raise StreamlogError(Reason.OVERLOADED, "busy", retry_after_ms=1_000)

    monkeypatch.setitem(service._HANDLERS, "GetSchema", refuse)


@simulated
async def test_one_batch_with_all_formats_and_versions_reaches_a_consumer_that_never_waits(world):
    client = world.client(None, as_node=True)
    serializers = [
        await client.serializer("a", OLD),
        await client.serializer("a", Order),
        await client.serializer("b", Order, schema_type="json"),
        await client.serializer("c", PROTO, message="Order"),
    ]
    values = [serializers[0](OLD(0)), *(each(Order(1, "x")) for each in serializers[1:]), None]
    await store(world, *values * 3)
    consumer, read = await reader(client), []
    while len(read) < 15:
        read += [each.value for each in (await consumer.getmany()).get(ORDERS, ())]
        await asyncio.sleep(0.0001)
    assert read == [Order(0), *[Order(1, "x")] * 3, None] * 3
    assert world.calls["GetSchema"] == 4
    assert await client.deserializer().decode(values[3]) == {"id": 1, "note": "x"}


@simulated
async def test_a_serializer_registers_looks_up_or_takes_a_version(world):
    client = world.root
    for lookup in ({}, {"schema": Order, "register": False}):
        with pytest.raises(SchemaUnknown):
            await client.serializer("a", **lookup)
    for options, words in (
        ({"schema": PROTO, "message": "Odrer"}, "'Odrer', but the schema's messages are: Other"),
        ({"schema": Order, "message": "Order"}, "only for Protobuf"),
        ({"schema": Order, "version": 1}, "exclude each other"),
        ({"schema": Order, "schema_type": "PROTOBUF"}, "give a generated class"),
        ({"schema": PROTO, "schema_type": "AVRO"}, "has the type PROTOBUF"),
        ({"schema": '"string"'}, "give a class, or a SchemaDefinition"),
        ({"schema": Order(1)}, "give a class"),
        ({"schema": SchemaDefinition(5)}, "text"),  # type: ignore[arg-type]
    ):
        with pytest.raises((TypeError, ValueError), match=words):
            await client.serializer("a", **options)
    assert await world.admin.list_subjects() == []
    await client.serializer("a", OLD)
    with pytest.raises(SchemaUnknown):
        await client.serializer("a", Order, register=False)
    await client.serializer("a", Order)
    with pytest.raises(SchemaRejected, match="INCOMPATIBLE"):
        await client.serializer("a", make_dataclass("Order", [("id", str)]))
    assert (await client.serializer("a", OLD, register=False)).version == 1
    assert (await client.serializer("a"))({"id": 1}) == join_header(2, b"\x02\x08none")
    assert (await client.serializer("a", version=1))(OLD(1)) == join_header(1, b"\x02")


@simulated
async def test_a_generated_class_brings_its_imports_and_refuses_other_messages(world):
    client, request = world.root, ScheduleRequest(topic="t", headers=[Header(name="n", value=b"v")])
    data = (await client.serializer("a", ScheduleRequest))(request)
    assert "streamlog/v1/record.proto" in [
        each.subject for each in await world.admin.list_subjects()
    ]
    assert (await client.serializer("a", ScheduleRequest, register=False))(request) == data
    latest = await client.serializer("a")
    assert latest(request) == data
    assert await client.deserializer(ScheduleRequest).decode(data) == request
    assert (await client.deserializer().decode(data))["headers"][0]["value"] == b"v"
    with pytest.raises(SchemaMismatch, match=r"ScheduleRequest, not a streamlog\.v1\.Header"):
        await client.deserializer(Header).decode(data)
    with pytest.raises(SchemaMismatch, match=r"needs the message 'streamlog\.v1\.Header'"):
        latest(Header())
    with pytest.raises(SchemaMismatch, match="type AVRO"):
        await client.deserializer(Header).decode((await client.serializer("b", str))("text"))


@simulated
async def test_errors_name_the_record_and_the_field(world):
    client = world.root
    producer = client.producer(value_serializer=await client.serializer("a", Order))
    with pytest.raises(SchemaMismatch, match=r"^record 1; .*'id' must be .* subject 'a'") as raised:
        await producer.send_many("orders", [Order(1), {"id": "two"}])
    assert raised.value.field == "id"
    await producer.flush()
    texts = await client.serializer("b", make_dataclass("Order", [("id", str)]))
    await store(world, b"{}", join_header(99, b""), texts({"id": "x"}))
    await producer.send("orders", Order(2))
    consumer = await reader(client)
    assert (await consumer.getone()).value == Order(1)
    for words in ("not with the id of a schema", "the id 99", "'id' must be of type int"):
        with pytest.raises(RecordUndecodable, match=f"orders/0 at offset .*{words}") as failed:
            await consumer.getone()
        await consumer.seek(ORDERS, failed.value.offset + 1)
    assert (await consumer.getone()).value == Order(2)


@simulated
async def test_a_denied_consumer_stays_at_the_record(world):
    await world.grant(acl("alice", "READ topic orders"), acl("alice", "READ subject a"))
    first, second = [await world.root.serializer(*each) for each in (("a", OLD), ("b", Order))]
    await store(world, first(OLD(1)), second(Order(2)))
    consumer = await reader(world.client())
    assert (await consumer.getone()).value == Order(1)
    for _ in range(2):
        with pytest.raises(PermissionDenied):
            await consumer.getone()
    await world.grant(acl("alice", "READ subject b"))
    await asyncio.sleep(ERROR_TTL_MS / 1000)
    assert (await consumer.getone()).value == Order(2)


@simulated
async def test_an_outage_of_the_registry_makes_no_dead_letter(world, monkeypatch, caplog):
    client, handled = world.root, []
    await store(world, (await client.serializer("a", Order))(Order(1)))
    refuse_fetches(monkeypatch)
    deserializer = client.deserializer(Order)
    async with client.consumer(
        group="g", topics=["orders"], auto_commit_ms=None, value_deserializer=deserializer
    ) as c:
        worker = Worker(c, lambda each: handled.append(each.value), dead_letter_topic="others")
        running = asyncio.create_task(worker.run())
        await asyncio.sleep(40)
        assert handled == []
        monkeypatch.undo()
        await asyncio.sleep(3)
        worker.stop()
        await running
    assert handled == [Order(1)]
    assert await world.stored("others") == [b"first"]
    assert "schema_fetch_failed" in caplog.messages


@simulated
async def test_a_pipeline_fills_a_table_with_keys_and_values_of_two_schemas(world):
    client = world.root
    for name in ("in", "out"):
        config = {"cleanup.policy": "compact"}
        await world.admin.create_topic(name, partitions=1, replication_factor=1, config=config)
    keys, values = await client.serializer("k", str), await client.serializer("v", OLD)
    await store(world, (keys("a"), values(OLD(1))), (keys("b"), values(OLD(2))), topic="in")
    pipeline = client.pipeline(
        "in",
        "out",
        lambda record: Order(record.value.id * 10, record.value.note),
        group="g",
        consumer_options={"value_deserializer": client.deserializer(Order)},
        producer_options={"value_serializer": await client.serializer("v", Order)},
    )
    running = asyncio.create_task(pipeline.run())
    await asyncio.sleep(10)
    pipeline.stop()
    await running
    other = world.client(None, as_node=True)
    formats = {
        "key_deserializer": other.deserializer(),
        "value_deserializer": other.deserializer(Order),
    }
    async with other.table("out", **formats) as table:
        assert table.copy() == {"a": Order(10), "b": Order(20)}


@simulated
async def test_careless_uses_of_a_deserializer_are_explained(world):
    client = world.client(None, as_node=True)
    data, deserializer = (await client.serializer("a", Order))(Order(1)), client.deserializer()
    with pytest.raises(WrongUse, match="pass the deserializer itself"):
        deserializer(data)
    with pytest.raises(TypeError, match="of type str"):
        await deserializer.decode("text")
    for into in ("orders-value", Order(1), complex):
        with pytest.raises(TypeError, match="give a dataclass"):
            client.deserializer(into)
    await client.close()
    with pytest.raises(ClientClosed):
        await deserializer.decode(data)


@simulated
async def test_a_wrapped_deserializer_is_explained(world):
    client = world.client(None, as_node=True)
    await store(world, (await client.serializer("a", Order))(Order(1)))
    deserializer = client.deserializer()
    reading = client.read("orders", value_deserializer=lambda data: data[0] or deserializer(data))
    with pytest.raises(RecordUndecodable, match="pass the deserializer itself") as caught:
        [each async for each in reading]
    assert "skip" not in str(caught.value)


class Cat(pydantic.BaseModel):
    kind: Literal["cat"] = "cat"
    born: str


class Dog(pydantic.BaseModel):
    kind: Literal["dog"] = "dog"
    born: date


@dataclass(frozen=True)
class Pet:
    name: str = "Tom"


class Home(pydantic.BaseModel):
    pet: Pet | dict[str, str] = pydantic.Field(alias="animal")


class Colour(Enum):
    RED = "red"


class Wine(Enum):
    RED = "red"


class Access(Flag):
    READ = 1
    WRITE = 2


class Ticket(pydantic.BaseModel):
    id: UUID | None = None
    at: datetime | None = None


class Prefixed(pydantic.BaseModel):
    id: Annotated[
        UUID,
        pydantic.PlainSerializer(lambda value: f"id/{value}"),
        pydantic.BeforeValidator(lambda value: str(value).removeprefix("id/")),
    ]


NAIVE = datetime(2020, 1, 1, 5, tzinfo=UTC).replace(tzinfo=None)
FIELD_VALUES = [
    # The annotation, the value, and the formats that refuse it.
    (date, NAIVE, "AVRO JSON"),
    (date, "tomorrow", "AVRO JSON"),
    (datetime, NAIVE.date(), "AVRO JSON"),
    (UUID, "abc", "AVRO JSON"),
    (list[UUID | None], [None, "abc"], "AVRO JSON"),
    (UUID | int, "abc", "AVRO JSON"),
    (Literal["in-stock", "sold-out"], "typo", "AVRO JSON"),
    (Literal[1, 2], 3, "AVRO JSON"),
    (Literal[1, 2], 2, ""),
    (dict[Colour, int], {"blue": 1}, "AVRO JSON"),
    (dict[Colour, int], {Colour.RED: 1}, ""),
    (Access, Access.READ | Access.WRITE, "JSON"),
    (Access, Access(0), "JSON"),
    (Access, 4, "AVRO JSON"),
    (Access, -1, "AVRO JSON"),
    (Access | int, Access.READ | Access.WRITE, "AVRO JSON"),
    (datetime, 1767225600, "AVRO JSON"),
    (datetime, datetime.fromisoformat("9999-12-31T23:00-05:00"), "AVRO"),
    (date | None, 5, "AVRO JSON"),
    (time, 5, "AVRO JSON"),
    (Decimal, b"a", "AVRO JSON"),
    (Enum("Region", {"EU": "eu-west"}), "EU", "AVRO JSON"),
    (Ticket | None, {"Ticket": {"id": "abc"}}, "AVRO JSON"),
    (Ticket, {"id": "abc"}, "AVRO JSON"),
    (Ticket, Ticket().model_copy(update={"id": "abc"}), "AVRO JSON"),
    (Ticket, {"at": 1767225600}, "AVRO JSON"),
    (Prefixed, Prefixed(id=UUID(int=1)), ""),
    (bytes, "abcd", "AVRO JSON"),
    (list[bytes], ["abcd"], "AVRO JSON"),
    (str, b"abcd", "AVRO JSON"),
    (dict[str, int], {1: 2}, "AVRO JSON"),
    (str | bytes, b"a", "JSON"),
    (bytes | str, "abcd", ""),
    (time, time(1, 2, tzinfo=UTC), "AVRO"),
    (Decimal | float, 1.5, ""),
    (Decimal | int, 1, ""),
    (Decimal | str, "1.5", ""),
    (str | Decimal, Decimal("1.5"), "JSON"),
    (date | int, 5, ""),
    (date | str, "2020-01-01", ""),
    (frozenset[Order], frozenset([Order(1)]), ""),
    (Cat | Dog, Dog(born=NAIVE.date()), ""),
    (Pet | dict[str, str], Pet(), ""),
    (Pet | dict[str, str], {"other": "a"}, ""),
    (Pet | dict[str, str], {"name": "a"}, "AVRO JSON"),
    (Pet | dict[str, str], {}, "AVRO"),
    (dict[str, str] | Pet, Pet(), "AVRO JSON"),
    (dict[str, int] | Pet, Pet(), ""),
    (dict[str, list[Pet | dict[str, str]]] | None, {"k": [Pet(), {"name": "a"}]}, "AVRO JSON"),
    (Home, Home(animal=Pet()), ""),
    (Home, Home(animal={"name": "a"}), "AVRO JSON"),
    (Colour | str, "red", ""),
    (Colour | str, Colour.RED, "AVRO JSON"),
    (Colour | Wine, Wine.RED, "AVRO JSON"),
    (frozenset[Colour | int], frozenset([Colour.RED, 1, 20, 3]), ""),
    (Literal["a"] | int, "a", ""),
    (list[int] | set[int], {1}, "AVRO JSON"),
    (tuple[int, ...] | list[int], (1,), "AVRO JSON"),
    (str | dict[str, int], {"string": "a"}, "AVRO JSON"),
]
JSON_FIELD_VALUES = [
    # These annotations have no Avro schema.
    (Pet | dict, {"name": "a"}, "JSON"),
    (Pet | Any, {"name": "a"}, "JSON"),
    (list[Pet] | list[dict[str, str]], [{"name": "a"}], "JSON"),
    (list[Pet] | list[dict[str, str]], [Pet()], ""),
    (list[Pet] | list[dict[str, str]], [], ""),
    (Any, {"a": [1, None, {"b": 1.5}]}, ""),
    (Any, Colour.RED, "JSON"),
    (Any, (1,), "JSON"),
    (dict, {"a": [Pet()]}, "JSON"),
]


@simulated
async def test_a_serializer_keeps_a_value_or_refuses_it(world):
    client, wrong = world.client(None, as_node=True), []
    for number, (annotation, value, refused_by) in enumerate([*FIELD_VALUES, *JSON_FIELD_VALUES]):
        kind = make_dataclass("Thing", [("f", annotation)])
        for name in ("AVRO", "JSON") if number < len(FIELD_VALUES) else ("JSON",):
            serialize = await client.serializer(f"{name}{number}", kind, schema_type=name)
            try:
                data = serialize(kind(value))
            except SchemaMismatch as error:
                is_right = name in refused_by and error.field.startswith("f")
            else:
                read = name in refused_by or (await client.deserializer(kind).decode(data)).f
                is_right = name not in refused_by and (type(read), read) == (type(value), value)
            if not is_right:
                wrong.append((name, annotation, value))
    assert wrong == []


@simulated
async def test_a_dict_stands_for_a_class_unless_the_union_has_a_dict(world):
    client = world.client(None, as_node=True)
    data = (await client.serializer("a", Pet | Order))({"name": "a"})
    assert await client.deserializer(Pet | Order).decode(data) == Pet("a")
    serialize = await client.serializer("b", Home)
    value = {"animal": {"name": "a"}}
    with pytest.raises(SchemaMismatch, match=r"'animal' is .* read as Pet and not as dict"):
        serialize(value)
    assert serialize.encode_json(value) == serialize(Home(animal=Pet("a")))


@simulated
async def test_only_json_input_has_bytes_in_base64(world):
    client = world.client(None, as_node=True)
    proto = 'syntax = "proto3"; message A { message B { bytes b = 1; } map<string, B> m = 1; }'
    serialize = await client.serializer("a", SchemaDefinition(proto, "PROTOBUF"))
    with pytest.raises(SchemaMismatch, match=r"'m\.k\.b' must be bytes, but it is 'YQ=='"):
        serialize({"m": {"k": {"b": "YQ=="}}})
    assert serialize.encode_json({"m": {"k": {"b": "YQ=="}}}) == serialize(
        {"m": {"k": {"b": b"a"}}}
    )
    with pytest.raises(ValueError, match=r"messages are: A, A\.B$"):
        await client.serializer("a", message="B")
    serialize = await client.serializer("b", bytes)
    assert serialize.encode_json("YQ==") == serialize(b"a")
    with pytest.raises(SchemaMismatch, match=r"with a time zone.*but it is 2020-01-01T05:00:00"):
        (await client.serializer("c", datetime))(NAIVE)


@simulated
async def test_text_stands_for_a_value_only_if_the_class_can_read_it(world):
    client = world.client(None, as_node=True)
    ticket = Ticket(id=UUID(int=1), at=NAIVE.replace(tzinfo=UTC))
    for name in ("AVRO", "JSON"):
        serialize = await client.serializer(name, Ticket, schema_type=name)
        for encode in (serialize, serialize.encode_json):
            data = encode(ticket.model_dump(mode="json"))
            assert await client.deserializer(Ticket).decode(data) == ticket
            with pytest.raises(SchemaMismatch, match="field 'id'"):
                encode({"id": "abc"})


@simulated
async def test_values_of_the_annotated_types_are_not_decoded(world, monkeypatch):
    client = world.client(None, as_node=True)
    for number, value in enumerate((Pet(), Ticket(id=UUID(int=1)), Dog(born=NAIVE.date()))):
        serialize = await client.serializer(f"s{number}", type(value))
        monkeypatch.setattr(serialize._schema, "decode", None)
        assert serialize(value)
