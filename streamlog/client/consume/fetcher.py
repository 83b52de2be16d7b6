"""Fetches partitions from their leaders, and provides the undecoded batches in order.

Responses wait here until they are taken, and only then is their credit returned. Memory is
therefore bounded by the credit per leader. When a leader changes, the partition is requested from
the new one, at the offset after the last batch received. The same happens when a leader redirects
to a follower in the consumer's rack. After any error at the follower, the leader is asked again.

Invariants:
- The batches of a partition are provided once each, in offset order, starting at its position.
- A move drops everything that was fetched before it (`PartitionFetchState.generation`).
- `PartitionFetchState.position` is the offset after the last batch that was taken.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from streamlog.client.connections.backoff import Backoff
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.consume.fetch_stream import (
    FetchCall,
    FetchPolicy,
    FetchRefusal,
    FetchStream,
    PartitionFetchState,
)
from streamlog.client.errors import (
    ClientError,
    DataCorrupt,
    NotLeader,
    OffsetOutOfRange,
    TopicUnknown,
    client_defect_error,
    copy_error,
    error_from_proto,
    is_access_error,
    with_topic_name,
)
from streamlog.client.log import LOG
from streamlog.client.records import TopicPartition
from streamlog.client.tasks import Tasks
from streamlog.v1.batch_pb2 import RecordBatch
from streamlog.v1.log_service_pb2 import FetchResponse

REROUTE_MS_FIRST: Final = 20
REROUTE_MS_MAX: Final = 1_000
WARN_AFTER_MS: Final = 3_000
ACCESS_DENIED_RETRY_MS: Final = 2_000
"""How long to wait before retrying a request that failed with a login or permission error."""

OnOutOfRange = Callable[[PartitionFetchState, OffsetOutOfRange], None]
"""A callback for a fetch offset that is outside its partition's log.

