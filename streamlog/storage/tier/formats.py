"""Encodes and names the objects of a tier. docs/internals/formats.md has the bytes.

An object is a sealed index followed by blocks of frames. The index repeats the object's entry in
the catalog, so a lost catalog can be rebuilt from the objects.

The decoders raise DamagedFile.
"""

from __future__ import annotations

import re
import struct
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

import google_crc32c

from replication.errors import invariant
from replication.types import Offset
from streamlog.model.batch import iterate_frames
from streamlog.storage.sealed_file import HEAD_BYTES, DamagedFile, seal, unseal
from streamlog.storage.segments.orders import TierStamp
from streamlog.storage.segments.segment_index import NO_TIMESTAMP

VERSION: Final = 1
OBJECT_MAGIC: Final = b"SLTIEROB"
CATALOG_MAGIC: Final = b"SLTIERCA"

_STAMP: Final = struct.Struct("<QQQ")
_CATALOG_ENTRY_LAYOUT: Final = struct.Struct("<QQQQqqQqII")
ENTRY_BYTES: Final = _CATALOG_ENTRY_LAYOUT.size
_BLOCK_INDEX_ENTRY_LAYOUT: Final = struct.Struct("<QqIII")
_NAME: Final = re.compile(r"(?:catalog|\d{20}-(\d{20}))-(\d+)-(\d+)-([0-9a-f]{16})(\.\w+)?")


class TierCatalogEntry(NamedTuple):
    """Describes one of a partition's objects in the object store, which holds the offsets [base, end)."""

    term: int
    serial: int
    attempt: int
    base: Offset
    newest_ms: int
    """The largest timestamp of the segment that the records came from. Retention uses it."""
    closed_at_ms: int
    """When the segment that the records came from was closed."""
    end: Offset = Offset(0)
    max_timestamp_ms: int = NO_TIMESTAMP
    size_bytes: int = 0
    index_bytes: int = 0

    @property
    def name(self) -> str:
        """The object's name within its partition's folder."""
        stamp = TierStamp(self.term, self.serial, self.attempt)
        return _name_with_stamp(f"{self.base:020d}-{self.end:020d}", stamp)

    def with_stamp(self, stamp: TierStamp) -> TierCatalogEntry:
        """Return a copy of this catalog entry for a rewritten object, which gets a new name from `stamp`.

        `stamp` identifies the leader's attempt that writes the new object.
        """
        return self._replace(term=stamp.term, serial=stamp.serial, attempt=stamp.attempt)


class TierBlock(NamedTuple):
    """An object's index entry for one block: consecutive frames that are read and checked together."""

    end: Offset
    max_timestamp_ms: int
    position: int
    size_bytes: int
    crc32c: int

    def frames_in(self, data: bytes, data_start_byte: int, name: str) -> bytes:
        """Return this block's checked frames from `data`, which begins at `data_start_byte` of the object."""
        frames = data[
            self.position - data_start_byte : self.position - data_start_byte + self.size_bytes
        ]
        if len(frames) != self.size_bytes or google_crc32c.value(frames) != self.crc32c:
            raise DamagedFile(name, f"the block at byte {self.position} fails its checksum")
        return frames


class TierCatalog:
    """The list of a partition's objects in the object store, in offset order and without gaps.

    Each entry is decoded only when it is used.
    """

    def __init__(self, rows: bytes = b"") -> None:
        self.rows = rows

    def __len__(self) -> int:
        return len(self.rows) // _CATALOG_ENTRY_LAYOUT.size

    def __getitem__(self, entry_index: int) -> TierCatalogEntry:
        return TierCatalogEntry(
            *_CATALOG_ENTRY_LAYOUT.unpack_from(self.rows, entry_index * _CATALOG_ENTRY_LAYOUT.size)
        )

    def __iter__(self) -> Iterator[TierCatalogEntry]:
        return map(TierCatalogEntry._make, _CATALOG_ENTRY_LAYOUT.iter_unpack(self.rows))

    def index_of_offset(self, offset: int) -> int:
        """Return the index of the first object that ends above the offset, or else `len(self)`."""
        return bisect_right(range(len(self)), offset, key=lambda entry_index: self[entry_index].end)

    def entries_between(self, first_index: int, end_index: int) -> TierCatalog:
        """Return a catalog of the entries from `first_index` up to, but not including, `end_index`."""
        return TierCatalog(
            self.rows[
                first_index * _CATALOG_ENTRY_LAYOUT.size : end_index * _CATALOG_ENTRY_LAYOUT.size
            ]
        )

    def with_replaced_entries(
        self, first_index: int, end_index: int, entries: Iterable[TierCatalogEntry]
    ) -> TierCatalog:
        """Return a copy of the catalog in which `entries` replace a range of the present entries.

        The range begins at `first_index`, and ends before `end_index`.
        """
        rows = self.rows
        new_rows = (_CATALOG_ENTRY_LAYOUT.pack(*entry) for entry in entries)
        return TierCatalog(
            b"".join(
                (
                    rows[: first_index * _CATALOG_ENTRY_LAYOUT.size],
                    *new_rows,
                    rows[end_index * _CATALOG_ENTRY_LAYOUT.size :],
                )
            )
        )

    def encode(self, stamp: TierStamp) -> bytes:
        """Serialize the catalog, for storing under the name `catalog_name(stamp)`."""
        return seal(CATALOG_MAGIC, VERSION, _STAMP.pack(*stamp) + self.rows)

    @classmethod
    def decode(cls, stamp: TierStamp, data: bytes) -> TierCatalog:
        """Parse a tier's catalog from its stored bytes, and check that it was written with `stamp`.

        Raises DamagedFile.
        """
        content = unseal(data, catalog_name(stamp), CATALOG_MAGIC, VERSION).content
        if not content.startswith(_STAMP.pack(*stamp)):
            raise DamagedFile(catalog_name(stamp), "it has the content of another catalog")
        return cls(content[_STAMP.size :])


