"""The operators and limits of filter policies."""

import json

import pytest

from streamlog.gateways.sqs.errors import AwsError
from streamlog.gateways.sqs.filter_policy import attribute_values, compile_policy
from streamlog.gateways.sqs.messages import MessageAttribute


@pytest.mark.parametrize(
    ("condition", "passing", "failing"),
    [
        ("a", ["a", ["b", ["a"]]], ["A", {"a": "a"}, []]),
        (1, [1, 1.000001], [True, "1", 1.0001, 10**400]),
        (True, [True], [1, "true"]),
        (None, [None], [[], 0]),
        ({"exists": True}, ["", None, [0]], [[], {"a": 1}]),
        ({"exists": False}, [[]], [None]),
        ({"prefix": "1"}, ["12"], [12, "21"]),
        ({"suffix": "b"}, ["ab"], ["ba"]),
        ({"equals-ignore-case": "Ab"}, ["aB"], ["abc"]),
        ({"wildcard": "[a]?*.png"}, ["[a]?.png", "[a]?x.png"], ["ax.png", "[a]?.pngs"]),
        ({"cidr": "10.0.0.0/24"}, ["10.0.0.255"], ["10.0.1.0", "::1", "x"]),
        ({"numeric": [">", 0, "<=", 5]}, [0.1, 5], [0, 6, "3", True]),
        ({"anything-but": ["a", 1]}, ["b", "1", ["a", "b"]], ["a", 1.0, []]),
        ({"anything-but": {"suffix": ["a", "b"]}}, ["c"], ["ca", "cb"]),
    ],
)
def test_a_condition(condition, passing, failing):
    test = compile_policy(json.dumps({"k": [condition]}), on_body=True)
    assert [value for value in passing + failing if test({"k": value})] == passing


def test_nested_keys_and_alternatives():
    test = compile_policy(
        '{"a": {"b": [1], "$or": [{"c": [1]}, {"d": [{"exists": false}]}]}}', on_body=True
    )
    assert test({"a": [{"b": 2}, {"b": 1, "c": 1, "d": 1}]})
    assert test({"a": {"b": 1}})
    assert not any(map(test, [{"a": {"b": 1, "d": 1}}, {"a": 1}, None, "a"]))


def test_attributes_have_the_values_of_their_types():
    types = "String", "Number.int", "String.Array", "Binary"
    attributes = {each: MessageAttribute(each, b"1") for each in types}
    assert attribute_values(attributes) == {"String": "1", "Number.int": 1, "String.Array": 1}


@pytest.mark.parametrize(
    ("policy", "words"),
    [
        ({"k": "a"}, "must be an object or an array"),
        ({"k": [["a"]]}, "Match value must be"),
        ({"k": [{"exists": None}]}, "true or false"),
        ({"k": [{"other": "a"}]}, "Unrecognized match type other"),
        ({"k": [{"prefix": 1}]}, "must be a string"),
        ({"k": [{"cidr": "x"}]}, "not a CIDR block"),
        ({"k": [{"wildcard": "*a*b*c*"}]}, "at most 3 asterisks"),
        ({"k": [10**9 + 1]}, "A number must be"),
        ({"k": [{"numeric": ["<", "1"]}]}, "without quotes"),
        ({"k": [{"numeric": ["<", 2, ">", 1]}]}, "numeric must be like"),
        ({"k": [{"numeric": [">", 2, "<", 1]}]}, "Bottom must be"),
        ({"k": [*range(151)]}, "too complex"),
        ({"a": {"b": [*range(26)]}, "c": [1, 2, 3]}, "too complex"),
        ({key: [1] for key in "abcdef"}, "more than 5 keys"),
        (json.loads('{"a":' * 30 + "[1]" + "}" * 30), "20 deep"),
    ],
)
def test_a_policy_is_refused(policy, words):
    with pytest.raises(AwsError, match=words):
        compile_policy(json.dumps(policy), on_body=True)


def test_attributes_are_not_nested():
    with pytest.raises(AwsError, match="does not support nested"):
        compile_policy('{"a": {"b": [1]}}', on_body=False)
