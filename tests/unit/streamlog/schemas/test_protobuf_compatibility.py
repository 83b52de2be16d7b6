"""Protobuf's verdicts follow its language guide, with the additions of Confluent's registry."""

from itertools import product

import pytest

from streamlog.schemas import Compatibility, incompatibilities, parse


def proto(body, syntax="proto3", **references):
    imports = "".join(f'import "{name}";' for name in references)
    return parse("PROTOBUF", f'syntax = "{syntax}"; {imports} {body}', references)


def verdicts(old, new):
    levels = (Compatibility.BACKWARD, Compatibility.FORWARD)
    return tuple(not incompatibilities(level, new, [old]) for level in levels)


def in_message(fields, syntax="proto3"):
    others = "message B {} message C {} enum E { Z = 0; }"
    return proto(f"message A {{ {fields} }} {others}", syntax)


BOTH, BACKWARD, FORWARD, NEITHER = (True, True), (True, False), (False, True), (False, False)
X, Y = "int32 x = 1;", "string y = 2;"
FIELDS = {
    "add a field": (X, X + Y, BOTH),
    "rename a field": (X, "int32 z = 1;", BOTH),
    "move a field to a new number": (X, "int32 x = 3;", BOTH),
    "reuse a number": (X, "string z = 1;", NEITHER),
    "make a field optional": (X, "optional " + X, BOTH),
    "repeat a string": (Y, "repeated " + Y, BOTH),
    "repeat a message": ("B b = 1;", "repeated B b = 1;", BOTH),
    "repeat a number": (X, "repeated " + X, NEITHER),
    "unpack a number": ("repeated " + X, "repeated int32 x = 1 [packed = false];", BOTH),
    "use a message of another name": ("B b = 1;", "C b = 1;", NEITHER),
    "turn a message into bytes": ("B b = 1;", "bytes b = 1;", NEITHER),
    "rename a map": ("map<int32, B> m = 1;", "map<int64, B> n = 1;", BOTH),
    "change a map's keys": ("map<int32, B> m = 1;", "map<string, B> m = 1;", NEITHER),
    "change a map's values": ("map<int32, B> m = 1;", "map<int32, C> m = 1;", NEITHER),
    "add a map": (X, X + "map<int32, B> m = 2;", BOTH),
    "turn a map into a list": ("map<int32, B> m = 1;", "repeated B m = 1;", NEITHER),
    "add a oneof": (X, f"{X} oneof o {{ {Y} }}", BOTH),
    "rename a oneof": (f"oneof o {{ {X} {Y} }}", f"oneof p {{ {X} {Y} }}", BOTH),
    "add an alternative": (f"oneof o {{ {X} }}", f"oneof o {{ {X} {Y} }}", BACKWARD),
    "replace the only alternative": (f"oneof o {{ {X} }}", f"oneof o {{ {Y} }}", NEITHER),
    "move one field into a new oneof": (X + Y, f"{X} oneof o {{ {Y} }}", BOTH),
    "move two fields into a oneof": (X + Y, f"oneof o {{ {X} {Y} }}", FORWARD),
    "move a field into an old oneof": (f"{X} oneof o {{ {Y} }}", f"oneof o {{ {X} {Y} }}", FORWARD),
    "merge oneofs": (f"oneof o {{ {X} }} oneof p {{ {Y} }}", f"oneof o {{ {X} {Y} }}", FORWARD),
    "add a nested message": (X, X + "message N {}", BACKWARD),
    "change a nested message": (f"message N {{ {X} }}", "message N { bytes x = 1; }", NEITHER),
    "add a nested enum": (X, X + "enum F { Y = 0; }", BOTH),
    "add an enum value": ("F f = 1; enum F { P = 0; }", "F f = 1; enum F { P = 0; Q = 1; }", BOTH),
    "add a field to a recursive message": ("A a = 3;", "A a = 3;" + X, BOTH),
}


@pytest.mark.parametrize("name", FIELDS)
def test_a_change_of_fields(name):
    old, new, expected = FIELDS[name]
    assert verdicts(in_message(old), in_message(new)) == expected
    assert verdicts(in_message(new), in_message(old)) == expected[::-1]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [("", "required " + X, NEITHER), ("required " + X, "optional " + X, BACKWARD)],
)
def test_a_change_of_required_fields(old, new, expected):
    assert verdicts(in_message(old, "proto2"), in_message(new, "proto2")) == expected


def test_scalars_are_interchangeable_only_within_the_guides_groups():
    groups = "int32 int64 uint32 uint64 bool E, sint32 sint64, fixed32 sfixed32, fixed64 sfixed64"
    groups += ", string bytes, float, double"
    schemas = [
        (group, in_message(f"{name} x = 1;"))
        for group in groups.split(",")
        for name in group.split()
    ]
    for (old_group, old), (new_group, new) in product(schemas, repeat=2):
        assert verdicts(old, new) == (BOTH if old_group == new_group else NEITHER)


@pytest.mark.parametrize(
    ("new", "expected"),
    [
        ("package p; message B {} message A {}", BOTH),
        ("package p; message A {} message B {} message C {}", BACKWARD),
        ("package p; message A {}", FORWARD),
        ("package q; message A {} message B {}", NEITHER),
        ("package p; message A {} message B {} service S { rpc R (A) returns (B); }", BOTH),
    ],
)
def test_a_change_of_the_file(new, expected):
    assert verdicts(proto("package p; message A {} message B {}"), proto(new)) == expected


def test_a_change_in_a_reference_counts():
    def using(fields):
        return proto("message A { B b = 1; }", b=proto(f"message B {{ {fields} }}"))

    assert verdicts(using(X), using(X + Y)) == BOTH
    (problem,) = incompatibilities(Compatibility.FULL, using("bytes x = 1;"), [using(X)], ["v1"])
    assert problem == (
        "The field 'B.x' (number 1) has the type int32 in v1, but now bytes. "
        "Keep the field as it was, and add a field with a new number."
    )


@pytest.mark.parametrize(
    ("level", "old", "new", "expected"),
    [
        ("BACKWARD", "message N {}", "", "The message 'A.N' of v1 was removed"),
        ("FORWARD", "", "message N {}", "The message 'A.N' is not in v1"),
        ("BACKWARD", f"oneof o {{ {X} {Y} }}", f"oneof o {{ {X} }}", "'A.y' (number 2) of v1 was"),
        ("FORWARD", f"oneof o {{ {X} }}", f"oneof o {{ {X} {Y} }}", "was added to the oneof 'o'"),
        ("BACKWARD", X + Y, f"oneof o {{ {X} {Y} }}", "share the oneof 'o' only in the new schema"),
        (
            "FULL",
            "map<bool, B> m = 1;",
            "repeated E m = 1;",
            "map<bool, B> in v1, but now repeated E",
        ),
    ],
)
def test_a_problem_names_the_field(level, old, new, expected):
    (problem,) = incompatibilities(Compatibility(level), in_message(new), [in_message(old)], ["v1"])
    assert expected in problem
