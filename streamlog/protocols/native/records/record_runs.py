"""Splits a stored batch at record boundaries, so that it can be sent as several gRPC messages.

A "run" here is a size-limited group of consecutive records. A few MiB on disk may hold 64 MiB of
records. They are decompressed one run at a time as they are sent, so each reader costs the node
the memory of only one run. Decompressing the whole batch would be simpler, but would hold all of
it for as long as a slow reader takes. Only the records' lengths are parsed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from io import BytesIO
from typing import IO, NamedTuple

import zstandard

from streamlog.model.batch import CODEC_NONE
from streamlog.model.record_set import RECORD_TAG, MalformedPayload, new_decompressor, read_field


class RecordRun(NamedTuple):
    """A group of consecutive records within a batch: their decompressed size and their count."""

    size_bytes: int
    records: int


class RecordRunReader:
    """Decompresses a large batch incrementally, and returns it in size-limited groups of whole records.

    Invariant: `_buffer` holds the bytes that are decompressed but not yet read, and begins at a
    record boundary.
    """

    def __init__(self, payload: bytes, codec: int, content_bytes: int, run_bytes: int) -> None:
        """Begin reading a payload whose decompressed size is `content_bytes`.

        `run_bytes` is the size limit for a group of records, and must be at least 16. Only a group that
        consists of one larger record exceeds it.
        """
        # A shared decompressor would be used by other tasks between two reads.
        self._decompressed_stream: IO[bytes] | zstandard.ZstdDecompressionReader = (
            BytesIO(payload) if codec == CODEC_NONE else new_decompressor().stream_reader(payload)
        )
        self._remaining_bytes = content_bytes
        self._run_bytes_max = run_bytes
        self._buffer = b""
        self.records_read = 0
        """The number of records that have been read."""

    def peek_run(self, records_max: int) -> RecordRun | None:
        """Return the size and count of the next group of records, without consuming it.

        Return None at the end of the batch. Raises MalformedPayload.
        """
        self._buffer += self._decompress(self._run_bytes_max - len(self._buffer))
        buffered_data = self._buffer
        size_bytes = 0
        record_count = 0
        while size_bytes < len(buffered_data) and record_count < records_max:
            tag, _, record_end = read_field(buffered_data, size_bytes)
            if tag != RECORD_TAG:
                raise MalformedPayload(f"tag {tag:#04x} instead of a record's")
            if record_end > len(buffered_data) and record_count:
                break
            size_bytes = record_end
            record_count = record_count + 1
        if size_bytes > len(buffered_data) + self._remaining_bytes:
            raise MalformedPayload(f"record {self.records_read} is longer than the payload")
        return RecordRun(size_bytes, record_count) if record_count else None

    async def read_run(self, run: RecordRun) -> AsyncIterator[bytes]:
        """Yield the bytes of the records that `peek_run` described, in pieces.

        Other tasks get to run between the pieces.
        """
        chunk = self._buffer[: run.size_bytes]
        self._buffer = self._buffer[run.size_bytes :]
        self.records_read += run.records
        remaining_bytes = run.size_bytes
        while True:
            yield chunk
            remaining_bytes -= len(chunk)
            if not remaining_bytes:
                return
            await asyncio.sleep(0)
            chunk = self._decompress(min(remaining_bytes, self._run_bytes_max))

    def _decompress(self, size_bytes: int) -> bytes:
        size_bytes = min(size_bytes, self._remaining_bytes)
        try:
            content = self._decompressed_stream.read(size_bytes) if size_bytes else b""
        except zstandard.ZstdError as error:
            raise MalformedPayload(f"the zstd frame does not decompress: {error}") from None
        if len(content) < size_bytes:
            raise MalformedPayload(f"{self._remaining_bytes - len(content)} bytes are missing")
        self._remaining_bytes -= size_bytes
        return content
