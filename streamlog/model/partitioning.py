"""Defines how partitions are identified, and which partition a key belongs to."""

from zlib import crc32

PartitionId = tuple[int, int]
"""The id of a topic and the number of one of its partitions."""


def default_partitioner(key: bytes) -> int:
    """Return the CRC-32 (IEEE) of a record's key. That modulo the partition count is its partition.

    Producers, scheduled messages and the outbox all use this function, so that a key stays in one
    partition. It equals librdkafka's partitioner `consistent`.
    """
    return crc32(key)
