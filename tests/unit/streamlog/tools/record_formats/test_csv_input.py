"""CSV as spreadsheets, databases and people write it."""

import csv
import io

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.tools.record_formats import csv_input, csv_rows
from tests.support.loaded_input import load

TEXT = 'id,city,km,note\n1,Köln,2.5,"a ""b"", c"\n2,Oslo,-3,\n'
ROWS = [
    {"id": 1, "city": "Köln", "km": 2.5, "note": 'a "b", c'},
    {"id": 2, "city": "Oslo", "km": -3, "note": None},
]
SEMICOLONS = 'id;city;km;note\r\n1;Köln;2,5;"a ""b"", c"\r\n2;Oslo;-3;\r\n'
SAME = {
    "plain": TEXT,
    "mark": TEXT.encode("utf-8-sig"),
    "crlf": TEXT.replace("\n", "\r\n"),
    "cr": TEXT.replace("\n", "\r"),
    "no final newline": TEXT.rstrip(),
    "semicolons and a decimal comma": SEMICOLONS,
    "unicode text of Excel": SEMICOLONS.replace(";", "\t").encode("utf-16"),
    "bars": SEMICOLONS.replace(";", "|"),
    "declared delimiter": "sep=;\r\n" + SEMICOLONS,
    "blank rows": "\n,,,\n" + TEXT.replace("\n2", "\n \n,,,\n2") + ",,,\n\n\x1a",
    "trailing delimiter": TEXT.replace("\n", ",\n"),
    "padding": 'id , city, km, note\n1, Köln , 2.5, "a ""b"", c" \n2, Oslo, -3, \n',
    "all in quotes": '"id","city","km","note"\n"1","Köln","2.5","a ""b"", c"\n"2","Oslo","-3",""\n',
    "joined files": TEXT.replace("\n2", "\n\ufeffid,city,km,note\n2"),
}


@pytest.mark.parametrize("block_bytes", [1, 7, 1 << 18])
@pytest.mark.parametrize("how", SAME)
def test_every_dialect_gives_the_same_records(how, block_bytes):
    loaded = load(SAME[how], "csv", block_bytes=block_bytes)
    assert (loaded.values, loaded.error) == (ROWS, "")


@given(
    st.lists(st.tuples(*[st.text('ab ,;"\t\r\nü', max_size=6)] * 2), max_size=5),
    st.sampled_from(csv_rows.DELIMITERS),
    st.integers(1, 20),
)
def test_what_pythons_writer_wrote_is_read_back(rows, delimiter, block_bytes):
    text = io.StringIO()
    table = [("x", "y"), *((f"<{x}>", f"{y}>".lstrip()) for x, y in rows)]
    csv.writer(text, delimiter=delimiter).writerows(table)
    loaded = load(text.getvalue(), "csv", block_bytes=block_bytes)
    assert (loaded.values, loaded.error) == ([{"x": x, "y": y} for x, y in table[1:]], "")


@pytest.mark.parametrize(
    ("cell", "options", "stored"),
    [
        ("1.10", {}, "1.10"),
        ("1.5E+03", {}, "1.5E+03"),
        ("TRUE", {}, "true"),
        *((text, {}, f'"{text}"') for text in ("007", "+4712", "12E3", "NaN", "9" * 19, "-")),
        ('="007"', {}, '"007"'),
        ('5" nail', {}, '"5\\" nail"'),
        ("n/a", {"null": "n/a"}, "null"),
        ("1,234", {"decimal_mark": "."}, "1234"),
        ("1,234", {"decimal_mark": ","}, "1.234"),
        ("1.234.567,5", {"decimal_mark": ","}, "1234567.5"),
        ("-1\u00a0234,5", {"decimal_mark": ","}, "-1234.5"),
        ("192.168.100.200", {"decimal_mark": ","}, '"192.168.100.200"'),
        ("12", {"column_type": ["A=string"]}, '"12"'),
        ("+007", {"column_type": ["a=number"]}, "7"),
        ("000", {"column_type": ["a=number"]}, "0"),
        ("\u2212.5", {"column_type": ["a=number"]}, "-0.5"),
        ("0", {"column_type": ["a=bool"]}, "false"),
    ],
)
def test_a_cell_becomes_a_number_only_if_nothing_is_lost(cell, options, stored):
    (record,) = load(f"a;b\n{cell};x\n", "csv", **options).records
    assert record.value.decode() == f'{{"a":{stored},"b":"x"}}'


