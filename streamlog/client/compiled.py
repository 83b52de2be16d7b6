"""Loads the compiled record codec, `_codec.c`, if it was built and is not switched off.

Callers read `compiled.codec` at each use. The codec may decline any input, and the caller then does
the work in Python.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Protocol

from streamlog.client.records import ConsumerRecord
from streamlog.extensions.loading import DISABLE_VARIABLE as DISABLE_VARIABLE  # noqa: PLC0414 - a released name
from streamlog.extensions.loading import load_extension

DeltaBase = tuple[int, int, bool]
"""The offset and the timestamp that a batch's deltas are relative to, and whether all its records
have that timestamp.
"""


class Codec(Protocol):
    """The interface of the optional C extension that encodes and decodes records.

    A function declines an input that it does not handle, and the caller then does the work in Python.
    """

    def decode_records(
        self,
        serialized: bytes,
        base: DeltaBase,
        kind: type[ConsumerRecord],
        topic: str,
        partition: int,
        /,
    ) -> list[ConsumerRecord] | None:
        """Decode a serialized RecordSet into records, or return None to leave the work to Python."""

    def decode_columns(self, serialized: bytes, base: DeltaBase, /) -> tuple[Any, ...] | None:
        """Decode a serialized RecordSet into the fields of `Columns`, as plain tuples.

        Return None to leave the work to Python.
        """

    def append_record(
        self, batch: object, key: object, value: object, timestamp_ms: object, headers: object, /
    ) -> bool:
        """Encode a record into the batch that a producer is filling, if the batch has memory for it.

        Return False, with nothing added, if the caller must append the record in Python instead.
        """

    def append_records(
        self,
        records: Sequence[object],
        start: int,
        stop: int,
        sticky: object,
        queues: tuple[object, ...],
        hash_function: Callable[[bytes], int],
        now_ms: int,
        /,
    ) -> int:
        """Encode `records[start:stop]` into the batches that a producer is filling.

        Return the index of the first record that was not added. Records without a key go to `sticky`,
        the `PartitionQueue` currently chosen for such records. Others go to one of `queues`, by the hash
        of the key. `now_ms` is the default timestamp in batches that are overdue for sending.
        """

    # Nodes use these. They mirror `streamlog.model.kafka_records`, and return None to decline.

    def check_kafka_records(self, plain: bytes, count: int, /) -> tuple[int, int] | None: ...

    def kafka_to_native(
        self, plain: bytes, start: int, /
    ) -> tuple[bytes, int, int, int] | None: ...

    def native_to_kafka(self, serialized: bytes, count: int = 0, span: int = 0, /) -> bytes | None:
        """Convert a serialized RecordSet to Kafka's format, or return None to leave that to Python.

        `count` is the number of records in the batch, and `span` is the number of offsets that it covers.
        Both are from the batch's header, and they differ if the batch has gaps in its offsets.
        """

    def first_without_key(self, plain: bytes, is_kafka: bool, /) -> int | None:
        """Return the index of the first record without a key, or None to leave the search to Python.

        The Python version is the function of this name in `streamlog.partitions.keys`.
        """


codec: Codec | None
codec, why_not = load_extension("streamlog.client._codec", Path(__file__).parent)
