"""Builds a response with entries, within the limits of one call."""

from __future__ import annotations

from typing import Final

from streamlog.queues.core.dispatcher import RECEIVE_BYTES
from streamlog.queues.core.pending import Id
from streamlog.queues.v1.queues_pb2 import StreamId
from streamlog.queues.v1.stream_groups_pb2 import GroupEntry, GroupResponse
from streamlog.v1.record_pb2 import Record

PAGE_ENTRIES: Final = 500


def id_from(stored: StreamId) -> Id:
    """Convert a protobuf stream id to a tuple, which can be compared."""
    return stored.time_ms, stored.offset


def stored_id(id_: Id) -> StreamId:
    """Convert a stream id to the protobuf form that is sent and stored."""
    return StreamId(time_ms=id_[0], offset=id_[1])


class Page:
    """A response that is being filled with up to `count` entries."""

    def __init__(self, count: int) -> None:
        self.response, self._count = GroupResponse(), count
        self.room, self._room_bytes = min(count, PAGE_ENTRIES), RECEIVE_BYTES

    def room_for(self, size_bytes: int) -> int:
        """Return how many records of this size fit. The last one may exceed the limit."""
        return min(self.room, 1 + self._room_bytes // max(1, size_bytes))

    def add(self, id_: Id, record: Record | None = None) -> GroupEntry:
        """Add an entry and return it."""
        self._use(0 if record is None else record.ByteSize())
        return self.response.entries.add(id=stored_id(id_), record=record)

    def add_deleted(self, id_: Id) -> None:
        """Report that an entry's record no longer exists."""
        self._use(0)
        self.response.deleted.append(stored_id(id_))

    def _use(self, size_bytes: int) -> None:
        self._count, self._room_bytes = self._count - 1, self._room_bytes - size_bytes
        self.room = max(0, self.room - 1) if self._room_bytes >= 0 else 0
        self.response.is_full = self._count > 0 and not self.room