def test_a_column_shows_its_decimal_mark():
    loaded = load("a;b\n1,234;1.234\n12,5;12.5\n", "csv")
    assert loaded.values[0] == {"a": 1.234, "b": 1.234}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("a;b\n12,5;x\n", "'a' has decimal commas"),
        (
            'a,b\n"1,234.5",x\n"2,345",y\n',
            "'1,234.5', which is stored as text; with --decimal-mark",
        ),
        ("a,b\n1,x\nn/a,y\n", "both numbers and text, such as 'n/a'"),
        ("a,b\n$12,x\n", "'$12', which is not a plain number"),
        ("a,b\nx,1\nTotal,1\n", "a row begins with 'Total'"),
        (",b\n0,x\n", "stored as 'column_1'"),
        ("Oslo,12\nRome,13\n", "--columns"),
        ("", "the input is empty"),
    ],
)
def test_a_surprise_gets_one_note(text, words):
    loaded = load(text, "csv")
    assert loaded.error == ""
    assert len(loaded.notes) == 1
    assert words in loaded.notes[0]


@pytest.mark.parametrize(
    ("content", "options", "stored", "words"),
    [
        ('a,b\n1,"x\ny"\n\n2\n', {}, 1, "line 5: it has 1 cell, but the table has 2 columns"),
        ("a,b\n1,x\n2,y,z\n3,x\n", {}, 1, "line 3: it has 3 cells"),
        ('a,b\n1,x\n2,"y\n3,z\n', {}, 1, 'line 3: a quote (") that opens'),
        ('a,b\n1,"x \\"y\\""\n', {}, 0, "line 2: its cell 2 has text after the closing quote"),
        (b"a,b\n1,x\n2,K\xf6ln\n", {}, 1, "line 3: its byte 0xf6 is not UTF-8"),
        ("a,,c\n1,,3\n1,2,3\n", {}, 1, "line 3: it has '2' in column 2, which has no name"),
        ("a;b\n1.234;x\n", {}, 0, "line 2: its 'a' is 1.234, which may be a fraction"),
        ("a\tb\n1,234\tx\n", {}, 0, "--decimal-mark"),
        ("a,b\n1,x\ne5,y\n", {"column_type": ["a=number"]}, 1, "line 3: its 'a' is 'e5', but"),
        ("a,A\n1,2\n", {}, 0, "the column 'A' twice"),
        ("1,Oslo\n2,Rome\n", {}, 0, "looks like data"),
        ("a;b,c\n1;2,5\n", {}, 0, "could be separated by ',' or ';'"),
        ("Report\n\na;b\n1;2\n3;4\n", {}, 0, "give --skip-lines 2"),
        ("Report,,\na,b,c\n1,2,3\n", {}, 0, "give --skip-lines 1"),
        ("By,Ann\nOn,Monday\na,b,c\n1,2,3\n", {}, 0, "give --skip-lines 2"),
        (b"PK\x03\x04\x14\0", {}, 0, "save the sheet as CSV"),
        ('{"a": 1, "b": 2}\n', {}, 0, "-f json reads it"),
        (TEXT, {"key_field": "bike"}, 0, "no field 'bike'; its fields are 'id', 'city'"),
        (TEXT, {"column_type": ["bike=bool"]}, 0, "no field 'bike'"),
        (TEXT, {"column_type": ["id=int"]}, 0, "the types are string, number, bool"),
        (TEXT, {"delimiter": "ab"}, 0, "one ASCII character"),
        (TEXT, {"time_zone": "UTC"}, 0, "--time-zone needs --timestamp-field"),
        (TEXT, {"timestamp_field": "id", "time_zone": "Mars"}, 0, "'Mars' is unknown"),
        (TEXT, {"timestamp_field": "id", "timestamp_format": "DD.MM"}, 0, "neither a unit"),
    ],
)
def test_what_is_wrong_or_ambiguous_is_refused(content, options, stored, words):
    loaded = load(content, "csv", **options)
    assert words in loaded.error
    assert len(loaded.records) == stored


