"""Values with a registered schema as columns: their types, several versions, and bad values."""

import asyncio
import json
from datetime import UTC, date, datetime, time
from decimal import Decimal
from functools import reduce
from itertools import combinations, permutations
from unittest.mock import MagicMock

import pyarrow as pa
import pytest

from streamlog.client import RecordUndecodable
from streamlog.client.arrow import registered_values
from streamlog.client.arrow.batches import RECORD_SCHEMA
from streamlog.client.arrow.schema_types import FIELDS_MAX
from streamlog.client.arrow.values import ArrowLayout
from streamlog.client.arrow.widening import field_count
from streamlog.schemas import join_header, parse
from streamlog.tools.analytics.source import AnalyticsSource

MOMENT = datetime(2030, 1, 31, 12, 30, 1, 500_000, UTC)
UUID = "12345678-1234-5678-1234-567812345678"
LOCAL = MOMENT.replace(tzinfo=None)


def record(name="R", /, **fields):
    listed = [{"name": field, "type": kind} for field, kind in fields.items()]
    return {"type": "record", "name": name, "fields": listed}


def logical(kind, name, **more):
    return {"type": kind, "logicalType": name, **more}


def avro(source):
    return parse("AVRO", json.dumps(source))


def json_schema(source):
    return parse("JSON", json.dumps(source))


def proto(text):
    return parse("PROTOBUF", f'syntax = "proto3"; {text}')


def table(*items, keep_invalid=False):
    """Convert stored values, and tuples of a schema with the arguments of its `encode`."""
    schemas, values = {}, []
    for number, item in enumerate(items, 1):
        if isinstance(item, tuple):
            schemas[number] = item[0]
            values.append(join_header(number, item[0].encode(*item[1:])))
        else:
            values.append(item)
    rows = [{"topic": "t", "partition": 2, "offset": n, "value": v} for n, v in enumerate(values)]
    batch = pa.RecordBatch.from_pylist(rows, RECORD_SCHEMA)
    types, plain, _ = registered_values.infer_type(batch["value"], schemas, pa.struct([]))
    fields = registered_values.merge_into_arrow_schema(
        reduce(registered_values.widen_struct, types), plain
    )
    result = ArrowLayout(fields, keep_invalid).convert_batch(batch, schemas)
    result.validate(full=True)
    return result


def column(*items):
    found = table(*items)["a"]
    return found.type, found.to_pylist()


@pytest.mark.parametrize(
    ("source", "written", "kind", "read"),
    [
        ("int", 1, pa.int32(), 1),
        ("float", 0.5, pa.float32(), 0.5),
        ("null", None, pa.string(), None),
        (["null", "long"], None, pa.int64(), None),
        (["int", "double"], 1, pa.float64(), 1.0),
        (["boolean", "string"], True, pa.string(), "true"),
        ({"type": "fixed", "name": "F", "size": 1}, b"\xff", pa.binary(), b"\xff"),
        ({"type": "enum", "name": "E", "symbols": ["X"]}, "X", pa.string(), "X"),
        ({"type": "array", "items": ["null", "int"]}, [1, None], pa.list_(pa.int32()), [1, None]),
        ({"type": "map", "values": "int"}, {"k": 1}, pa.map_(pa.string(), pa.int32()), [("k", 1)]),
        (record("Empty"), {}, pa.string(), "{}"),
        (
            [record("A", x="int"), record("B", y="string")],
            {"y": "b"},
            pa.struct({"x": pa.int32(), "y": pa.string()}),
            {"x": None, "y": "b"},
        ),
        (["null", "R"], {"a": {"a": None}}, pa.string(), '{"a":{"a":null}}'),
        (logical("int", "date"), "2030-01-31", pa.date32(), date(2030, 1, 31)),
        (logical("int", "time-millis"), "01:02:03", pa.time32("ms"), time(1, 2, 3)),
        (logical("long", "timestamp-millis"), MOMENT, pa.timestamp("ms", "UTC"), MOMENT),
        (logical("long", "local-timestamp-micros"), LOCAL, pa.timestamp("us"), LOCAL),
        (
            logical("long", "timestamp-nanos"),
            1896093001500000000,
            pa.timestamp("ns", "UTC"),
            MOMENT,
        ),
        (logical("string", "uuid"), UUID, pa.string(), UUID),
        (logical("string", "date"), "invalid, so ignored", pa.string(), "invalid, so ignored"),
        (logical("bytes", "decimal", precision=5, scale=2), "-1.5", pa.decimal128(5, 2), -1.5),
        (logical("bytes", "decimal", precision=39, scale=2), "1.5", pa.string(), "1.50"),
    ],
)
def test_an_avro_type_decides_the_column(source, written, kind, read):
    assert column((avro(record(a=source)), {"a": written})) == (kind, [read])


