"""The index of filters agrees with `passes_filter`, and ignores the filters that a record does not pass."""

import sys
from math import inf
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from streamlog.model.record_filter import passes_filter
from streamlog.queues import filter_index, value_tables
from streamlog.queues.filter_index import FilterIndex
from streamlog.v1.queue_service_pb2 import RecordFilter
from streamlog.v1.record_pb2 import Record

WORDS = ["a", "b", "ab", ""]
NUMBERS = [-inf, -12.0, -1.0, -0.0, 0.0, 1.0, 1.5, 2.0, 12.0, inf]
VALUES = [b"", b"nan", b"1", b"12", b"-0", b"0", b"-1", b"1.5", b"2", b"-inf", b"1e999"]
TESTS = [
    *[{}] * 8,
    *({kind: value} for kind in ("equals", "prefix") for value in VALUES),
    *({"range": {end: number}} for end in ("least", "most") for number in NUMBERS),
    *({"range": {"least": a, "most": b}} for a, b in zip(NUMBERS, NUMBERS[2:], strict=False)),
]


def random_filter(random):
    def conditions():
        count = random.choice([0, 0, 0, 1, 1, 2])
        return [{"name": random.choice("xy"), **random.choice(TESTS)} for _ in range(count)]

    words = random.choices([*WORDS, "*", "#", "#", "a*"], k=random.choice([0, 0, 0, 1, 2, 3, 4]))
    lists = {name: conditions() for name in ("all_of", "any_of", "none_of")}
    return RecordFilter(key_pattern=".".join(words), **lists)


def random_record(random):
    headers = [
        {"name": random.choice("xy"), "value": random.choice([None, *VALUES])}
        for _ in range(random.randrange(4))
    ]
    key = ".".join(random.choices(WORDS, k=random.choice([0, 1, 2, 3, 4, 40])))
    return Record(key=key.encode(), headers=headers)


@settings(max_examples=30)
@given(st.randoms(use_true_random=True))
def test_the_index_finds_exactly_the_members_whose_filters_pass(random):
    index, members = FilterIndex(), {}
    for _ in range(60):
        if (member := random.randrange(40)) in members:
            index.remove(member)
            del members[member]
        else:
            filters = [random_filter(random) for _ in range(random.choice([0, 1, 1, 1, 3]))]
            members[member] = random.choice([filters, filters * 2, *list(members.values())[:1]])
            index.add(member, members[member])
        records = [random_record(random) for _ in range(random.choice([1, 1, 4]))]
        assert sorted(index.matching_members(records)) == sorted(
            member
            for member, filters in members.items()
            if not filters
            or any(passes_filter(each, record) for each in filters for record in records)
        )
    for member in members:
        index.remove(member)
    root = index._root
    assert not any([root.size, root.edges, root.negated_edges, root.leaves, index._condition_uses])


@given(st.lists(st.floats(allow_nan=False), min_size=1, max_size=6))
def test_the_tables_of_ranges_agree_with_comparisons(numbers):
    ranges = {(a, b) for a in numbers for b in numbers if a <= b}
    within, outside = value_tables.WithinRangeTable(), value_tables.OutsideRangeTable()
    for bounds in ranges:
        within.add(bounds, None)
        outside.add(bounds, None)
    for number in numbers:
        expected = {(a, b) for a, b in ranges if a <= number <= b}
        assert set(within.find([repr(number).replace("inf", "1e999").encode()])) == expected
        assert (
            set(outside.find([repr(number).replace("inf", "1e999").encode()])) == ranges - expected
        )


def header(name, **test):
    return {"name": name, **test}


RECORD = Record(
    key=b"orders.eu.paid",
    headers=[header("to", value=b"nobody"), header("amount", value=b"5000")],
)
NOT_PASSED: dict[str, Any] = {
    "word": lambda n: {"key_pattern": f"orders.{n}.*"},
    "last word": lambda n: {"key_pattern": f"#.{n}"},
    "word anywhere": lambda n: {"key_pattern": f"#.{n}.#"},
    "word in another position": lambda n: {"key_pattern": f"eu.orders.{n}"},
    "prefix of a word": lambda n: {"key_pattern": f"orders.e{n:04}*.#"},
    "number of words": lambda _: {"key_pattern": "orders.*"},
    "header exists": lambda n: {"all_of": [header(f"to-{n}")]},
    "equality": lambda n: {"all_of": [header("to", equals=b"%d" % n)]},
    "prefix": lambda n: {"all_of": [header("to", prefix=b"no%04d" % n)]},
    "range": lambda n: {"all_of": [header("amount", range={"least": n, "most": n + 0.5})]},
    "lower bound": lambda n: {"all_of": [header("amount", range={"least": 5_001 + n})]},
    "upper bound": lambda n: {"all_of": [header("amount", range={"most": n})]},
    "alternatives": lambda n: {
        "any_of": [header("to", prefix=b"%04d" % n), header("amount", range={"most": n})]
    },
    "excluded range": lambda n: {"none_of": [header("amount", range={"least": n})]},
    "shared exclusion": lambda n: {
        "none_of": [header("to", equals=b"%d" % n), header("to", prefix=b"no")]
    },
    "passed range, failed equality": lambda n: {
        "all_of": [header("amount", range={"least": n}), header("to", equals=b"%d" % n)]
    },
    "passed range, failed exclusion": lambda n: {
        "all_of": [header("amount", range={"least": n})],
        "none_of": [header("to")],
    },
}


def lines_run(work):
    count = 0

    def trace(*_):
        nonlocal count
        count += 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(before)
    return count


@pytest.mark.parametrize("kind", NOT_PASSED)
def test_a_look_up_does_not_grow_with_the_filters_that_it_does_not_pass(kind):
    def cost(members):
        index = FilterIndex()
        for n in range(members):
            index.add(n, [RecordFilter(**NOT_PASSED[kind](n))])
        assert index.matching_members([RECORD]) == []
        return lines_run(lambda: index.matching_members([RECORD]))

    assert cost(1_000) <= 1.5 * cost(10)


def test_members_that_were_found_are_not_tried_for_the_rest_of_a_batch():
    index = FilterIndex()
    for n in range(100):
        index.add(n, [RecordFilter(all_of=[header("amount", range={"least": 100 * n})])])
    assert sorted(index.matching_members([RECORD] * 500)) == list(range(51))


def test_a_look_up_that_takes_too_long_returns_all_members():
    """Each of these filters has its own range that holds, and then its own range that fails."""
    index, members = FilterIndex(), range(filter_index.STEPS_MAX // 10)
    for n in members:
        ranges = [header("amount", range={"least": n}), header("amount", range={"most": n})]
        index.add(n, [RecordFilter(all_of=ranges)])
    assert index.matching_members([RECORD]) == []
    assert index.matching_members([RECORD] * 100) == list(members)


def test_the_largest_filters_get_short_paths_and_are_still_exact():
    def large(n):
        any_of = [header("to", equals=b"%d-%d" % (n, m)) for m in range(16)]
        return RecordFilter(key_pattern="a." * 31 + "b", any_of=any_of)

    index, to = FilterIndex(), [header("to", value=b"63-15")]
    assert lines_run(lambda: index.add("large", list(map(large, range(64))))) < 200_000
    assert index.matching_members([Record(key=b"a." * 31 + b"b", headers=to)]) == ["large"]
    assert index.matching_members([Record(key=b"a." * 31 + b"c", headers=to)]) == []
