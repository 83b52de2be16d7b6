"""The send queues of the peer streams, which batch their contents into few messages.

Every outbox is bounded. The outboxes for control requests and for responses drop and count messages
above their limit, and the requester retries. The append outbox instead reports `is_full`, and groups
wait for room.
"""

from __future__ import annotations

from abc import abstractmethod
from collections import deque
from collections.abc import Callable

from replication.pieces import Pieces
from replication.raft.messages import AppendEntries, AppendEntriesResponse
from replication.streams import StreamOutbox
from replication.transport import wire
from replication.transport.messages import Announcement, Heartbeat, HeartbeatAnswer
from replication.types import GroupId
from replication.v1 import peer_service_pb2 as pb
from replication.v1.peer_service_mapping import (
    announcement_to_proto,
    heartbeat_answer_to_proto,
    heartbeat_to_proto,
)

_MESSAGES_PER_SEND = 2_000
"""The most Raft messages in one batch. This keeps a batch below 100 KB and a few milliseconds."""


class PeerOutbox(StreamOutbox):
    """The base class of the send queues of the peer streams."""

    dropped = 0
    """The number of messages that were dropped because the outbox was full."""

    @abstractmethod
    def clear(self) -> None:
        """Discard all queued messages, because their stream has ended."""


class ControlOutbox(PeerOutbox):
    """Queues the heartbeats, vote requests and other small messages for one peer.

    A newer heartbeat replaces a queued one.
    """

    def __init__(self, messages_max: int) -> None:
        super().__init__()
        self._messages_max = messages_max
        self._heartbeat: Heartbeat | None = None
        self._messages: deque[tuple[GroupId, wire.ControlMessage]] = deque()
        self._announcements: dict[GroupId, Announcement] = {}

    def put_heartbeat(self, heartbeat: Heartbeat) -> None:
        self._heartbeat = heartbeat
        self._schedule_send()

    def put(self, group_id: GroupId, message: wire.ControlMessage) -> None:
        if len(self._messages) >= self._messages_max:
            self.dropped += 1
            return
        self._messages.append((group_id, message))
        self._schedule_send()

    def announce(self, announcement: Announcement) -> None:
        self._announcements[announcement.group_id] = announcement
        self._schedule_send()

    def take_next_message(self) -> bytes | None:
        if self._heartbeat is None and not self._messages and not self._announcements:
            return None
        request = pb.ControlRequest()
        if self._heartbeat is not None:
            heartbeat_to_proto(self._heartbeat, request.heartbeat)
            self._heartbeat = None
        for _ in range(min(len(self._messages), _MESSAGES_PER_SEND)):
            wire.add_to_control_request(request, *self._messages.popleft())
        for group_id in list(self._announcements)[:_MESSAGES_PER_SEND]:
            announcement_to_proto(self._announcements.pop(group_id), request.announcements.add())
        return request.SerializeToString()

    def clear(self) -> None:
        self._heartbeat = None
        self._messages.clear()
        self._announcements.clear()


class ControlReplyOutbox(PeerOutbox):
    """Queues responses for a peer's control stream."""

    def __init__(self, messages_max: int) -> None:
        super().__init__()
        self._messages_max = messages_max
        self._heartbeat_response: HeartbeatAnswer | None = None
        self._messages: deque[tuple[GroupId, wire.ControlReply]] = deque()

    def put_heartbeat_response(self, response: HeartbeatAnswer) -> None:
        self._heartbeat_response = response
        self._schedule_send()

    def put(self, group_id: GroupId, message: wire.ControlReply) -> None:
        if len(self._messages) >= self._messages_max:
            self.dropped += 1
            return
        self._messages.append((group_id, message))
        self._schedule_send()

    def take_next_message(self) -> bytes | None:
        if self._heartbeat_response is None and not self._messages:
            return None
        response = pb.ControlResponse()
        if self._heartbeat_response is not None:
            heartbeat_answer_to_proto(self._heartbeat_response, response.heartbeat)
            self._heartbeat_response = None
        for _ in range(min(len(self._messages), _MESSAGES_PER_SEND)):
            wire.add_control_reply(response, *self._messages.popleft())
        return response.SerializeToString()

    def clear(self) -> None:
        self._heartbeat_response = None
        self._messages.clear()


class AppendOutbox(PeerOutbox):
    """Queues AppendEntries for one peer.

    Invariant: `queued_bytes` is the size of the queued frames, and `is_full` is true at or above the
    limit. When the size falls below the limit, the callbacks of `call_when_room` run, oldest first.
    """

    def __init__(self, queue_bytes_max: int, message_bytes_max: int) -> None:
        super().__init__()
        self._queue_bytes_max = queue_bytes_max
        self._message_bytes_max = message_bytes_max
        self._appends: deque[tuple[GroupId, AppendEntries, bytes]] = deque()
        self._room_callbacks: deque[Callable[[], None]] = deque()
        self.queued_bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether the queue has reached its limit."""
        return self.queued_bytes >= self._queue_bytes_max

    def call_when_room(self, resume: Callable[[], None]) -> None:
        """Call `resume` once when there is room. At most one callback waits per group and peer."""
        self._room_callbacks.append(resume)

    def put(
        self, group_id: GroupId, message: AppendEntries, frames: bytes, *, at_once: bool = False
    ) -> None:
        """Queue an AppendEntries with its entries.

        With `at_once` it is sent immediately, unless a send was already scheduled in this event loop
        iteration.
        """
        self._appends.append((group_id, message, frames))
        self.queued_bytes += len(frames)
        self._schedule_send(at_once=at_once)

    def take_next_message(self) -> bytes | Pieces | None:
        if not self._appends:
            return None
        appends_to_send: list[tuple[GroupId, AppendEntries, bytes]] = []
        size_bytes = 0
        while self._appends and len(appends_to_send) < _MESSAGES_PER_SEND:
            next_append_bytes = len(self._appends[0][2])
            if appends_to_send and size_bytes + next_append_bytes > self._message_bytes_max:
                break
            appends_to_send.append(self._appends.popleft())
            size_bytes += next_append_bytes
        self.queued_bytes -= size_bytes
        while self._room_callbacks and not self.is_full:
            self._room_callbacks.popleft()()
        return wire.encode_append_request(appends_to_send)

    def clear(self) -> None:
        self._appends.clear()
        self._room_callbacks.clear()
        self.queued_bytes = 0


class AppendReplyOutbox(PeerOutbox):
    """Queues responses for a peer's append stream."""

    def __init__(self, messages_max: int) -> None:
        super().__init__()
        self._messages_max = messages_max
        self._responses: deque[tuple[GroupId, AppendEntriesResponse]] = deque()

    def put(self, group_id: GroupId, message: AppendEntriesResponse) -> None:
        if len(self._responses) >= self._messages_max:
            self.dropped += 1
            return
        self._responses.append((group_id, message))
        self._schedule_send()

    def take_next_message(self) -> bytes | None:
        if not self._responses:
            return None
        response = pb.AppendResponse()
        for _ in range(min(len(self._responses), _MESSAGES_PER_SEND)):
            wire.add_append_reply(response, *self._responses.popleft())
        return response.SerializeToString()

    def clear(self) -> None:
        self._responses.clear()
