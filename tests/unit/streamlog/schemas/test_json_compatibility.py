"""A JSON schema can read another if it accepts all its values, under Confluent's assumptions."""

import json

import jsonschema
import pytest
from hypothesis import event, given, settings
from hypothesis import strategies as st

from streamlog.schemas import Compatibility, incompatibilities, parse
from tests.support.json_schemas import DRAFTS, VALUES, random_schema


def problems(level, old, new):
    old, new = (parse("JSON", json.dumps(source)) for source in (old, new))
    return incompatibilities(Compatibility(level), new, [old], ["v1"])


def verdicts(old, new):
    return not problems("BACKWARD", old, new), not problems("FORWARD", old, new)


def opened(**properties):
    return {"type": "object", "properties": properties}


def closed(**properties):
    return opened(**properties) | {"additionalProperties": False}


def latest(**keywords):
    return {"$schema": DRAFTS[-1], **keywords}


def tree(leaf):
    return closed(value=leaf, children={"type": "array", "items": {"$ref": "#"}})


BOTH, BACKWARD, FORWARD, NEITHER = (True, True), (True, False), (False, True), (False, False)
INTEGER, NUMBER, STRING, NULL, ARRAY = (
    {"type": name} for name in ("integer", "number", "string", "null", "array")
)
STRINGS = {"additionalProperties": STRING}
CASES = {
    "change annotations": (STRING, STRING | {"title": "a", "default": "", "format": "uri"}, BOTH),
    "integer to number": (INTEGER, NUMBER, BACKWARD),
    "integer to string": (INTEGER, STRING, NEITHER),
    "add a type": (STRING, {"type": ["string", "null"]}, BACKWARD),
    "remove the type": (STRING, {}, BACKWARD),
    "state the implied type": ({"properties": {"a": STRING}}, opened(a=STRING), BOTH),
    "imply another type": ({"minLength": 1}, {"minItems": 1}, NEITHER),
    "raise maxLength": (STRING | {"maxLength": 1}, STRING | {"maxLength": 2}, BACKWARD),
    "add minLength": (STRING, STRING | {"minLength": 1}, FORWARD),
    "add minLength 0": (STRING, STRING | {"minLength": 0}, BOTH),
    "add a pattern": (STRING, STRING | {"pattern": "a"}, FORWARD),
    "change a pattern": (STRING | {"pattern": "a"}, STRING | {"pattern": "b"}, NEITHER),
    "lower the minimum": (NUMBER | {"minimum": 1}, NUMBER | {"minimum": 0}, BACKWARD),
    "exclude the maximum": (NUMBER | {"maximum": 1}, NUMBER | {"exclusiveMaximum": 1}, FORWARD),
    "divide multipleOf": (NUMBER | {"multipleOf": 0.3}, NUMBER | {"multipleOf": 0.1}, BACKWARD),
    "extend an enum": ({"enum": [1, 2]}, {"enum": [2, 1, 3]}, BACKWARD),
    "const to enum": ({"const": 1}, {"enum": [1.0]}, BOTH),
    "enum to its type": ({"enum": ["a"]}, STRING, BACKWARD),
    "open: add a property": (opened(a=STRING), opened(a=STRING, b=STRING), FORWARD),
    "open: add a property that allows anything": (opened(), opened(b={"title": "b"}), BOTH),
    "closed: add a property": (closed(a=STRING), closed(a=STRING, b=STRING), BACKWARD),
    "closed: add a required property": (closed(), closed(b=STRING) | {"required": ["b"]}, NEITHER),
    "closed: add a required property with a default": (
        closed(),
        closed(b=STRING | {"default": ""}) | {"required": ["b"]},
        BACKWARD,
    ),
    "closed: forbid a property by name": (closed(), closed(b=False), BOTH),
    "partly open: add a property that fits": (opened() | STRINGS, opened(b=STRING) | STRINGS, BOTH),
    "partly open: add another property": (opened() | STRINGS, opened(b=NULL) | STRINGS, NEITHER),
    "partly open: replace a property by a pattern": (
        closed(xa=INTEGER),
        closed() | {"patternProperties": {"^x": NUMBER}},
        BACKWARD,
    ),
    "close the content model": (opened(a=STRING), closed(a=STRING), FORWARD),
    "require a property": (opened(a=STRING), opened(a=STRING) | {"required": ["a"]}, FORWARD),
    "require a property that has a default": (
        opened(a=STRING),
        opened(a=STRING | {"default": ""}) | {"required": ["a"]},
        BOTH,
    ),
    "widen a property": (opened(a=INTEGER), opened(a=NUMBER), BACKWARD),
    "add maxProperties": (opened(), opened() | {"maxProperties": 3}, FORWARD),
    "limit names": (opened(), opened() | {"propertyNames": {"maxLength": 3}}, FORWARD),
    "add a dependency": (opened(), opened() | {"dependencies": {"a": ["b"]}}, FORWARD),
    "widen a dependency": (
        {"dependencies": {"a": opened(b=INTEGER)}},
        latest(dependentSchemas={"a": opened(b=NUMBER)}),
        BACKWARD,
    ),
    "widen items": (ARRAY | {"items": INTEGER}, ARRAY | {"items": NUMBER}, BACKWARD),
    "add uniqueItems": (ARRAY, ARRAY | {"uniqueItems": True}, FORWARD),
    "open: extend a tuple": ({"items": [STRING]}, {"items": [STRING, NULL]}, FORWARD),
    "closed: extend a tuple": (
        {"items": [STRING], "additionalItems": False},
        latest(prefixItems=[STRING, NULL], items=False),
        BACKWARD,
    ),
    "widen contains": ({"contains": INTEGER}, {"contains": NUMBER}, BACKWARD),
    "add maxContains": (latest(contains=NULL), latest(contains=NULL, maxContains=1), FORWARD),
    "wrap in oneOf": (STRING, {"oneOf": [NULL, STRING]}, BACKWARD),
    "respell a union": ({"type": ["null", "string"]}, {"anyOf": [STRING, NULL]}, BOTH),
    "add an alternative": (
        {"oneOf": [closed(a=NULL), closed(b=NULL)]},
        {"oneOf": [closed(c=NULL), closed(b=NULL), closed(a=NULL)]},
        BACKWARD,
    ),
    "extend allOf": ({"allOf": [STRING]}, {"allOf": [STRING, {"maxLength": 1}]}, FORWARD),
    "narrow not": ({"not": NUMBER}, {"not": INTEGER}, BACKWARD),
    "add a condition": (NUMBER, NUMBER | {"if": INTEGER, "then": {"minimum": 0}}, FORWARD),
    "widen a condition": (
        {"if": INTEGER, "then": {"minimum": 1}},
        {"if": INTEGER, "then": {"minimum": 0}},
        BACKWARD,
    ),
    "unevaluated: add a property": (
        latest(allOf=[opened(a=NULL)], unevaluatedProperties=False),
        latest(allOf=[opened(a=NULL), opened(b=NULL)], unevaluatedProperties=False),
        BACKWARD,
    ),
    "unevaluated: extend a tuple": (
        latest(prefixItems=[NULL], unevaluatedItems=False),
        latest(prefixItems=[NULL, NULL], unevaluatedItems=False),
        BACKWARD,
    ),
    "move into a definition": (opened(a=NULL), opened(a={"$ref": "#/x"}) | {"x": NULL}, BOTH),
    "widen a recursive schema": (tree(INTEGER), tree(NUMBER), BACKWARD),
}


