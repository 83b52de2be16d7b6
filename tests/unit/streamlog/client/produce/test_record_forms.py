"""What `send_many` and `append_batch` take as a record, and how they name one that they do not."""

from __future__ import annotations

import array
from datetime import UTC, datetime
from typing import Any

import pytest

from streamlog.client import Producer, sync
from streamlog.client.produce.record_encoder import RECORDS_MAX, VARINTS
from streamlog.model.varint import varint
from streamlog.v1.record_pb2 import Record, RecordSet
from tests.support.fakes.fake_nodes import TOPIC, FakeCluster

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
NOON_MS = 1_767_268_800_000

FORMS: list[tuple[Any, Record]] = [
    (b"v", Record(value=b"v")),
    (bytearray(b"ab"), Record(value=b"ab")),
    (memoryview(b"ab"), Record(value=b"ab")),
    (memoryview(array.array("H", [1, 2])), Record(value=b"\x01\0\x02\0")),
    (None, Record()),
    ((b"k", b"v"), Record(key=b"k", value=b"v")),
    ((b"k", None), Record(key=b"k")),
    ((None, b"v"), Record(value=b"v")),
    ([b"k", b"v"], Record(key=b"k", value=b"v")),
    ((bytearray(b"k"), memoryview(b"v")), Record(key=b"k", value=b"v")),
    ((b"k", b"v", NOON_MS), Record(key=b"k", value=b"v", timestamp_delta_ms=NOON_MS)),
    ((b"k", b"v", NOON), Record(key=b"k", value=b"v", timestamp_delta_ms=NOON_MS)),
    (
        (None, b"v", NOON_MS, {"a": b"1", "b": None}),
        Record(value=b"v", timestamp_delta_ms=NOON_MS, headers=[{"name": "a", "value": b"1"}, {"name": "b"}]),
    ),
    (
        (b"k", None, NOON, [("a", b"1")]),
        Record(key=b"k", timestamp_delta_ms=NOON_MS, headers=[{"name": "a", "value": b"1"}]),
    ),
]  # fmt: skip


def stored(cluster: FakeCluster) -> list[Record]:
    return [
        record for payload in cluster.stored for record in RecordSet.FromString(payload).records
    ]


@pytest.mark.parametrize("way", ["send_many", "append_batch", "asynchronous"])
async def test_a_record_has_many_forms(way: str) -> None:
    """Bytes of any kind, any part None, times as dates, headers of its own."""
    cluster = FakeCluster("one:1")
    given = [(None, b"", 0), *(form for form, _ in FORMS)]  # deltas count from the first
    async with Producer("one:1", compression="none", environment=cluster.environment()) as producer:
        if way == "send_many":
            assert await producer.send_many(TOPIC, given) == len(given)
        elif way == "append_batch":
            await producer.append_batch(TOPIC, 0, given)
        else:

            async def each():
                for record in given:
                    yield record

            assert await producer.send_many(TOPIC, each()) == len(given)
    found = stored(cluster)[1:]
    for record, (form, wanted) in zip(found, FORMS, strict=True):
        record.ClearField("offset_delta")
        if not wanted.timestamp_delta_ms:
            record.ClearField("timestamp_delta_ms")  # when it was sent
        assert record == wanted, form


@pytest.mark.parametrize(
    ("record", "words"),
    [
        ("ab", "the value is of type str; give bytes or None"),
        ("abc", "the value is of type str; give bytes or None"),
        ({"a": 1}, "the value is of type dict; give bytes or None"),
        (7, "the value is of type int; give bytes or None"),
        ((b"k", "v"), "the value is of type str"),
        (("k", b"v"), "the key is of type str"),
        ((b"k", b"v", "now"), "timestamp_ms is 'now'"),
        ((b"k", b"v", None, [("a", "b")]), "the value of header 'a' is of type str"),
        ((b"k",), r"a tuple of 1; give \(key, value\)"),
        ((b"k", b"v", 1, None, 5), "a tuple of 5"),
    ],
)
async def test_a_record_of_another_form_is_named(record: Any, words: str) -> None:
    """With its place, and what became of those before it."""
    cluster = FakeCluster("one:1")
    async with Producer("one:1", compression="none", environment=cluster.environment()) as producer:
        with pytest.raises(TypeError, match=f"record 2; those before it were taken: {words}"):
            await producer.send_many(TOPIC, [b"0", b"1", record, b"3"])
        with pytest.raises(TypeError, match=f"record 1; none was taken: {words}"):
            await producer.append_batch(TOPIC, 0, [b"0", record])
        with pytest.raises(TypeError, match="records are bytes; give a list, or use send"):
            await producer.send_many(TOPIC, b"one value")
    assert [each.value for each in stored(cluster)] == [b"0", b"1"]


async def test_an_error_of_a_serializer_says_which_record() -> None:
    """It keeps its class, and what it has to tell."""
    cluster = FakeCluster("one:1")
    async with Producer(
        "one:1",
        value_serializer=lambda text: text.encode("ascii"),
        environment=cluster.environment(),
    ) as producer:
        with pytest.raises(UnicodeEncodeError) as caught:
            await producer.send_many(TOPIC, ["a", "ä"])
        assert caught.value.__notes__ == ["record 1; those before it were taken"]


def test_a_blocking_producer_says_the_same() -> None:
    """It hands records over in pieces, and counts them in all; a text is no collection of values."""
    none: Any = None
    with sync.Producer("one:1", environment=FakeCluster("one:1").environment()) as producer:
        with pytest.raises(TypeError, match="record 2500; those before it were taken"):
            producer.send_many(TOPIC, [b""] * 2_500 + ["text"])
        for wrong, kind in ((b"one value", "bytes"), ("text", "str"), (none, "NoneType")):
            with pytest.raises(TypeError, match=f"records are {kind}; give a list"):
                producer.send_many(TOPIC, wrong)
        assert producer.send_many(TOPIC, (b"" for _ in range(2_500))) == 2_500


def test_the_table_of_varints_has_what_the_function_encodes() -> None:
    """It is put together another way, because it is made with every import."""
    assert tuple(map(varint, range(RECORDS_MAX))) == VARINTS


async def test_a_header_is_copied_while_its_topic_is_loading() -> None:
    cluster, buffer = FakeCluster("one:1"), bytearray(b"old")
    async with Producer("one:1", compression="none", environment=cluster.environment()) as producer:
        producer.send_nowait(TOPIC, b"v", headers={"h": buffer})  # type: ignore[arg-type]
        buffer[:] = b"new"
    assert stored(cluster)[0].headers[0].value == b"old"
