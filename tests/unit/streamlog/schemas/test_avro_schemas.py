"""Avro schemas are parsed strictly, and their payloads are those of other implementations."""

import io
import json
from datetime import UTC, date, datetime, time
from decimal import Decimal
from uuid import UUID

import avro.io
import avro.schema
import fastavro
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from streamlog.schemas import InvalidPayload, InvalidSchema, SchemaType, parse


def schema(source, **references):
    return parse(SchemaType.AVRO, json.dumps(source), references)


def record(name="R", /, **fields):
    return {
        "type": "record",
        "name": name,
        "fields": [{"name": key, "type": kind} for key, kind in fields.items()],
    }


def with_default(kind, default, name="R"):
    return record(name) | {"fields": [{"name": "a", "type": kind, "default": default}]}


def long(number):
    return schema("long").encode(number)


def test_the_canonical_form_ignores_layout_and_spelling():
    expected = (
        '{"type":"record","name":"User","namespace":"shop","doc":"é","fields":['
        '{"name":"id","type":"long","doc":"d","default":1,"aliases":["key"],"x":1},'
        '{"name":"next","type":["null","User"]}],"owner":"me"}'
    )
    source = {
        "owner": "me",
        "fields": [
            {"x": 1, "aliases": ["key"], "default": 1, "doc": "d"}
            | {"type": {"type": "long"}, "name": "id", "order": "ascending"},
            {"name": "next", "type": ["null", "shop.User"]},
        ],
        "doc": "é",
        "name": "shop.User",
        "type": "record",
    }
    assert parse("AVRO", json.dumps(source, indent=2)).canonical == expected
    assert parse("AVRO", expected).canonical == expected
    assert schema({"type": "string"}).canonical == '"string"'


def test_only_the_normalized_form_ignores_the_order_of_properties_and_aliases():
    first = schema(record() | {"a": 1, "b": {"x": 1, "y": 2}, "aliases": ["P", "Q"]})
    second = schema(record() | {"b": {"y": 2, "x": 1}, "a": 1, "aliases": ["Q", "P"]})
    assert first.canonical != second.canonical
    assert first.normalized == second.normalized
    assert (
        schema(record(a="int", b="int")).normalized != schema(record(b="int", a="int")).normalized
    )


ENUM = {"type": "enum", "name": "E", "symbols": ["A", "B"]}


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        (7, "top level: 7 is not a type"),
        ({"type": "object"}, "set schemaType to JSON"),
        ({"type": "array", "items": {"type": "number"}}, "set schemaType to JSON"),
        ({"type": ["object", "null"]}, "set schemaType to JSON"),
        ({"properties": {}}, "'type' is missing. If this is a JSON Schema"),
        ({}, "'type' is missing"),
        ({"type": {"type": "int"}}, "'type' must be a string"),
        (record(a="integer"), "field 'R.a': the type 'integer' is unknown"),
        (record(a={"type": "array"}), "field 'R.a': the attribute 'items' is missing"),
        (record(a=["int", "int"]), "field 'R.a': a union contains int twice"),
        (record(a=["int", ["null"]]), "directly contains another union"),
        (record(a=record()), "the type 'R' is already defined"),
        (record("int"), "the type 'int' is already defined"),
        (record("1st"), "'1st' is not a valid name"),
        (record("n" * 501), "limit of 500 characters"),
        (record(**{"a-b": "int"}), "record 'R': 'a-b' is not a valid name"),
        (record() | {"fields": [{"name": "a", "type": "int"}] * 2}, "two fields have the name 'a'"),
        (record() | {"fields": {}}, "'fields' must be a list"),
        (record() | {"aliases": "S"}, "'aliases' must be a list of strings"),
        (ENUM | {"symbols": ["A", "A"]}, "enum 'E': a symbol is listed twice"),
        (ENUM | {"default": "C"}, "the default 'C' must be one of the symbols"),
        ({"type": "fixed", "name": "F", "size": -1}, "'size' must be between 0"),
        (with_default("string", None), "field 'R.a': its default must be a string"),
        (with_default(record("S", b="int"), {}), "'b' in its default is missing"),
        (with_default("R", {}), "deeper than the limit of 100 levels"),
    ],
)
def test_an_invalid_schema_is_refused_with_the_place(source, expected):
    with pytest.raises(InvalidSchema) as refusal:
        schema(source)
    assert expected in str(refusal.value)


@pytest.mark.parametrize(
    "source",
    [
        record("server-1.inventory.Value"),
        record() | {"type": "error"},
        with_default(["string", "null"], None),
        with_default("double", 1),
        with_default("double", "NaN"),
        with_default("bytes", "\xff"),
        with_default({"type": "array", "items": "int"}, []),
        with_default({"type": "map", "values": "int"}, {}),
        with_default(["null", "R"], None),
        with_default(record("S", b="int"), {"b": 1}),
        with_default(ENUM, "A"),
        record(a={"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": -127}),
        record("x.R", a=ENUM, b={"type": "E"}, c=record("S") | {"namespace": ""}),
    ],
)
def test_unusual_schemas_are_accepted_and_parse_again(source):
    canonical = schema(source).canonical
    assert parse("AVRO", canonical).canonical == canonical


