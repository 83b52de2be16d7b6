"""The plain values that a consumer returns: partitions, records and batches."""

from __future__ import annotations

from typing import Any, NamedTuple

Headers = tuple[tuple[str, bytes | None], ...]


class TopicPartition(NamedTuple):
    """Identifies a partition. Any method that takes one also takes a plain tuple.

    Attributes:
        topic: The name of the topic.
        partition: The number of the partition, counted from 0.
    """

    topic: str
    partition: int


class ConsumerRecord(NamedTuple):
    """A record that was read from a partition.

    Attributes:
        topic: The name of the topic.
        partition: The number of the partition.
        offset: The record's position in the partition.
        timestamp_ms: The record's timestamp, in Unix milliseconds.
        key: The key as bytes, or the result of the `key_deserializer`. A null key is None.
        value: The value as bytes, or the result of the `value_deserializer`. A null value is None.
        headers: The headers, as (name, value) pairs. Each value is bytes or None.
    """

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: Any
    value: Any
    headers: Headers


class ConsumerBatch(NamedTuple):
    """Consecutive records of one partition.

    Attributes:
        topic: The name of the topic.
        partition: The number of the partition.
        records: At least one record, in offset order. The offsets may have gaps.
    """

    topic: str
    partition: int
    records: list[ConsumerRecord]
