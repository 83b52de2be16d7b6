"""The rules of Service Bus match what Microsoft documents, and no input makes them fail."""

import json
import random
import sqlite3
from contextlib import closing

import pytest

from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.conditions import CORRELATION_FILTER, compile_binding_filter
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.sql_filters import compile_sql_filter
from streamlog.model.messaging.values import Scalar

MESSAGE = Envelope(
    properties={"type": "order", "sb_to": "shop", "priority": 4},
    headers={
        "Colour": "red", "n": Scalar("int32", 7), "a.b]": 1.5, "nothing": None, "p": True,
        "long": "x" * 3_000, "data": b"1", "huge": float("inf"), "items": [1],
    },
)  # fmt: skip
RESULTS = {
    True: [
        "1=1", "colour = 'red'", "USER.COLOUR != 'Red'", "sys.label = 'order'", "sys.[To] LIKE 's%'",
        "[a.b]]] = 1.5", 'user."a.b]" > 1', "EXISTS(nothing)", "nothing IS NULL", "exists(sys.To)",
        "n IN (1, 3 + 4)", "n / 2 = 3", "n / 2.0 = 3.5", "-n % 4 = -3", "010 = 10", "p = TRUE",
        "p('N') = 7", "colour + '!=' = 'red!='", "JMSPriority IS NULL",
    ],
    False: ["1=0", "EXISTS(absent)", "EXISTS(sys.SessionId)", "n = '7'", "n NOT IN (7)", "p = 1"],
    None: ["absent = 1", "absent IN (1)", "label = 'order'", "n % 0 = 0", "long + long = ''"],
}  # fmt: skip


def result_of(text, message=MESSAGE):
    return compile_sql_filter(text)(message) or (
        False if compile_sql_filter(f"NOT ({text})")(message) else None
    )


def test_filters_are_true_false_or_unknown():
    for expected, texts in RESULTS.items():
        assert [each for each in texts if result_of(each) is not expected] == []


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("sys.Lable = 'a'", "'Lable' is not supported; use CorrelationId"),
        ("order.id = 1", "the scopes are sys and user"),
        ("a == 1", "expected a name or a value, but found '='"),
        ("a = @limit", "parameters are not supported"),
        ("[a = 1", "expected the name of a property"),
        pytest.param("a IN ((" * 100, "nested", id="deep"),
        pytest.param("a" * 1_025, "the limit is 1,024", id="long"),
    ],
)
def test_mistakes_are_named(text, why):
    with pytest.raises(StreamlogError, match=f"invalid SQL filter.*{why}"):
        compile_sql_filter(text)


def test_a_correlation_filter_needs_every_value():
    def matches(**given):
        condition = compile_binding_filter(json.dumps({CORRELATION_FILTER: given}))
        return condition and condition(MESSAGE)

    assert matches(Label="order", To="shop", Properties={"colour": "red", "n": 7})
    assert not matches(Label="order", To="Shop")
    assert not matches(Label="order", Properties={"colour": "red", "n": "7"})
    for wrong in ("{}", "5", '{"To":1}', '{"Too":""}', '{"Properties":{"a":[]}}'):
        with pytest.raises(StreamlogError, match="invalid correlation filter"):
            compile_binding_filter(f'{{"{CORRELATION_FILTER}":{wrong}}}')


@pytest.mark.parametrize("seed", range(3))
def test_random_filters_agree_with_sqlite(seed):
    pick = random.Random(seed).choice

    def number(depth=2):
        if not pick(range(depth + 1)):
            return pick(["a", "[B]", "user.a", "c", "-3", "2", "0", "011"])
        return pick(["{} {} {}", "({} {} {})"]).format(
            number(depth - 1), pick("+-*/%"), number(depth - 1)
        )

    def test():
        forms = ["{} != {}", "{} = {}", "NOT {} <= {}", "{} IN ({}, {})", "{} NOT IN ({}, {})"]
        return pick(forms).format(number(), number(), number())

    with closing(sqlite3.connect(":memory:")) as oracle:
        for _ in range(200):
            text, a, b = (
                f"{test()} {pick(['AND', 'OR'])} {test()}",
                pick(range(-9, 9)),
                pick(range(9)),
            )
            query = f"SELECT {text} FROM (SELECT ? AS a, ? AS b, NULL AS c) AS user"
            (expected,) = oracle.execute(query, (a, b)).fetchone()
            assert result_of(text, Envelope(headers={"A": a, "b": b})) == expected, (text, a, b)


@pytest.mark.parametrize("seed", range(3))
def test_a_damaged_filter_is_refused_or_evaluates(seed):
    pick, texts = random.Random(seed).choice, [e for each in RESULTS.values() for e in each]
    pieces = [*"[]().,'\"%/+-!\0\ud800²", "", "sys.", "1e999", " data ", "%huge", "+items", *texts]
    for _ in range(3_000):
        at = pick(range(len(text := pick(texts)) + 1))
        try:
            matches = compile_sql_filter(
                text[:at] + pick(pieces) + text[at + pick((0, 1, 3, 99)) :]
            )
        except StreamlogError:
            continue
        assert matches(MESSAGE) in (True, False)
