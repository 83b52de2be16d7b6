"""Wrong arguments are refused by name, value and what is allowed."""

from datetime import UTC, datetime
from typing import Any

import pytest

from streamlog.client import Producer
from streamlog.client.arguments import (
    check_range,
    checked_time_ms,
    checked_topic_partition,
    topic_name,
    topic_partitions,
)
from streamlog.client.records import TopicPartition
from tests.support.fakes.fake_nodes import TOPIC, FakeCluster


@pytest.mark.parametrize(
    ("call", "kind", "text"),
    [
        (lambda: topic_name(None), TypeError, "topic is None, of type NoneType; give a str"),
        (lambda: topic_name(b"orders"), TypeError, "did you mean 'orders'?"),
        (lambda: topic_name(""), ValueError, "topic is empty"),
        (lambda: checked_topic_partition("orders"), TypeError, "give a pair (topic, number)"),
        (
            lambda: checked_topic_partition(("orders", "0")),
            TypeError,
            "partition is '0', of type str",
        ),
        (lambda: checked_topic_partition(("orders", -1)), ValueError, "partition is -1"),
        (lambda: topic_partitions("orders"), TypeError, "give pairs"),
        (lambda: topic_partitions([{"orders": 0}]), TypeError, "give a pair"),
        (
            lambda: check_range("linger_ms", 60_001, 0, 60_000),
            ValueError,
            "allowed are 0 to 60,000",
        ),
        (
            lambda: check_range("linger_ms", "5", 0, 60_000),
            TypeError,
            "linger_ms is '5', of type str",
        ),
        (lambda: check_range("x", 1, 5, 9, zero=True), ValueError, "allowed are 0 and 5 to 9"),
        (lambda: check_range("x", 0, 5, 9, none=True), ValueError, "allowed are None and 5 to 9"),
        (
            lambda: checked_time_ms("timestamp_ms", 1.5),
            TypeError,
            "timestamp_ms is 1.5, of type float",
        ),
        (lambda: checked_time_ms("start", datetime(2026, 1, 1)), ValueError, "has no time zone"),  # noqa: DTZ001
    ],
)
def test_a_wrong_argument_is_named(call, kind, text) -> None:
    """With its value and what is allowed."""
    with pytest.raises(kind) as caught:
        call()
    assert text in str(caught.value)


def test_partitions_come_as_pairs_or_as_one_collection_of_them() -> None:
    """Both ways that other clients have."""
    wanted = [TopicPartition("orders", 0), TopicPartition("orders", 1)]
    pairs = [("orders", 0), ("orders", 1)]
    assert topic_partitions(pairs) == wanted
    assert topic_partitions([pairs]) == topic_partitions([tuple(pairs)]) == wanted
    assert topic_partitions([wanted[0]]) == wanted[:1]
    assert topic_partitions([]) == topic_partitions([[]]) == []


def test_a_time_is_milliseconds_or_a_datetime_with_a_zone() -> None:
    """One call for all arguments that are times."""
    assert checked_time_ms("start", 1_767_225_600_000) == 1_767_225_600_000
    assert checked_time_ms("start", datetime(2026, 1, 1, tzinfo=UTC)) == 1_767_225_600_000
    check_range("max_block_ms", None, 0, 5, none=True)


@pytest.mark.parametrize(
    ("options", "kind", "words"),
    [
        ({"linger_ms": "5"}, TypeError, "linger_ms is '5'"),
        ({"batch_bytes": None}, TypeError, "batch_bytes is None"),
        ({"level": 20}, ValueError, "level is 20; allowed are 1 to 19"),
        ({"client_id": 5}, TypeError, "client_id is 5"),
        ({"value_serializer": "json"}, TypeError, "value_serializer is 'json'"),
        ({"partitioner": 0}, TypeError, "partitioner is 0"),
        ({"compression": "gzip"}, ValueError, "allowed are 'zstd' and 'none'"),
    ],
)
def test_an_option_of_a_producer_is_named(options, kind, words) -> None:
    """Before it is used."""
    with pytest.raises(kind, match=words):
        Producer("one:1", **options)


async def test_arguments_of_a_producer_are_named() -> None:
    """Whether its topic is known or not, and the producer goes on."""
    cluster = FakeCluster("one:1")
    text: Any = "5"
    async with Producer("one:1", environment=cluster.environment()) as producer:
        for _ in range(2):
            with pytest.raises(TypeError, match="partition is '5', of type str"):
                await producer.send(TOPIC, b"x", partition=text)
            with pytest.raises(TypeError, match="offset is '5'"):
                await producer.append_batch(TOPIC, 0, [b"x"], expected_end_offset=text)
            with pytest.raises(TypeError, match="timeout_ms is '5'"):
                await producer.close(text)
            await producer.send(TOPIC, b"x")
