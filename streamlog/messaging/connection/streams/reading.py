"""Collects the entries of one reply, and waits for new entries of several streams.

Invariant: a reply has all entries that were asked for, or the read fails.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Literal

from streamlog.messaging.connection.streams.streams import RedisStreams
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.guard import AccessGuard
from streamlog.messaging.transport.stream import StreamBounds, TopicStream
from streamlog.messaging.transport.stream_entries import (
    FIRST_ID,
    EntryId,
    StreamEntry,
    record_to_fields,
)
from streamlog.messaging.waiting import wait_for_first
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.v1.record_pb2 import Record

REPLY_BYTES_MAX: Final = 32 << 20
"""The size limit of a reply that has more than one entry."""
ITEM_OVERHEAD_BYTES: Final = 100
"""The bytes added to the length of each entry id, field name and value when a reply is measured."""
RESERVE_STEP_BYTES: Final = 256 << 10
STREAMS_MAX: Final = 1_000
"""The most streams that one command reads."""
END_LOOKUP_DELAY_MAX_MS: Final = 20
"""How long finding a stream's end may take before XREAD's id `$` is resolved by the clock instead.

`$` asks for the entries added after the command arrived. After a longer delay, as in an election,
the stream's end may already lie beyond some of those entries.
"""


@dataclass(slots=True)
class StreamCursor:
    """A reader's position in a stream, which need not exist yet."""

    key: bytes
    after: EntryId | Literal["end", "last"]
    stream: TopicStream | None = None
    searched_to: int = 0
    """The offset below which `stream` has no more entries for the reader."""


class StreamReplyReader:
    """Reads the stream entries for the reply to one Redis command.

    The callback `hold` reserves memory for the reply, and may raise StreamlogError.
    """

    def __init__(
        self,
        core: MessagingCore,
        streams: RedisStreams,
        guard: AccessGuard,
        hold: Callable[[int], None],
    ) -> None:
        self._core = core
        self._streams = streams
        self._guard = guard
        self._reserve_memory = hold
        self.reserved_bytes = self._reply_bytes = self._entry_count = 0
        self._command_arrived_ms = core.clock.wall_ms()

    async def read_entries(
        self, stream: TopicStream, bounds: StreamBounds, count: int, *, backwards: bool = False
    ) -> list[StreamEntry]:
        """Return up to `count` entries, or all if it is 0. Raises StreamlogError."""
        entries = list[StreamEntry]()
        read_bytes = 0

        def take(entry_id: EntryId, record: Record) -> bool:
            nonlocal read_bytes
            entries.append(StreamEntry(entry_id, fields := record_to_fields(record)))
            read_bytes += (size_bytes := sum(map(len, fields)))
            self._account_for_entry(size_bytes + ITEM_OVERHEAD_BYTES * (len(fields) + 1))
            return len(entries) == count

        try:
            await stream.scan(bounds, take, backwards=backwards)
        finally:
            self._guard.charge_quota(QuotaKind.FETCH, read_bytes)
        return entries

    def _account_for_entry(self, size_bytes: int) -> None:
        self._reply_bytes += size_bytes
        if self._reply_bytes > REPLY_BYTES_MAX and self._entry_count:
            error_message = (
                f"the reply would exceed {REPLY_BYTES_MAX >> 20} MiB; use COUNT to ask for"
            )
            raise StreamlogError(
                Reason.INVALID_REQUEST, f"{error_message} at most {self._entry_count} entries"
            )
        self._entry_count += 1
        if (unreserved_bytes := self._reply_bytes - self.reserved_bytes) > RESERVE_STEP_BYTES:
            self._reserve_memory(unreserved_bytes)
            self.reserved_bytes += unreserved_bytes

    async def read_after_cursors(
        self, cursors: Sequence[StreamCursor], count: int
    ) -> list[tuple[bytes, list[StreamEntry]]]:
        """Return the entries after the cursors, by key. If there are none, call `wait_for_entries`."""
        keys_with_entries = [
            (cursor.key, await self._read_after_cursor(cursor, count)) for cursor in cursors
        ]
        return [(key, entries) for key, entries in keys_with_entries if entries]

    async def _read_after_cursor(self, cursor: StreamCursor, count: int) -> list[StreamEntry]:
        previous_stream = cursor.stream
        start_after = cursor.after
        entries = list[StreamEntry]()
        cursor.after = FIRST_ID if isinstance(start_after, str) else start_after
        cursor.stream = stream = await self._streams.find(cursor.key, "take from")
        if stream is None:
            return entries
        if previous_stream is None or previous_stream.partition != stream.partition:
            cursor.searched_to = 0
        try:
            bounds = await stream.read_bounds()
            was_end_lookup_slow = (
                self._core.clock.wall_ms() > self._command_arrived_ms + END_LOOKUP_DELAY_MAX_MS
            )
            if start_after == "end" and was_end_lookup_slow and stream.has_append_times:
                start_after = EntryId(self._command_arrived_ms + 1, 0).plus(-1)
            if start_after == "last":
                entries = await self.read_entries(stream, bounds, 1, backwards=True)
            elif start_after != "end":
                start_offset = max(
                    await stream.first_offset_from_id(start_after.plus(1), bounds),
                    cursor.searched_to,
                )
                entries = await self.read_entries(
                    stream, bounds._replace(start=start_offset), count
                )
            cursor.searched_to = bounds.end
        except StreamlogError as error:
            if error.reason is not Reason.UNKNOWN_TOPIC:
                raise
        return entries

    async def wait_for_entries(self, cursors: Sequence[StreamCursor]) -> list[StreamCursor]:
        """Wait until some of the cursors may have new entries, and return those cursors."""
        return await wait_for_first(self._core.tasks, self._wait_for_cursor, cursors)

    async def _wait_for_cursor(self, cursor: StreamCursor) -> None:
        if cursor.stream is not None:
            with suppress(StreamlogError):  # The next read reports it.
                await cursor.stream.wait_until_beyond(cursor.searched_to)
        while not self._streams.exists(cursor.key):
            await self._core.view.wait_for_change()
