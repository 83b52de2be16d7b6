"""Answers the links of all nodes to one queue, and delivers that queue's messages.

Publishes are stored as they arrive. All other requests are handled one after another, by a task
that exists only while there is work. So no consumer can come or go in the middle of a delivery.

Invariant: every message taken from the store is unsettled on one link, is set aside for the busy
consumer of its message group, or waits to be dead-lettered or forwarded.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from math import inf
from typing import Final, Protocol

from replication.ports import Clock
from replication.tasks import TaskOwner
from streamlog.messaging.catalog.leader import log_failure
from streamlog.messaging.hosts.backlog import RETURN, QueueBacklog, Settlement
from streamlog.messaging.hosts.consumers import (
    HostedConsumers,
    LinkAttachment,
    add_deliveries,
    distribute_messages,
)
from streamlog.messaging.hosts.empty_store import EmptyStore
from streamlog.messaging.hosts.fences import DeletionFences
from streamlog.messaging.hosts.forwarding import MessageForwarder
from streamlog.messaging.hosts.groups import MessageGroups
from streamlog.messaging.hosts.lifetime import QueueLifetime
from streamlog.messaging.hosts.log_store import NativeQueueStore
from streamlog.messaging.hosts.sessions import MessageSessions
from streamlog.messaging.hosts.store import MessageStore
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import CatalogQueue
from streamlog.model.messaging.names import USER_QUEUE_PREFIX
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.serving.error_mapping import to_proto
from streamlog.v1 import queue_service_pb2 as native

DELIVERY_MESSAGES_MAX: Final = 1_000
RETRY_MS: Final = 100
STORING_GRACE_MS: Final = 1_000
"""How long after its expiry a new message may still go to a consumer that was already waiting.

This keeps a message with a very short TTL from expiring while it is being stored.
"""
TIMER_MS_MAX: Final = 60_000
"""The longest that a queue's host sleeps before it checks again for expired messages.

Expiry times follow the wall clock, which may be corrected during the sleep.
"""


class HostServices(Protocol):
    """The services that a node provides to the hosts of its queues."""

    clock: Clock
    fences: DeletionFences
    forwarder: MessageForwarder

    async def open_store(
        self, queue: CatalogQueue, wake: Callable[[], None], *, is_first: bool
    ) -> MessageStore:
        """Open the store that holds a queue's messages. The store calls `wake` when there is work."""

    def fullest_subscription(self, user: str) -> QueueHost:
        """Return the host that uses the most memory among a user's in-memory subscription queues."""

    def delete_in_background(self, queue: CatalogQueue, fence_token: int = 0) -> None:
        """Delete a queue from the catalog in the background.

        If `fence_token` is not 0, the queue is deleted only if its entry still has that fence token.
        """

    def on_host_ended(self, host: QueueHost, error: StreamlogError) -> None:
        """Clean up after a host that has ended with this error."""


