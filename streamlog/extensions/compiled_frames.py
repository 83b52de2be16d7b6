"""Loads the compiled code for frames, `_frames.c`, and describes its functions.

Callers read `compiled_frames.codec` at each use. Each function has a reference in Python, which its
docstring names. A function that returns None has declined its input. The caller then runs the
reference, which gives the result or the error.
"""

from __future__ import annotations

from pathlib import Path
from typing import Protocol, TypeVar

from streamlog.extensions.loading import load_extension

Header = TypeVar("Header")
Entry = TypeVar("Entry")


class FrameCodec(Protocol):
    """The functions of the C extension that encodes, splits and checks stored batches.

    A function that returns None cannot handle its input, and the caller then uses the Python code.
    Callers pass in the classes of the objects that the C code must create.
    """

    def read_header(
        self, buffer: bytes, position: int, header_class: type[Header], /
    ) -> Header | None:
        """Decode the header of the frame at `position`, like `batch.read_header`."""

    def build_frame(self, draft: object, base_offset: int, term: int, slot: int, /) -> bytes | None:
        """Encode a batch for storage, like `BatchDraft.frame`.

        `slot` holds the low bits of the batch's Raft position, and goes into the field
        `delete_horizon_ms`.
        """

    def has_only_data(self, frames: bytes, /) -> bool | None:
        """Return whether all these frames are batches of records, and none is a control entry."""

    def split_frames(
        self,
        frames: bytes,
        topic_id: int,
        partition: int,
        slot_bits: int,
        header_class: type,
        entry_class: type[Entry],
        /,
    ) -> tuple[tuple[Entry, ...], tuple[bytes, ...]] | None:
        """Check and split frames like `BatchEntryCodec.split`. Return None if one is a control entry."""

    def checksum(self, buffer: bytes, start: int, end: int, /) -> int | None:
        """Return the CRC32C of a range of the buffer, like `batch.checksum_of`."""

    def extend_checksum(self, checksum: int, frame: bytes, /) -> int | None:
        """Extend a CRC32C by a frame, like `batch.extend_checksum`."""

    def kafka_batches(
        self,
        frames: bytes,
        position: int,
        room_bytes: int,
        must_take_first_frame: bool,
        frames_max: int,
        /,
    ) -> tuple[bytes, int, int, int, int, int] | None:
        """Convert stored frames to Kafka's record batches, like `kafka.records.batches.convert_to_kafka_batches`.

        The tuple has the fields of that function's result.
        """

    def read_cached(self, descriptor: int, offset: int, length: int, /) -> bytes | None:
        """Read exactly `length` bytes from the page cache, like `LinuxCalls.read_cached`."""


codec: FrameCodec | None
codec, why_not = load_extension("streamlog.extensions._frames", Path(__file__).parent)
