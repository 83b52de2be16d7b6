"""Escapes for terminals and spreadsheets; tests/integration/test_hostile_text.py has the commands."""

import csv
import io
import json

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.cli.escaping import printable
from streamlog.cli.output import format_log_fields, format_table
from streamlog.model.csv_escaping import escape_csv_cell
from streamlog.tools.analytics.file_formats import encode


def test_only_what_a_terminal_would_obey_is_escaped():
    assert printable("\x1b[2J\r\n\x7f\x9b\u202e\udc80") == r"\x1b[2J\r\n\u007f\u009b\u202e\udc80"
    assert printable(b"\xff\n", "\n") == "\\xff\n"
    harmless = "東京\u3000Köln\xa0👩\u200d🔧 [red] שלום"
    assert printable(harmless) == harmless


@pytest.mark.parametrize(
    "mark", "\u200b\u200c\u200d\u200e\u200f\u061c\u2060\ufeff\xad\u3164\ufe0f\u034f\u206a\ufff9"
)
def test_a_character_without_width_cannot_make_two_names_look_alike(mark):
    assert printable(f"pay{mark}ments") == f"pay\\u{ord(mark):04x}ments"


def test_text_that_is_hidden_in_tag_characters_is_shown_and_stays_json():
    shown = printable('"a\U000e0041"')
    assert (shown, json.loads(shown)) == (r'"a\udb40\udc41"', "a\U000e0041")


def test_joiners_stay_only_where_a_script_or_an_emoji_needs_them():
    needed = "\u0645\u06cc\u200c\u0631\u0648\u0645 ❤\ufe0f ❤\ufe0f\u200d🔥"
    assert printable(needed) == needed
    assert printable("é\u200d\u200dé é\ufe0f\ufe0f") == "é\\u200d\\u200dé é\ufe0f\\ufe0f"


@pytest.mark.long
@given(st.text())
def test_json_stays_the_same_json(text):
    assert json.loads(printable(json.dumps(text, ensure_ascii=False))) == text


def test_a_cell_forges_no_row():
    assert format_table([{"a": "1\n2", "b": ["\t"]}]) == "a     b\n1\\n2  \\t"
    assert format_log_fields({"a": "1\n2"}) == r"a=1\n2"


@pytest.mark.parametrize(
    "text", ["=1", "+A1", "-1+2", "@SUM(A1)", " \n=1", "\tx", "\rx", "\uff1d1", "-1\n=2", "-"]
)
def test_what_could_be_a_formula_is_marked_as_text(text):
    assert escape_csv_cell(text) == f"'{text}"


@pytest.mark.parametrize("value", ["-5", "+1.5e-3", "-.5", "-inf", "a=1", "", -5, None])
def test_numbers_and_other_text_stay(value):
    assert escape_csv_cell(value) == value


@pytest.mark.long
@given(st.lists(st.text("=+-@\uff0b \t\r\n1.ea'", max_size=4), min_size=1))
def test_an_export_marks_whole_columns_alike(texts):
    written = encode(pa.record_batch({"text": texts}), "csv", is_first=False).decode()
    assert list(csv.reader(io.StringIO(written, newline=""))) == [
        [escape_csv_cell(t)] for t in texts
    ]