@pytest.mark.long
def test_defaults_that_double_at_each_level_stop_at_the_limit():
    source = with_default("int", 1, "T0")
    for level in range(1, 25):
        fields = [("a", source), ("b", f"T{level - 1}")]
        source = record(f"T{level}")
        source["fields"] = [{"name": name, "type": kind, "default": {}} for name, kind in fields]
    with pytest.raises(InvalidSchema, match="limit of 500,000 steps"):
        schema(source)


def test_references_supply_types_and_stay_out_of_the_text():
    money = schema(record("x.Money", cents="long"))
    item = schema(record("x.Item", price="Money"), money=money)
    order = schema(["x.Item", "x.Money"], item=item, money=schema(record("x.Money", cents="long")))
    assert order.canonical == '["x.Item","x.Money"]'
    assert order.encode({"price": {"cents": 1}}) == b"\0\2"
    assert order.decode(b"\2\2") == {"cents": 1}
    with pytest.raises(InvalidSchema, match=r"define the type 'x\.Money' in different schemas"):
        schema("x.Item", item=item, money=schema(record("x.Money", cents="int")))


EVERYTHING = record(
    flag="boolean",
    small="int",
    large="long",
    single="float",
    real="double",
    text="string",
    blob="bytes",
    symbol=ENUM,
    pair={"type": "fixed", "name": "F", "size": 2},
    items={"type": "array", "items": ["null", "long", "string"]},
    table={"type": "map", "values": "E"},
    next=["null", "R"],
)
VALUES = st.fixed_dictionaries(
    {
        "flag": st.booleans(),
        "small": st.integers(-(2**31), 2**31 - 1),
        "large": st.integers(-(2**63), 2**63 - 1),
        "single": st.floats(width=32, allow_nan=False),
        "real": st.floats(allow_nan=False),
        "text": st.text(),
        "blob": st.binary(),
        "symbol": st.sampled_from("AB"),
        "pair": st.binary(min_size=2, max_size=2),
        "items": st.lists(st.none() | st.integers(-9, 9) | st.text(max_size=2), max_size=3),
        "table": st.dictionaries(st.text(max_size=2), st.sampled_from("AB"), max_size=3),
        "next": st.none(),
    }
)


@settings(max_examples=30)
@given(VALUES, st.booleans())
def test_payloads_equal_those_of_apaches_library(value, nested):
    value = value | {"next": value} if nested else value
    output = io.BytesIO()
    writer = avro.io.DatumWriter(avro.schema.parse(json.dumps(EVERYTHING)))
    writer.write(value, avro.io.BinaryEncoder(output))
    ours, payload = schema(EVERYTHING), output.getvalue()
    assert ours.encode(value) == payload
    assert ours.decode(payload, native=True) == value
    assert ours.encode(json.loads(json.dumps(ours.decode(payload), allow_nan=False))) == payload


DECIMAL = {"logicalType": "decimal", "precision": 6, "scale": 2}
MOMENT = datetime(2030, 1, 31, 23, 59, 1, 5000, UTC)
ID = "12345678-1234-5678-1234-567812345678"


@pytest.mark.parametrize(
    ("kind", "logical", "value", "text"),
    [
        ("int", "date", date(1969, 12, 31), "1969-12-31"),
        ("int", "time-millis", time(1, 2, 3, 4000), "01:02:03.004"),
        ("long", "time-micros", time(1, 2, 3, 4), "01:02:03.000004"),
        ("long", "timestamp-millis", MOMENT, "2030-01-31T23:59:01.005Z"),
        ("long", "timestamp-micros", MOMENT, "2030-01-31T23:59:01.005000Z"),
        ("long", "local-timestamp-millis", MOMENT.replace(tzinfo=None), "2030-01-31T23:59:01.005"),
        ("string", "uuid", UUID(ID), ID),
        ("bytes", DECIMAL, Decimal("-1234.50"), "-1234.50"),
        ("fixed", DECIMAL | {"name": "F", "size": 4}, Decimal("0.01"), "0.01"),
    ],
)
def test_logical_types_equal_those_of_fastavro(kind, logical, value, text):
    more = logical if isinstance(logical, dict) else {"logicalType": logical}
    source = record(a=["null", {"type": kind, **more}])
    output = io.BytesIO()
    fastavro.schemaless_writer(output, source, {"a": value})
    ours, payload = schema(source), output.getvalue()
    assert ours.decode(payload) == {"a": text}
    assert ours.decode(payload, native=True) == {"a": value}
    assert ours.encode({"a": text}) == ours.encode({"a": value}) == payload


