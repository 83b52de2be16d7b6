"""Loads the compiled record codec, `_codec.c`, if it was built and is not switched off.

Callers look at `compiled.codec` for each use, and do in Python what it declines.

Invariant: a build of another source than the one beside this module is not used.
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
"""The offset and the timestamp that a batch's deltas count from, and whether all its records have
that timestamp."""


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
        """The records of a RecordSet; None: declined."""

    def decode_columns(self, serialized: bytes, base: Base, /) -> tuple[Any, ...] | None:
        """The fields of a RecordSet's `Columns`, as plain tuples; None: declined."""

    def append_record(
        self, batch: object, key: object, value: object, timestamp_ms: object, headers: object, /
    ) -> bool:
        """Add a record to an open `Batch`, within what it has reserved; False: declined."""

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
        """Add `records[start:stop]` to open batches; returns the index of the first one not taken.

        Records without a key go to the `PartitionQueue` that is `sticky`, others to one of `queues`
        by the key's hash. `now_ms` is the default timestamp in overdue batches.
        """

    # For nodes: as in `streamlog.model.kafka_records`; None: declined.

    def check_kafka_records(self, plain: bytes, count: int, /) -> tuple[int, int] | None: ...

    def kafka_to_native(
        self, plain: bytes, start: int, /
    ) -> tuple[bytes, int, int, int] | None: ...

    def native_to_kafka(self, serialized: bytes, /) -> bytes | None: ...


def _load() -> tuple[Codec | None, str]:
    """The codec, or why there is none."""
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
