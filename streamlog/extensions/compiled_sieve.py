"""Loads the C code that filters records for the log cleaner, `_sieve.c`, and describes its functions.

Callers read `compiled_sieve.codec` at each use. `streamlog.storage.history.sieve` has the Python
equivalents. A function that returns None cannot handle its input and has changed nothing. The
caller then runs the Python code, which gives the result or the error.

Each function handles the leading frames in `frames`, up to the one that reaches `bytes_max`
uncompressed bytes. It calls `decompress` for each compressed frame, and does the rest without the
interpreter's lock.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from streamlog.extensions.loading import load_extension

Decompress = Callable[[bytes, int], bytes | None]
"""Returns the decompressed payload of the frame at a position, or None if it is malformed."""
RewritePiece = tuple[int, int, bool, int, tuple[bytes, int, int, bool, int]]
"""One output step of the log cleaner: copy a batch, or add surviving records to a merged batch.

The surviving records of one step are consecutive, and go into the same merged batch. The tuple has:

- the byte position of the step's first input frame,
- the step's first offset,
- whether the output frames before that offset must be completed first,
- the Raft term that those frames get,
- the arguments of `_MergedBatch.add`, which hold no records if the batch is to be copied.
"""


class KeyTable(Protocol):
    """Maps each record key to its latest offset, for compaction. It is not thread-safe."""

    def __len__(self) -> int: ...

    def put(self, key: bytes, offset: int, /) -> None:
        """Note the offset of the key's latest record."""

    def end_of(self, key: bytes, /) -> int:
        """Return the offset after the key's latest record, or 0 if the key is unknown."""

    def touch(self, start_byte: int, size_bytes: int, /) -> None:
        """Make the operating system allocate this byte range of an empty table's memory now."""


CompiledRules = tuple[int, KeyTable | None, int, tuple[tuple[int, bytes, bytes], ...]]
"""The log cleaner's `Rules` for removing records, as a plain tuple for the C extension.

It has the partition's start offset, the latest offset of each key, the offset below which
tombstones are removed, and the erasures of keys. Each erasure is the offset below which it applies,
its salt, and the sorted and joined digests of its keys.
"""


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
        """Record the latest offset of each record key in `table`, and return the offset reached.

        This is the C version of `KeyMap.add`. Return None if the first batch might make the table exceed
        `capacity`.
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
        """Return an empty hash table from record keys to their latest offsets, with `slots` hash slots.

        The table raises OverflowError when a new key would fill its last free slot.
        """


codec: SieveCodec | None
codec, why_not = load_extension("streamlog.extensions._sieve", Path(__file__).parent)
