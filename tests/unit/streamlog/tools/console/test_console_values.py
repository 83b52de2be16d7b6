"""Bytes, numbers and series as the console writes them."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.client import HeldRecords, Series, TopicPartition
from streamlog.tools.console import values
from streamlog.tools.console.charts import (
    BYTES_SCALE,
    COUNT_SCALE,
    SECONDS_SCALE,
    build_chart,
    combine_series,
)
from streamlog.tools.console.group_state import group_badge
from streamlog.tools.console.rendering import compact_number_text, timestamp_text
from streamlog.tools.doctor.stalls import find_stall
from tests.support.fakes.described_group import COMMITTED_AT_MS, described, member, partition

ASCII = st.text(st.characters(max_codepoint=126))
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | ASCII,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(ASCII, inner, max_size=3),
    max_leaves=12,
)


def indented(data: bytes) -> str:
    return "".join(text for _, text in values.as_json(data) or ())


@pytest.mark.long
@given(JSON, st.sampled_from([None, 1]))
def test_json_is_indented_as_the_standard_library_does_it(value, indent):
    assert indented(json.dumps(value, indent=indent).encode()) == json.dumps(value, indent=2)


def test_json_keeps_what_a_parser_would_change():
    written = b'{"a":1.10,"a":1e400,"b":"\\ud800","c":' + b"9" * 5_000 + b"}"
    assert "".join(indented(written).split()) == written.decode()


@pytest.mark.parametrize("data", [b"", b"{", b"\xff", b"[" * 50_000, b'"' + b"a" * 70_000 + b'"'])
def test_what_is_no_json_or_too_long_is_not_shown_as_json(data):
    assert values.as_json(data) is None


@given(st.binary(max_size=400) | st.text(max_size=300).map(str.encode))
def test_a_preview_is_one_short_visible_line(data):
    line = values.preview(data)
    assert line is not None
    assert line.isprintable()
    assert len(line) <= 6 * values.PREVIEW_BYTES + 1


def test_text_hides_nothing():
    assert values.as_text("a\u202eb\x1b\n".encode() + b"\xff") == "a\\u202eb\\x1b\n\\xff"
    assert values.preview(b"a" + "é".encode() * 200) == "a" + "é" * 99 + "…"
    assert values.preview(b"\x00\xff") == "00 ff"
    assert values.as_hex(b"ab\x00").split() == ["000000", "61", "62", "00", "ab."]


@pytest.mark.parametrize(
    ("lag", "changes", "state"),
    [
        ((3, 2), {}, ("stable", "good")),
        ((3, 90), {}, ("behind", "warning")),
        ((3, 2), {"idle_ms": 40_000}, ("slow", "warning")),
        ((3, 2), {"held": (HeldRecords("t", 0, 7, 8, 5_000),)}, ("slow", "warning")),
        ((3, 2), {"held": (HeldRecords("t", 0, 5, 6, 900_000),)}, ("stable", "good")),
        ((3, 2), {"connected": False}, ("degraded", "warning")),
        ((3, 900), {}, ("stuck", "critical")),
    ],
)
def test_a_group_is_green_only_while_it_keeps_up(lag, changes, state):
    """A report about a record that has been committed since then does not count."""
    owner = member("m", TopicPartition("t", 0), **{"idle_ms": 0, **changes})
    group = described(partition("t", 0, lag=lag, member="m"), members=(owner,))
    assert group_badge(group, find_stall(group, COMMITTED_AT_MS + 3_600_000)) == state


def test_numbers_and_times():
    assert list(map(compact_number_text, (0, 0.42, 1234, 12_345, 2e6))) == [
        "0",
        "0.4",
        "1,234",
        "12.3k",
        "2M",
    ]
    assert timestamp_text(1_500, "milliseconds") == "1970-01-01 00:00:01.500"
    assert timestamp_text(2**62) == f"@{2**62}"


def test_a_chart_sums_the_nodes_and_leaves_gaps_open():
    history = [
        Series(1, "records_in", ((0, 1.0), (10_000, 2.0), (120_000, 8.0))),
        Series(2, "records_in", ((10_000, 2.0),)),
        Series(2, "bytes_in", ((10_000, 99.0),)),
    ]
    drawn = build_chart({"In": combine_series(history, "records_in")}, COUNT_SCALE)
    assert drawn is not None
    assert drawn.lines[0].stroke == "M0,87.5 83,50.0h0M1000,0.0h0"
    assert drawn.lines[0].values == ["1", "4", *["–"] * 10, "8"]
    assert build_chart({"In": {}}, COUNT_SCALE) is None


def test_axes_end_at_round_numbers_of_their_unit():
    assert (COUNT_SCALE.axis_top_for(0), COUNT_SCALE.axis_top_for(701)) == (2, 800)
    assert (BYTES_SCALE.axis_top_for(19_000), SECONDS_SCALE.axis_top_for(770)) == (
        20 * 1_024,
        20 * 60,
    )
