"""Loads the compiled record codec, `_codec.c`, if it was built and is not switched off.

Callers read `compiled.codec` at each use. The codec may decline any input, and the caller then does
the work in Python.

Invariant: a build is used only if it was made from the source next to this module.
"""

from __future__ import annotations

import os
from binascii import crc32
from collections.abc import Callable, Sequence
from importlib import import_module
from pathlib import Path
from typing import Any, Final, Protocol

from streamlog.client.records import ConsumerRecord

SWITCH: Final = "STREAMLOG_NO_EXTENSIONS"

Base = tuple[int, int, bool]
"""The offset and the timestamp that a batch's deltas are relative to, and whether all its records
have that timestamp.
"""


class Codec(Protocol):
    """The functions of the compiled module."""

    def decode_records(
        self,
        serialized: bytes,
        base: Base,
        kind: type[ConsumerRecord],
        topic: str,
        partition: int,
        /,
    ) -> list[ConsumerRecord] | None:
        """Return the records of a RecordSet, or None to decline."""

    def decode_columns(self, serialized: bytes, base: Base, /) -> tuple[Any, ...] | None:
        """Return the fields of a RecordSet's `Columns` as plain tuples, or None to decline."""

    def append_record(
        self, batch: object, key: object, value: object, timestamp_ms: object, headers: object, /
    ) -> bool:
        """Add a record to an open `Batch` within its reserved memory. Return False to decline."""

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
        """Add `records[start:stop]` to open batches, and return the first index not added.

        Records without a key go to the `PartitionQueue` in `sticky`. Others go to one of `queues`,
        by the hash of the key. `now_ms` is the default timestamp in overdue batches.
        """

    # Nodes use these. They mirror `streamlog.model.kafka_records`, and return None to decline.

    def check_kafka_records(self, plain: bytes, count: int, /) -> tuple[int, int] | None: ...

    def kafka_to_native(
        self, plain: bytes, start: int, /
    ) -> tuple[bytes, int, int, int] | None: ...

    def native_to_kafka(self, serialized: bytes, /) -> bytes | None: ...


def _load() -> tuple[Codec | None, str]:
    """Return the codec, or None and the reason why it is unavailable."""
    if os.environ.get(SWITCH, "") not in ("", "0"):
        return None, f"{SWITCH} is set"
    try:
        module = import_module("streamlog.client._codec")
    except ModuleNotFoundError:
        return None, "not built; install again with a C compiler and Python's headers"
    except ImportError as error:
        return None, f"the build does not load: {error}; install again"
    source = Path(__file__).with_name("_codec.c")  # A bundled application has none.
    if source.exists() and str(crc32(source.read_bytes())) != module.SOURCE_CHECKSUM:
        return None, "the C source has changed since it was built; install again"
    return module, ""


codec, why_not = _load()
