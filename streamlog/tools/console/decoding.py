"""Decodes keys and values that have a registered schema into JSON text, for one request.

The schemas come from the session's cache, which fetches them with the visitor's own login. Decoding
runs in a thread, in short turns, so it stops soon after its request is cancelled.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol, TypeVar

from streamlog.client import ConsumerRecord
from streamlog.client.schemas.cache import SchemaCache
from streamlog.client.schemas.decoding import DecodedValue, LenientDecoder
from streamlog.model.text import format_size
from streamlog.schemas.header import HEADER_BYTES
from streamlog.tools.console.values import preview

DECODED_BYTES_MAX: Final = 256 * 1_024
"""The size limit for a key or value that the console decodes. Larger ones are shown as raw bytes."""
TEXT_CHARACTERS_MAX: Final = 1 << 20
"""The length at which a decoded key or value is cut off.

Long field names can make the JSON text far larger than its payload.
"""
TIME_SLICE_S: Final = 0.02
_ENCODER: Final = json.JSONEncoder(ensure_ascii=False)


class HasKeyAndValue(Protocol):
    """Anything with a key and a value to decode: a record, a queue's message or a dead letter."""

    @property
    def key(self) -> bytes | None:
        """The key's raw bytes, or None if there is no key."""

    @property
    def value(self) -> bytes | None:
        """The value's raw bytes, or None if the value is null."""


StoredT = TypeVar("StoredT", bound=HasKeyAndValue)
ResultT = TypeVar("ResultT")


@dataclass(frozen=True, slots=True)
class DecodedContent:
    """A record's raw key or value, with its fields as JSON if a registered schema could decode it."""

    stored: bytes | None
    decoded: bytes | None = None
    """The fields as JSON, if the data has a registered schema and matches it."""
    schema_id: int | None = None
    problem: str = ""
    """Why the data was not decoded, although it begins like data with a schema."""

    @property
    def preview(self) -> str | None:
        """A one-line preview of the decoded JSON, or of the raw bytes if they were not decoded."""
        return preview(self.decoded or self.stored)


class KeyValuePreview(NamedTuple):
    """The shortened key and value of a record, for a row in a list."""

    key: str | None
    value: str | None


class DecodedRecord(NamedTuple):
    """A record with its decoded key and value, for the view that shows it in full."""

    record: ConsumerRecord
    key: DecodedContent
    value: DecodedContent


class RecordDecoder:
    """Decodes keys and values with their registered schemas, for one HTTP request.

    Do not use it from two tasks at once.
    """

    def __init__(self, schemas: SchemaCache) -> None:
        self._decoder = LenientDecoder(schemas)

    async def each(
        self, records: Sequence[StoredT], work: Callable[[StoredT], ResultT]
    ) -> list[ResultT]:
        """Fetch the schemas that the records use, then call `work` on each record and return the results.

        `work` may use this decoder's methods `content` and `contains` on the record's key and value.
        """
        schema_framed_values = [
            data
            for record in records
            for data in (record.key, record.value)
            if data and not data[0]
        ]
        if not schema_framed_values:
            return list(map(work, records))
        await self._decoder.load(schema_framed_values)
        results: list[ResultT] = []
        pending_results = map(work, records)
        while len(results) < len(records):
            results += await asyncio.to_thread(_run_time_slice, pending_results)
        return results

    async def previews(self, records: Sequence[HasKeyAndValue]) -> list[KeyValuePreview]:
        """Return a one-line preview of each record's decoded key and value, for a table of records."""
        return await self.each(
            records,
            lambda record: KeyValuePreview(
                self.content(record.key).preview, self.content(record.value).preview
            ),
        )

    async def opened(self, record: ConsumerRecord) -> DecodedRecord:
        """Decode the key and the value of one record."""
        (decoded_record,) = await self.each(
            [record],
            lambda raw_record: DecodedRecord(
                raw_record, self.content(raw_record.key), self.content(raw_record.value)
            ),
        )
        return decoded_record

    def contains(self, data: bytes | None, substring: bytes) -> bool:
        """Return whether the stored bytes or the decoded text contain `substring`."""
        if substring in (data or b""):
            return True
        return bool(data and not data[0] and substring in (self.content(data).decoded or b""))

    def content(self, data: bytes | None) -> DecodedContent:
        """Decode a key or a value with its registered schema, or keep the raw bytes if that is not possible.

        Call this only from a callback that is passed to `each`, which fetches the schemas first.
        """
        is_large = data is not None and len(data) > DECODED_BYTES_MAX
        outcome = self._decoder.decode(data[:HEADER_BYTES] if data and is_large else data)
        if outcome is None:
            return DecodedContent(data)
        if is_large:
            limit = format_size(DECODED_BYTES_MAX)
            problem = f"The console decodes only keys and values of up to {limit}."
            return DecodedContent(data, problem=problem)
        if isinstance(outcome, DecodedValue):
            return DecodedContent(data, _truncated_json(outcome.value), outcome.schema_id)
        return DecodedContent(data, problem=outcome.problem)


def _run_time_slice(pending_results: Iterator[ResultT]) -> list[ResultT]:
    """Take results from the iterator for about TIME_SLICE_S, and return them.

    Working in short slices lets a cancelled request free its thread soon.
    """
    results = []
    end_s = time.monotonic() + TIME_SLICE_S
    for result in pending_results:
        results.append(result)
        if time.monotonic() > end_s:
            break
    return results


def _truncated_json(value: object) -> bytes:
    parts = []
    character_count = 0
    for part in _ENCODER.iterencode(value):
        parts.append(part)
        if (character_count := character_count + len(part)) > TEXT_CHARACTERS_MAX:
            break
    return "".join(parts).encode(errors="backslashreplace")
