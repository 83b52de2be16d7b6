"""Answers the links of all nodes to one queue, and delivers that queue's messages.

Publishes are stored as they arrive. All other requests are handled one after another, by a task that
exists only while there is work. No consumer can therefore come or go in the middle of a delivery.

Invariant: every taken message is unsettled on one link, is parked, or waits to be forwarded by the
backlog.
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
from streamlog.messaging.forwarding import Forwarder
from streamlog.messaging.hosts.backlog import RETURN, Backlog, Settlement
from streamlog.messaging.hosts.consumers import Attachment, Consumers, deal, hand_over
from streamlog.messaging.hosts.empty_store import EmptyStore
from streamlog.messaging.hosts.fences import Fences
from streamlog.messaging.hosts.groups import Groups
from streamlog.messaging.hosts.lifetime import Lifetime
from streamlog.messaging.hosts.log_store import LogStore
from streamlog.messaging.hosts.sessions import Sessions
from streamlog.messaging.hosts.store import Store
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import Queue
from streamlog.model.messaging.names import OWN_PREFIX
from streamlog.partitions.leader_calls import unavailable
from streamlog.serving.error_mapping import to_proto
from streamlog.v1 import queue_service_pb2 as native

DELIVERY_MESSAGES: Final = 1_000
RETRY_MS: Final = 100
STORING_MS: Final = 1_000
"""The time allowed for storing a message that a consumer waits for. It does not expire meanwhile."""
TIMER_MS_MAX: Final = 60_000
"""The longest sleep until an expiry, because the wall clock may be corrected meanwhile."""


class Surroundings(Protocol):
    """The services that a node provides to the hosts of its queues."""

    clock: Clock
    fences: Fences
    forwarder: Forwarder

    async def open_store(self, queue: Queue, wake: Callable[[], None], *, is_first: bool) -> Store:
        """Open the store that holds a queue's messages. The store calls `wake` when there is work."""

    def fullest_subscription(self, user: str) -> Host:
        """Return the host of the user's transient subscription that uses the most memory."""

    def delete_soon(self, queue: Queue, fence: int = 0) -> None:
        """Delete a queue from the catalog in the background, unless its fence is lifted."""

    def ended(self, host: Host, error: StreamlogError) -> None:
        """Clean up after a host that has ended with this error."""