def test_a_time_beyond_pythons_range_stays_a_number():
    ours = schema({"type": "long", "logicalType": "timestamp-millis"})
    assert ours.decode(ours.encode(2**63 - 1)) == 2**63 - 1


@pytest.mark.parametrize(
    ("branches", "value", "index"),
    [
        (["float", "double"], 0.1, 1),
        (["double", "long"], 2**60 + 1, 1),
        (["bytes", "string"], "abcd", 1),
        (["int", "boolean"], True, 1),
        (["int", "long"], 2**31, 1),
        (["int", "long"], {"long": 1}, 1),
        ([record("P", a="int"), record("Q", a="int", b="int")], {"a": 1, "b": 2}, 1),
        ([record("P", a="int"), record("Q", a="int")], {"Q": {"a": 1}}, 1),
        ([record("P", a="int"), record("Q", a="int")], {"a": 1}, 0),
    ],
)
def test_a_union_takes_the_branch_that_keeps_the_value(branches, value, index):
    assert schema(branches).encode(value)[:1] == long(index)


def test_a_missing_field_takes_its_default_or_null():
    ours = schema(with_default("bytes", "\xff"))
    assert ours.decode(ours.encode({}), native=True) == {"a": b"\xff"}
    assert schema(record(a=["int", "null"])).encode({}) == b"\2"


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [
        ("int", 2**31, "'a' must be an integer of 32 bits"),
        ("int", True, "but it is true"),
        ("float", 1e39, "range of a float"),
        ("string", "\ud800", "valid Unicode"),
        ("bytes", "not base64", "base64"),
        (ENUM, "C", "one of the symbols A, B"),
        (["null", "int", "boolean"], "x", "one of the types [null, int, boolean]"),
        (["null", record("S", b="int")], {}, "'a.b' is missing"),
        (record("S"), {"typo": 1}, "'a.typo' is not in the record S"),
        ({"type": "array", "items": record("S", b="int")}, [{"b": 1}, {"b": ""}], "'a[1].b' must"),
        ({"type": "map", "values": "int"}, {1: 1}, "has the key 1"),
        ({"type": "bytes", **DECIMAL}, "0.001", "4 digits before the point and 2 after it"),
        ({"type": "bytes", **DECIMAL}, "1e999999999", "4 digits before the point"),
        ({"type": "bytes", **DECIMAL}, "NaN", "4 digits before the point"),
        ({"type": "long", "logicalType": "timestamp-millis"}, "2030-01-31T00:00", "time zone"),
    ],
)
def test_a_wrong_value_is_refused_with_its_field(kind, value, expected):
    with pytest.raises(InvalidPayload) as refusal:
        schema(record(a=kind)).encode({"a": value})
    assert expected in str(refusal.value)


@pytest.mark.parametrize(
    ("kind", "payload", "expected"),
    [
        ("int", b"", "The field 'a' is cut off by the end of the payload."),
        ("int", b"\0\0", "is followed by 1 extra byte"),
        ("int", b"\xff\xff\xff\xff\x10", "does not fit into 32 bits"),
        ("long", b"\x80" * 11, "does not fit into 64 bits"),
        ("boolean", b"\2", "its byte is 2"),
        ("string", b"\2\xff", "not valid UTF-8"),
        ("string", b"\1", "negative length -1"),
        ("bytes", b"\xfe\xff\xff\xff\xff\x7f", "cut off"),
        (ENUM, b"\1", "selects enum symbol -1"),
        (["null", "int"], b"\4", "selects union branch 2"),
        ({"type": "array", "items": "boolean"}, b"\4\1\7\0", "'a[1]' is a boolean"),
        ({"type": "array", "items": "int"}, b"\1\4\2\0", "size is not the stated 2 bytes"),
        ({"type": "array", "items": "null"}, b"\xfe\xff\xff\xff\x7f\0", "limit of 352 steps"),
        (["null", "R"], b"\2" * 100_000, "deeper than the limit of 100 levels"),
        ("R", b"", "deeper than the limit of 100 levels"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_damaged_payload_is_refused_with_its_field(kind, payload, expected):
    with pytest.raises(InvalidPayload) as refusal:
        schema(record(a=kind)).validate(payload)
    assert expected in str(refusal.value)


def test_even_a_large_payload_has_a_limit_of_steps():
    with pytest.raises(InvalidPayload, match="limit of 2,000,000 steps"):
        schema({"type": "array", "items": "null"}).validate(long(2_000_001) + bytes(2**20))


def test_blocks_with_sizes_are_read():
    assert schema({"type": "array", "items": "int"}).decode(b"\3\4\2\4\2\6\0") == [1, 2, 3]
