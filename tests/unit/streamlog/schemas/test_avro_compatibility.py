"""Avro's verdicts follow the specification, and equal those of Apache Avro's own checker."""

import json

import avro.schema
import pytest
from avro.compatibility import ReaderWriterCompatibilityChecker, SchemaCompatibilityType
from hypothesis import event, given, settings
from hypothesis import strategies as st

from streamlog.schemas import Compatibility, SchemaType, incompatibilities, parse

PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]


def record(*fields, name="R", **more):
    return {"type": "record", "name": name, "fields": list(fields), **more}


def field(name, kind, **more):
    return {"name": name, "type": kind, **more}


def enum(symbols, name="E", **more):
    return {"type": "enum", "name": name, "symbols": list(symbols), **more}


def fixed(size, name="F", **more):
    return {"type": "fixed", "name": name, "size": size, **more}


def array(items):
    return {"type": "array", "items": items}


def mapping(values):
    return {"type": "map", "values": values}


def chain(kind):
    return record(field("value", kind), field("next", ["null", "R"]))


def problems(level, new, old):
    new, old = (parse(SchemaType.AVRO, json.dumps(source)) for source in (new, old))
    return incompatibilities(level, new, [old], ["version 1"])


def reads(reader, writer):
    backward = not problems(Compatibility.BACKWARD, reader, writer)
    assert backward == (not problems(Compatibility.FORWARD, writer, reader))
    return backward


def apache_reads(reader, writer):
    reader, writer = (avro.schema.parse(json.dumps(source)) for source in (reader, writer))
    result = ReaderWriterCompatibilityChecker().get_compatibility(reader, writer)
    return result.compatibility is SchemaCompatibilityType.compatible


A, B = field("a", "int"), field("b", "string")
CASES = {
    # name: (writer, reader, whether the reader can read the writer, and the reverse)
    "add a field": (record(A), record(A, B), False, True),
    "add a field with a default": (record(A), record(A, B | {"default": ""}), True, True),
    "add a nullable field": (record(A), record(A, field("b", ["null", "int"])), False, True),
    "reorder fields": (record(A, B), record(B, A), True, True),
    "rename a field": (record(A), record(field("c", "int")), False, False),
    "rename with an alias": (record(A), record(field("c", "int", aliases=["a"])), True, False),
    "an alias of another type": (record(A), record(B | {"aliases": ["a"]}), False, False),
    "a default does not excuse a type": (
        record(A),
        record(field("a", "string", default="")),
        False,
        False,
    ),
    "widen a field": (record(A), record(field("a", "long")), True, False),
    "rename a record": (record(A), record(A, name="S"), False, False),
    "rename a record with an alias": (record(A), record(A, name="S", aliases=["R"]), True, False),
    "change the namespace": (record(A, namespace="x"), record(A, namespace="y"), True, True),
    "change the documentation": (record(A), record(A, doc="text"), True, True),
    "add a symbol": (enum("AB"), enum("ABC"), True, False),
    "add a symbol to an enum with a default": (enum("AB", default="A"), enum("ABC"), True, True),
    "reorder symbols": (enum("AB"), enum("BA"), True, True),
    "rename an enum": (enum("AB"), enum("AB", name="G"), False, False),
    "an enum's default is not the field's": (
        record(A),
        record(A, field("e", enum("AB", default="A"))),
        False,
        True,
    ),
    "enum to string": (enum("AB"), "string", False, False),
    "resize a fixed": (fixed(4), fixed(8), False, False),
    "rename a fixed": (fixed(4), fixed(4, name="G"), False, False),
    "fixed to bytes": (fixed(4), "bytes", False, False),
    "widen items": (array("int"), array("long"), True, False),
    "widen values": (mapping("float"), mapping("double"), True, False),
    "array to map": (array("int"), mapping("int"), False, False),
    "make nullable": ("int", ["null", "int"], True, False),
    "a union of one": ("int", ["int"], True, True),
    "add a branch": (["null", "int"], ["null", "int", "string"], True, False),
    "reorder branches": (["null", "int"], ["int", "null"], True, True),
    "promote every branch": (["int", "float"], "double", True, False),
    "an empty union": ([], "int", True, False),
    "the second record of a name matches": (
        record(B),
        [record(A, namespace="x"), record(B, namespace="y")],
        True,
        False,
    ),
    "widen a recursive record": (chain("int"), chain("long"), True, False),
    "add a logical type": ("int", {"type": "int", "logicalType": "date"}, True, True),
}


@pytest.mark.parametrize("name", CASES)
def test_a_change_gets_the_verdict_of_the_specification_and_of_apache(name):
    old, new, backward, forward = CASES[name]
    assert (reads(new, old), reads(old, new)) == (backward, forward)
    assert (apache_reads(new, old), apache_reads(old, new)) == (backward, forward)


def test_every_pair_of_primitives_gets_apaches_verdict():
    for reader in PRIMITIVES:
        for writer in PRIMITIVES:
            assert reads(reader, writer) == apache_reads(reader, writer), (reader, writer)