@pytest.mark.parametrize(
    ("content", "options"),
    [
        ('Report "x\n\n' + TEXT, {"skip_lines": 1}),
        (TEXT.partition("\n")[2], {"columns": "id, city,km,note"}),
        (TEXT.replace("city", "id"), {"columns": "id,city,km,note", "skip_lines": 1}),
        (TEXT.encode("windows-1252"), {"encoding": "windows-1252"}),
        (SEMICOLONS.replace(";", ":"), {"delimiter": ":"}),
    ],
)
def test_the_options_that_errors_suggest_work(content, options):
    assert load(content, "csv", **options).values == ROWS


def test_the_rows_decide_between_two_delimiters_in_the_header():
    assert load("name;price, EUR\nx;3\n", "csv").values == [{"name": "x", "price, EUR": 3}]


@pytest.mark.parametrize("start", ["a,b\n1,", 'a,b\n1,"x\n'])
def test_a_row_without_an_end_does_not_fill_the_memory(monkeypatch, start):
    monkeypatch.setattr(csv_input, "LINE_BYTES_MAX", 100)
    monkeypatch.setattr(csv_rows, "LINE_BYTES_MAX", 100)
    filler = "y\n" * 100 + '"' if '"' in start else "y" * 200
    assert load(start + filler + "\n", "csv", block_bytes=10).error.startswith("line 2: ")


def test_a_key_is_the_cell_as_it_is_written():
    loaded = load("Id,b\n007,x\n1.50,x\n,x\n", "csv", key_field="id")
    assert [record.key for record in loaded.records] == [b"007", b"1.50", None]


NOON_MS = 1_769_860_800_000


@pytest.mark.parametrize(
    ("cell", "options", "result"),
    [
        ("2026-01-31T12:00:00Z", {}, NOON_MS),
        ("2026-01-31 17:30:00.001+0530", {}, NOON_MS + 1),
        ("2026-01-31 12:00:00 UTC", {}, NOON_MS),
        ("2026-01-31 13:00", {"time_zone": "Europe/Oslo"}, NOON_MS),
        ("31.1.26 7", {"timestamp_format": "%d.%m.%y %H", "time_zone": "-05:00"}, NOON_MS),
        *((str(NOON_MS * 10**6 // 10**cut), {}, NOON_MS) for cut in (0, 3, 6, 9)),
        ("1.5", {"timestamp_format": "s"}, 1_500),
        ("01/02/2026", {}, "describe it with --timestamp-format"),
        ("20260131", {}, "describe it with --timestamp-format"),
        ("46053.5", {}, "describe it with --timestamp-format"),
        ("x", {"timestamp_format": "%Y"}, "does not match"),
        ("1969-01-01T00:00Z", {}, "not between the years"),
        ("2026-10-25 02:30", {"time_zone": "Europe/Oslo"}, "occurs twice or never"),
        ("", {}, "is empty"),
        ("", {"timestamp": "@now"}, None),
    ],
)
def test_times(cell, options, result):
    loaded = load(f"a,at\nx,{cell}\n", "csv", timestamp_field="at", **options)
    if isinstance(result, str):
        assert result in loaded.error
    else:
        assert [record.timestamp_ms for record in loaded.records] == [result]


def test_a_time_without_a_zone_gets_a_note():
    (note,) = load("a,at\nx,2026-01-31\ny,2026-02-01\n", "csv", timestamp_field="at").notes
    assert "read as local time" in note
