"""JSON for `produce`: lines, arrays and indented objects, none of which loses a field."""

import json
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.tools.record_formats import json_objects
from streamlog.tools.record_formats.json_input import JsonInput
from streamlog.tools.record_formats.parser import ParsedRecord
from streamlog.tools.record_formats.record_fields import KeyAndTimestampFields
from tests.support.loaded_input import load

READING = '{"sensor": "s1", "value": 21.50}'
PRINTED = '{"topic": "t", "partition": 0, "offset": 7, "timestamp_ms": 5, "key": "k", "value": "v"}'
TEXTS = st.text('a"\\[]{},\nü ', max_size=5)
VALUES = st.recursive(
    TEXTS | st.integers() | st.none(),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(TEXTS, inner, max_size=2),
    max_leaves=4,
)


@pytest.mark.parametrize(
    "line",
    [
        READING,
        '{"id": 1}',
        '{"payload": "x", "device": 1}',
        '{"value": 1, "ts": 5}',
        '{"partition":"east","value":21.5,"offset":0.3}',
        '{"topic":"news","value":21.5}',
        '{"topic":"news","partition":"east","offset":0.3,"value":21.5}',
        '{"payload": "x", "broker": "Smith"}',
        '{"value": "ff", "value_encoding": "hex"}',
        '{"value": "x", "headers": [{"name": "a", "value": "b", "more": 1}]}',
    ],
)
def test_an_object_that_is_no_record_is_stored_whole(line):
    assert load(f"{line}\r\n\r\n", "json").records == [ParsedRecord(None, line.encode())]


@pytest.mark.parametrize("layout", ["{}\n", "[{}]", "\ufeff\n{}"])
def test_what_consume_prints_is_taken_apart_without_a_note(layout):
    loaded = load(layout.format(PRINTED), "json")
    assert (loaded.records, loaded.notes) == ([ParsedRecord(b"k", b"v", None, None, 5)], [])
    assert load(PRINTED, "json-values").values == [json.loads(PRINTED)]


@pytest.mark.parametrize(
    ("form", "line", "field"),
    [
        ("json-records", '{"topic": "kitchen", "value": "v"}', "topic"),
        ("json", PRINTED.replace("{", '{"more": 1, '), "more"),
        ("json-records", '{"sensor": "s1", "value": "v"}', "sensor"),
    ],
)
def test_a_field_that_is_left_out_is_named_once(form, line, field):
    loaded = load(f"{line}\n" * 2, form)
    assert [record.value for record in loaded.records] == [b"v", b"v"]
    assert loaded.notes == [
        f"the field '{field}' is not stored; -f json-values stores each object whole"
    ]


def test_several_fields_that_are_left_out_are_named_in_the_plural():
    loaded = load('{"partition": "east", "value": 1, "offset": 0.3}', "json-records")
    assert loaded.notes[0].startswith("the fields 'offset', 'partition' are not stored;")


@pytest.mark.long
@given(
    st.lists(st.dictionaries(TEXTS, VALUES, min_size=1, max_size=3), max_size=4),
    st.sampled_from([None, 2]),
    st.sampled_from(["utf-8", "utf-8-sig", "utf-16"]),
    st.booleans(),
    st.integers(1, 30),
)
def test_every_layout_gives_the_same_objects(objects, indent, encoding, as_array, block_bytes):
    documents = [objects] if as_array else objects
    text = "".join(json.dumps(each, indent=indent, ensure_ascii=False) + "\n" for each in documents)
    loaded = load(text.encode(encoding), "json", block_bytes=block_bytes)
    assert (loaded.values, loaded.error) == (objects, "")
    assert not any(b"\n" in record.value for record in loaded.records)


@pytest.mark.parametrize("block_bytes", [1, 1 << 18])
@pytest.mark.parametrize(
    ("content", "stored", "words"),
    [
        (
            f'{{"value": 1}}\n{READING}\n',
            1,
            "line 2: it has the field 'sensor', which would be lost",
        ),
        ('{"a": 1}\n{"a": 1, "a": 2}\n', 1, "line 2: it has the field 'a' twice"),
        ('{"value": 1}\n{"topic": "news", "value": 2}\n', 1, "'topic', which would be lost"),
        ('{"a": 1}\n{"a": NaN}\n', 1, "line 2: it holds NaN"),
        (b'{"a": 1}\n{"a": "\xe9"}\n', 1, "line 2: it is not UTF-8"),
        ('{"a": 1\n{"a": 2}\n', 0, "line 1: it is not JSON"),
        ('[\n{"a": 1},\n{"a":\n x},\n{"a": 3}]', 1, "object 2 (line 3): it is not JSON"),
        ('[{"a": 1},\n{"a": 2', 1, "object 2 (line 2): the input ends before it is complete"),
        ('[{"a": 1}', 1, "the ] that closes the array"),
        ('[{"a": 1}\n{"a": 2}]', 1, "object 2 (line 2): the input has '{' where a comma or ]"),
        ('[{"a": 1}, 5]', 1, "the input has '5' where an object must be"),
        ('[{"a": "x\n"}]', 0, "a string in it is not closed"),
        ("[{'a': 1}]", 0, "straight double quotes"),
        ('// readings\n[{"a": 1}]', 0, "JSON allows no comments"),
    ],
)
def test_a_bad_object_is_named_with_its_line(content, stored, words, block_bytes):
    loaded = load(content, "json", block_bytes=block_bytes)
    assert words in loaded.error
    assert len(loaded.records) == stored


@pytest.mark.long
def test_an_array_on_one_line_is_read_in_bounded_memory():
    reader = JsonInput(KeyAndTimestampFields(), print)
    block = b'{"a": "%s"},' % (b"x" * 1_000) * 50
    count = len(reader.feed(b"[" + block))
    tracemalloc.start()
    for _ in range(99):
        count += len(reader.feed(block))
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert count == 5_000
    assert peak_bytes < 10 * len(block)


def test_an_object_without_an_end_does_not_fill_the_memory(monkeypatch):
    monkeypatch.setattr(json_objects, "LINE_BYTES_MAX", 100)
    assert "longer than 100" in load('[{"a": "' + "x" * 200 + '"}]', "json", block_bytes=9).error


def test_key_and_time_come_from_fields_and_stay_in_the_value():
    line = '{"user": {"id": 1.50}, "at": 1769860800000, "value": 3}'
    loaded = load(line, "json", key_field="user.id", timestamp_field="at")
    assert loaded.records == [ParsedRecord(b"1.50", line.encode(), None, None, 1_769_860_800_000)]
    assert "no field 'id'; its fields are 'user'" in load(line, "json", key_field="id").error
    assert "is an object" in load(line, "json", key_field="user").error


@pytest.mark.parametrize(
    ("form", "options", "words"),
    [
        ("xml", {}, "--format 'xml' is unknown; use csv, tsv, json"),
        (None, {"key_field": "a"}, "--key-field needs -f csv"),
        ("json", {"skip_lines": 1}, "--skip-lines needs -f csv"),
        ("csv", {"raw": True}, "--raw and -f csv exclude each other"),
    ],
)
def test_options_that_do_not_fit_the_format(form, options, words):
    assert words in load("", form, **options).error
