"""Decides which records survive a cleaning. It does no I/O, and `rewriter` writes the survivors.

Everything here works per record, so a node runs it on its worker. Each call handles a bounded
amount of uncompressed data, and returns the offset at which the next call continues.

The Python code here is the reference for `streamlog/extensions/_sieve.c`, which does the work per
record where it was built. A call that the compiled code declines is done in Python.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from typing import Final

from replication.types import Offset
from streamlog.extensions import compiled_sieve
from streamlog.extensions.compiled_sieve import CompiledRules, Decompress, KeyTable
from streamlog.model import batch as format_
from streamlog.model.batch import (
    BatchHeader,
    iterate_frames,
    read_header,
)
from streamlog.model.kafka_compression import decompress
from streamlog.model.kafka_records import records_of
from streamlog.model.record_set import (
    MalformedPayload,
    decompress_payload,
    new_decompressor,
)
from streamlog.storage.segments.orders import Erasure
from streamlog.v1.record_pb2 import Record

BYTES_PER_CALL: Final = 1 << 20
"""How many uncompressed bytes the log cleaner processes in one call on the worker thread.

A call stops after the batch that reaches this size.
"""
MEMORY_PER_KEY_BYTES: Final = 130
"""The memory that one record key takes in the cleaner's `KeyMap` if the C extension is missing."""
LOAD_FACTOR_MAX: Final = 0.9
"""The largest share of slots that record keys may fill in the C extension's hash table.

Lookups get slow as the share approaches 1.
"""


def first_batches(frames: bytes) -> Iterator[tuple[BatchHeader, bytes]]:
    """Yield each batch's header and payload, stopping after BYTES_PER_CALL uncompressed bytes."""
    size_bytes = 0
    for byte_position, header in iterate_frames(frames):
        yield header, header.payload(frames, byte_position)
        if (size_bytes := size_bytes + header.uncompressed_bytes) >= BYTES_PER_CALL:
            return


def cleaning_cost_bytes(frames: bytes) -> int:
    """Return how many bytes the processing of these frames counts against the cleaner's rate limit.

    The cost is the uncompressed size of the batches that `first_batches` yields, because CPU time
    depends on that size. The cost is at least the stored size of all the frames, because they all had
    to be read.
    """
    c_extension = compiled_sieve.codec
    size_bytes = c_extension.uncompressed_bytes(frames, BYTES_PER_CALL) if c_extension else None
    if size_bytes is None:
        size_bytes = sum(header.uncompressed_bytes for header, _ in first_batches(frames))
    return max(size_bytes, len(frames))


def checked_records(header: BatchHeader, payload: bytes) -> list[Record]:
    """Return the batch's records. Raises MalformedPayload, also if they contradict the header."""
    if header.control or not header.record_count:
        return []
    records = list(records_of(header, payload))
    offset_deltas = [-1, *(record.offset_delta for record in records), header.span]
    if len(records) != header.record_count or any(
        delta >= next_delta for delta, next_delta in pairwise(offset_deltas)
    ):
        raise MalformedPayload(
            f"the batch at offset {header.base_offset} does not have the {header.record_count}"
            " records with ascending offsets that its header says"
        )
    return records


def new_decompress_callback() -> Decompress:
    """Return a callback with which the C extension decompresses a batch. It is not thread-safe."""
    decompressor = new_decompressor()

    def decompress_batch_at(frames: bytes, byte_position: int) -> bytes | None:
        header = read_header(frames, byte_position)
        payload = header.payload(frames, byte_position)
        try:
            if header.version == format_.KAFKA_FORMAT_VERSION:
                return decompress(payload, header.codec)
            return decompress_payload(
                payload, header.codec, header.uncompressed_bytes, decompressor
            )
        except MalformedPayload:
            return None

    return decompress_batch_at


class _DigestTable(dict[bytes, int]):
    """Maps a digest of each record key to the key's latest offset, where the C extension is missing."""

    def __init__(self, secret: bytes) -> None:
        self._secret = secret

    def put(self, key: bytes, offset: int) -> None:
        self[self._digest(key)] = offset + 1

    def end_of(self, key: bytes) -> int:
        return self.get(self._digest(key), 0)

    def touch(self, begin: int, size: int) -> None:
        """Do nothing. Only the C extension's table allocates its memory in advance."""

    def _digest(self, key: bytes) -> bytes:
        return hashlib.blake2b(key, digest_size=16, key=self._secret).digest()


