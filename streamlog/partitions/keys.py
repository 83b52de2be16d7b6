"""Refuses records without a key, which compaction could never replace or delete.

Only compacted topics are checked. A batch takes one call of the compiled codec, and the Python
functions here are its reference. A key may be empty. Records that were stored before the topic
became compacted may have no key, and the cleaner keeps them.
"""

from __future__ import annotations

from operator import methodcaller
from typing import Final

from streamlog.client import compiled
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.kafka_records import read_kafka_records
from streamlog.v1.record_pb2 import RecordSet

ALL_HAVE_KEYS: Final = -1
"""The value that `first_without_key` returns instead of an index if every record has a key."""


def missing_key_error(
    topic: str, record_label: str = "the record", index: int | None = None
) -> StreamlogError:
    """Return the INVALID_BATCH error for a record without a key in a compacted topic.

    `index` is the record's index in its batch, counted from 0.
    """
    return StreamlogError(
        Reason.INVALID_BATCH,
        f"{record_label} has no key, and topic {topic!r} is compacted: give every record a key, or send"
        " it to a topic that is not compacted",
        {"topic": topic} | ({} if index is None else {"record_index": str(index)}),
    )


def refuse_keyless_record(topic: str, index: int) -> None:
    """Raise INVALID_BATCH because the record at `index` has no key, unless `index` is ALL_HAVE_KEYS."""
    if index != ALL_HAVE_KEYS:
        raise missing_key_error(topic, f"the record at index {index} of the batch", index)


def first_without_key(uncompressed_payload: bytes, is_kafka: bool) -> int:
    """Return the index of the first record without a key in a valid payload, or ALL_HAVE_KEYS.

    For Kafka's format, this may fall back on slow Python code. Call it on the event loop only for a
    Kafka payload that the C extension has validated.
    """
    index = (
        compiled.codec.first_without_key(uncompressed_payload, is_kafka) if compiled.codec else None
    )
    return reference_first_without_key(uncompressed_payload, is_kafka) if index is None else index


def reference_first_without_key(uncompressed_payload: bytes, is_kafka: bool) -> int:
    """Do the work of `first_without_key` in Python, for when the C extension cannot.

    The C code must give the same results as this function.
    """
    if is_kafka:
        key_presence_flags = [
            record.key is not None for record, _ in read_kafka_records(uncompressed_payload)
        ]
    else:
        key_presence_flags = list(
            map(methodcaller("HasField", "key"), RecordSet.FromString(uncompressed_payload).records)
        )
    return ALL_HAVE_KEYS if all(key_presence_flags) else key_presence_flags.index(False)