@pytest.mark.parametrize("name", CASES)
def test_a_change_gets_its_verdict(name):
    old, new, expected = CASES[name]
    assert verdicts(old, new) == expected
    assert verdicts(new, old) == expected[::-1]


@pytest.mark.long
@settings(max_examples=100)
@given(st.randoms(use_true_random=True), st.sampled_from(DRAFTS))
def test_a_compatible_reader_accepts_the_writers_values(random, draft):
    """The `jsonschema` package judges the values. The second schema differs in a few choices."""
    made = {}

    def choose(key, options):
        if key not in made or random.random() < 0.05:
            made[key] = random.choice(options)
        return made[key]

    old, new = (random_schema(choose, draft, exact=True) for _ in range(2))
    assert verdicts(old, old | {"title": "The same."}) == BOTH
    for compatible, sources in zip(verdicts(old, new), ((new, old), (old, new)), strict=True):
        event(f"compatible: {compatible}")
        if compatible and old != new:
            reader, writer = (jsonschema.validators.validator_for(s)(s) for s in sources)
            assert [v for v in VALUES if writer.is_valid(v) and not reader.is_valid(v)] == []


def test_a_pair_that_passed_under_a_false_assumption_is_compared_again():
    """`b` fits only if `a` does. That `a` does not fit shows later, inside an alternative."""

    def version(leaf, *alternatives):
        a = opened(b={"$ref": "#/b"}, leaf=leaf)
        first = {"anyOf": [opened(a={"$ref": "#/a"}), *alternatives]}
        return opened(first=first, second={"$ref": "#/b"}) | {
            "a": a,
            "b": opened(a={"$ref": "#/a"}),
        }

    assert problems("BACKWARD", version(NUMBER), version(INTEGER, opened()))