class KeyMap:
    """The offset of each key's latest record within a range of the log, in bounded memory."""

    def __init__(self, memory_bytes: int, start: Offset, end: Offset, secret: bytes) -> None:
        """Create an empty map for the records at the offsets [start, end).

        `secret` is 16 random bytes for hashing the record keys, so that nobody can choose keys that
        collide.
        """
        self._start = start
        self._end = end
        self._hash_secret = secret
        self._codec = compiled_sieve.codec
        self._decompress = new_decompress_callback()
        self._key_count_max = memory_bytes // MEMORY_PER_KEY_BYTES
        if self._codec:
            self._key_count_max = int(memory_bytes // self._codec.SLOT_BYTES * LOAD_FACTOR_MAX)
        self.table_bytes = 0
        """The memory reserved for the C extension's hash table of record keys, or 0 without the extension."""
        self.table = self._new_table(self._key_count_max)
        self.is_full = False
        """Whether the key map has run out of room, so that the last `add` could not take even one batch.

        An empty map accepts any batch.
        """

    def add(self, frames: bytes, offset: Offset) -> Offset:
        """Record the latest offset of each key in the frames, and return the offset reached.

        One call handles about BYTES_PER_CALL uncompressed bytes. The first frame must hold `offset`.
        Raises MalformedPayload.
        """
        if self._codec and (
            end := self._codec.map_keys(
                frames,
                self._decompress,
                BYTES_PER_CALL,
                self.table,
                self._key_count_max,
                self._start,
                self._end,
            )
        ):
            return Offset(end)
        for batch_index, (header, payload) in enumerate(first_batches(frames)):
            if len(self.table) + header.record_count > self._key_count_max and self.table:
                self.is_full = (
                    batch_index == 0
                )  # The compiled code leaves this to the next call too.
                break
            records = checked_records(header, payload)
            if len(records) > self._key_count_max:
                self.table = self._new_table(len(records))
            for record in records:
                record_offset = header.base_offset + record.offset_delta
                if self._start <= record_offset < self._end and record.HasField("key"):
                    self.table.put(record.key, record_offset)
            offset = Offset(header.end_offset)
        return offset

    def has_newer_record(self, key: bytes, offset: int) -> bool:
        """Return whether the key has a record above this offset."""
        return self.table.end_of(key) > offset + 1

    def _new_table(self, key_count: int) -> KeyTable:
        if self._codec is None:
            return _DigestTable(self._hash_secret)
        # The range has at most one key per offset. A half-empty table is the fastest.
        slot_count = min(int(key_count / LOAD_FACTOR_MAX), 2 * (self._end - self._start))
        self.table_bytes = slot_count * self._codec.SLOT_BYTES
        return self._codec.KeyTable(slot_count + 1, self._hash_secret)


@dataclass(frozen=True)
class Rules:
    """Decides which records a cleaning removes. A record without a key is removed only below `start`."""

    start: Offset
    keys: KeyMap | None = None
    tombstones_below: Offset = Offset(0)
    erasures: tuple[tuple[Offset, Erasure], ...] = ()
    """The requests to erase the records of certain keys, each with the offset below which it applies."""

    @cached_property
    def compiled(self) -> CompiledRules:
        """The log cleaner's rules for removing records, as the plain tuple that the C extension accepts."""
        erasures = tuple(
            (below_offset, erasure.salt, b"".join(sorted(erasure.digests)))
            for below_offset, erasure in self.erasures
        )
        table = self.keys.table if self.keys else None
        return self.start, table, self.tombstones_below, erasures

    def keeps(self, record: Record, offset: int) -> bool:
        """Return whether the cleaner keeps the record at this offset."""
        if offset < self.start:
            return False
        if not record.HasField("key"):
            return True
        if offset < self.tombstones_below and not record.HasField("value"):
            return False
        key = record.key
        if self.keys is not None and self.keys.has_newer_record(key, offset):
            return False
        return not any(
            offset < below_offset and erasure.covers(key) for below_offset, erasure in self.erasures
        )

    def end_if_all_kept(self, frames: bytes) -> Offset | None:
        """Return the offset after the examined frames, or None if the rules remove any of their records.

        One call examines about BYTES_PER_CALL uncompressed bytes. Raises MalformedPayload.
        """
        if (c_extension := compiled_sieve.codec) and (
            removed_count_and_end := c_extension.count_removed(
                frames, new_decompress_callback(), BYTES_PER_CALL, self.compiled
            )
        ):
            return None if removed_count_and_end[0] else Offset(removed_count_and_end[1])
        end = None
        for header, payload in first_batches(frames):
            base_offset = header.base_offset
            end = Offset(header.end_offset)
            if not all(
                self.keeps(record, base_offset + record.offset_delta)
                for record in checked_records(header, payload)
            ):
                return None
        return end
