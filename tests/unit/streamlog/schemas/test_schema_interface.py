"""The levels, limits and header that all formats share, and the exchange with Confluent's client."""

import json
import subprocess
import sys

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.descriptor_pb2 import DescriptorProto
from google.type.money_pb2 import Money

from streamlog.schemas import (
    Compatibility,
    InvalidSchema,
    incompatibilities,
    join_header,
    parse,
    split_header,
)


def enum(symbols):
    return parse("AVRO", json.dumps({"type": "enum", "name": "E", "symbols": list(symbols)}))


@pytest.mark.parametrize(
    ("first", "latest", "passing"),
    [
        ("AB", "BA", set(Compatibility)),
        ("A", "A", {"NONE", "BACKWARD", "BACKWARD_TRANSITIVE"}),
        ("ABC", "ABC", {"NONE", "FORWARD", "FORWARD_TRANSITIVE"}),
        ("C", "BA", {"NONE", "BACKWARD", "FORWARD", "FULL"}),
        ("A", "AB", {"NONE", "BACKWARD", "FORWARD", "FULL", "BACKWARD_TRANSITIVE"}),
        ("AB", "C", {"NONE"}),
    ],
)
def test_a_level_decides_the_versions_and_the_direction(first, latest, passing):
    earlier = [enum(first), enum(latest)]
    assert {c for c in Compatibility if not incompatibilities(c, enum("AB"), earlier)} == passing


def test_the_first_version_always_passes_and_a_problem_names_its_version():
    level = Compatibility.BACKWARD_TRANSITIVE
    assert incompatibilities(level, enum("A"), []) == []
    (problem,) = incompatibilities(level, enum("A"), [enum("B"), enum("A")], ["v1", "v2"])
    assert "that v1 has" in problem


def test_a_subject_cannot_change_its_format():
    (problem,) = incompatibilities(Compatibility.FULL, parse("JSON", "{}"), [enum("A")])
    assert "has the type JSON, but the earlier schema has AVRO" in problem


def test_only_the_first_problems_are_reported():
    new = parse("JSON", json.dumps({"required": [str(n) for n in range(100)]}))
    assert len(incompatibilities(Compatibility.FULL, new, [parse("JSON", "{}")])) == 20


@pytest.mark.parametrize(
    ("schema_type", "text", "expected"),
    [
        ("XML", "<a/>", "'XML' is not supported. Use AVRO, PROTOBUF or JSON"),
        ("PROTOBUF", " " * (2**20 + 1), "has 1,048,577 bytes, and the limit is 1,048,576"),
        ("PROTOBUF", "// \ud800", "not valid Unicode at character 3"),
        ("AVRO", "{\n  oops", "not JSON (line 2, column 3"),
        ("AVRO", "[" * 101 + "]" * 101, "limit of 100 levels"),
        ("JSON", '{"not":' * 100_000, "limit of 100 levels"),
        ("JSON", '{"title":"\\ud800"}', "half of a surrogate pair"),
        ("JSON", '{"x":[' + "1e15," * 60_000 + "1]}", "The schema's canonical form has"),
    ],
    ids=lambda value: ascii(value[:20]),
)
def test_a_text_beyond_a_limit_is_refused(schema_type, text, expected):
    with pytest.raises(InvalidSchema) as refusal:
        parse(schema_type, text)
    assert expected in str(refusal.value)


def test_references_are_limited_in_number_size_and_format():
    schema = parse("JSON", "{}")
    for _ in range(50):  # There are 2**50 paths through these references.
        schema = parse("JSON", "{}", {"a": schema, "b": schema})
    with pytest.raises(InvalidSchema, match="limit of 100 schemas"):
        parse("JSON", "{}", {"a": schema})
    large = parse("JSON", json.dumps({"title": "a" * 1_000_000}))
    with pytest.raises(InvalidSchema, match="limit is 4,194,304"):
        parse("JSON", "{}", dict.fromkeys("abcde", large))
    with pytest.raises(InvalidSchema, match="The reference 'a' has the type AVRO"):
        parse("JSON", "{}", {"a": enum("A")})


def test_the_header_is_a_zero_and_a_big_endian_id():
    assert join_header(258, b"x") == b"\0\0\0\1\2x"
    assert split_header(b"\0\0\0\1\2x") == (258, b"x")
    assert split_header(bytes(5)) == (0, b"")
    for value in (b"", bytes(4), b"\1\0\0\0\1", b"\0\x80\0\0\0"):
        assert split_header(value) is None
    with pytest.raises(ValueError, match="between 0 and 2147483647"):
        join_header(2**31, b"")


def test_libraries_load_on_first_use_and_a_missing_one_names_the_extra():
    program = """if True:
        import sys
        sys.modules.update(dict.fromkeys(["fastavro", "jsonschema_rs", "re2", "google.type"]))
        from streamlog.schemas import parse
        assert "google.protobuf" not in sys.modules
        for case in ("AVRO", '"int"'), ("JSON", "{}"), ("PROTOBUF", 'import "google/type/date.proto";'):
            try:
                parse(*case)
            except ModuleNotFoundError as error:
                print(error)
    """
    output = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert output.count("It is in the extra `schemas`.") == 3


CONTEXT = SerializationContext("topic", MessageField.VALUE)
RIDE = {"type": "record", "name": "Ride", "fields": [{"name": "bike", "type": ["null", "string"]}]}


def exchange(registry, value, expected, message=None):
    """Decode what Confluent's serializer wrote, and return our own encoding of the same value."""
    schema_id, payload = split_header(value) or pytest.fail("There is no header.")
    registered = registry.get_schema(schema_id)
    schema = parse(registered.schema_type, registered.schema_str)
    assert schema.decode(payload, native=True) == expected
    return join_header(schema_id, schema.encode(expected, message))


@pytest.fixture
def registry():
    """The client's own in-memory registry, which only hands out ids here."""
    return SchemaRegistryClient.new_client({"url": "mock://"})


BY_TOPIC = {"subject.name.strategy.type": "TOPIC"}


@pytest.mark.parametrize(("source", "value"), [(RIDE, {"bike": "é"}), ("bytes", b"raw")])
def test_avro_is_exchanged_with_confluents_client(registry, source, value):
    theirs = AvroSerializer(registry, json.dumps(source), conf=BY_TOPIC)(value, CONTEXT)
    ours = exchange(registry, theirs, value)
    assert AvroDeserializer(registry, conf=BY_TOPIC)(ours, CONTEXT) == value


def test_json_is_exchanged_with_confluents_client(registry):
    text, value = '{"title":"Ride","required":["bike"]}', {"bike": "é"}
    ours = exchange(registry, JSONSerializer(text, registry, conf=BY_TOPIC)(value, CONTEXT), value)
    assert JSONDeserializer(text, conf=BY_TOPIC)(ours, CONTEXT) == value


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Money, {"currency_code": "EUR", "units": -3, "nanos": 0}),
        (DescriptorProto.ReservedRange, {"start": 1, "end": 2}),
    ],
)
def test_protobuf_is_exchanged_with_confluents_client(registry, kind, value):
    theirs = ProtobufSerializer(kind, registry, BY_TOPIC)(kind(**value), CONTEXT)
    ours = exchange(registry, theirs, value, kind.DESCRIPTOR.full_name)
    assert ours == theirs
    assert ProtobufDeserializer(kind, BY_TOPIC)(ours, CONTEXT) == kind(**value)
