"""Both spellings of a .proto file mean what they mean to protoc, and payloads are checked."""

import base64
import json
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import grpc_tools
import pytest
from google.protobuf import json_format
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto, FileDescriptorSet
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass

from streamlog.schemas import InvalidPayload, InvalidSchema, parse

ROOT = Path(__file__).parents[4]
PROTO3 = 'syntax = "proto3";\n'
FILES = {
    "order.proto": """
        syntax = "proto3"; /* A comment. */ package shop.v1; // Another one.
        import "google/protobuf/timestamp.proto";
        import "google/protobuf/duration.proto";
        import "google/protobuf/struct.proto";
        import 'google/protobuf/wrappers' ".proto";
        import public "old.proto";
        option java_package = "caf\\303\\251 \\u00e9\\n";
        message Order {
          reserved 100 to 110, 0x70, 1000 to max; reserved "gone";
          int64 order_id = 1 [json_name = "id"];
          oneof payment { string card = 2; Item voucher = 3; }
          message Item { string sku = 1; Order.Kind kind = 2; message Part { bool spare = 1; } }
          repeated v1.Order.Item items = 4;
          map<int32, Item> by_line = 5;
          optional float weight = 6;
          bytes blob = 7;;
          enum Kind { option allow_alias = true; NONE = 0; SOME = 1; ANY = 1; LESS = -1; }
          google.protobuf.Timestamp at = 8;
          .google.protobuf.Duration took = 9;
          google.protobuf.Struct more = 10;
          google.protobuf.Int32Value count = 11;
          repeated sint32 deltas = 12 [packed = false, deprecated = true];
          repeated fixed32 codes = 13;
          Order parent = 14;
          map<bool, double> flags = 15;
        }
        message Mixed { map<string, string> map = 1; message Late { uint32 a = 1; } }
        service Shop {
          rpc Place (stream Order) returns (Mixed);
          rpc Watch (Mixed) returns (stream Order) { option deprecated = true; }
        }
    """,
    "old.proto": """
        import "google/protobuf/descriptor.proto";
        message Rule { optional int32 low = 1; repeated string tags = 2; optional Rule next = 3; }
        extend google.protobuf.FieldOptions { optional Rule rule = 50000; repeated double w = 50001; }
        message Old {
          required int32 id = 1 [default = -0x10, (rule).low = -1, (rule).next.low = 2];
          optional string text = 2 [default = "a\\"b", (rule) = { tags: ["x", 'y'] next < low: 1 > }];
          optional bytes raw = 3 [default = "\\0\\xff?"];
          optional float part = 4 [default = .1, (w) = 1e3, (w) = -inf];
          optional double far = 5 [default = -inf];
          optional uint64 most = 6 [default = 18446744073709551615];
          optional Size size = 07 [default = LARGE];
          extensions 100 to max;
          extend Old { optional bool extra = 100 [default = true]; }
        }
        enum Size { SMALL = 2; LARGE = 1; reserved -5 to -3, 9 to max; }
    """,
    "edition.proto": """
        edition = "2023";
        import "order.proto";
        option features.field_presence = IMPLICIT;
        message New {
          reserved gone;
          int32 a = 1 [features.field_presence = EXPLICIT];
          Old through_public_import = 2;
          New delimited = 3 [features.message_encoding = DELIMITED];
        }
    """,
}


def proto(text, **references):
    return parse("PROTOBUF", text, references)


def in_base64(descriptor):
    return base64.b64encode(descriptor.SerializeToString()).decode()


