"""Cuts a stored payload between its records, so that one batch makes several messages.

A few MiB on disk may be 64 MiB of records. They are inflated as they are sent, a run at a time: a
reader that is slow, or one of many, costs the node a run of records and no batch. Records are not
parsed; their lengths are all that is looked at.

Rejected: inflating the whole batch and cutting that, which is shorter, and holds all of it for as
long as the reader takes.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from io import BytesIO
from typing import IO, NamedTuple

import zstandard

from streamlog.model.batch import CODEC_NONE
from streamlog.model.record_set import RECORD_TAG, MalformedPayload, new_decompressor, read_field


class Run(NamedTuple):
    """Whole records that follow each other."""

    size_bytes: int
    records: int


class RecordRuns:
    """One payload, from its first record to its last.

    Invariant: `_ahead` is what was inflated and not read, and begins where a record begins.
    """

    def __init__(self, payload: bytes, codec: int, content_bytes: int, run_bytes: int) -> None:
        """`content_bytes`: of the payload when it is inflated; `run_bytes`: of a run, at least 16,
        unless its one record is larger."""
        # A decompressor of its own: others would come in between.
        self._source: IO[bytes] | zstandard.ZstdDecompressionReader = (
            BytesIO(payload) if codec == CODEC_NONE else new_decompressor().stream_reader(payload)
        )
        self._left_bytes = content_bytes
        self._run_bytes = run_bytes
        self._ahead = b""
        self.passed = 0
        """Records that were read."""

    def next(self, records_max: int) -> Run | None:
        """What `read` would read now; None at the end. Raises MalformedPayload."""
        self._ahead += self._inflated(self._run_bytes - len(self._ahead))
        ahead, size, records = self._ahead, 0, 0
        while size < len(ahead) and records < records_max:
            tag, _, end = read_field(ahead, size)
            if tag != RECORD_TAG:
                raise MalformedPayload(f"tag {tag:#04x} instead of a record's")
            if end > len(ahead) and records:
                break
            size, records = end, records + 1
        if size > len(ahead) + self._left_bytes:
            raise MalformedPayload(f"record {self.passed} is longer than the payload")
        return Run(size, records) if records else None

    async def read(self, run: Run) -> AsyncIterator[bytes]:
        """The records of a run that `next` told, in parts; others have their turn in between."""
        part, self._ahead = self._ahead[: run.size_bytes], self._ahead[run.size_bytes :]
        self.passed += run.records
        missing = run.size_bytes
        while True:
            yield part
            missing -= len(part)
            if not missing:
                return
            await asyncio.sleep(0)
            part = self._inflated(min(missing, self._run_bytes))

    def _inflated(self, size_bytes: int) -> bytes:
        size_bytes = min(size_bytes, self._left_bytes)
        try:
            content = self._source.read(size_bytes) if size_bytes else b""
        except zstandard.ZstdError as error:
            raise MalformedPayload(f"the zstd frame does not decompress: {error}") from None
        if len(content) < size_bytes:
            raise MalformedPayload(f"{self._left_bytes - len(content)} bytes are missing")
        self._left_bytes -= size_bytes
        return content