def test_a_change_in_a_reference_counts():
    old, new = (
        parse("JSON", '{"$ref":"a"}', {"a": parse("JSON", json.dumps(leaf))})
        for leaf in (NUMBER, INTEGER)
    )
    assert incompatibilities(Compatibility.BACKWARD, new, [old])
    assert not incompatibilities(Compatibility.FORWARD, new, [old])


@pytest.mark.parametrize(
    ("level", "old", "new", "expected"),
    [
        (
            "BACKWARD",
            opened(a=opened(b=STRING)),
            opened(a=opened(b=NULL)),
            "The field 'a.b' may be a string in v1, but not in the new schema. Keep allowing that.",
        ),
        ("FORWARD", {"const": 1}, {"enum": [1, 2]}, "may be 2 in the new schema, but not in v1"),
        (
            "BACKWARD",
            opened(),
            opened(a=NULL),
            "'a' is declared only in the new schema, and the open",
        ),
        ("BACKWARD", closed(a=NULL), closed(), "'a' is allowed in v1, but the content model"),
        ("BACKWARD", opened(), closed(), "'*' is allowed in v1"),
        ("BACKWARD", opened(), {"required": ["a"]}, "'a' is required in the new schema, but not"),
        ("BACKWARD", STRING, {"maxLength": 1}, "v1 does not ensure: maxLength 1. Remove or loosen"),
        ("BACKWARD", closed(a=NULL), {"oneOf": [NULL, closed()]}, "'a' is allowed in v1"),
    ],
)
def test_a_problem_names_the_field_and_the_remedy(level, old, new, expected):
    (problem,) = problems(level, old, new)
    assert expected in problem


def test_hundreds_of_alternatives_are_within_the_limit():
    events = [closed(kind={"const": n}, a=STRING, b=NUMBER) for n in range(300)]
    assert not problems("BACKWARD", {"oneOf": events[:-1]}, {"oneOf": events})


@pytest.mark.parametrize(
    "link", [lambda ref: opened(a=ref), lambda ref: {"anyOf": [ref]}, lambda ref: {"not": ref}]
)
def test_a_long_chain_of_references_stops_at_the_depth_limit(link):
    links = [link({"$ref": f"#/links/{n + 1}"}) for n in range(400)]
    old, new = (
        {"$ref": "#/links/0", "links": [*links, leaf]} for leaf in (STRING, {"maxLength": 1})
    )
    (problem,) = problems("BACKWARD", old, new)
    assert "limit of 100 levels" in problem


def test_alternatives_that_multiply_stop_at_the_limit_of_steps():
    old = {"allOf": [{"anyOf": [{"minLength": 1}, {"minLength": 2}]}] * 40}
    (problem,) = problems("BACKWARD", old, {"minLength": 1})
    assert "limit of 500,000 steps" in problem