class QueueHost:
    """Runs one queue on its node. It stores publishes, and delivers to the consumers of all nodes."""

    _backlog: QueueBacklog

    def __init__(self, queue: CatalogQueue, node: HostServices) -> None:
        self.queue = queue
        self._services = node
        self._clock = node.clock
        self._options = queue_options(queue.arguments)
        self.consumers = HostedConsumers(
            single_active=self._options.single_active_consumer,
            yields_to_priority=self._options.type == "quorum",
        )
        self.groups: MessageGroups | None = None
        self._sessions: MessageSessions | None = None
        self.attached_links: dict[LinkAttachment, None] = {}
        self.tasks = TaskOwner(log_failure)
        self._pending_requests: list[Callable[[], Awaitable[None]]] = []
        self._is_store_open = self._is_running = self._has_pending_wakeup = (
            self.is_being_deleted
        ) = False
        self.has_ended = False
        self._publishes_in_flight = 0
        self._deletion_fence = 0
        """The token that this host has put on the queue's catalog entry to block it for deletion, or 0."""
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_ms = self._consumer_waiting_since_ms = inf
        self.lifetime = QueueLifetime(queue, node.clock)
        self._is_backlog_measured = False
        self.wake()

    @property
    def backlog(self) -> QueueBacklog | None:
        """The queue's messages, once its store is open."""
        return self._backlog if self._is_store_open else None

    @property
    def needs_store(self) -> bool:
        """Whether the host must open a store, because it has none or an outdated one."""
        return not self._is_store_open or self._backlog.store.is_outdated

    @property
    def ready_count(self) -> int:
        """The number of messages that no consumer has. The store must be open."""
        return self._backlog.store.ready_count + (self.groups.parked_count if self.groups else 0)

    def handle_request(self, attachment: LinkAttachment, request: pb.CarryRequest) -> None:
        """Accept a request that another node, or this one, has sent over its link to the queue.

        A publish starts at once. All other requests are queued, and handled in order.
        """
        if self.has_ended:
            return
        match request.WhichOneof("action"):
            case "publish":
                self.tasks.start(
                    self._run_call(self._handle_publish, attachment, request), "publish"
                )
                return
            case "attach":
                self.attached_links[attachment] = None
                self._pending_requests.append(partial(self._attach_link, attachment, request))
            case "update":
                self._pending_requests.append(
                    partial(self._apply_update, attachment, request.update)
                )
            case "session":
                self._pending_requests.append(
                    partial(self._run_call, self._handle_session_call, attachment, request)
                )
            case None:
                self._pending_requests.append(partial(self._detach_link, attachment))
            case _:
                self._pending_requests.append(
                    partial(self._run_call, self._handle_query, attachment, request)
                )
        self.wake()

    def wake(self) -> None:
        """Make sure that the host's task runs and checks for work."""
        self._has_pending_wakeup = True
        if not (self._is_running or self.has_ended):
            self._is_running = True
            self.tasks.start(self._run(), "host of a queue")

    def end(self, error: StreamlogError) -> None:
        """Stop hosting the queue, and send this error to every attached link.

        `QueueHosts` then calls `close`.
        """
        if self.has_ended:
            return
        self.has_ended = True
        for attachment in self.attached_links:
            attachment.send(pb.CarryResponse(link=attachment.link, error=to_proto(error)))
        if self._timer is not None:
            self._timer.cancel()
        self._services.on_host_ended(self, error)

    async def close(self) -> None:
        """Stop the work of a host that has ended, and break its reference cycles."""
        await self.tasks.stop()
        self._pending_requests.clear()
        for consumer in list(self.consumers.all):
            self.consumers.remove(consumer)
        if self._sessions:
            self._sessions.close()
        if self._is_store_open:
            self._backlog.close()

    async def _run(self) -> None:
        while self._has_pending_wakeup and not self.has_ended:
            self._has_pending_wakeup = False
            try:
                await self._run_round()
            except StreamlogError as error:
                if self.needs_store or self._backlog.store.has_ended:
                    self.end(error if self.needs_store else leader_unavailable_error(error.message))
                    return
                self._has_pending_wakeup = True
                await asyncio.sleep(RETRY_MS / 1_000)
        self._is_running = False

    async def _run_round(self) -> None:
        """Handle the queued requests, deliver and expire messages, and delete the queue if unused."""
        if self.needs_store:
            await self._open_store()
        self._check_still_host()
        await self._reconcile_deletion_fence()
        if not (self._is_backlog_measured or self._backlog.store.is_recovering):
            await self._backlog.measure_usage()
            self._is_backlog_measured = True
        for _ in range(len(self._pending_requests)):
            await self._pending_requests[0]()  # After an error, the next turn repeats it.
            self._pending_requests.pop(0)
        if self._is_backlog_measured and not self.is_being_deleted:
            await self._deliver()
            if (next_check_wall_ms := await self._backlog.remove_excess_and_expired()) < inf:
                self._wake_at(
                    self._clock.monotonic_ms() + next_check_wall_ms - self._clock.wall_ms()
                )
            await self._delete_if_unused()
            if self.queue.ends_when_empty:
                idle_check_arguments = (
                    self._backlog.store,
                    self._services.fences,
                    len(self.consumers.all),
                )
                self._wake_at(
                    await self.lifetime.delete_list_if_idle(self.queue, *idle_check_arguments)
                )

    async def _open_store(self) -> None:
        if former_backlog := self.backlog:
            self._check_still_host()
        store = await self._services.open_store(self.queue, self.wake, is_first=not former_backlog)
        backlog_dependencies = self._services.forwarder, self._clock, self.tasks, self.wake
        self._backlog = QueueBacklog(self.queue, store, *backlog_dependencies)
        self._is_store_open = True
        if self._options.requires_session and isinstance(store, NativeQueueStore):
            self._sessions = MessageSessions(
                self.queue, store, self._backlog, self._clock, self.wake
            )
        if former_backlog:
            former_backlog.close()
            store.is_inherited |= former_backlog.store.is_inherited
            self._is_backlog_measured = False
            for attachment in self.attached_links:
                if attachment.consumers:
                    self._record_recipient_node(attachment)

    def _check_still_host(self) -> None:
        if self._backlog.store.has_ended:
            self.wake()
            raise leader_unavailable_error(f"queue {self.queue.name!r} is moving to another node")

    def _wake_at(self, due_ms: float) -> None:
        def ring() -> None:
            self._timer_due_ms = inf
            self.wake()

        if due_ms < self._timer_due_ms:
            if self._timer is not None:
                self._timer.cancel()
            delay_ms = min(max(1, due_ms - self._clock.monotonic_ms()), TIMER_MS_MAX)
            self._timer_due_ms = due_ms
            self._timer = asyncio.get_running_loop().call_later(delay_ms / 1_000, ring)

    # Deliveries.

    async def _deliver(self) -> None:
        if self._sessions:
            self._wake_at(await self._sessions.serve(self.consumers))
            return
        store = self._backlog.store
        now_ms = self._clock.wall_ms()
        if groups := self.groups:
            self.consumers.deliver(groups.unpark())
        while store.has_deliverable and (
            next_consumers := self.consumers.next_in_turn(store.ready_count)
        ):
            if groups and groups.is_full:
                break
            take_count = min(
                sum([consumer.credit for consumer in next_consumers]), DELIVERY_MESSAGES_MAX
            )
            expiry_cutoff_ms = int(
                max(min(self._consumer_waiting_since_ms, now_ms), now_ms - STORING_GRACE_MS)
            )
            if not (taken_messages := await self._backlog.take(take_count, expiry_cutoff_ms)):
                # The native queue may be paused.
                self._wake_at(self._clock.monotonic_ms() + RETRY_MS)
                break
            self._check_still_host()
            self.consumers.deliver(
                (groups.distribute if groups else distribute_messages)(
                    taken_messages, next_consumers
                )
            )
            if store.has_deliverable:
                await asyncio.sleep(0)
        is_consumer_waiting = bool(self.consumers.next_in_turn(1))
        self._consumer_waiting_since_ms = (
            min(self._consumer_waiting_since_ms, now_ms) if is_consumer_waiting else inf
        )

    async def _requeue_parked_messages(self) -> None:
        """Requeue the messages that were set aside for busy consumers of message groups.

        Otherwise they could overtake earlier messages that are being requeued.
        """
        if self.groups and self.groups.parked_count:
            await self._backlog.settle(self.groups.parked_receipts(), native.DISPOSITION_RELEASE)
            self.groups.clear_parked()

    # Links.

    def _record_recipient_node(self, attachment: LinkAttachment) -> None:
        """Record that a link's node may have unsettled messages of this queue.

        After a failover, the next host waits for that node to report them.
        """
        if recipients := self._backlog.store.recipients:
            recipients.add(attachment.member, attachment.link)

    def _add_consumer(self, attachment: LinkAttachment, registration: pb.Consumer) -> bool:
        self._record_recipient_node(attachment)
        is_added = self.consumers.add(attachment, registration)
        if is_added and (registration.keeps_groups or registration.buckets):
            self.groups = self.groups or MessageGroups()
            self.groups.restore_buckets(attachment.consumers[registration.id], registration.buckets)
        return is_added

    async def _attach_link(self, attachment: LinkAttachment, request: pb.CarryRequest) -> None:
        """Attach a node's link to this queue, and restore its consumers and unsettled messages."""
        attach_request = request.attach
        store = self._backlog.store
        attachment.unsettled_receipts = dict.fromkeys(attach_request.held)
        if attach_request.held:
            self._record_recipient_node(attachment)
        # This host may not know yet that the node's earlier link has broken.
        for earlier_attachment in list(self.attached_links):
            if (
                earlier_attachment.member == attachment.member
                and earlier_attachment.link < attachment.link
            ):
                earlier_attachment.unsettled_receipts = {
                    receipt: None
                    for receipt in earlier_attachment.unsettled_receipts
                    if receipt not in attachment.unsettled_receipts
                }
                await self._detach_link(earlier_attachment)
        await store.claim_inherited(attach_request.held[:])
        refused_consumer_ids = [
            registration.id
            for registration in attach_request.consumers
            if not self._add_consumer(attachment, registration)
        ]
        self.lifetime.was_consumed |= bool(attach_request.consumers)
        if store.recipients:
            store.recipients.on_node_reported(attachment.member)
        self._reply(
            attachment,
            request,
            pb.CarryResponse(topics=store.topics, cancelled=refused_consumer_ids),
        )

    async def _detach_link(self, attachment: LinkAttachment) -> None:
        """Remove a link with its consumers, and requeue its unsettled messages."""
        if self._sessions:
            self._sessions.detach(attachment)
        if attachment.consumers or attachment.unsettled_receipts:
            await self._requeue_parked_messages()
        for consumer in list(attachment.consumers.values()):
            self.consumers.remove(consumer)
            self.lifetime.on_consumer_lost()
        if attachment.unsettled_receipts:
            await self._backlog.settle(list(attachment.unsettled_receipts), native.DISPOSITION_NACK)
        attachment.unsettled_receipts = {}
        if recipients := self._backlog.store.recipients:
            recipients.remove(attachment.member, attachment.link)
        self.attached_links.pop(attachment, None)

    async def _apply_update(self, attachment: LinkAttachment, update: pb.Update) -> None:
        """Apply a link's cancellations, credit and settlements."""
        if attachment not in self.attached_links:
            return
        if update.verdicts:
            self._backlog.confirmed_settlements.accept_update(attachment, update)
        if self.groups and (
            update.cancelled or update.requeued or update.returned or update.unseen
        ):
            await self._requeue_parked_messages()
        for consumer in filter(None, map(attachment.consumers.get, update.cancelled)):
            self.consumers.remove(consumer)
            self.lifetime.mark_used()
        for credit in update.credits:
            if (credited_consumer := attachment.consumers.get(credit.consumer)) is not None:
                credited_consumer.messages_max, credited_consumer.size_bytes_max = (
                    credit.messages,
                    credit.size_bytes,
                )
                self.consumers.update_readiness(credited_consumer)
        if not update.number:
            return
        settlement_groups: tuple[tuple[Sequence[bytes], Settlement], ...] = (
            (update.acknowledged, native.DISPOSITION_ACK),
            (update.requeued, native.DISPOSITION_NACK),
            (update.returned, RETURN),
            (update.unseen, native.DISPOSITION_RELEASE),
            (update.rejected, native.DISPOSITION_REJECT),
        )
        for settled_receipts, settlement in settlement_groups:
            if receipts := settled_receipts[:]:
                await self._backlog.settle(receipts, settlement)
                for receipt in receipts:
                    attachment.unsettled_receipts.pop(receipt, None)
        if update.verdicts:
            self._backlog.confirmed_settlements.confirm(
                [verdict.receipt for verdict in update.verdicts]
            )
        if self._sessions:
            for session_token in update.released:
                self._sessions.release(session_token)
        attachment.last_update_number = update.number
        if not attachment.is_confirming:
            self._reply_when_committed(attachment, pb.CarryRequest(), pb.CarryResponse())

    def _reply_when_committed(
        self, attachment: LinkAttachment, request: pb.CarryRequest, response: pb.CarryResponse
    ) -> None:
        """Send a response once the settlements so far are committed."""

        def committed() -> None:
            if not self._backlog.store.has_ended:
                attachment.is_confirming = False
                self._reply(attachment, request, response)
                if attachment.last_update_number > response.settled and not request.call:
                    self._reply_when_committed(attachment, request, pb.CarryResponse())

        response.settled, attachment.is_confirming = (
            attachment.last_update_number,
            attachment.is_confirming or not request.call,
        )
        self._backlog.store.call_when_committed(committed, at_once=bool(request.call))

    # Calls.

    async def _run_call(
        self,
        handler: Callable[[LinkAttachment, pb.CarryRequest], Awaitable[pb.CarryResponse | None]],
        attachment: LinkAttachment,
        request: pb.CarryRequest,
    ) -> None:
        """Run the handler of a request, and reply with its response or its error."""
        if self.has_ended or attachment not in self.attached_links:
            return
        try:
            self._check_still_host()
            response = await handler(attachment, request)
        except StreamlogError as error:
            response = pb.CarryResponse(error=to_proto(error))
        if response is not None:
            self._reply(attachment, request, response)

    def _reply(
        self, attachment: LinkAttachment, request: pb.CarryRequest, response: pb.CarryResponse
    ) -> None:
        response.link, response.call, response.is_sealed = (
            attachment.link,
            request.call,
            self.is_being_deleted,
        )
        response.consumers = len(self.consumers.all)
        response.fence = self._deletion_fence
        attachment.send(response)

    def _check_usable(self, *, needs_counts: bool) -> None:
        """Raise a retriable error if the queue is being deleted.

        With `needs_counts`, also raise it while the number of messages is still unknown after a
        failover.
        """
        if self.is_being_deleted:
            raise leader_unavailable_error(f"queue {self.queue.name!r} is being deleted")
        self._services.fences.check_unfenced(self.queue)
        if needs_counts and not self._is_backlog_measured:
            raise leader_unavailable_error(
                f"queue {self.queue.name!r} waits for its consumers after a failover"
            )

    async def _handle_publish(
        self, _: LinkAttachment, request: pb.CarryRequest
    ) -> pb.CarryResponse:
        if isinstance(store := self._backlog.store, EmptyStore):
            self._check_usable(needs_counts=False)
            await store.wait_until_replaced()
        # After a failover, the counts may be waiting for this very transaction.
        can_skip_count_check = (
            request.publish.transactional_id and self._options.overflow == "drop-head"
        )
        self._check_usable(needs_counts=self._backlog.has_length_limit and not can_skip_count_check)
        self._publishes_in_flight += 1
        try:
            response = await self._backlog.publish(request.publish)
            await self._services.fences.wait_until_unfenced(lambda: self.queue)
        except StreamlogError as error:
            if error.reason is Reason.QUEUE_FULL and self.is_subscription:
                self._services.fullest_subscription(self.queue.owner).drop_slow_subscription()
                raise leader_unavailable_error(
                    "a subscriber that is too slow is being cancelled"
                ) from None
            raise
        else:
            response.length = self.ready_count
            return response
        finally:
            self._publishes_in_flight -= 1
            if self._backlog.store.has_deliverable:
                self.wake()

    async def _handle_session_call(
        self, attachment: LinkAttachment, request: pb.CarryRequest
    ) -> None:
        is_listing = request.session.HasField("list_from")
        self._check_session_mode(are_wanted=True)
        self._check_usable(needs_counts=is_listing)
        if is_listing:
            await self._backlog.store.catch_up()
            await self._deliver()
        assert self._sessions is not None
        self._sessions.handle_call(
            attachment, request.session, partial(self._reply_when_committed, attachment, request)
        )

    def _check_session_mode(self, *, are_wanted: bool) -> None:
        if are_wanted and not self._sessions:
            raise self._queue_error(Reason.INVALID_REQUEST, "has no sessions; receive without one")
        if self._sessions and not are_wanted:
            problem = (
                "requires sessions, so only a session receiver of Service Bus can receive from it"
            )
            raise self._queue_error(Reason.INVALID_REQUEST, problem)

    async def _handle_query(
        self, attachment: LinkAttachment, request: pb.CarryRequest
    ) -> pb.CarryResponse | None:
        """Answer a request such as a get, a browse, a purge, a deletion or a new consumer.

        Return None if the reply is sent later, after a commit. Publishes, updates and calls about
        message sessions have their own handlers.
        """
        backlog = self._backlog
        store = self._backlog.store
        response = pb.CarryResponse()
        if request.query == pb.QUERY_FLUSH:
            await self._delete_if_unused()
            self._reply_when_committed(attachment, request, response)
            return None
        if request.HasField("verify"):
            response.ended.extend(
                [receipt for receipt in request.verify.receipts if not store.is_taken(receipt)]
            )
            self._reply_when_committed(
                attachment, request, response
            )  # The commit proves that this is still the host.
            return None
        self._check_usable(needs_counts=True)
        await store.catch_up()
        await self._deliver()
        await backlog.remove_excess_and_expired()
        if request.query == pb.QUERY_PURGE or request.HasField("seal"):
            await self._requeue_parked_messages()
        if request.query == pb.QUERY_PURGE:
            self.lifetime.mark_used()
            self._reply_when_committed(
                attachment, request, pb.CarryResponse(messages=backlog.purge())
            )
            return None
        if request.HasField("seal"):
            await self._begin_deletion_if_allowed(request.seal)
        elif request.HasField("consume"):
            self._check_session_mode(are_wanted=bool(request.consume.session_token))
            if not self._add_consumer(attachment, request.consume):
                raise self._queue_error(Reason.RESOURCE_RESERVED, "in exclusive use")
            self.lifetime.was_consumed = True
        elif request.query == pb.QUERY_GET or request.take:
            self._check_session_mode(are_wanted=False)
            self._record_recipient_node(attachment)
            add_deliveries(
                attachment,
                response,
                0,
                await backlog.take(request.take or 1, self._clock.wall_ms()),
            )
            self._check_still_host()
        elif request.HasField("browse"):
            response = await backlog.browse(request.browse)
        elif request.peek:
            response.bodies.extend([record.value for record, _ in await store.peek(request.peek)])
        self.lifetime.mark_used()
        response.messages = self.ready_count
        return response

    # Deleting the queue.

    @property
    def is_subscription(self) -> bool:
        """Whether this is the in-memory queue behind one connection's topic subscription.

        Such a queue must not block publishers when it is full.
        """
        return (
            bool(self.queue.node)
            and self.queue.auto_delete
            and self.queue.name.startswith(USER_QUEUE_PREFIX)
        )

    def drop_slow_subscription(self) -> None:
        """Delete the queue of a subscriber that is too slow, which cancels its consumers."""
        if not self.is_being_deleted:
            self._services.forwarder.counters["dropped"] += self.ready_count
            self._begin_deletion()

    async def _delete_if_unused(self) -> None:
        if self.consumers.all or self.is_being_deleted:
            return
        if not self.queue.queue_id:
            # A queue without a catalog entry is hosted only while it has links.
            if not self.attached_links or (self.queue.node and self.lifetime.was_consumed):
                self.end(self._queue_error(Reason.UNKNOWN_QUEUE, "has ended"))
            return
        if (
            deletion_time_ms := self.lifetime.deletion_time_ms(self.queue)
        ) <= self._clock.monotonic_ms():
            self._begin_deletion(await self._services.fences.place(self.queue, self._backlog.store))
        else:
            self._wake_at(deletion_time_ms)

    async def _begin_deletion_if_allowed(self, deletion_conditions: pb.Seal) -> None:
        """Stop serving the queue and begin its deletion, if it meets `if_unused` and `if_empty`."""
        fence_token = 0
        if deletion_conditions.if_unused or deletion_conditions.if_empty:
            self._check_deletion_conditions(deletion_conditions)
            fence_token = await self._services.fences.place(self.queue, self._backlog.store)
            self._check_deletion_conditions(deletion_conditions)
        self._begin_deletion(fence_token)

    def _check_deletion_conditions(self, deletion_conditions: pb.Seal) -> None:
        if deletion_conditions.if_unused and self.consumers.all:
            raise self._queue_error(Reason.DECLARATION_CONFLICT, "in use")
        if deletion_conditions.if_empty and (
            self._backlog.store.ready_count or self._publishes_in_flight
        ):
            raise self._queue_error(Reason.DECLARATION_CONFLICT, "not empty")
        if deletion_conditions.if_unused and self.lifetime.is_in_reconnect_grace(
            self._backlog.store
        ):
            raise leader_unavailable_error(
                f"queue {self.queue.name!r} waits for its consumers after a failure"
            )

    def _begin_deletion(self, fence_token: int = 0) -> None:
        """Stop serving the queue, and have it deleted from the catalog."""
        self.is_being_deleted = True
        self._deletion_fence = fence_token
        self._services.delete_in_background(self.queue, fence_token)

    async def _reconcile_deletion_fence(self) -> None:
        """Resume serving the queue if the deletion that this host began has been cancelled.

        Also cancel a deletion that another host has begun, by removing its fence from the catalog.
        """
        if self._deletion_fence and self._deletion_fence != self.queue.fence:
            self.is_being_deleted = False
            self._deletion_fence = 0
        if self.queue.fence and not self.is_being_deleted:
            await self._services.fences.remove_fence(self.queue)

    def _queue_error(self, reason: Reason, problem: str) -> StreamlogError:
        queue = self.queue
        return StreamlogError(reason, f"queue {queue.name!r} in vhost {queue.vhost!r} {problem}")