class Host:
    """Runs one queue on its node. It stores publishes, and delivers to the consumers of all nodes."""

    _backlog: Backlog

    def __init__(self, queue: Queue, node: Surroundings) -> None:
        self.queue, self._node, self._clock = queue, node, node.clock
        self._options = queue_options(queue.arguments)
        self.consumers = Consumers(
            single_active=self._options.single_active_consumer,
            yields_to_priority=self._options.type == "quorum",
        )
        self.groups: Groups | None = None
        self._sessions: Sessions | None = None
        self.attachments: dict[Attachment, None] = {}
        self.tasks = TaskOwner(log_failure)
        self._inbox: list[Callable[[], Awaitable[None]]] = []
        self._is_open = self._is_running = self._is_woken = self.is_sealed = False
        self.has_ended, self._publishes = False, 0
        self._fence = 0
        """The deletion fence that this host has put on the queue, or 0."""
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms = self._waiting_since_ms = inf
        self.lifetime = Lifetime(queue, node.clock)
        self._is_measured = False
        self.wake()

    @property
    def backlog(self) -> Backlog | None:
        """The queue's messages, once its store is open."""
        return self._backlog if self._is_open else None

    @property
    def needs_store(self) -> bool:
        """Whether the host must open a store, because it has none or an outdated one."""
        return not self._is_open or self._backlog.store.is_outdated

    @property
    def ready(self) -> int:
        """The number of messages that no consumer has. The store must be open."""
        return self._backlog.store.ready + (self.groups.parked if self.groups else 0)

    def receive(self, attachment: Attachment, request: pb.CarryRequest) -> None:
        """Accept a link's next request. A publish starts at once, and all others are queued in order."""
        if self.has_ended:
            return
        match request.WhichOneof("action"):
            case "publish":
                self.tasks.start(self._call(self._publish, attachment, request), "publish")
                return
            case "attach":
                self.attachments[attachment] = None
                self._inbox.append(partial(self._attach, attachment, request))
            case "update":
                self._inbox.append(partial(self._update, attachment, request.update))
            case "session":
                self._inbox.append(partial(self._call, self._session_call, attachment, request))
            case None:
                self._inbox.append(partial(self._detach, attachment))
            case _:
                self._inbox.append(partial(self._call, self._answer, attachment, request))
        self.wake()

    def wake(self) -> None:
        """Make sure that the host's task runs and checks for work."""
        self._is_woken = True
        if not (self._is_running or self.has_ended):
            self._is_running = True
            self.tasks.start(self._run(), "host of a queue")

    def end(self, error: StreamlogError) -> None:
        """End all links with this error. The node then calls `close`."""
        if self.has_ended:
            return
        self.has_ended = True
        for each in self.attachments:
            each.send(pb.CarryResponse(link=each.link, error=to_proto(error)))
        if self._timer is not None:
            self._timer.cancel()
        self._node.ended(self, error)

    async def close(self) -> None:
        """Stop the work of a host that has ended, and break its reference cycles."""
        await self.tasks.stop()
        self._inbox.clear()
        for consumer in list(self.consumers.all):
            self.consumers.remove(consumer)
        if self._sessions:
            self._sessions.close()
        if self._is_open:
            self._backlog.close()

    async def _run(self) -> None:
        while self._is_woken and not self.has_ended:
            self._is_woken = False
            try:
                await self._turn()
            except StreamlogError as error:
                if self.needs_store or self._backlog.store.has_ended:
                    self.end(error if self.needs_store else unavailable(error.message))
                    return
                self._is_woken = True
                await asyncio.sleep(RETRY_MS / 1_000)
        self._is_running = False

    async def _turn(self) -> None:
        """Handle the queued requests, deliver messages, and apply expiry and deletion when unused."""
        if self.needs_store:
            await self._open_store()
        self._check_store()
        await self._review_fence()
        if not (self._is_measured or self._backlog.store.withholds):
            await self._backlog.measure()
            self._is_measured = True
        for _ in range(len(self._inbox)):
            await self._inbox[0]()  # After an error, the next turn repeats it.
            self._inbox.pop(0)
        if self._is_measured and not self.is_sealed:
            await self._deliver()
            if (next_ms := await self._backlog.tidy()) < inf:
                self._wake_at(self._clock.monotonic_ms() + next_ms - self._clock.wall_ms())
            await self._end_if_unused()
            if self.queue.ends_when_empty:
                about = self._backlog.store, self._node.fences, len(self.consumers.all)
                self._wake_at(await self.lifetime.review_list(self.queue, *about))

    async def _open_store(self) -> None:
        if former := self.backlog:
            self._check_store()
        store = await self._node.open_store(self.queue, self.wake, is_first=not former)
        parts = self._node.forwarder, self._clock, self.tasks, self.wake
        self._backlog, self._is_open = Backlog(self.queue, store, *parts), True
        if self._options.requires_session and isinstance(store, LogStore):
            self._sessions = Sessions(self.queue, store, self._backlog, self._clock, self.wake)
        if former:
            former.close()
            store.is_inherited |= former.store.is_inherited
            self._is_measured = False
            for each in self.attachments:
                if each.consumers:
                    self._add_recipient(each)

    def _check_store(self) -> None:
        if self._backlog.store.has_ended:
            self.wake()
            raise unavailable(f"queue {self.queue.name!r} is moving to another node")

    def _wake_at(self, time_ms: float) -> None:
        def ring() -> None:
            self._timer_ms = inf
            self.wake()

        if time_ms < self._timer_ms:
            if self._timer is not None:
                self._timer.cancel()
            left_ms = min(max(1, time_ms - self._clock.monotonic_ms()), TIMER_MS_MAX)
            self._timer_ms = time_ms
            self._timer = asyncio.get_running_loop().call_later(left_ms / 1_000, ring)

    # Deliveries.

    async def _deliver(self) -> None:
        if self._sessions:
            self._wake_at(await self._sessions.serve(self.consumers))
            return
        store, now_ms = self._backlog.store, self._clock.wall_ms()
        if groups := self.groups:
            self.consumers.send(groups.unpark())
        while store.has_offers and (turn := self.consumers.next(store.ready)):
            if groups and groups.is_full:
                break
            count = min(sum([each.credit for each in turn]), DELIVERY_MESSAGES)
            as_of_ms = int(max(min(self._waiting_since_ms, now_ms), now_ms - STORING_MS))
            if not (taken := await self._backlog.take(count, as_of_ms)):
                # The native queue may be paused.
                self._wake_at(self._clock.monotonic_ms() + RETRY_MS)
                break
            self._check_store()
            self.consumers.send((groups.deal if groups else deal)(taken, turn))
            if store.has_offers:
                await asyncio.sleep(0)
        is_waiting = bool(self.consumers.next(1))
        self._waiting_since_ms = min(self._waiting_since_ms, now_ms) if is_waiting else inf

    async def _return_parked(self) -> None:
        """Requeue the parked messages, so that they stay behind earlier ones that are also requeued."""
        if self.groups and self.groups.parked:
            await self._backlog.settle(self.groups.receipts(), native.DISPOSITION_RELEASE)
            self.groups.forget_parked()

    # Links.

    def _add_recipient(self, attachment: Attachment) -> None:
        """Record that a link may hold messages, so that the next host waits for the link's node."""
        if recipients := self._backlog.store.recipients:
            recipients.add(attachment.member, attachment.link)

    def _add(self, attachment: Attachment, told: pb.Consumer) -> bool:
        self._add_recipient(attachment)
        is_added = self.consumers.add(attachment, told)
        if is_added and (told.keeps_groups or told.buckets):
            self.groups = self.groups or Groups()
            self.groups.restore(attachment.consumers[told.id], told.buckets)
        return is_added

    async def _attach(self, attachment: Attachment, request: pb.CarryRequest) -> None:
        """Register a link with the consumers and unsettled messages that it had at the former host."""
        told, store = request.attach, self._backlog.store
        attachment.held = dict.fromkeys(told.held)
        if told.held:
            self._add_recipient(attachment)
        # This host may not know yet that the node's earlier link has broken.
        for earlier in list(self.attachments):
            if earlier.member == attachment.member and earlier.link < attachment.link:
                earlier.held = {r: None for r in earlier.held if r not in attachment.held}
                await self._detach(earlier)
        await store.claim(told.held[:])
        refused = [each.id for each in told.consumers if not self._add(attachment, each)]
        self.lifetime.was_consumed |= bool(told.consumers)
        if store.recipients:
            store.recipients.report(attachment.member)
        self._reply(attachment, request, pb.CarryResponse(topics=store.topics, cancelled=refused))

    async def _detach(self, attachment: Attachment) -> None:
        """Remove a link with its consumers, and requeue its unsettled messages."""
        if self._sessions:
            self._sessions.detach(attachment)
        if attachment.consumers or attachment.held:
            await self._return_parked()
        for consumer in list(attachment.consumers.values()):
            self.consumers.remove(consumer)
            self.lifetime.note_lost_consumer()
        if attachment.held:
            await self._backlog.settle(list(attachment.held), native.DISPOSITION_NACK)
        attachment.held = {}
        if recipients := self._backlog.store.recipients:
            recipients.remove(attachment.member, attachment.link)
        self.attachments.pop(attachment, None)

    async def _update(self, attachment: Attachment, update: pb.Update) -> None:
        """Apply a link's cancellations, credit and settlements."""
        if attachment not in self.attachments:
            return
        if update.verdicts:
            self._backlog.verdicts.admit(attachment, update)
        if self.groups and (
            update.cancelled or update.requeued or update.returned or update.unseen
        ):
            await self._return_parked()
        for consumer in filter(None, map(attachment.consumers.get, update.cancelled)):
            self.consumers.remove(consumer)
            self.lifetime.note_use()
        for credit in update.credits:
            if (each := attachment.consumers.get(credit.consumer)) is not None:
                each.messages_max, each.size_bytes_max = credit.messages, credit.size_bytes
                self.consumers.review(each)
        if not update.number:
            return
        settled: tuple[tuple[Sequence[bytes], Settlement], ...] = (
            (update.acknowledged, native.DISPOSITION_ACK),
            (update.requeued, native.DISPOSITION_NACK),
            (update.returned, RETURN),
            (update.unseen, native.DISPOSITION_RELEASE),
            (update.rejected, native.DISPOSITION_REJECT),
        )
        for told, how in settled:
            if receipts := told[:]:
                await self._backlog.settle(receipts, how)
                for receipt in receipts:
                    attachment.held.pop(receipt, None)
        if update.verdicts:
            self._backlog.verdicts.answer([each.receipt for each in update.verdicts])
        if self._sessions:
            for token in update.released:
                self._sessions.release(token)
        attachment.settled = update.number
        if not attachment.is_confirming:
            self._confirm(attachment, pb.CarryRequest(), pb.CarryResponse())

    def _confirm(
        self, to: Attachment, request: pb.CarryRequest, response: pb.CarryResponse
    ) -> None:
        """Send a response once the settlements so far are committed."""

        def committed() -> None:
            if not self._backlog.store.has_ended:
                to.is_confirming = False
                self._reply(to, request, response)
                if to.settled > response.settled and not request.call:
                    self._confirm(to, request, pb.CarryResponse())

        response.settled, to.is_confirming = to.settled, to.is_confirming or not request.call
        self._backlog.store.when_committed(committed, at_once=bool(request.call))

    # Calls.

    async def _call(
        self,
        answer: Callable[[Attachment, pb.CarryRequest], Awaitable[pb.CarryResponse | None]],
        attachment: Attachment,
        request: pb.CarryRequest,
    ) -> None:
        """Run the handler of a request, and reply with its response or its error."""
        if self.has_ended or attachment not in self.attachments:
            return
        try:
            self._check_store()
            response = await answer(attachment, request)
        except StreamlogError as error:
            response = pb.CarryResponse(error=to_proto(error))
        if response is not None:
            self._reply(attachment, request, response)

    def _reply(self, to: Attachment, request: pb.CarryRequest, response: pb.CarryResponse) -> None:
        response.link, response.call, response.is_sealed = to.link, request.call, self.is_sealed
        response.consumers, response.fence = len(self.consumers.all), self._fence
        to.send(response)

    def _check_usable(self, *, needs_counts: bool) -> None:
        """Raise a retriable error if the queue is being deleted, or needed counts are unknown."""
        if self.is_sealed:
            raise unavailable(f"queue {self.queue.name!r} is being deleted")
        self._node.fences.check(self.queue)
        if needs_counts and not self._is_measured:
            raise unavailable(f"queue {self.queue.name!r} waits for its consumers after a failover")

    async def _publish(self, _: Attachment, request: pb.CarryRequest) -> pb.CarryResponse:
        if isinstance(store := self._backlog.store, EmptyStore):
            self._check_usable(needs_counts=False)
            await store.until_replaced()
        # After a failover, the counts may be waiting for this very transaction.
        is_urgent = request.publish.transactional_id and self._options.overflow == "drop-head"
        self._check_usable(needs_counts=self._backlog.is_limited and not is_urgent)
        self._publishes += 1
        try:
            response = await self._backlog.publish(request.publish)
            await self._node.fences.wait(lambda: self.queue)
        except StreamlogError as error:
            if error.reason is Reason.QUEUE_FULL and self.is_subscription:
                self._node.fullest_subscription(self.queue.owner).give_up()
                raise unavailable("a subscriber that is too slow is being cancelled") from None
            raise
        else:
            response.length = self.ready
            return response
        finally:
            self._publishes -= 1
            if self._backlog.store.has_offers:
                self.wake()

    async def _session_call(self, to: Attachment, request: pb.CarryRequest) -> None:
        is_listing = request.session.HasField("list_from")
        self._check_sessions(are_wanted=True)
        self._check_usable(needs_counts=is_listing)
        if is_listing:
            await self._backlog.store.catch_up()
            await self._deliver()
        assert self._sessions is not None
        self._sessions.call(to, request.session, partial(self._confirm, to, request))

    def _check_sessions(self, *, are_wanted: bool) -> None:
        if are_wanted and not self._sessions:
            raise self._refusal(Reason.INVALID_REQUEST, "has no sessions; receive without one")
        if self._sessions and not are_wanted:
            why = "requires sessions, so only a session receiver of Service Bus can receive from it"
            raise self._refusal(Reason.INVALID_REQUEST, why)

    async def _answer(self, to: Attachment, request: pb.CarryRequest) -> pb.CarryResponse | None:
        """Answer a request other than a publish, an update or a session call.

        None means a later reply.
        """
        backlog, store, response = self._backlog, self._backlog.store, pb.CarryResponse()
        if request.query == pb.QUERY_FLUSH:
            await self._end_if_unused()
            self._confirm(to, request, response)
            return None
        if request.HasField("verify"):
            response.ended.extend([r for r in request.verify.receipts if not store.is_taken(r)])
            self._confirm(to, request, response)  # The commit proves that this is still the host.
            return None
        self._check_usable(needs_counts=True)
        await store.catch_up()
        await self._deliver()
        await backlog.tidy()
        if request.query == pb.QUERY_PURGE or request.HasField("seal"):
            await self._return_parked()
        if request.query == pb.QUERY_PURGE:
            self.lifetime.note_use()
            self._confirm(to, request, pb.CarryResponse(messages=backlog.purge()))
            return None
        if request.HasField("seal"):
            await self._seal_if(request.seal)
        elif request.HasField("consume"):
            self._check_sessions(are_wanted=bool(request.consume.session_token))
            if not self._add(to, request.consume):
                raise self._refusal(Reason.RESOURCE_RESERVED, "in exclusive use")
            self.lifetime.was_consumed = True
        elif request.query == pb.QUERY_GET or request.take:
            self._check_sessions(are_wanted=False)
            self._add_recipient(to)
            hand_over(to, response, 0, await backlog.take(request.take or 1, self._clock.wall_ms()))
            self._check_store()
        elif request.HasField("browse"):
            response = await backlog.browse(request.browse)
        elif request.peek:
            response.bodies.extend([each.value for each, _ in await store.peek(request.peek)])
        self.lifetime.note_use()
        response.messages = self.ready
        return response

    # Deleting the queue.

    @property
    def is_subscription(self) -> bool:
        """Whether the queue holds one connection's subscription, which must not stop publishers."""
        return (
            bool(self.queue.node)
            and self.queue.auto_delete
            and self.queue.name.startswith(OWN_PREFIX)
        )

    def give_up(self) -> None:
        """Delete the queue of a subscriber that is too slow, which cancels its consumers."""
        if not self.is_sealed:
            self._node.forwarder.counters["dropped"] += self.ready
            self._seal()

    async def _end_if_unused(self) -> None:
        if self.consumers.all or self.is_sealed:
            return
        if not self.queue.queue_id:
            # A queue without a catalog entry is hosted only while it has links.
            if not self.attachments or (self.queue.node and self.lifetime.was_consumed):
                self.end(self._refusal(Reason.UNKNOWN_QUEUE, "has ended"))
            return
        if (end_ms := self.lifetime.end_ms(self.queue)) <= self._clock.monotonic_ms():
            self._seal(await self._node.fences.put(self.queue, self._backlog.store))
        else:
            self._wake_at(end_ms)

    async def _seal_if(self, seal: pb.Seal) -> None:
        """Seal the queue for a deletion, after checking any conditions that it be unused or empty."""
        fence = 0
        if seal.if_unused or seal.if_empty:
            self._check_conditions(seal)
            fence = await self._node.fences.put(self.queue, self._backlog.store)
            self._check_conditions(seal)
        self._seal(fence)

    def _check_conditions(self, seal: pb.Seal) -> None:
        if seal.if_unused and self.consumers.all:
            raise self._refusal(Reason.DECLARATION_CONFLICT, "in use")
        if seal.if_empty and (self._backlog.store.ready or self._publishes):
            raise self._refusal(Reason.DECLARATION_CONFLICT, "not empty")
        if seal.if_unused and self.lifetime.awaits_consumers(self._backlog.store):
            raise unavailable(f"queue {self.queue.name!r} waits for its consumers after a failure")

    def _seal(self, fence: int = 0) -> None:
        """Stop serving the queue, and have it deleted from the catalog."""
        self.is_sealed, self._fence = True, fence
        self._node.delete_soon(self.queue, fence)

    async def _review_fence(self) -> None:
        """Resume serving if this host's deletion fence was lifted, and lift any other host's fence."""
        if self._fence and self._fence != self.queue.fence:
            self.is_sealed, self._fence = False, 0
        if self.queue.fence and not self.is_sealed:
            await self._node.fences.lift(self.queue)

    def _refusal(self, reason: Reason, why: str) -> StreamlogError:
        queue = self.queue
        return StreamlogError(reason, f"queue {queue.name!r} in vhost {queue.vhost!r} {why}")