def test_a_short_alias_is_in_the_namespace_of_its_type():
    """The specification says so. Apache's Java checker agrees, and its Python checker does not."""
    assert reads(record(A, name="x.S", aliases=["R"]), record(A, name="x.R"))
    assert not reads(record(A, name="y.S", aliases=["R"]), record(A, name="x.R"))


def random_schema(choose, path="n", enclosing=(), depth=0, union=True):
    """Build a schema from choices. The path makes each full name unique."""
    kinds = ["primitive", "enum", "fixed", "recursive"] if depth else []
    kinds += ["record", "record", "array", "map"] + ["union"] * union if depth < 3 else []
    kind = choose(path + "kind", kinds)
    name = f"{path}.{choose(path + 'name', 'AAAB')}"
    more = {"aliases": [f"{path}.{alias}" for alias in choose(path + "aliases", ["", "A", "B"])]}

    def child(step, names=enclosing, union=True):
        return random_schema(choose, path + step, names, depth + 1, union)

    if kind == "record":
        fields = []
        for letter in choose(path + "fields", ["a", "ab", "ba", "abc", "b", ""]):
            item = field(letter, child(letter, (*enclosing, name)))
            item["aliases"] = list(choose(path + letter + "also", ["", "", "a", "c"]))
            if choose(path + letter + "default", [False, True]):
                others = item["type"] if isinstance(item["type"], list) else [item["type"]]
                item |= {"type": ["null", *(t for t in others if t != "null")], "default": None}
            fields.append(item)
        return record(*fields, name=name, **more)
    if kind == "union":
        branches = [child(step, union=False) for step in choose(path + "size", ["x", "xy", "xyz"])]
        by_label = {b if isinstance(b, str) else b.get("name", b["type"]): b for b in branches}
        return list(by_label.values())
    if kind == "enum":
        more |= choose(path + "fallback", [{}, {"default": "A"}])
        return enum(choose(path + "symbols", ["A", "AB", "CA", "ABC"]), name, **more)
    if kind == "fixed":
        return fixed(choose(path + "bytes", [1, 2]), name, **more)
    if kind in ("array", "map"):
        return (array if kind == "array" else mapping)(child("i"))
    if kind == "recursive" and enclosing:
        return choose(path + "target", enclosing)
    return choose(path + "primitive", PRIMITIVES)


@pytest.mark.long
@settings(max_examples=200)
@given(st.randoms(use_true_random=True))
def test_random_changes_get_apaches_verdict(random):
    """The second schema repeats most choices of the first, so that both verdicts are common."""
    made = {}

    def choose(key, options):
        if key not in made or made[key] not in options or random.random() < 0.1:
            made[key] = random.choice(options)
        return made[key]

    old, new = random_schema(choose), random_schema(choose)
    event(f"compatible: {reads(new, old)}")
    assert reads(new, old) == apache_reads(new, old)
    assert reads(old, new) == apache_reads(old, new)


@pytest.mark.parametrize(
    ("level", "old", "new", "expected"),
    [
        (
            "BACKWARD",
            record(A),
            record(A, B),
            "The field 'R.b' is not in version 1, and it has no default. Give it a default.",
        ),
        ("FORWARD", record(A, B), record(A), "'R.b' was removed, but version 1 has no default"),
        ("BACKWARD", record(A), record(field("a", "string")), "int in version 1, but now string"),
        ("FORWARD", record(A), record(field("a", "long")), "version 1 cannot read long. Keep"),
        ("BACKWARD", record(A), record(A, name="S"), "from a class, you can instead add 'R'"),
        ("BACKWARD", enum("ABC"), enum("A"), "has lost symbols that version 1 has: B, C"),
        ("FORWARD", enum("A"), enum("AB"), "new symbols that version 1 cannot read: B"),
        ("FULL", fixed(1), fixed(2), "has 1 bytes in version 1, but now 2"),
        ("BACKWARD", ["null", record(A)], ["null", record(A, B)], "'R.b' is not in version 1"),
    ],
)
def test_a_problem_names_the_field_and_the_remedy(level, old, new, expected):
    (problem,) = problems(Compatibility(level), new, old)
    assert expected in problem


def test_types_that_double_at_each_level_are_compared_once():
    def doubling(leaf):
        source = record(field("x", leaf), name="T0")
        for level in range(1, 30):
            source = record(field("a", source), field("b", f"T{level - 1}"), name=f"T{level}")
        return source

    assert reads(doubling("long"), doubling("int"))
    (problem,) = problems(Compatibility.BACKWARD, doubling("int"), doubling("long"))
    assert "'T0.x'" in problem


def test_a_long_chain_of_names_stops_at_the_depth_limit():
    def links(leaf):
        types = [record(field("x", f"T{n - 1}" if n else leaf), name=f"T{n}") for n in range(300)]
        return record(
            field("definitions" + leaf, ["null", *types], default=None), field("a", "T299")
        )

    (problem,) = problems(Compatibility.BACKWARD, links("long"), links("int"))
    assert "deeper than the limit of 100 levels" in problem


def test_large_unions_stop_at_the_limit_of_steps():
    old = [fixed(1, name=f"F{n}") for n in range(1000)]
    (problem,) = problems(Compatibility.BACKWARD, [*old, "null"], old)
    assert "limit of 500,000 steps" in problem
