"""Answers the requests about one running consumer group, and waits for their commits."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.queue import QueueConfig
from streamlog.model.text import format_duration
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.core.dispatcher import QueueDispatcher, allows_message_runs
from streamlog.queues.core.pending import PendingEntryList
from streamlog.queues.core.staging import StagedAcknowledgements
from streamlog.queues.core.state import DELAYED, READY, QueueState
from streamlog.queues.intake import TopicIntake
from streamlog.queues.stream_groups.new_entries import NewEntryDelivery
from streamlog.queues.stream_groups.pages import id_from_proto, id_to_proto
from streamlog.queues.stream_groups.pending_entries import PendingEntryRequests
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1 import stream_groups_pb2 as pb
from streamlog.queues.workers import QueueWorkers
from streamlog.v1.queue_service_pb2 import QueueDefinition

STORED_CALL_RESULTS_MAX: Final = 64
"""How many results of recent calls, such as XACK's count, a Redis consumer group stores.

A retried call then gets the same result as its first attempt.
"""
ABANDONED_ENTRY_IDLE_MS: Final = 3_600_000
"""The queue reports a problem when its first pending entry has been idle for this long."""
_DELIVERING_VERBS: Final = (pb.GROUP_VERB_TAKE, pb.GROUP_VERB_REREAD, pb.GROUP_VERB_CLAIM)


class RunningStreamGroup:
    """The part of a running queue that makes it a Redis consumer group. Raises StreamlogError."""

    def __init__(
        self,
        stored: QueueState,
        dispatcher: QueueDispatcher,
        workers: QueueWorkers,
        intake: TopicIntake,
        topic_access: TopicAccess,
        staging: StagedAcknowledgements,
    ) -> None:
        self._staged_acks = staging
        self._dispatcher = dispatcher
        self._intake = intake
        self._topic_access = topic_access
        self._commits = workers.commits
        self._now = workers.current_time
        self.topic_id = dispatcher.head.group.topic_id
        self.pending = pending_entries = PendingEntryList(dispatcher, stored)
        self.new_entries = NewEntryDelivery(
            dispatcher, pending_entries, workers, intake, topic_access
        )
        self._pending_entry_requests = PendingEntryRequests(
            pending_entries, topic_access, self._now
        )
        self._latest_attempts: dict[int, pb.GroupRequest] = {}
        """The request of the newest attempt of each call in progress, by call id.

        After a lost connection, an older attempt of the same call may still be running.
        """

    def check_definition(self, new_definition: QueueDefinition) -> None:
        """Raise INVALID_REQUEST if a new definition would break the queue's role as a consumer group.

        The queue must keep delivering exactly one stream, in that stream's order.
        """
        config = QueueConfig.from_overrides(new_definition.settings)
        old_definition = self._dispatcher.definition
        if (
            new_definition.bindings != old_definition.bindings
            or config.dead_letter_topic
            or not allows_message_runs(config)
        ):
            error_message = (
                f"queue {self._dispatcher.head.name} is the consumer group of a Redis stream, so its"
                " bindings, order, priority.levels and dead.letter.topic cannot be changed"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)

    def problems(self) -> Iterator[str]:
        """Yield a warning if the oldest pending entry has been idle for a long time.

        Such an entry is never delivered again unless another Redis consumer claims it.
        """
        for entry_id in self.pending.lowest_and_highest()[:1]:
            delivery = self.pending.delivery(entry_id)
            if (idle_ms := self._now().wall_ms - delivery.until_ms) >= ABANDONED_ENTRY_IDLE_MS:
                consumer_name = self.pending.consumer_names[delivery.holder].decode(
                    errors="backslashreplace"
                )
                yield (
                    f"the Redis consumer {consumer_name!r} has not acknowledged entry {entry_id[0]}-{entry_id[1]} for"
                    f" {format_duration(idle_ms)}, so another should claim it with XAUTOCLAIM"
                )

    async def handle_request(self, request: pb.GroupRequest) -> tuple[pb.GroupResponse, bool]:
        """Handle a Redis command on this group, and wait until the state that it saw is committed.

        Return the response, and whether the request has made a commit of its own. If it has not, the
        caller must confirm that this node still leads.
        """
        self._latest_attempts[request.call_id] = request
        try:
            response = await self._apply_request(request)
        finally:
            if self._latest_attempts.get(request.call_id) is request:
                del self._latest_attempts[request.call_id]
            self._commits.wake()
        needs_commit = self._dispatcher.open_messages.has_changes or self.pending.must_commit
        await self._commits.wait_for_commit(0 if needs_commit else self._dispatcher.head.revision)
        self._commits.check_running()
        return response, needs_commit

    async def _apply_request(self, request: pb.GroupRequest) -> pb.GroupResponse:
        if request.verb in _DELIVERING_VERBS:
            return await self._deliver(request)
        if request.verb == pb.GROUP_VERB_LIST_PENDING:
            return self._pending_entry_requests.list_entries(request)
        if request.verb == pb.GROUP_VERB_DESCRIBE:
            return pb.GroupResponse(groups=[await self.status(with_holders=True)])
        group = self._dispatcher.head.group
        if request.is_repeated and request.call_id in (
            answered_call_ids := list(group.answered_calls)
        ):
            return pb.GroupResponse(count=group.answers[answered_call_ids.index(request.call_id)])
        if count := self._apply_change(request):
            group.answered_calls.append(request.call_id)
            group.answers.append(count)
            del (
                group.answered_calls[:-STORED_CALL_RESULTS_MAX],
                group.answers[:-STORED_CALL_RESULTS_MAX],
            )
            self.pending.must_commit = True
        return pb.GroupResponse(count=count)

    async def _deliver(self, request: pb.GroupRequest) -> pb.GroupResponse:
        def check_current() -> None:
            if self._latest_attempts.get(request.call_id) is not request:
                raise leader_unavailable_error("the call was repeated")

        readable_offsets = await self._readable_offsets()
        check_current()
        self.pending.touch_consumer(request.holder, self._now().wall_ms)
        if request.verb == pb.GROUP_VERB_TAKE:
            return await self.new_entries.take(request, readable_offsets, check_current)
        redeliver = (
            self._pending_entry_requests.claim
            if request.verb == pb.GROUP_VERB_CLAIM
            else self._pending_entry_requests.reread
        )
        return await redeliver(request, readable_offsets)

    def _apply_change(self, request: pb.GroupRequest) -> int:
        """Apply a request that needs no records, and return how many entries or consumers it changed."""
        pending_entries = self.pending
        match request.verb:
            case pb.GROUP_VERB_ACKNOWLEDGE:
                ids = [id_from_proto(stream_id) for stream_id in request.ids]
                already_staged_ids = self._staged_acks.staged_ids() & set(
                    map(pending_entries.message_id_of, ids)
                )
                return sum(
                    pending_entries.close(entry_id, "acknowledged") for entry_id in ids
                ) - len(already_staged_ids)
            case pb.GROUP_VERB_ADD_HOLDER:
                if is_new := request.holder not in pending_entries.holders:
                    pending_entries.touch_consumer(request.holder, self._now().wall_ms)
                return int(is_new)
            case pb.GROUP_VERB_DELETE_HOLDER:
                return pending_entries.delete_consumer(request.holder)
            case pb.GROUP_VERB_GIVE_BACK:
                for entry_id in (ids := self.new_entries.entries_from_earlier_attempts(request)):
                    pending_entries.release(entry_id)
                return len(ids)
            case pb.GROUP_VERB_SET_ID:
                self._intake.stop_readers()
                self._dispatcher.restart_at({(self.topic_id, 0): request.offset})
                self._intake.sync_readers()
                self.set_start_id(id_from_proto(request.first))
                return 1
        raise StreamlogError(Reason.INVALID_REQUEST, f"the verb {request.verb} is not known")

    def set_start_id(self, entry_id: tuple[int, int]) -> None:
        """Record that the group, whose position was reset, delivers only the entries after this id."""
        self._dispatcher.head.group.after.CopyFrom(id_to_proto(entry_id))
        self._dispatcher.head.group.last_delivered.CopyFrom(id_to_proto(entry_id))

    async def _readable_offsets(self) -> range:
        """Return the stream's readable offsets, which reflect every answered append and trim."""
        bounds = await self._topic_access.bounds((self.topic_id, 0))
        self._commits.check_running()
        self._intake.update_bounds((self.topic_id, 0), bounds)
        end = min(bounds.end, bounds.held_at) if bounds.HasField("held_at") else bounds.end
        return range(bounds.start, end)

    async def status(self, *, with_holders: bool = False) -> pb.GroupStatus:
        """Describe the group as it is in memory."""
        await self._readable_offsets()
        pending_entries = self.pending
        counts = self._dispatcher.open_messages.counts
        now_ms = self._now().wall_ms
        unread_count = self._intake.unread_count()
        lag = counts[READY] + counts[DELAYED] + unread_count
        status = pb.GroupStatus(
            group=self._dispatcher.head.group,
            holder_count=len(pending_entries.holders),
            pending=pending_entries.count(),
            lag=None if unread_count and self._intake.has_holes() else lag,
            extremes=map(id_to_proto, pending_entries.lowest_and_highest()),
        )
        for name, consumer in sorted(pending_entries.holders.items()) if with_holders else ():
            status.holders.add(
                name=name,
                pending=pending_entries.count(consumer.id),
                idle_ms=max(0, now_ms - consumer.seen_at_ms),
                inactive_ms=max(0, now_ms - consumer.active_at_ms) if consumer.active_at_ms else -1,
            )
        return status
