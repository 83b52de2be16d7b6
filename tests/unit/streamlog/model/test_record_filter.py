"""Key patterns and conditions on headers."""

import pytest

from streamlog.model.errors import StreamlogError
from streamlog.model.record_filter import check_filter, passes_filter
from streamlog.v1.queue_service_pb2 import RecordFilter
from streamlog.v1.record_pb2 import Record

KEYS = ["", "eu", "eu.de", "eu.de.paid", "europe.paid"]


@pytest.mark.parametrize(
    ("pattern", "matched"),
    [
        ("#", KEYS),
        ("*", ["eu"]),
        ("eu.*", ["eu.de"]),
        ("eu.#", KEYS[1:4]),
        ("#.paid", KEYS[3:]),
        ("eu*.paid", ["europe.paid"]),
        ("#." * 31 + "x", []),
    ],
)
def test_key_patterns(pattern, matched):
    wanted = RecordFilter(key_pattern=pattern)
    assert [key for key in KEYS if passes_filter(wanted, Record(key=key.encode()))] == matched


@pytest.mark.parametrize(
    ("test", "holds"),
    [
        ({}, True),
        ({"equals": b"12"}, False),
        ({"equals": b"x"}, True),
        ({"prefix": b"12"}, True),
        ({"range": {"least": 12.5}}, True),
        ({"range": {"most": 0}}, False),
    ],
)
def test_conditions(test, holds):
    record = Record(headers=[{"name": "n", "value": value} for value in (b"x", b"nan", b"12.5")])
    this, true, false = {"name": "n", **test}, {"name": "n"}, {"name": "other"}
    assert passes_filter(RecordFilter(all_of=[true, this]), record) == holds
    assert passes_filter(RecordFilter(any_of=[false, this]), record) == holds
    assert passes_filter(RecordFilter(none_of=[false, this]), record) != holds


@pytest.mark.parametrize(
    "wrong",
    [
        {"key_pattern": "*x"},
        {"all_of": [{}]},
        {"any_of": [{"name": "n"}] * 33},
        {"none_of": [{"name": "n", "range": {"least": 2, "most": 1}}]},
    ],
)
def test_what_can_not_be_meant_is_refused(wrong):
    with pytest.raises(StreamlogError, match="a filter has"):
        check_filter(RecordFilter(**wrong))


def test_only_decimal_numbers_lie_in_a_range():
    wanted = RecordFilter(all_of=[{"name": "n", "range": {"least": 5}}])
    decimal, others = [b"7", b"+7.", b".7E1"], [b"inf", b"1_0", b" 7", b"7\n", b"0x10", b".", b""]
    records = {each: Record(headers=[{"name": "n", "value": each}]) for each in decimal + others}
    assert [value for value, record in records.items() if passes_filter(wanted, record)] == decimal