INTEGER = {"type": "integer"}
X, Y = {"properties": {"x": INTEGER}}, {"properties": {"y": {"type": "boolean"}}}
X_AND_Y = pa.struct({"x": pa.int64(), "y": pa.bool_()})


@pytest.mark.parametrize(
    ("source", "written", "kind", "read"),
    [
        (INTEGER, 1.0, pa.int64(), 1),
        ({"type": "number"}, 1, pa.float64(), 1.0),
        ({"type": ["null", "boolean"]}, None, pa.bool_(), None),
        ({"enum": [1, 2]}, 2, pa.int64(), 2),
        ({}, [1], pa.string(), "[1]"),
        ({"type": "object"}, {"k": 1}, pa.string(), '{"k":1}'),
        ({"type": "array", "items": INTEGER}, [1], pa.list_(pa.int64()), [1]),
        ({"type": "array", "items": [INTEGER]}, [1, True], pa.list_(pa.string()), ["1", "true"]),
        (
            {"type": "object", "additionalProperties": INTEGER},
            {"k": 1},
            pa.map_(pa.string(), pa.int64()),
            [("k", 1)],
        ),
        ({"anyOf": [{"type": "null"}, INTEGER]}, 1, pa.int64(), 1),
        ({"allOf": [{"type": "number"}, INTEGER]}, 1, pa.int64(), 1),
        ({"allOf": [X, Y]}, {"x": 1, "undeclared": 2}, X_AND_Y, {"x": 1, "y": None}),
        ({"anyOf": [X, Y]}, {"y": True}, X_AND_Y, {"x": None, "y": True}),
        ({**X, "if": X, "then": Y}, {"x": 1, "y": True}, X_AND_Y, {"x": 1, "y": True}),
        ({"$ref": "#"}, {"a": {}}, pa.string(), '{"a":{}}'),
    ],
)
def test_a_json_schema_decides_the_column(source, written, kind, read):
    schema = json_schema({"type": "object", "properties": {"a": source}})
    assert column((schema, {"a": written})) == (kind, [read])


def test_protobuf_messages_and_versions_share_the_columns():
    old = proto("message A { int32 a = 1; map<int32, A> m = 2; } message B { bool b = 1; }")
    new = proto(
        'import "google/protobuf/timestamp.proto";'
        "message A { uint64 a = 1; google.protobuf.Timestamp at = 3; }"
    )
    items = (old, {"a": -1, "m": {7: {"a": 1}}}), (old, {"b": True}, "B")
    assert column(items[0]) == (pa.int32(), [-1])
    found = table(*items, (new, {"a": 2**64 - 1, "at": MOMENT}))
    assert found.select(["a", "m", "b", "at"]).to_pydict() == {
        "a": [-1, None, 2**64 - 1],
        "m": [[(7, b"\x08\x01")], None, None],
        "b": [None, True, None],
        "at": [None, None, MOMENT],
    }


@pytest.mark.parametrize(
    ("sources", "written", "kind", "read"),
    [
        (("int", "long"), (1, 2**40), pa.int64(), [1, 2**40]),
        (("long", "float"), (2**60 + 1, 0.5), pa.float64(), [2.0**60, 0.5]),
        (("string", "bytes"), ("é", b"\xff"), pa.binary(), ["é".encode(), b"\xff"]),
        (("int", record("A", x="bytes")), (1, {"x": b"\xff"}), pa.string(), ["1", '{"x":"/w=="}']),
        (
            (logical("long", "timestamp-millis"), logical("long", "timestamp-micros")),
            (MOMENT, MOMENT),
            pa.timestamp("us", "UTC"),
            [MOMENT, MOMENT],
        ),
        (
            (
                logical("bytes", "decimal", precision=4),
                logical("bytes", "decimal", precision=3, scale=2),
            ),
            ("9999", "0.01"),
            pa.decimal128(6, 2),
            [9999, Decimal("0.01")],
        ),
    ],
)
def test_a_column_covers_all_versions(sources, written, kind, read):
    items = [(avro(record(a=each)), {"a": v}) for each, v in zip(sources, written, strict=True)]
    assert column(*items) == (kind, read)


def test_tombstones_plain_json_and_values_without_fields_are_rows_too():
    found = table(
        (avro(record(a="int", offset="string")), {"a": 1, "offset": "x"}),
        None,
        b'{"a": 2.5, "b": [1.10, "x"]}',
        (avro("string"), "whole"),
    )
    assert found.select(["tombstone", "a", "value_offset", "value", "b"]).to_pydict() == {
        "tombstone": [False, True, False, False],
        "a": [1, None, 2.5, None],
        "value_offset": ["x", None, None, None],
        "value": [None, None, None, "whole"],
        "b": [None, None, ["1.10", "x"], None],
    }


NESTED = avro(record(a=record("A", x="string")))


