"""Serves the Fetch stream, on which a node pushes committed batches within the client's credit.

A client names its partitions and positions once, and grants credit in bytes. Batches then arrive as
they commit. The stored bytes are sent unchanged: a slice of a segment between batch boundaries is
already a series of `batches` fields, and the other fields of FetchResponse are appended to it.

Invariants:
- Only committed bytes are sent, and never bytes whose checksum failed. The log checks what it
  reads.
- Without credit, nothing is read or sent. One batch may overdraw the credit, so that a batch larger
  than the remainder cannot block the stream forever.
- Disk reads run in background tasks, for a few partitions at a time and within the node's budget.
  So one partition's history does not delay what others have in memory. Kafka's batches are
  converted in the same way, and are never sent as they are stored.
- A partition that waits for the object store holds no task, credit or budget.
- A stream that is catching up yields to appends (`fetch_pace`).
- A partition gets one error and leaves the stream if its leader moved, its offset is out of range,
  or the permission to read it is revoked. The other partitions continue.
- A follower (`racks`) answers everything that it cannot serve by sending the client to the leader.
- A session runs no code while its partitions are idle. Its only timer ends a wait for `min_bytes`.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from replication.errors import ReplicationError
from replication.ports import ServerStream
from replication.types import Offset
from streamlog.cluster.metadata.checks import RACK_CHARACTERS_MAX
from streamlog.model.batch import FORMAT_VERSION
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.fetch_pace import FetchPacer
from streamlog.partitions.partition import LocalPartition, StoredBatchRun
from streamlog.partitions.racks import ReaderRedirects
from streamlog.partitions.watermarks import ServingFollower
from streamlog.serving.duplex import run_duplex
from streamlog.serving.error_mapping import parse, to_proto
from streamlog.v1 import log_service_pb2

PARTITIONS_PER_STREAM_MAX = 10_000
UNSENT_ERRORS_MAX = 4 * PARTITIONS_PER_STREAM_MAX
"""The maximum number of errors that may wait for the client to read them."""
RESPONSE_BYTES_DEFAULT = 1024 * 1024
RESPONSE_BYTES_MAX = 16 * 1024 * 1024
MIN_BYTES_MAX = 64 * 1024 * 1024
MAX_WAIT_MS_DEFAULT = 500
MAX_WAIT_MS_MAX = 60_000
CREDIT_BYTES_MAX = 2**62
DISK_READS_PER_STREAM_MAX = 4

PartitionKey = tuple[int, int]


@dataclass(slots=True, eq=False)
class _PartitionCursor:
    """The state of one partition in a Fetch stream: its next offset, and any pending read or timer."""

    key: PartitionKey
    partition: LocalPartition
    offset: Offset
    session_epoch: int
    max_bytes: int
    rack: str
    follower: ServingFollower | None = None
    leader_confirmation: asyncio.Future[None] | None = None
    """Completes when the local follower has polled its leader for the current high watermark.

    Nothing is sent before then. It is None if this node serves the partition as its leader.
    """
    is_queued: bool = False
    """Whether this partition is already queued to be checked for data to send on its Fetch stream."""
    is_overdue: bool = False
    """Whether the wait for `min_bytes` has timed out."""
    is_reading: bool = False
    """Whether a disk read or a conversion is in progress."""
    loaded_frames: bytes | None = field(default=None, repr=False)
    """The frames from `offset` on that the last disk read or conversion returned."""
    timer: asyncio.TimerHandle | None = field(default=None, repr=False)


class FetchService:
    """Serves LogService's Fetch stream, which pushes committed batches to a consumer."""

    def __init__(self, data: DataPlane, appended_bytes: Callable[[], int]) -> None:
        self.data = data
        self.appended_bytes = appended_bytes

    async def serve(self, stream: ServerStream) -> None:
        """Handle one stream until the client ends it."""
        await _FetchSession(self, stream).run()


