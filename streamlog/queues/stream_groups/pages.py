"""Builds one size-limited page of stream entries for the response to a Redis consumer group's call."""

from __future__ import annotations

from typing import Final

from streamlog.queues.core.dispatcher import RECEIVE_BYTES_MAX
from streamlog.queues.core.pending import PendingId
from streamlog.queues.v1.queues_pb2 import StreamId
from streamlog.queues.v1.stream_groups_pb2 import GroupEntry, GroupResponse
from streamlog.v1.record_pb2 import Record

PAGE_ENTRIES_MAX: Final = 500


def id_from_proto(stream_id: StreamId) -> PendingId:
    """Convert a protobuf stream id to a tuple, which can be compared."""
    return stream_id.time_ms, stream_id.offset


def id_to_proto(entry_id: PendingId) -> StreamId:
    """Convert a stream id to the protobuf form that is sent and stored."""
    return StreamId(time_ms=entry_id[0], offset=entry_id[1])


class EntryPage:
    """A response that is being filled with up to `count` entries."""

    def __init__(self, count: int) -> None:
        self.response = GroupResponse()
        self._remaining_count = count
        self.room = min(count, PAGE_ENTRIES_MAX)
        self._room_bytes = RECEIVE_BYTES_MAX

    def room_for(self, size_bytes: int) -> int:
        """Return how many more records of this size fit. The last one may exceed the byte limit."""
        return min(self.room, 1 + self._room_bytes // max(1, size_bytes))

    def add(self, id_: PendingId, record: Record | None = None) -> GroupEntry:
        """Add an entry and return it."""
        self._consume_room(0 if record is None else record.ByteSize())
        return self.response.entries.add(id=id_to_proto(id_), record=record)

    def add_deleted(self, entry_id: PendingId) -> None:
        """Report that an entry's record no longer exists."""
        self._consume_room(0)
        self.response.deleted.append(id_to_proto(entry_id))

    def _consume_room(self, size_bytes: int) -> None:
        self._remaining_count = self._remaining_count - 1
        self._room_bytes = self._room_bytes - size_bytes
        self.room = max(0, self.room - 1) if self._room_bytes >= 0 else 0
        self.response.is_full = self._remaining_count > 0 and not self.room
