"""Collects the entries of one reply, and waits for new entries of several streams.

Invariant: a reply has all entries that were asked for, or the read fails.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Literal

from streamlog.messaging.core import Core
from streamlog.messaging.guard import Guard
from streamlog.messaging.streams.entries import FIRST_ID, Entry, EntryId, fields_of
from streamlog.messaging.streams.stream import Bounds, Stream
from streamlog.messaging.streams.streams import Streams
from streamlog.messaging.waiting import first_done
from streamlog.model.access.rules import Usage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.v1.record_pb2 import Record

REPLY_BYTES_MAX: Final = 32 << 20
"""The size limit of a reply that has more than one entry."""
ITEM_BYTES: Final = 100
"""Each id, name and value counts as this much more than its length."""
HOLD_STEP_BYTES: Final = 256 << 10
STREAMS_MAX: Final = 1_000
"""The most streams that one command reads."""
LATE_MS: Final = 20
"""If finding a stream's end takes longer than this, as in an election, `$` is resolved by the clock."""


@dataclass(slots=True)
class Cursor:
    """A reader's position in a stream, which need not exist yet."""

    key: bytes
    after: EntryId | Literal["end", "last"]
    stream: Stream | None = None
    searched: int = 0
    """The offset below which `stream` has no more entries for the reader."""


class Reading:
    """Reads stream entries for one Redis command.

    `hold` reserves memory for the reply, and may raise StreamlogError.
    """

    def __init__(
        self, core: Core, streams: Streams, guard: Guard, hold: Callable[[int], None]
    ) -> None:
        self._core, self._streams, self._guard, self._hold = core, streams, guard, hold
        self.held_bytes = self._size_bytes = self._entries = 0
        self._arrived_ms = core.clock.wall_ms()

    async def entries(
        self, stream: Stream, bounds: Bounds, count: int, *, backwards: bool = False
    ) -> list[Entry]:
        """Return up to `count` entries, or all if it is 0. Raises StreamlogError."""
        found, read_bytes = list[Entry](), 0

        def take(at: EntryId, record: Record) -> bool:
            nonlocal read_bytes
            found.append(Entry(at, fields := fields_of(record)))
            read_bytes += (size_bytes := sum(map(len, fields)))
            self._count(size_bytes + ITEM_BYTES * (len(fields) + 1))
            return len(found) == count

        try:
            await stream.scan(bounds, take, backwards=backwards)
        finally:
            self._guard.charge(Usage.FETCH, read_bytes)
        return found

    def _count(self, size_bytes: int) -> None:
        self._size_bytes += size_bytes
        if self._size_bytes > REPLY_BYTES_MAX and self._entries:
            why = f"the reply would exceed {REPLY_BYTES_MAX >> 20} MiB; use COUNT to ask for"
            raise StreamlogError(Reason.INVALID_REQUEST, f"{why} at most {self._entries} entries")
        self._entries += 1
        if (unheld := self._size_bytes - self.held_bytes) > HOLD_STEP_BYTES:
            self._hold(unheld)
            self.held_bytes += unheld

    async def advance(
        self, cursors: Sequence[Cursor], count: int
    ) -> list[tuple[bytes, list[Entry]]]:
        """Return the entries after the cursors, by key. If there are none, call `until_changed`."""
        found = [(each.key, await self._advance(each, count)) for each in cursors]
        return [(key, entries) for key, entries in found if entries]

    async def _advance(self, cursor: Cursor, count: int) -> list[Entry]:
        before, after, found = cursor.stream, cursor.after, list[Entry]()
        cursor.after = FIRST_ID if isinstance(after, str) else after
        cursor.stream = stream = await self._streams.find(cursor.key, "take from")
        if stream is None:
            return found
        if before is None or before.partition != stream.partition:
            cursor.searched = 0
        try:
            bounds = await stream.bounds()
            is_late = self._core.clock.wall_ms() > self._arrived_ms + LATE_MS
            if after == "end" and is_late and stream.has_times:
                after = EntryId(self._arrived_ms + 1, 0).plus(-1)
            if after == "last":
                found = await self.entries(stream, bounds, 1, backwards=True)
            elif after != "end":
                start = max(await stream.offset_from(after.plus(1), bounds), cursor.searched)
                found = await self.entries(stream, bounds._replace(start=start), count)
            cursor.searched = bounds.end
        except StreamlogError as error:
            if error.reason is not Reason.UNKNOWN_TOPIC:
                raise
        return found

    async def until_changed(self, cursors: Sequence[Cursor]) -> list[Cursor]:
        """Wait until some of the cursors may have new entries, and return those cursors."""
        return await first_done(self._core.tasks, self._watch, cursors)

    async def _watch(self, cursor: Cursor) -> None:
        if cursor.stream is not None:
            with suppress(StreamlogError):  # The next read reports it.
                await cursor.stream.until_beyond(cursor.searched)
        while not self._streams.exists(cursor.key):
            await self._core.view.changed()
