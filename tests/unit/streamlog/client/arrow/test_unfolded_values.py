"""JSON and protobuf values as columns: types, names, and that a record is one row."""

import json
import pickle
from datetime import UTC, datetime

import pyarrow as pa
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, struct_pb2, timestamp_pb2, type_pb2
from google.protobuf.message_factory import GetMessageClass
from hypothesis import example, given
from hypothesis import strategies as st

from streamlog.client import RecordUndecodable
from streamlog.client.arrow.batches import RECORD_SCHEMA
from streamlog.client.arrow.json_types import to_storable_schema
from streamlog.client.arrow.json_values import infer_type
from streamlog.client.arrow.values import ArrowLayout
from streamlog.v1.record_pb2 import Header, Record


def unfolded(values, form=None, *, keep_invalid=False):
    rows = [{"topic": "t", "partition": 2, "offset": n, "value": v} for n, v in enumerate(values)]
    batch = pa.RecordBatch.from_pylist(rows, RECORD_SCHEMA)
    if form is None:
        form = to_storable_schema(infer_type(batch["value"], pa.struct([]))[0])
    result = ArrowLayout(form, keep_invalid).convert_batch(batch)
    result.validate(full=True)
    return result


@pytest.mark.parametrize(
    ("texts", "kind", "values"),
    [
        (["1", "null"], pa.int64(), [1, None]),
        (["1", "1.5"], pa.float64(), [1, 1.5]),
        (["1.10", '"é"', '{"b": [true]}'], pa.string(), ["1.10", "é", '{"b":[true]}']),
        (['"2026-01-31"'], pa.string(), ["2026-01-31"]),
        (["1", str(2**64 - 1)], pa.string(), ["1", str(2**64 - 1)]),
        (["null"], pa.string(), [None]),
        (["{}"], pa.string(), ["{}"]),
        (["[]", "[null, 1]"], pa.list_(pa.int64()), [[], [None, 1]]),
        (['[1, "x"]'], pa.list_(pa.string()), [["1", "x"]]),
        (["{}", '{\n"b":\r\n1}'], pa.struct({"b": pa.int64()}), [{"b": None}, {"b": 1}]),
    ],
)
def test_the_type_of_a_field_holds_all_its_values(texts, kind, values):
    """Also when the second form comes late."""
    texts, values = texts[:1] * 300 + texts, values[:1] * 300 + values
    column = unfolded([f' {{"a": {text}}}\n'.encode() for text in texts])["a"]
    assert (column.type, column.to_pylist()) == (kind, values)


PIECES = [b'{"a":1}', b'{"a":2}', b'{"a":', b'{"x":', b"3}", b"{}", b"}", b"\n", b"null", b"\xff"]


@pytest.mark.long
@given(st.lists(st.none() | st.lists(st.sampled_from(PIECES), max_size=3).map(b"".join)))
@example([b'{"a":1}{"a":2}', b""])
@example([b'{"a":1}{"a":2}', b'{"a":', b"3}"])
@example([b'{"x":{}', b"{}}", b'{"a":1}', b'{"a":1}\n{"a":2}'])
def test_rows_never_shift(values):
    """Against Python's parser, value by value; two faults may add up to the right count."""

    def expected(value):
        try:
            field = None if value is None else json.loads(value).get("a")
        except (ValueError, AttributeError):
            return None, value
        return (None, value) if isinstance(field, dict) else (field, None)

    rows = unfolded(values, pa.schema({"a": pa.int64()}), keep_invalid=True).to_pylist()
    assert [(row["a"], row["invalid_value"]) for row in rows] == list(map(expected, values))
    assert [row["tombstone"] for row in rows] == [value is None for value in values]


@pytest.mark.parametrize(
    "value", [b"", b"[1]", b"null", b'{"a":"x"}', b'{"a":1.5}', b'{"a":1,"a":2}', b"[" * 2_000]
)
def test_the_error_names_the_record_and_the_way_out(value):
    """And reaches the driver of a pool of processes."""
    with pytest.raises(RecordUndecodable) as caught:
        unfolded([b'{"a":1}'] * 300 + [value, b"later"], pa.schema({"a": pa.int64()}))
    error = pickle.loads(pickle.dumps(caught.value))
    assert (error.topic, error.partition, error.offset) == ("t", 2, 300)
    assert "t/2 at offset 300" in str(error)
    assert "keep_invalid=True" in str(error)


def test_fields_with_our_names_are_renamed():
    [row] = unfolded([b'{"offset":7,"value_offset":8,"Topic":9,"value":10}']).to_pylist()
    assert (row["topic"], row["offset"]) == ("t", 0)
    assert list(row.items())[-4:] == [
        ("value_value_offset", 7),
        ("value_offset", 8),
        ("value_Topic", 9),
        ("value", 10),
    ]


def test_ids_as_names_are_refused_and_a_schema_reads_them():
    values = [json.dumps({"by_id": dict.fromkeys(range(n, n + 600), 1)}).encode() for n in (0, 600)]
    with pytest.raises(ValueError, match="more than 1,000 different fields"):
        unfolded(values)
    texts = unfolded(values, pa.schema({"by_id": pa.string()}))["by_id"].to_pylist()
    assert [len(json.loads(text)) for text in texts] == [600, 600]


def test_protobuf_fields():
    """Unset is null where a field has presence, else its default; tombstones are all null."""
    record = Record(record_id=b"id", headers=[Header(name="h")], timestamp_delta_ms=-3)
    batch = unfolded([record.SerializeToString(), b"", None, b"\xff"], Record, keep_invalid=True)
    columns = batch.to_pydict()
    assert columns["record_id"] == [b"id", None, None, None]
    assert columns["timestamp_delta_ms"] == [-3, 0, None, None]
    assert columns["value_headers"] == [[{"name": "h", "value": None}], [], None, None]
    assert columns["invalid_value"] == [None, None, None, b"\xff"]
    assert batch["offset_delta"].type == pa.uint32()


def test_protobuf_enums_maps_and_recursion():
    kinds = unfolded([b"\x08\x01", b"\x08\x63"], type_pb2.Field)["kind"]
    assert kinds.to_pylist() == ["TYPE_DOUBLE", "99"]
    message = struct_pb2.Struct()
    message.update({"n": 1.5, "inner": {"x": True}})
    fields = dict(unfolded([message.SerializeToString()], struct_pb2.Struct)["fields"][0].as_py())
    assert fields["n"]["number_value"] == 1.5
    assert struct_pb2.Struct.FromString(fields["inner"]["struct_value"])["x"] is True


def test_protobuf_timestamps():
    file = descriptor_pb2.FileDescriptorProto(name="e", dependency=[timestamp_pb2.DESCRIPTOR.name])
    fields = file.message_type.add(name="Event").field
    fields.add(name="at", number=1, type="TYPE_MESSAGE", type_name=".google.protobuf.Timestamp")
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    pool.Add(file)
    event = GetMessageClass(pool.FindMessageTypeByName("Event"))
    values = [event(at={"seconds": s, "nanos": 7_000}).SerializeToString() for s in (1, 2**62)]
    columns = unfolded(values, event, keep_invalid=True).to_pydict()
    assert columns["at"] == [datetime(1970, 1, 1, 0, 0, 1, 7, UTC), None]
    assert columns["invalid_value"] == [None, values[1]]
