"""JSON schemas are checked and linked without I/O, and payloads get the verdicts of `jsonschema`."""

import json
import socket
from datetime import date

import jsonschema
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from streamlog.schemas import InvalidPayload, InvalidSchema, parse
from tests.support.json_schemas import DRAFTS, VALUES, random_schema

LATEST = {"$schema": DRAFTS[-1]}


def schema(source, **references):
    return parse("JSON", json.dumps(source), references)


def accepts(parsed, value):
    try:
        parsed.validate(json.dumps(value).encode())
    except InvalidPayload:
        return False
    return True


def test_layout_does_not_count_and_only_normalizing_sorts_keys():
    parsed = parse("JSON", '{ "type": "string",\n  "title": "\\u00e9" }')
    assert parsed.canonical == '{"type":"string","title":"é"}'
    assert parsed.normalized == '{"title":"é","type":"string"}'


@pytest.mark.long
@settings(max_examples=100)
@given(st.randoms(use_true_random=True), st.sampled_from(DRAFTS))
def test_random_schemas_get_the_verdicts_of_the_jsonschema_package(random, draft):
    source = random_schema(lambda _, options: random.choice(options), draft)
    ours, theirs = schema(source), jsonschema.validators.validator_for(source)(source)
    for value in VALUES:
        assert accepts(ours, value) == theirs.is_valid(value), (source, value)