def catalog_name(stamp: TierStamp) -> str:
    """Return a catalog's name within its partition's folder."""
    return _name_with_stamp("catalog", stamp)


def _name_with_stamp(name_prefix: str, stamp: TierStamp) -> str:
    return f"{name_prefix}-{stamp.term}-{stamp.serial}-{stamp.attempt:016x}"


class ParsedObjectName(NamedTuple):
    """The parts of a tiered object's name: the stamp of the upload, and its records' end offset."""

    stamp: TierStamp
    end: int | None
    """The object's end offset, or None for a catalog and for the leftover of a failed write."""


def parse_object_name(name: str) -> ParsedObjectName | None:
    """Parse the name of an object in a partition's tier, or return None if it has another format.

    The result has the leader's attempt that wrote the object, and the object's end offset.
    """
    if (match := _NAME.fullmatch(name)) is None:
        return None
    stamp = TierStamp(int(match[2]), int(match[3]), int(match[4], 16))
    return ParsedObjectName(stamp, int(match[1]) if match[1] and not match[5] else None)


def encode_object(
    entry: TierCatalogEntry, blocks: Sequence[bytes]
) -> tuple[TierCatalogEntry, bytes]:
    """Serialize blocks of frames as one object for the object store, with an index at its beginning.

    Return the catalog entry, with its end offset and sizes filled in, and the object's bytes.
    """
    byte_position = index_bytes = (
        HEAD_BYTES + _CATALOG_ENTRY_LAYOUT.size + len(blocks) * _BLOCK_INDEX_ENTRY_LAYOUT.size
    )
    index = []
    end_offset = entry.base
    for frames in blocks:
        max_timestamp_ms = NO_TIMESTAMP
        for _, header in iterate_frames(frames):
            invariant(
                header.base_offset == end_offset,
                "an object's frames are contiguous",
                end=end_offset,
            )
            end_offset = Offset(header.end_offset)
            if header.record_count and not header.control:
                max_timestamp_ms = max(max_timestamp_ms, header.max_timestamp_ms)
        index.append(
            TierBlock(
                end_offset,
                max_timestamp_ms,
                byte_position,
                len(frames),
                google_crc32c.value(frames),
            )
        )
        byte_position += len(frames)
    max_timestamp_ms = max(block.max_timestamp_ms for block in index)
    entry = entry._replace(
        end=end_offset,
        max_timestamp_ms=max_timestamp_ms,
        size_bytes=byte_position,
        index_bytes=index_bytes,
    )
    content = b"".join(
        (
            _CATALOG_ENTRY_LAYOUT.pack(*entry),
            *(_BLOCK_INDEX_ENTRY_LAYOUT.pack(*block) for block in index),
        )
    )
    return entry, b"".join((seal(OBJECT_MAGIC, VERSION, content), *blocks))


def decode_index(name: str, data: bytes) -> tuple[TierCatalogEntry, list[TierBlock]]:
    """Parse the index of an object's blocks from `data`, which holds the first bytes of the object."""
    length = int.from_bytes(data[HEAD_BYTES - 8 : HEAD_BYTES], "little")
    content = unseal(data[: HEAD_BYTES + length], name, OBJECT_MAGIC, VERSION).content
    if (entry := TierCatalog(content)[0]).name != name:
        raise DamagedFile(name, "it has the content of another object")
    return entry, list(
        map(
            TierBlock._make,
            _BLOCK_INDEX_ENTRY_LAYOUT.iter_unpack(content[_CATALOG_ENTRY_LAYOUT.size :]),
        )
    )


def decode_blocks(name: str, data: bytes) -> list[bytes]:
    """Split a whole object from the object store into its blocks of frames, and verify their checksums."""
    _, index = decode_index(name, data)
    return [block.frames_in(data, 0, name) for block in index]