def compile_files(folder, files):
    """Return protoc's descriptors of the files and their imports, by name."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    well_known = Path(grpc_tools.__path__[0]) / "_proto"
    command = ["-m", "grpc_tools.protoc", "-I.", f"-I{well_known}", "--include_imports", "-oout"]
    subprocess.run([sys.executable, *command, *files], cwd=folder, check=True)
    return {
        file.name: file for file in FileDescriptorSet.FromString((folder / "out").read_bytes()).file
    }


@pytest.fixture(scope="module")
def sources():
    own = ROOT / "proto"
    return FILES | {
        str(path.relative_to(own)): path.read_text() for path in own.glob("streamlog/v1/*.proto")
    }


@pytest.fixture(scope="module")
def compiled(sources, tmp_path_factory):
    return compile_files(tmp_path_factory.mktemp("protoc"), sources)


@pytest.fixture(scope="module")
def schemas(sources, compiled):
    parsed = {}
    for name, descriptor in compiled.items():
        if name in sources:
            references = {
                other: parsed[other] for other in descriptor.dependency if other in parsed
            }
            parsed[name] = parse("PROTOBUF", sources[name], references)
    return parsed


@pytest.mark.long
def test_a_text_and_protocs_descriptor_of_it_are_one_schema(schemas, compiled):
    assert len(schemas) > len(FILES)
    for name, schema in schemas.items():
        for spelling in (in_base64(compiled[name]), schema.canonical, schema.serialized):
            again = parse("PROTOBUF", spelling, schema.references)
            assert (again.canonical, again.serialized) == (schema.canonical, schema.serialized)
        assert (
            parse("PROTOBUF", schema.normalized, schema.references).canonical == schema.normalized
        )


def test_protoc_reads_the_canonical_text_as_it_read_the_original(schemas, compiled, tmp_path):
    """This shows that the printer loses nothing, which equal canonical texts alone would not."""
    texts = {name: schemas[name].canonical for name in FILES}
    # protoc does not accept a map's entry that is written out.
    start, end = (texts["order.proto"].index(word) for word in ("message Mixed", "service Shop"))
    mixed = "message Mixed { map<string, string> map = 1; message Late { uint32 a = 1; } }"
    texts["order.proto"] = texts["order.proto"][:start] + mixed + texts["order.proto"][end:]
    again = compile_files(tmp_path, texts)
    for name in FILES:
        original = FileDescriptorProto.FromString(compiled[name].SerializeToString())
        for message in (*original.message_type, *again[name].message_type):
            message.field.sort(key=lambda field: field.number)
        assert again[name] == original


def test_the_canonical_text_has_no_comments_and_absolute_names():
    text = PROTO3 + "package p; // Text.\nmessage A{oneof o{B b=2;} int32 a=1; message B{}}"
    assert proto(text).canonical == (
        'syntax = "proto3";\npackage p;\n\nmessage A {\n  int32 a = 1;\n\n'
        "  oneof o {\n    .p.A.B b = 2;\n  }\n\n  message B {\n  }\n}\n"
    )


def test_normalizing_sorts_fields_but_not_messages():
    first = proto(PROTO3 + "message B { bool x = 1; bool y = 2; } message A {}")
    second = proto(PROTO3 + "message B { bool y = 2; bool x = 1; } message A {}")
    assert first.canonical != second.canonical
    assert first.normalized == second.normalized == first.canonical


def test_confluents_files_need_no_reference_and_undeclared_options_are_kept():
    schema = proto(
        PROTO3 + 'import "confluent/meta.proto"; import "confluent/type/decimal.proto";'
        'import "google/type/date.proto"; message A { google.type.Date d = 2;'
        'confluent.type.Decimal a = 1 [(confluent.field_meta).doc = "x", (my.own) = {a:-1 b:[c.d]}]; }'
    )
    expected = '[(confluent.field_meta) = { doc: "x" }, (my.own) = { a: -1 b: [ c.d ] }];'
    assert expected in schema.canonical
    assert proto(schema.serialized).canonical == schema.canonical


def test_an_import_is_never_read_from_a_file(tmp_path, monkeypatch):
    (tmp_path / "other.proto").write_text(PROTO3)
    monkeypatch.chdir(tmp_path)
    for name in ("other.proto", tmp_path / "other.proto"):
        with pytest.raises(InvalidSchema, match="no reference with that name"):
            proto(f'import "{name}";')


def test_references_must_agree_and_be_imported_directly():
    one, two = (proto(f"{PROTO3}message C {{ bool c = {number}; }}") for number in (1, 2))
    left, right = (proto('import "c";', c=common) for common in (one, two))
    with pytest.raises(InvalidSchema, match="two different versions of 'c'"):
        proto('import "l"; import "r";', l=left, r=right)
    with pytest.raises(InvalidSchema, match="the type 'C' is unknown"):
        proto('import "l"; message A { optional C c = 1; }', l=left)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("message A {\n string a = 1 }", "line 3, column 15: expected ';', but found '}'"),
        ("message A {", "expected '}', but found the end of the text"),
        ("message A {} junk", "expected a declaration"),
        ("message A {} @", "the character '@' is not allowed"),
        ("/* message A {}", "a comment starts here, but it does not end"),
        ('import "\\q";', "invalid escape sequence"),
        ("message A { B b = 1; }", "'A.b': the type 'B' is unknown"),
        ("message A { bool a = 0; }", "an integer between 1 and 536870911"),
        ("message A { bool a = 19000; }", "reserves 19000 to 19999"),
        ("message A { bool a = 1; bool b = 1; }", "number 1 belongs to both 'a' and 'b'"),
        ("message A { bool a = 1; bool a = 2; }", "duplicate field name (a)"),
        ("message A { reserved 1 to 5; bool a = 3; }", "number 3 belongs to both a reserved"),
        ('message A { reserved "a"; bool a = 3; }', "'A.a': the name is reserved"),
        ("message A { required bool a = 1; }", "required"),
        ("message A { oneof o { repeated bool a = 1; } }", "must not have a label"),
        ("message A { oneof o {} }", "at least one field"),
        ("message A { map<float, bool> a = 1; }", "the key of a map must be"),
        ("message A { optional group G = 1 {} }", "groups are not supported"),
        ("message A {} message A {}", "duplicate symbol 'A'"),
        ("enum E { A = 1; }", "first value must be zero"),
        ("enum E { A = 0; B = 0; }", "number 0 belongs to both 'A' and 'B'"),
        ("option java_package = 1;", "'the file': an option is invalid"),
        ('import "a"; import "b"', "expected ';'"),
        ("message A {" * 32 + "}" * 32, "limit of 31 levels"),
        ("option (a) = " + "{" * 5000, "limit of 31"),
        ("option (a)" + ".b" * 5000 + " = 1;", "limit of 31 parts"),
        ("package " + "a." * 5000 + "a;", "limit of 500 characters"),
    ],
    ids=lambda value: value[:30],
)
def test_an_invalid_file_is_refused_with_the_place(text, expected):
    with pytest.raises(InvalidSchema) as refusal:
        proto(PROTO3 + text)
    assert expected in str(refusal.value)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", "neither a .proto file nor a FileDescriptorProto"),
        ("junk", "neither a .proto file nor a FileDescriptorProto"),
        pytest.param(base64.b64encode(b"\x22\0" * 20_001).decode(), "limit of 20,000", id="large"),
        ('edition = "2024";', "only edition 2023"),
        ("message A { bool a = 1; }", "optional, required or repeated"),
        (base64.b64encode(b"\x12\x01\xff").decode(), "not valid UTF-8"),
        (
            in_base64(FileDescriptorProto(message_type=[DescriptorProto(name="A {} message B")])),
            "invalid name",
        ),
    ],
)
def test_other_spellings_are_refused_too(text, expected):
    with pytest.raises(InvalidSchema, match=expected):
        proto(text)


ORDER = {
    "order_id": 2**62 + 1,
    "voucher": {"sku": "v", "kind": "NONE"},
    "items": [{"sku": "é", "kind": "LESS"}, {"sku": "", "kind": 7}],
    "by_line": {"-3": {"sku": "a", "kind": "NONE"}},
    "weight": 0.1,
    "blob": "AP8=",
    "at": "2030-01-31T23:59:00.500Z",
    "took": "1.500s",
    "more": {"a": [None, "b"]},
    "count": 0,
    "deltas": [-1, 1],
    "codes": [2**32 - 1],
    "flags": {"true": "NaN"},
}


def test_payloads_equal_those_of_protocs_classes(schemas, compiled):
    pool = DescriptorPool()
    for file in compiled.values():
        pool.Add(file)
    message = GetMessageClass(pool.FindMessageTypeByName("shop.v1.Order"))()
    payload = b"\0" + json_format.ParseDict(ORDER, message).SerializeToString(deterministic=True)
    schema = schemas["order.proto"]
    assert schema.encode(ORDER) == payload
    assert json.dumps(schema.decode(payload), sort_keys=True) == json.dumps(ORDER, sort_keys=True)
    assert schema.encode(json_format.MessageToDict(message)) == payload
    native = schema.decode(payload, native=True)
    assert native["at"] == datetime(2030, 1, 31, 23, 59, 0, 500_000, UTC)
    assert (native["took"], native["blob"]) == (timedelta(seconds=1.5), b"\0\xff")
    assert schema.encode(native) == payload


@pytest.mark.parametrize(
    ("name", "value", "payload"),
    [
        ("Order.Item.Part", {"spare": True}, b"\6\0\0\0\x08\1"),
        (".shop.v1.Mixed", {"map": {}}, b"\2\2"),
        ("Mixed.Late", {"a": 1}, b"\4\2\2\x08\1"),  # The map's entry has the index 0.
    ],
)
def test_message_indexes_count_as_in_protocs_descriptor(schemas, name, value, payload):
    assert schemas["order.proto"].encode(value, name) == payload
    assert schemas["order.proto"].decode(payload) == value


def test_a_time_beyond_pythons_range_keeps_its_fields(schemas):
    at = {"seconds": 2**60, "nanos": 0}
    schema = schemas["order.proto"]
    assert schema.decode(schema.encode({"at": at}), native=True)["at"] == at


def test_required_fields_and_delimited_messages(schemas):
    old, new = schemas["old.proto"], schemas["edition.proto"]
    for call in (lambda: old.encode({}, "Old"), lambda: old.validate(b"\2\2")):
        with pytest.raises(InvalidPayload, match="'id' is required"):
            call()
    with pytest.raises(InvalidPayload, match="'size' must be one of the values SMALL, LARGE"):
        old.encode({"id": 1, "size": 3}, "Old")
    assert new.encode({"delimited": {"a": 0}}) == b"\0\x1b\x08\0\x1c"
    assert new.decode(b"\0\x1b\x08\0\x1c") == {"delimited": {"a": 0}}


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ([], "The value must be an object"),
        ({"typo": 1}, "'typo' is not in the message shop.v1.Order"),
        ({"order_id": 2**63}, "'order_id' must be a valid int64"),
        ({"order_id": True}, "but it is true"),
        ({"weight": 1e39}, "'weight' must be a valid float"),
        ({"card": "\ud800"}, "'card' must be a valid string"),
        ({"blob": "?"}, "base64"),
        ({"card": "", "voucher": {}}, "'voucher' is in a oneof with 'card'"),
        ({"items": {}}, "'items' must be a list"),
        ({"items": [{}, {"kind": "ALL"}]}, "'items[1].kind' must be one of the values NONE"),
        ({"by_line": {"x": {}}}, "'by_line.x' must be a valid int32"),
        ({"at": "yesterday"}, "'at' must be a Timestamp such as"),
        ({"more": 1}, "'more' must be a Struct"),
        (json.loads('{"parent":' * 200 + "{}" + "}" * 200), "limit of 100 levels"),
    ],
)
def test_a_wrong_value_is_refused_with_its_field(schemas, value, expected):
    with pytest.raises(InvalidPayload) as refusal:
        schemas["order.proto"].encode(value)
    assert expected in str(refusal.value)


def test_an_unknown_message_is_refused_with_the_known_ones(schemas):
    with pytest.raises(InvalidPayload, match=r"are: Order, Order\.Item, Order\.Item\.Part, Mixed"):
        schemas["order.proto"].encode({}, "Other")


@pytest.mark.parametrize(
    ("payload", "expected"),
    [
        (b"", "valid message indexes"),
        (b"\2\1", "valid message indexes"),
        (b"\xfe\xff\xff\x7f" + bytes(200), "valid message indexes"),
        (b"\2\4", "the message at [2], which the schema lacks"),
        (b"\0\0", "invalid tag 0"),
        (b"\0\x08", "'order_id' is cut off"),
        (b"\0\x08" + b"\x80" * 11, "'order_id' has a number that does not fit"),
        (b"\0\x0a\0", "'order_id' has the wire type 2, which does not fit its int64 type"),
        (b"\0\x22\3\x0a\1\xff", "'items.sku' is not valid UTF-8"),
        (b"\0\x22\2\x0a\1a", "'items.sku' is cut off"),
        (b"\0\x6a\3abc", "'codes' is cut off"),
        (b"\0" + b"\x83\1" * 5000, "limit of 100 levels"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_damaged_payload_is_refused_with_its_field(schemas, payload, expected):
    with pytest.raises(InvalidPayload) as refusal:
        schemas["order.proto"].validate(payload)
    assert expected in str(refusal.value)


def test_fields_with_unknown_numbers_are_skipped():
    assert proto(PROTO3 + "message A { bool a = 1; }").decode(b"\0\x12\1x") == {"a": False}


def test_many_empty_messages_with_many_fields_stop_at_the_limit():
    fields = "".join(f"bool f{number} = {number};" for number in range(2, 1000))
    schema = proto(f"{PROTO3}message A {{ repeated A a = 1; {fields} }}")
    with pytest.raises(InvalidPayload, match="more than the limit"):
        schema.validate(b"\0" + b"\x0a\0" * 1000)


@pytest.mark.long
def test_a_long_chain_of_messages_needs_no_recursion():
    schema = proto(
        PROTO3 + "".join(f"message M{n} {{ M{(n + 1) % 1100} a = 1; }}" for n in range(1100))
    )
    value = json.loads('{"a":' * 90 + "{}" + "}" * 90)
    assert schema.decode(schema.encode(value)) == value