It must call the fetcher's `seek`, `remove` or `fail_partition`.
"""


@dataclass(slots=True)
class _QueuedResponse:
    """A fetch response whose batches the consumer has not all read yet."""

    state: PartitionFetchState
    generation: int
    call: FetchCall
    response: FetchResponse
    size_bytes: int
    next_batch: int = 0


class Fetcher:
    """Fetches a consumer's partitions from their leaders, and queues the responses until they are read.

    It keeps one `FetchStream` per node, and implements `FetchStreamListener` for them.
    """

    def __init__(
        self,
        metadata: ClusterMetadata,
        policy: FetchPolicy,
        on_out_of_range: OnOutOfRange,
    ) -> None:
        self._metadata = metadata
        self._policy = policy
        self._on_out_of_range = on_out_of_range
        self._states: dict[TopicPartition, PartitionFetchState] = {}
        self._streams: dict[str, FetchStream] = {}
        self._responses: deque[_QueuedResponse] = deque()
        self._errors: deque[ClientError] = deque()
        self._arrived = asyncio.Event()
        self._tasks = Tasks(self.on_defect)
        self._deleted_partitions: dict[PartitionFetchState, TopicUnknown] = {}
        """The partitions whose topic was deleted, with the error that reported it."""
        self._access_errors_by_topic: dict[str, tuple[float, ClientError]] = {}
        """For each topic, the time of the last login or permission error reported, and that error."""
        self._fatal_error: ClientError | None = None
        self.is_assigned_by_group = False
        """Whether a consumer group assigns the partitions, in which case TopicUnknown is retried.

        A partition that its leader does not know is then either new or about to be revoked.
        """
        self.has_skipped_offsets = False
        """Whether a position has advanced without returning a record. The consumer clears this flag."""
        self._closed = False

    def start(self) -> None:
        """Start the background task that refreshes the cluster's metadata."""
        self._metadata.add_refresh_listener(self._on_metadata_refreshed)
        self._tasks.start(self._metadata.keep_fresh())

    async def close(self) -> None:
        """Stop fetching, and wake all waiters."""
        if self._closed:
            return
        self._closed = True
        self._arrived.set()
        for state in self._states.values():
            self._cancel_retry(state)
        for stream in self._streams.values():
            await stream.close()
        await self._tasks.close()

    # Choosing partitions.

    @property
    def partitions(self) -> list[TopicPartition]:
        """The partitions that are fetched or paused."""
        return list(self._states)

    @property
    def is_empty(self) -> bool:
        """Whether no partition is fetched or paused."""
        return not self._states

    def state_of(self, topic_partition: TopicPartition) -> PartitionFetchState | None:
        """Return the fetch state of a partition, or None if it has none."""
        return self._states.get(topic_partition)

    def add(
        self, topic_partition: TopicPartition, topic_id: int, offset: int, *, paused: bool = False
    ) -> PartitionFetchState:
        """Start fetching a partition at an offset. With `paused`, wait for `resume` first."""
        backoff = Backoff(REROUTE_MS_FIRST, REROUTE_MS_MAX, self._metadata.environment.random)
        state = PartitionFetchState(
            topic_partition.topic, topic_id, topic_partition.partition, backoff
        )
        state.paused = paused
        self._states[topic_partition] = state
        self.seek(state, offset)
        return state

    def remove(self, topic_partition: TopicPartition) -> None:
        """Stop fetching a partition, and forget its responses and its position."""
        self.detach(self._states.pop(topic_partition))

    def seek(self, state: PartitionFetchState, offset: int) -> None:
        """Continue a partition from another offset."""
        self._deleted_partitions.pop(state, None)
        state.generation += 1
        state.position = state.fetch_offset = offset
        if not state.paused:
            self._fetch_from_leader(state)

    def detach(self, state: PartitionFetchState) -> None:
        """Stop fetching a partition and drop its queued responses, but keep its position."""
        self._deleted_partitions.pop(state, None)
        state.generation += 1
        self._cancel_retry(state)
        if state.stream is not None:
            state.stream.remove(state)

    def pause(self, state: PartitionFetchState) -> None:
        """Stop fetching a partition until `resume`, and keep its position."""
        state.paused = True
        self.detach(state)
        assert state.position is not None
        state.fetch_offset = state.position

    def resume(self, state: PartitionFetchState) -> None:
        """Continue fetching a paused partition."""
        if state.paused:
            state.paused = False
            self._fetch_from_leader(state)

    # Taking batches.

    def peek_batch(self) -> tuple[PartitionFetchState, RecordBatch] | None:
        """Return the next batch, or None. The same batch is returned until `advance_past_batch` is called.

        A partition's error is raised once. A deleted topic or a bug in the client is raised on
        every call.
        """
        while self._responses:
            buffered_response = self._responses[0]
            state = buffered_response.state
            response = buffered_response.response
            if buffered_response.generation != state.generation:
                self._drop_first_response()
            elif buffered_response.next_batch == len(response.batches):
                if response.next_offset > (state.position or 0):
                    state.position = response.next_offset
                    self.has_skipped_offsets = True
                self._drop_first_response()
            else:
                return state, response.batches[buffered_response.next_batch]
        if self._errors:
            raise self._errors.popleft()
        if self._deleted_partitions:
            raise self._topic_deleted_error(*next(iter(self._deleted_partitions.items())))
        if self._fatal_error is not None:
            raise self._fatal_error
        return None

    def advance_past_batch(self) -> None:
        """Move the partition's position past the batch that `peek_batch` returned."""
        buffered_response = self._responses[0]
        batch = buffered_response.response.batches[buffered_response.next_batch]
        buffered_response.next_batch += 1
        state = buffered_response.state
        state.position = max(state.position or 0, batch.base_offset + batch.last_offset_delta + 1)

    def fail_partition(self, state: PartitionFetchState, error: ClientError) -> None:
        """Stop fetching a partition that cannot be read, and queue its error."""
        self.detach(state)
        self.report_error(error)

    def is_topic_deleted(self, topic_partition: TopicPartition) -> bool:
        """Return whether the partition's topic was deleted since it was assigned."""
        return self._states.get(topic_partition) in self._deleted_partitions

    def _topic_deleted_error(self, state: PartitionFetchState, error: TopicUnknown) -> TopicUnknown:
        """Build the error for a deleted topic with its name, because the node's error has only its id."""
        self._metadata.request_refresh()
        cached_topic = self._metadata.known_topic(state.topic)
        is_recreated = cached_topic is not None and cached_topic.topic_id != state.topic_id
        recreated_note = "; a new one has the same name" if is_recreated else ""
        return TopicUnknown(
            f"topic {state.topic} was deleted{recreated_note}: call assign again to continue"
            f" reading ({error.message})",
            reason=error.reason,
            code=error.code,
            metadata={**error.metadata, "topic": state.topic},
        )

    def report_error(self, error: ClientError) -> None:
        """Queue an error to be raised to the application once."""
        self._errors.append(error)
        self._arrived.set()

    def denied(self, topic: str, error: ClientError) -> None:
        """Queue a login or permission error about a topic for the application.

        While the denial lasts, the error is repeated at most once per `total_timeout_ms`.
        """
        now_ms = self._metadata.environment.clock.monotonic_ms()
        last_time_and_error = self._access_errors_by_topic.get(topic)
        if (
            last_time_and_error is None
            or now_ms - last_time_and_error[0] >= self._metadata.policy.total_timeout_ms
        ):
            self.clear_access_error(topic)
            error = copy_error(with_topic_name(error, topic))
            self._access_errors_by_topic[topic] = now_ms, error
            self.report_error(error)

    def clear_access_error(self, topic: str) -> None:
        """Discard a topic's queued permission error, because access is back or the assignment changed."""
        last_time_and_error = self._access_errors_by_topic.pop(topic, None)
        if last_time_and_error is not None and last_time_and_error[1] in self._errors:
            self._errors.remove(last_time_and_error[1])

    async def wait_for_arrival(self) -> None:
        """Wait for a response or an error. Call it after `peek_batch` has returned None."""
        self._arrived.clear()
        await self._arrived.wait()

    def wake(self) -> None:
        """Wake a reader in `wait_for_arrival` without a new response, so that it checks again."""
        self._arrived.set()

    def _drop_first_response(self) -> None:
        buffered_response = self._responses.popleft()
        buffered_response.call.return_credit(buffered_response.size_bytes)

    # Routing.

    def _cancel_retry(self, state: PartitionFetchState) -> None:
        if state.blocked is not None:
            state.blocked.cancel()
            state.blocked = None

    def _fetch_from_leader(self, state: PartitionFetchState) -> None:
        """Request a partition from its leader, or retry soon if no leader is known."""
        self._cancel_retry(state)
        if (
            self._closed
            or state.paused
            or self._states.get(TopicPartition(state.topic, state.partition)) is not state
        ):
            return
        address = state.follower_address or self._metadata.leader_address(
            state.topic_id, state.partition
        )
        if address is None:
            self._schedule_fetch_retry(state)
            return
        if state.stream is not None and state.stream.address != address:
            state.stream.remove(state)
        stream = self._streams.get(address)
        if stream is None:
            connection = self._metadata.connections.to(address)
            stream = self._streams[address] = FetchStream(connection, self, self._policy)
        stream.add(state)

    def _schedule_fetch_retry(self, state: PartitionFetchState, min_delay_ms: float = 0) -> None:
        self._cancel_retry(state)
        self._metadata.request_refresh()
        wait_ms = max(state.backoff.next_delay_ms(), min_delay_ms)
        loop = asyncio.get_running_loop()
        state.blocked = loop.call_later(wait_ms / 1_000, self._fetch_from_leader, state)

    def _on_metadata_refreshed(self) -> None:
        """After a metadata refresh, report any access error for the partitions that wait to be retried.

        Such a partition has no stream to a leader, which would otherwise report the error.
        """
        for state in self._states.values():
            if state.blocked is not None and (
                access_error := self._metadata.access_error(state.topic)
            ):
                self.denied(state.topic, access_error)

    # FetchStreamListener.

    def on_response(
        self, call: FetchCall, state: PartitionFetchState, response: FetchResponse, size_bytes: int
    ) -> None:
        """Handle batches, a redirect or an error for a partition."""
        if response.HasField("error"):
            call.return_credit(size_bytes)
            self._on_partition_error(state, error_from_proto(response.error))
            return
        self.clear_access_error(state.topic)
        if response.follower_address:
            call.return_credit(size_bytes)
            state.follower_address = response.follower_address
            self._fetch_from_leader(state)
            return
        state.backoff.reset()
        state.damaged_since_ms = None
        state.refusal = None
        state.has_warned = False
        state.fetch_offset = response.next_offset
        state.high_watermark = response.high_watermark
        self._responses.append(_QueuedResponse(state, state.generation, call, response, size_bytes))
        self._arrived.set()

    def _on_partition_error(self, state: PartitionFetchState, error: ClientError) -> None:
        """Handle a node's error for a partition: route the partition again, retry later, or give up."""
        if state.follower_address:
            state.follower_address = ""
            self._metadata.apply_not_leader_hint(state.topic_id, state.partition, error)
            self._fetch_from_leader(state)
        elif isinstance(error, NotLeader):
            has_new_leader = self._metadata.apply_not_leader_hint(
                state.topic_id, state.partition, error
            )
            self._schedule_fetch_retry(state) if not has_new_leader else self._fetch_from_leader(
                state
            )
        elif isinstance(error, OffsetOutOfRange):
            self._on_out_of_range(state, error)
        elif isinstance(error, DataCorrupt):
            self._on_damaged_data(state, error)
        elif is_access_error(error):
            self.denied(state.topic, error)
            self._schedule_fetch_retry(state, ACCESS_DENIED_RETRY_MS)
        elif error.retriable or (self.is_assigned_by_group and isinstance(error, TopicUnknown)):
            self._warn_if_error_persists(state, error)
            self._schedule_fetch_retry(state, error.retry_after_ms)
        elif isinstance(error, TopicUnknown):
            self.detach(state)
            self._deleted_partitions[state] = error
            self._arrived.set()
        else:
            self.fail_partition(state, error)

    def _warn_if_error_persists(self, state: PartitionFetchState, error: ClientError) -> None:
        """Log one warning if a partition's fetches keep failing with retriable errors.

        Without the warning, the failure would look like a topic that has no new records.
        """
        now_ms = self._metadata.environment.clock.monotonic_ms()
        since_ms = state.refusal.since_ms if state.refusal else now_ms
        state.refusal = FetchRefusal(since_ms, error)
        if now_ms >= since_ms + WARN_AFTER_MS and not state.has_warned:
            state.has_warned = True
            log_fields = {"topic": state.topic, "partition": state.partition}
            LOG.warning("fetch_keeps_failing", extra={**log_fields, "error": str(error)})

    def _on_damaged_data(self, state: PartitionFetchState, error: DataCorrupt) -> None:
        """Retry a fetch after the leader has reported corrupt data at the partition's position.

        A node repairs most damage within seconds. If the damage lasts for `total_timeout_ms`, queue an
        error for the application, which would otherwise think that there are no new records.
        """
        now_ms = self._metadata.environment.clock.monotonic_ms()
        if state.damaged_since_ms is None:
            state.damaged_since_ms = now_ms
        elif now_ms - state.damaged_since_ms >= self._metadata.policy.total_timeout_ms:
            state.damaged_since_ms = now_ms
            problem = f"{state.topic}/{state.partition} cannot be read from offset {state.fetch_offset} on"
            self.report_error(
                DataCorrupt(f"{problem}: {error.message}", reason=error.reason, code=error.code)
            )
        self._schedule_fetch_retry(state, error.retry_after_ms)

    def on_stream_lost(self, states: Sequence[PartitionFetchState], error: ClientError) -> None:
        """Schedule new fetches for the partitions whose stream to a node has broken."""
        for state in states:
            state.follower_address = ""
            if is_access_error(error):
                self._on_partition_error(state, error)
            else:
                self._schedule_fetch_retry(state, error.retry_after_ms)

    def on_defect(self, error: BaseException) -> None:
        """Make every read raise ClientDefect, because a background task of the consumer has crashed."""
        self._fatal_error = self._fatal_error or client_defect_error("consumer", error)
        self._arrived.set()