@pytest.mark.parametrize(
    ("source", "valid", "invalid"),
    [
        ({"multipleOf": 0.1}, 0.3, 0.35),
        ({"type": "integer"}, 1.0, True),
        ({"const": {"a": [1]}}, {"a": [1.0]}, {"a": [True]}),
        ({"uniqueItems": True}, [1, True, "1"], [{"a": 1, "b": 2}, {"b": 2, "a": 1.0}]),
        ({"format": "email", "maxLength": 1}, "😀", "ab"),
        (
            {"$schema": "http://json-schema.org/draft-04/schema#", "const": 0}
            | {"minimum": 1, "exclusiveMinimum": True},
            2,
            1,
        ),
        ({"$ref": "#/$defs/a~1b%20c", "$defs": {"a/b c": {"minimum": 1}}, "maximum": 1}, 2, 0),
        (
            LATEST | {"$ref": "#a", "$defs": {"x": {"$anchor": "a", "minimum": 1}}, "maximum": 1},
            1,
            2,
        ),
        (
            {"$id": "urn:a", "items": {"$ref": "#/x/0"}, "x": [{"$ref": "urn:b#c"}]}
            | {"definitions": {"b": {"$id": "urn:b", "not": {"$id": "#c", "type": "null"}}}},
            [None],
            [1],
        ),
        (LATEST | {"contains": {"const": 1}, "unevaluatedItems": False}, [1, 1], [1, 2]),
        ({"pattern": r"^\u00e9[\u0041-\u005A\s]\ud83d\ude00$"}, "é\xa0😀", "éa😀"),
        ({"pattern": r"^(?!\s*$).+"}, " a", "  "),
        ({"pattern": r"^(?=.*\d)(?=.*[()|])(a|.){3}$"}, "a1(", "a1b"),
        ({"pattern": "^(a+)+$"}, "aaa", "a" * 5000 + "!"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_fine_points_of_the_specification(source, valid, invalid):
    assert accepts(schema(source), valid)
    assert not accepts(schema(source), invalid)


def test_a_reference_is_found_by_its_name_or_its_id():
    money = schema({"$id": "urn:money", "definitions": {"cents": {"type": "integer"}}})
    item = schema({"properties": {"price": {"$ref": "m#/definitions/cents"}}}, m=money)
    for source in (
        {"$ref": "item.json"},
        {"$id": "https://example.com/a/order.json", "items": {}, "allOf": [{"$ref": "item.json"}]},
        {"properties": {"price": {"$ref": "urn:money#/definitions/cents"}}},
    ):
        order = schema(source, **{"item.json": item, "other": money})
        assert accepts(order, {"price": 1})
        assert not accepts(order, {"price": ""})


def test_nothing_is_read_from_a_file_or_a_server(tmp_path):
    (tmp_path / "other.json").write_text("{}")
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"http://127.0.0.1:{server.getsockname()[1]}/other.json"
        for uri in (url, (tmp_path / "other.json").as_uri()):
            with pytest.raises(InvalidSchema, match="no reference named"):
                schema({"$ref": uri})
            assert accepts(schema({"$schema": uri, "$id": uri}), 1)
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        (1, "at #: 1 is not a schema"),
        ({"properties": {"a": {"type": "text"}}}, "at #/properties/a/type: 'text' is not allowed"),
        ({"items": {"items": {"minimum": "1"}}}, "at #/items/items/minimum"),
        ({"definitions": {"unused": {"required": True}}}, "at #/definitions/unused/required"),
        ({"$ref": "#/x", "x": {"enum": 1}}, "at #/x/enum"),
        ({"$ref": "#/title", "title": "a"}, "'a' is not a schema"),
        ({"$ref": "#/missing"}, "the target of '#/missing' does not exist"),
        ({"$ref": "#missing"}, "the target of '#missing' does not exist"),
        ({"$ref": "#"}, "references form a cycle"),
        ({"anyOf": [{"not": {"$ref": "#"}}]}, "references form a cycle"),
        (LATEST | {"$dynamicRef": "#a"}, "$dynamicRef is not supported"),
        ({"pattern": "("}, "the pattern '(' is not supported (missing )"),
        ({"pattern": r"(a)\1"}, "without backreferences or lookaround"),
        ({"pattern": "^(?!a)b|c"}, "without backreferences or lookaround"),
        ({"pattern": r"\pL{1000}"}, "limit of 524,288 bytes"),
        ({"pattern": "^" + "(?=a)" * 17}, "limit of 16 lookaheads"),
        ({"pattern": "a" * 4001}, "limit of 4,000 characters"),
        ({"allOf": [{"pattern": str(n)} for n in range(251)]}, "limit of 250 patterns"),
        ({"allOf": [{}] * 20_001}, "limit of 20,000 subschemas"),
        ({"$id": "a" * 2001}, "limit of 2,000 characters"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_an_invalid_schema_is_refused_with_the_place(source, expected):
    with pytest.raises(InvalidSchema) as refusal:
        schema(source)
    assert expected in str(refusal.value)


ORDER = {
    "type": "object",
    "required": ["id"],
    "additionalProperties": False,
    "properties": {
        "id": {"type": ["number", "null"], "exclusiveMinimum": 0},
        "state": {"enum": ["new", None]},
        "lines": {"items": {"oneOf": [{"type": "null"}, {"$ref": "#"}]}, "maxItems": 2},
    },
}


@pytest.mark.parametrize(
    ("payload", "expected"),
    [
        (b"{}", "The field 'id' is required, but it is missing."),
        (b'{"id":[]}', "'id' must have the type null or number, but it is an array"),
        (b'{"id":0}', "'id' must be greater than 0, but it is 0"),
        (b'{"id":1,"typo":1}', "'typo' is not allowed"),
        (b'{"id":1,"state":"old"}', "'state' must be one of ['new', null], but it is 'old'"),
        (b'{"id":1,"lines":[null,{}]}', "'lines[1].id' is required"),
        (b'{"id":1,"lines":[1,2,3]}', "'lines' must have at most 2 items, but it has 3"),
        (b'{"id":1', "The value is not JSON (line 1, column 8"),
        (b'{"id":NaN}', "not a finite number"),
        (b'{"id":1e999}', "not a finite number"),
        (b"9" * 5000, "limit of 400 digits"),
        (b'"\xff"', "not valid UTF-8"),
        (b"[" * 101 + b"]" * 101, "limit of 100 levels"),
        (b"[" * 100_000, "limit of 100 levels"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_wrong_payload_is_refused_with_its_field(payload, expected):
    with pytest.raises(InvalidPayload) as refusal:
        schema(ORDER).validate(payload)
    assert expected in str(refusal.value)


def test_encoding_validates_and_writes_pythons_types_as_text():
    assert (
        schema(True).encode({"é": [date(2030, 1, 31), b"\xff"]})
        == '{"é":["2030-01-31","/w=="]}'.encode()
    )
    with pytest.raises(InvalidPayload, match="'id' is required"):
        schema(ORDER).encode({})
    for value in (float("nan"), object(), "\ud800"):
        with pytest.raises(InvalidPayload, match="cannot be written as JSON"):
            schema(True).encode(value)


@pytest.mark.parametrize("keyword", ["allOf", "anyOf"])
def test_references_that_double_at_each_level_stop_at_the_limit(keyword):
    levels = [{keyword: [{"$ref": f"#/levels/{n + 1}"}] * 2} for n in range(60)]
    with pytest.raises(InvalidPayload, match=r"more than the limit of [\d,]+ steps"):
        schema({"$ref": "#/levels/0", "levels": [*levels, {}]}).validate(b"1")


def test_a_short_payload_may_be_tried_against_many_alternatives():
    assert accepts(schema({"oneOf": [{"const": n} for n in range(500)]}), 499)
