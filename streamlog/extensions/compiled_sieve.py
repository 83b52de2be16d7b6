"""Loads the compiled code for the cleaner, `_sieve.c`, and describes its functions.

Callers read `compiled_sieve.codec` at each use. `streamlog.storage.history.sieve` is the reference.
A function that returns None has declined its input and has changed nothing. The caller then runs the
reference, which gives the result or the error.

Each function handles the first of `frames`, up to the one that reaches `bytes_max` uncompressed
bytes. It calls `decompress` for each compressed frame, and does the rest without the interpreter's
lock.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from streamlog.extensions.loading import load_extension

Decompress = Callable[[bytes, int], bytes | None]
"""Returns the decompressed payload of the frame at a position, or None if it is malformed."""
RewritePiece = tuple[int, int, bool, int, tuple[bytes, int, int, bool, int]]
"""A batch that is to be copied, or consecutive survivors that go into the same merged batch.

The items are the position of its first frame, its first offset, whether the frames before that
offset must be completed first, the term that those frames get, and the arguments of `_MergedBatch.add`.
A copy has no records.
"""


class KeyTable(Protocol):
    """Maps each record key to its latest offset, for compaction. It is not thread-safe."""

    def __len__(self) -> int: ...

    def put(self, key: bytes, offset: int, /) -> None:
        """Note the offset of the key's latest record."""

    def end_of(self, key: bytes, /) -> int:
        """Return the offset after the key's latest record, or 0 if the key is unknown."""

    def touch(self, begin: int, size: int, /) -> None:
        """Make the operating system allocate this byte range of an empty table's memory now."""


CompiledRules = tuple[int, KeyTable | None, int, tuple[tuple[int, bytes, bytes], ...]]
"""The fields of `Rules`. An erasure is its offset, its salt, and its sorted and joined digests."""


class SieveCodec(Protocol):
    """The functions of the C extension with which the log cleaner filters and rewrites records."""

    SLOT_BYTES: int

    def uncompressed_bytes(self, frames: bytes, bytes_max: int, /) -> int | None:
        """Return the uncompressed size of the first frames, up to the one that reaches `bytes_max`."""

    def map_keys(
        self,
        frames: bytes,
        decompress: Decompress,
        bytes_max: int,
        table: KeyTable,
        capacity: int,
        start: int,
        end: int,
        /,
    ) -> int | None:
        """Add the frames' keys to the table, like `KeyMap.add`, and return the offset reached.

        Return None if the first batch might make the table exceed `capacity`.
        """

    def count_removed(
        self, frames: bytes, decompress: Decompress, bytes_max: int, rules: CompiledRules, /
    ) -> tuple[int, int] | None:
        """Return how many records the rules remove, and the offset after the last frame examined."""

    def rewrite(
        self,
        frames: bytes,
        decompress: Decompress,
        bytes_max: int,
        rules: CompiledRules,
        bounds: tuple[int, int, int, int],
        pending_batch: tuple[int, int, int, int, bool],
        /,
    ) -> tuple[list[RewritePiece], int, int | None, int, int] | None:
        """Work out how `Rewriter.feed` would filter and merge these frames, without changing anything.

        `bounds` has MERGED_BYTES, BATCH_OFFSETS_MAX, and the base offset and term of the next output
        frame. `pending_batch` has the record count, size, schema id, first timestamp and append-time flag of
        the batch that is being built. The result has a list of `RewritePiece`, the number of removed
        records, the offset of the first surviving tombstone, and the end and the term of the last
        frame.
        """

    def KeyTable(self, slots: int, secret: bytes, /) -> KeyTable:  # noqa: N802 - it is a class
        """Return an empty key table with this many slots.

        The table raises OverflowError when a new key would fill its last free slot.
        """


codec: SieveCodec | None
codec, why_not = load_extension("streamlog.extensions._sieve", Path(__file__).parent)