@pytest.mark.parametrize(
    ("bad", "problem"),
    [
        (join_header(1, b"\x08x"), r"does not match schema 1 \(the field 'a.x' is cut off"),
        (b"text", "has no registered schema, and is not a JSON object"),
        (b'{"s": "\\ud800"}', "the field 's' is"),
        (
            (
                json_schema({"properties": {"n": {"type": "array", "items": INTEGER}}}),
                {"n": [2**63]},
            ),
            r"the field 'n\[0\]' is 9223372036854775808, which a column of the type int64 cannot",
        ),
        ((avro(record(d=logical("int", "date"))), {"d": 2**30}), "the field 'd' is 1073741824"),
    ],
)
def test_a_bad_value_is_named_or_kept(bad, problem):
    good = (NESTED, {"a": {"x": "fine"}})
    with pytest.raises(RecordUndecodable, match=f"t/2 at offset 1 .*{problem}"):
        table(good, bad)
    kept = table(good, bad, keep_invalid=True)
    assert kept["a"].to_pylist() == [{"x": "fine"}, None]
    assert kept["invalid_value"].is_valid().to_pylist() == [False, True]


@pytest.mark.long
def test_a_small_schema_cannot_make_a_huge_table():
    """Each level uses the next one four times, which would give billions of fields."""
    source, messages, definitions = record("L0", x="int"), "message L0 { int32 x = 1; }", {"0": X}
    for level in range(1, 16):
        below = f"L{level - 1}"
        source = record(f"L{level}", a=["null", source], **dict.fromkeys("bcd", ("null", below)))
        fields = "".join(f"{below} {name} = {n};" for n, name in enumerate("abcd", 1))
        messages = f"message L{level} {{ {fields} }} {messages}"
        reference = {"$ref": f"#/definitions/{level - 1}"}
        definitions[str(level)] = {"properties": dict.fromkeys("abcd", reference)}
    in_json = json_schema({"definitions": definitions, **definitions["15"]})
    for schema in (avro(source), proto(messages), in_json):
        found = table((schema, {"a": {"b": {}}}))
        assert 100 < field_count(pa.struct(found.schema)) <= FIELDS_MAX
        assert found["a"][0]["b"].is_valid
    wide = avro(record(**{f"f{n}": "int" for n in range(FIELDS_MAX + 1)}))
    with pytest.raises(ValueError, match="more than 2,000 fields"):
        table((wide, {f"f{n}": n for n in range(FIELDS_MAX + 1)}))


BRANCHES = [
    ("boolean", True),
    ("long", 1),
    ("double", 0.5),
    ("string", "é"),
    ("bytes", b"\xff"),
    (logical("fixed", "decimal", precision=4, scale=2, size=2) | {"name": "D"}, Decimal("1.25")),
    ({"type": "array", "items": "int"}, [1]),
    (record("A", x="int"), {"x": 1}),
]


def test_the_order_of_a_union_changes_neither_the_type_nor_the_values():
    for chosen in combinations(BRANCHES, 3):
        results = []
        for order in permutations(kind for kind, _ in chosen):
            schema = avro(record(a=order))
            rows = [{"a": {label(kind): value}} for kind, value in chosen]
            results.append(column(*((schema, row) for row in rows)))
        assert results == results[:1] * 6, chosen
    mixed = avro(record(a=["long", "string", "bytes"]))
    items = [(mixed, {"a": each}) for each in (1, "x", b"\xff")]
    assert column(*items) == (pa.binary(), [b"1", b"x", b"\xff"])


def label(kind):
    return kind if isinstance(kind, str) else kind.get("name", kind["type"])


OPEN = json_schema({"properties": {"a": {"type": "array", "items": X}, "o": {"type": "object"}}})
PROTO = proto("message A { int32 a = 1; }")
LATER = proto("message A { int32 b = 2; }").encode({"b": 1})


@pytest.mark.parametrize(
    ("items", "lost"),
    [
        ([(OPEN, {"note": 1}), (OPEN, {"other": 1})], "the property 'note'"),
        ([(OPEN, {"a": [{"x": 1}, {"z": 2}]})], "the property 'a[1].z'"),
        ([(OPEN, {"o": {"z": 1}}), (json_schema({"properties": {"o": X}}), {})], "'o.z'"),
        ([(OPEN, {"o": {"z": 1}, "x": 1}), (json_schema(X), {})], None),
        ([(PROTO, {"a": 1}), join_header(1, LATER)], "an unknown Protobuf field"),
        ([(PROTO, {"a": 1})], None),
    ],
)
def test_export_and_query_say_once_that_an_undeclared_field_is_left_out(items, lost):
    notes: list[str] = []

    async def read():
        source = AnalyticsSource(
            MagicMock(), MagicMock(), "schema", False, MagicMock(note=notes.append)
        )
        async with source.connect():
            table(*items)
            await asyncio.sleep(0)

    asyncio.run(read())
    assert [lost in each and "--values bytes" in each for each in notes] == [True] * bool(lost)