class _FetchSession:
    """Serves one Fetch stream, with a cursor for each of its partitions."""

    def __init__(self, service: FetchService, stream: ServerStream) -> None:
        data_plane = service.data
        self._partitions = data_plane.partitions.for_call(stream.call)
        self._rack_routing = data_plane.racks
        self._follower_redirects = ReaderRedirects()
        self._read_memory_budget = data_plane.fetch_budget
        self._user = stream.call.principal.user
        self._batch_converter = data_plane.conversions
        self._counters = data_plane.counters
        self._stream = stream
        self._catch_up_pacer = FetchPacer(service.appended_bytes)
        self._read_tasks: dict[asyncio.Task[None], None] = {}
        self._cursors_awaiting_disk_read: dict[_PartitionCursor, None] = {}
        self._cursors: dict[PartitionKey, _PartitionCursor] = {}
        self._cursor_by_partition: dict[LocalPartition, _PartitionCursor] = {}
        self._ready_cursors: deque[_PartitionCursor] = deque()
        self._queued_errors_and_redirects: deque[log_service_pb2.FetchResponse] = deque()
        self._credit_bytes = 0
        self._min_bytes = 0
        self._max_wait_ms = MAX_WAIT_MS_DEFAULT
        self._work_available = asyncio.Event()
        self._read_task_error: BaseException | None = None

    async def run(self) -> None:
        self._partitions.permit.watch(self._on_permissions_changed)
        try:
            await run_duplex(self._receive_loop(), self._send_loop(), drain=False)
        finally:
            for cursor in list(self._cursors.values()):
                self._drop_cursor(cursor)
            for task in self._read_tasks:
                task.cancel()
            await asyncio.gather(*self._read_tasks, return_exceptions=True)

    async def _receive_loop(self) -> None:
        while (data := await self._stream.receive()) is not None:
            self._apply_request(parse(log_service_pb2.FetchRequest, data))

    # Handling the client's requests.

    def _apply_request(self, request: log_service_pb2.FetchRequest) -> None:
        if request.HasField("min_bytes"):
            self._min_bytes = _require_in_range("min_bytes", request.min_bytes, 0, MIN_BYTES_MAX)
        if request.HasField("max_wait_ms"):
            self._max_wait_ms = _require_in_range(
                "max_wait_ms", request.max_wait_ms, 0, MAX_WAIT_MS_MAX
            )
        _require_in_range("the length of rack", len(request.rack), 0, RACK_CHARACTERS_MAX)
        for removal in request.removals:
            cursor = self._cursors.get((removal.topic_id, removal.partition))
            if cursor is not None:
                self._drop_cursor(cursor)
        for partition_request in request.partitions:
            self._add_partition(partition_request, request.rack)
        self._credit_bytes = min(self._credit_bytes + request.credit_bytes, CREDIT_BYTES_MAX)
        self._work_available.set()

    def _add_partition(self, partition_request: log_service_pb2.FetchPartition, rack: str) -> None:
        partition_key = (partition_request.topic_id, partition_request.partition)
        old_cursor = self._cursors.get(partition_key)
        if old_cursor is not None:
            self._drop_cursor(old_cursor)
        if len(self._cursors) >= PARTITIONS_PER_STREAM_MAX:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"a Fetch stream takes at most {PARTITIONS_PER_STREAM_MAX} partitions",
            )
        if len(self._queued_errors_and_redirects) >= UNSENT_ERRORS_MAX:
            raise StreamlogError(
                Reason.OVERLOADED, f"{UNSENT_ERRORS_MAX} errors of the stream wait to be read"
            )
        try:
            max_bytes = RESPONSE_BYTES_DEFAULT
            if partition_request.max_bytes:
                max_bytes = _require_in_range(
                    "max_bytes", partition_request.max_bytes, 1, RESPONSE_BYTES_MAX
                )
            follower_and_poll_future = (
                self._rack_routing.watch_leader_position(
                    self._partitions.find(*partition_key), rack
                )
                if rack
                else None
            )
            partition = (
                follower_and_poll_future[0].partition
                if follower_and_poll_future
                else self._partitions.find_leader(*partition_key)
            )
        except StreamlogError as error:
            self._queue_error(partition_key, partition_request.session_epoch, error)
            return
        cursor = _PartitionCursor(
            partition_key,
            partition,
            Offset(partition_request.offset),
            partition_request.session_epoch,
            max_bytes,
            rack,
        )
        if follower_and_poll_future:
            cursor.follower, cursor.leader_confirmation = follower_and_poll_future
            cursor.leader_confirmation.add_done_callback(lambda _: self._enqueue_cursor(cursor))
        self._cursors[partition_key] = cursor
        self._cursor_by_partition[partition] = cursor
        partition.watch(self._on_partition_changed)
        self._enqueue_cursor(cursor)

    def _drop_cursor(self, cursor: _PartitionCursor) -> None:
        self._cursors.pop(cursor.key, None)
        self._cursors_awaiting_disk_read.pop(cursor, None)
        if self._cursor_by_partition.pop(cursor.partition, None) is not None:
            cursor.partition.unwatch(self._on_partition_changed)
        if cursor.timer is not None:
            cursor.timer.cancel()
            cursor.timer = None

    # Handling changes of the partitions.

    def _on_partition_changed(self, partition: LocalPartition) -> None:
        cursor = self._cursor_by_partition.get(partition)
        if cursor is not None:
            self._enqueue_cursor(cursor)

    def _on_permissions_changed(self) -> None:
        for cursor in list(self._cursors.values()):
            try:
                self._partitions.permit.require(cursor.key[0])
            except StreamlogError as error:
                self._drop_partition_with_error(cursor, error)

    def _enqueue_cursor(self, cursor: _PartitionCursor) -> None:
        if not cursor.is_queued:
            cursor.is_queued = True
            self._ready_cursors.append(cursor)
            self._work_available.set()

    def _on_max_wait_expired(self, cursor: _PartitionCursor) -> None:
        cursor.timer = None
        cursor.is_overdue = True
        self._enqueue_cursor(cursor)

    # Sending responses.

    async def _send_loop(self) -> None:
        while True:
            await self._work_available.wait()
            self._work_available.clear()
            if self._read_task_error is not None:
                raise self._read_task_error
            while self._queued_errors_and_redirects:
                await self._stream.send(
                    self._queued_errors_and_redirects.popleft().SerializeToString()
                )
            while self._credit_bytes > 0 and (cursor := self._next_cursor()) is not None:
                cursor.is_queued = False
                if self._cursors.get(cursor.key) is cursor:
                    await self._send_next_response(cursor)
            # Failures that came up meanwhile set the event again.

    def _next_cursor(self) -> _PartitionCursor | None:
        """Return the next partition that may have data to send, or None.

        While a disk read slot is free, each call also queues one partition that was waiting for a slot.
        That partition may not use the slot, because its data is now in memory or its leader has moved.
        The next call then queues another one.
        """
        if self._cursors_awaiting_disk_read and len(self._read_tasks) < DISK_READS_PER_STREAM_MAX:
            waiting_cursor = next(iter(self._cursors_awaiting_disk_read))
            del self._cursors_awaiting_disk_read[waiting_cursor]
            self._enqueue_cursor(waiting_cursor)
        return self._ready_cursors.popleft() if self._ready_cursors else None

    async def _send_next_response(self, cursor: _PartitionCursor) -> None:
        """Send the next response of one partition, if there is one to send."""
        if cursor.is_reading:
            return
        partition = cursor.partition
        try:
            if not self._has_data_to_send(cursor):
                return
            paced_bytes_max = self._catch_up_pacer.response_bytes_max(cursor.max_bytes)
            limit_bytes = min(paced_bytes_max, max(self._credit_bytes, 1))
            frames = cursor.loaded_frames
            cursor.loaded_frames = None
            if frames is None:
                frames = partition.read_nowait(cursor.offset, limit_bytes)
            if frames is None:
                if not partition.must_wait_for_tier(cursor.offset):
                    self._read_in_background(cursor, limit_bytes)
                return
        except (StreamlogError, ReplicationError) as error:
            self._drop_partition_with_error(cursor, error)
            return
        if not frames:
            return
        batch_run = StoredBatchRun.from_frames(frames)
        if not batch_run.is_native:
            self._read_in_background(cursor, limit_bytes, frames)
            return
        if self._should_wait_for_min_bytes(cursor, batch_run):
            return
        response = log_service_pb2.FetchResponse(
            topic_id=cursor.key[0],
            partition=cursor.key[1],
            session_epoch=cursor.session_epoch,
            high_watermark=max(
                partition.readable_end, cursor.follower.end if cursor.follower else 0
            ),
            log_start_offset=partition.start,
            next_offset=batch_run.next_offset,
            leader_term=partition.group.term,
        )
        message = frames + response.SerializeToString()
        self._credit_bytes -= len(message)
        self._counters.topic(cursor.key[0]).count_fetched(
            batch_run.records, len(frames), as_follower=bool(cursor.follower)
        )
        cursor.offset = batch_run.next_offset
        cursor.is_overdue = False
        await self._stream.send(message)
        if (
            self._cursors.get(cursor.key) is cursor
            and batch_run.next_offset < partition.readable_end
        ):
            self._enqueue_cursor(cursor)
            await self._catch_up_pacer.count_and_pause(len(message))

    def _has_data_to_send(self, cursor: _PartitionCursor) -> bool:
        """Return whether a partition has data to send now. Raise if this node can no longer serve it.

        After False, the partition is queued again when it changes, unless the client was redirected to
        another replica.
        """
        partition = cursor.partition
        offset = cursor.offset
        rack = cursor.rack
        if cursor.leader_confirmation and not cursor.leader_confirmation.done():
            return False
        follower = cursor.follower
        listener = self._partitions.listener
        if not (
            self._rack_routing.may_serve(follower, offset, rack)
            if follower
            else partition.is_leader
        ):
            raise self._partitions.cannot_serve_error(partition)
        has_more = partition.has_data_at(offset)
        if rack and (
            node := self._rack_routing.choose_redirect_node(
                partition, offset, rack, listener, self._follower_redirects
            )
        ):
            self._drop_cursor(cursor)
            self._queue_final_response(
                cursor.key, cursor.session_epoch
            ).follower_address = node.address_for_listener(listener)
            return False
        return has_more

    def _read_in_background(
        self, cursor: _PartitionCursor, limit_bytes: int, stored_frames: bytes | None = None
    ) -> None:
        """Start a task that reads batches from disk and converts them to the native format.

        If `stored_frames` is given, only those batches are converted. The partition is then queued for sending.
        """
        if len(self._read_tasks) >= DISK_READS_PER_STREAM_MAX:
            self._cursors_awaiting_disk_read[cursor] = None
            return
        cursor.is_reading = True
        if stored_frames is None:
            self._counters.disk_fetches += 1
        self._credit_bytes -= (
            limit_bytes  # Reserve it, so that concurrent reads cannot overdraw it.
        )
        task = asyncio.get_running_loop().create_task(
            self._read_and_convert(cursor, limit_bytes, stored_frames)
        )
        self._read_tasks[task] = None
        task.add_done_callback(self._on_read_ended)

    async def _read_and_convert(
        self, cursor: _PartitionCursor, limit_bytes: int, stored_frames: bytes | None
    ) -> None:
        try:
            await self._read_memory_budget.take(limit_bytes, self._user)
            try:
                frames = stored_frames or await cursor.partition.read(cursor.offset, limit_bytes)
                if not StoredBatchRun.from_frames(frames).is_native:
                    convert = self._batch_converter.frames_in_format
                    frames = b"".join(
                        await convert(FORMAT_VERSION, frames, cursor.offset, limit_bytes)
                    )
            finally:
                self._read_memory_budget.give_back(limit_bytes, self._user)
        except (StreamlogError, ReplicationError) as error:
            if self._cursors.get(cursor.key) is cursor:
                self._drop_partition_with_error(cursor, error)
            return
        finally:
            cursor.is_reading = False
            self._credit_bytes += limit_bytes
        if self._cursors.get(cursor.key) is cursor:
            cursor.loaded_frames = frames
            self._enqueue_cursor(cursor)

    def _on_read_ended(self, task: asyncio.Task[None]) -> None:
        del self._read_tasks[task]
        if not task.cancelled() and (defect := task.exception()) is not None:
            self._read_task_error = defect
        self._work_available.set()

    def _drop_partition_with_error(
        self, cursor: _PartitionCursor, error: StreamlogError | ReplicationError
    ) -> None:
        """Remove a partition from the stream, and send the client the error for it."""
        self._drop_cursor(cursor)
        if cursor.follower and isinstance(error, ReplicationError):
            error = self._partitions.cannot_serve_error(cursor.partition)
        self._queue_error(
            cursor.key,
            cursor.session_epoch,
            self._partitions.to_client_error(cursor.partition, error),
        )

    def _should_wait_for_min_bytes(
        self, cursor: _PartitionCursor, batch_run: StoredBatchRun
    ) -> bool:
        """Return whether to wait for `min_bytes`. If so, start the timer that ends the wait."""
        required_bytes = min(self._min_bytes, cursor.max_bytes)
        has_more_to_read = batch_run.next_offset < cursor.partition.readable_end
        if (
            len(batch_run.frames) >= required_bytes
            or has_more_to_read
            or cursor.is_overdue
            or self._max_wait_ms == 0
        ):
            if cursor.timer is not None:
                cursor.timer.cancel()
                cursor.timer = None
            return False
        if cursor.timer is None:
            loop = asyncio.get_running_loop()
            cursor.timer = loop.call_later(
                self._max_wait_ms / 1_000, self._on_max_wait_expired, cursor
            )
        return True

    def _queue_error(
        self, partition_key: PartitionKey, session_epoch: int, error: StreamlogError
    ) -> None:
        self._counters.count_error("LogService/Fetch", error.reason.name)
        self._queue_final_response(partition_key, session_epoch).error.CopyFrom(to_proto(error))

    def _queue_final_response(
        self, partition_key: PartitionKey, session_epoch: int
    ) -> log_service_pb2.FetchResponse:
        """Queue the last response for a partition that leaves the stream, and return that response.

        The caller must add the error or the redirect to it.
        """
        final_response = log_service_pb2.FetchResponse(
            topic_id=partition_key[0], partition=partition_key[1], session_epoch=session_epoch
        )
        self._queued_errors_and_redirects.append(final_response)
        self._work_available.set()
        return final_response


def _require_in_range(name: str, value: int, minimum: int, maximum: int) -> int:
    if not minimum <= value <= maximum:
        raise StreamlogError(
            Reason.INVALID_REQUEST, f"{name} is {value}, it must be {minimum} to {maximum}"
        )
    return value
