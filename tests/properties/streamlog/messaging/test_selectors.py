"""Selectors agree with SQLite where JMS agrees with SQL, and no text makes them fail otherwise."""

import sqlite3
from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.selectors import compile_selector
from streamlog.model.messaging.values import Scalar


def filled(templates, *parts):
    return st.builds(str.format, st.sampled_from(templates), *parts)


numbers = st.recursive(
    st.sampled_from(["n", "0", "2", "1.5", "1e1"]),
    lambda inner: filled(["{} + {}", "{} - {}", "{} * {}", "({})", "- {}"], inner, inner),
    max_leaves=4,
)
conditions = st.recursive(
    filled(["{} < {}", "{} = {}", "{} <> {}", "n NOT BETWEEN {} AND {}"], numbers, numbers)
    | filled(
        ["s LIKE '{}'", "s NOT LIKE '{}%' ESCAPE 'b'", "s IN ('a', '{}')", "s IS NOT NULL"],
        st.text("ab%_.", max_size=5),
    ),
    lambda inner: filled(["{} AND {}", "{} or {}", "NOT {}", "NOT ({})"], inner, inner),
    max_leaves=5,
)
MESSAGE = Envelope(
    properties={"type": "t"}, headers={"i": Scalar("int8", 8), "a-b": "it's", "yes": True}
)


@given(conditions, st.none() | st.integers(-2, 3), st.none() | st.text("ab%.", max_size=4))
def test_a_selector_means_what_it_means_in_sql(text, n, s):
    with closing(sqlite3.connect(":memory:")) as database:
        query = f"SELECT 1 FROM (SELECT ? AS n, ? AS s) WHERE {text}"
        expected = bool(database.execute(query, (n, s)).fetchall())
    assert compile_selector(text)(Envelope(headers={"n": n, "s": s})) == expected


@pytest.mark.parametrize(
    "text",
    [
        "i = 010 AND i = 0x8L AND i = 8.f AND i / 16 = .5",
        "\"a-b\" = 'it''s' AND yes AND NOT (yes = 1 OR i <> '8')",
        "JMSType = 't' AND JMSPriority = 4 AND JMSDeliveryMode = 'NON_PERSISTENT'",
        "i / 0 IS NULL",
        "(" * 32 + "yes" + ")" * 32,
        "i" + "*i" * 2_000 + " = 0",
        f"'{'a' * 900}' NOT LIKE '{'%a' * 400}b'",
    ],
    ids=lambda text: text[:20],
)
def test_the_rules_of_jms(text):
    assert compile_selector(text)(MESSAGE)


@pytest.mark.parametrize(
    "text", ["", "i == 1", "i = 'a", "i = 09", "i NOT", "(" * 99, "i" * 5_000], ids=len
)
def test_a_mistake_is_explained(text):
    with pytest.raises(StreamlogError, match="invalid selector"):
        compile_selector(text)


@given(st.lists(st.sampled_from([*"i()'\"-*/<=1.,", "yes", "'a'", "1e999", "NOT", "OR", "LIKE"])))
def test_any_text_is_refused_or_gives_an_answer(tokens):
    try:
        selects = compile_selector(" ".join(tokens))
    except StreamlogError:
        return
    assert selects(MESSAGE) in (True, False)
