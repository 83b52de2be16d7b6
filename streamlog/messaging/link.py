"""Connects one node's publishers and consumers of a queue to that queue's host.

The link outlives the queue's host. After a failover it attaches to the new host with its consumers
and their messages, and repeats what was not confirmed, so that clients notice only a pause.

Invariant: a settlement is kept until the host has confirmed its commit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Container, Iterator, Sequence
from functools import partial
from typing import Any, Final, Literal, NamedTuple, Protocol

from streamlog.cluster.view import ClusterView
from streamlog.messaging.outlets import BatchStamp, Epochs, Outlet, Refusals, Sending
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.messaging.waiting import OPERATION_S, Changes, is_temporary, retrying
from streamlog.messaging.wires import Wire
from streamlog.model.cluster_version import COUNTED_REPEATS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import Queue
from streamlog.partitions.leader_calls import unavailable
from streamlog.queues.receipts import message_of
from streamlog.serving.error_mapping import from_proto
from streamlog.transactions.v1.transactions_pb2 import Writer

CALLS_MAX: Final = 10_000
Outcome = Literal["acknowledged", "requeued", "returned", "rejected", "unseen"]
"""The ways to settle a message. Each is the name of a field of the protobuf message `Update`."""


class Subscriber(Protocol):
    """The callbacks by which a link serves one consumer."""

    told: pb.Consumer

    def receive(self, delivery: pb.Delivery) -> None:
        """Accept messages from the queue's host."""

    def credit(self, *, is_new_link: bool = False) -> pb.Credit:
        """Return how many messages and bytes the consumer accepts, as totals since its link attached."""

    def drop(self, messages: Container[bytes]) -> None:
        """Discard any waiting duplicates of these messages, which a client has already acknowledged."""

    def lost(self) -> None:
        """Handle the consumer's end, because its queue is gone or the new host has refused it."""


class Surroundings(NamedTuple):
    """The services that a node provides to its links."""

    view: ClusterView
    sending: Sending
    epochs: Epochs
    ids: Iterator[int]
    connect: Callable[[Queue], Awaitable[tuple[Wire, int]]]
    """A function that returns the transport to a queue's host, and this node's member id."""


class Link(Outlet[bytes]):
    """One node's connection to one queue's host, which carries publishes, deliveries and settlements."""

    def __init__(self, queue: Queue, node: Surroundings) -> None:
        super().__init__(node.sending)
        self.queue, self.options, self._node = queue, queue_options(queue.arguments), node
        self.topics: Sequence[str] = ()
        self.length = 0
        """The number of ready messages just after this node's last batch was stored."""
        self.subscribers: dict[int, Subscriber] = {}
        self.failure: StreamlogError | None = None
        """The error with which the link has ended permanently, or None."""
        self._loop, self._changes = asyncio.get_running_loop(), Changes()
        self._wire: Wire | None = None
        self._id = self._callers = 0
        self._is_attached = self._is_attaching = False
        self._why_detached = f"the node of queue {queue.name!r} does not answer"
        self._calls: dict[int, asyncio.Future[pb.CarryResponse]] = {}
        self._held: dict[bytes, None] = {}
        self._doubtful: set[bytes] = set()
        """The receipts that were unsettled when the link broke.

        The host may send these messages again.
        """
        self._update: pb.Update | None = None
        self._credited: dict[int, None] = {}
        self._unconfirmed: list[pb.Update] = []
        self._on_confirmed: dict[int, list[Callable[[], None]]] = {}
        self._verdicts: dict[bytes, tuple[pb.Verdict, asyncio.Future[bool]]] = {}

    @property
    def is_idle(self) -> bool:
        is_used = self.subscribers or self._held or self._callers or self.has_unconfirmed
        return not (self._is_sending or self._is_attaching or is_used)

    @property
    def has_unconfirmed(self) -> bool:
        """Whether some settlements or cancellations may not have taken effect yet."""
        return bool(self._unconfirmed) or self._update is not None

    def end(self, error: StreamlogError) -> None:
        """End the link permanently, and cancel its consumers."""
        self.failure = error
        self._detach(error)
        self._conclude(list(self._verdicts), is_committed=False)
        self._held.clear()
        self._unconfirmed.clear()
        self._on_confirmed.clear()
        self._update = None
        for each in list(self.subscribers.values()):
            each.lost()
        self._changes.notify()

    # Calls.

    async def call(self, timeout_s: float | None = OPERATION_S, **action: Any) -> pb.CarryResponse:
        """Send a request to the host after all earlier settlements, with retries.

        Raises StreamlogError.
        """
        self._callers += 1
        try:
            return await retrying(partial(self._attempt, pb.CarryRequest(**action)), timeout_s)
        finally:
            self._callers -= 1

    async def subscribe(self, subscriber: Subscriber) -> None:
        """Add a consumer without credit. Call `unsubscribe` even if this fails."""
        while (await self.call(consume=subscriber.told)).link != self._id:
            pass  # The link broke just after the answer.
        self.subscribers[subscriber.told.id] = subscriber

    async def store_in(self, writer: Writer, sequence: int, records: Sequence[bytes]) -> int:
        """Add a batch to a transaction, and return the queue's length. Raises StreamlogError."""
        batch = pb.Publish(transactional_id=writer.transactional_id, records=records)
        batch.producer_id, batch.epoch = writer.producer.producer_id, writer.producer.epoch
        batch.sequence = sequence
        if (response := await self.call(None, publish=batch)).HasField("refusal"):
            raise from_proto(response.refusal)
        return max(response.length, sequence + len(records))

    @property
    def _keeps_epoch(self) -> bool:
        """Whether the host can tell how much of a repeated batch it has stored before."""
        return self.options.overflow == "drop-head" or self._node.view.has_version(COUNTED_REPEATS)

    async def store_once(self, records: list[bytes], stamp: BatchStamp | None) -> Refusals:
        if not self._keeps_epoch:
            return await super().store_once(records, stamp)
        self._callers += 1
        try:
            return await self._store(records, stamp)
        except StreamlogError as error:
            return dict.fromkeys(range(len(records)), error)
        finally:
            self._callers -= 1

    async def _store(self, records: list[bytes], stamp: BatchStamp | None = None) -> Refusals:
        request = pb.CarryRequest(publish={"records": records})
        batch = request.publish
        if stamp is not None:
            batch.producer_id, batch.epoch = stamp.producer_id, stamp.epoch
        if (may_refuse := self.options.overflow != "drop-head") and not batch.epoch:
            batch.joined.extend(self._joined)

        async def attempt() -> pb.CarryResponse:
            if batch.epoch and self._keeps_epoch:
                batch.may_be_repeated = may_refuse
            else:
                batch.producer_id, batch.epoch = await self._node.epochs.next()
            return await self._attempt(request)

        try:
            response = await retrying(attempt, None)
        except StreamlogError as error:
            if error.reason is Reason.UNKNOWN_QUEUE and not self.queue.ends_when_empty:
                return {}  # The messages have gone with their queue.
            raise
        self.length = max(response.length, response.messages)
        refused = range(response.messages, len(records))
        return dict.fromkeys(refused, from_proto(response.refusal)) if refused else {}

    async def _attempt(self, request: pb.CarryRequest) -> pb.CarryResponse:
        if not self._is_attached:
            self._attach_soon()
            await self._changes.until(lambda: self._is_attached or self.failure, 1)
            if not self._is_attached:
                raise self.failure or unavailable(self._why_detached)
        self._send_update()
        return await self._ask(request)

    async def _ask(self, request: pb.CarryRequest) -> pb.CarryResponse:
        if len(self._calls) >= CALLS_MAX:
            raise unavailable(f"{CALLS_MAX:,} requests wait for queue {self.queue.name!r}")
        assert self._wire is not None
        if request.call:  # A host on this node may still have the earlier attempt.
            request = pb.CarryRequest.FromString(request.SerializeToString())
        request.link, request.call = self._id, next(self._node.ids)
        answer = self._calls[request.call] = self._loop.create_future()
        self._wire.send(request)
        try:
            response: pb.CarryResponse = await answer
        except asyncio.CancelledError:
            if not answer.cancelled():
                self._hand_out(answer.result())
            raise
        if response.HasField("error"):
            raise from_proto(response.error)
        if not response.link:
            raise self.failure or unavailable(self._why_detached)
        return response

    # Updates, which are gathered until the end of the event loop's turn.

    def settle(self, receipts: Sequence[bytes], outcome: Outcome) -> None:
        """Settle delivered messages, except for those with a pending confirmed settlement."""
        if self._verdicts:
            receipts = [each for each in receipts if each not in self._verdicts]
        if self.failure is None:
            update = self._next_update()
            update.number = update.number or next(self._node.ids)
            getattr(update, outcome).extend(receipts)
            for each in receipts:
                self._held.pop(each, None)
            if self._doubtful and (doubtful := self._doubtful.intersection(receipts)):
                self._doubtful -= doubtful
                if outcome == "acknowledged":
                    self._drop_copies(messages := set(map(message_of, doubtful)))
                    self.when_confirmed(partial(self._drop_copies, messages))

    def _drop_copies(self, messages: Container[bytes]) -> None:
        for each in self.subscribers.values():
            each.drop(messages)

    def settle_if_held(self, verdict: pb.Verdict) -> asyncio.Future[bool]:
        """Settle a message unless the host has taken it back. The future is True if it was settled."""
        answer = self._loop.create_future()
        if self.failure is None:
            self._verdicts[verdict.receipt] = verdict, answer
            update = self._next_update()
            update.number = update.number or next(self._node.ids)
            update.verdicts.append(verdict)
        else:
            answer.set_result(False)
        return answer

    def _conclude(self, receipts: Sequence[bytes], *, is_committed: bool) -> None:
        """Complete the futures of the confirmed settlements of these messages."""
        for receipt in filter(self._verdicts.__contains__, receipts):
            self._held.pop(receipt, None)
            if not (answer := self._verdicts.pop(receipt)[1]).done():
                answer.set_result(is_committed)

    def when_confirmed(self, call: Callable[[], None]) -> None:
        """Call a function once the host has confirmed the current update, unless the link ends first."""
        if self.failure is None:
            update = self._next_update()
            update.number = update.number or next(self._node.ids)
            self._on_confirmed.setdefault(update.number, []).append(call)

    def renew_credit(self, subscriber: Subscriber) -> None:
        """Include a consumer's current credit in the next update to the host."""
        if self.failure is None:
            self._credited[subscriber.told.id] = None
            self._next_update()

    def unsubscribe(self, subscriber: Subscriber) -> None:
        """Remove a consumer. Messages that are on their way to it return to the queue."""
        self.subscribers.pop(subscriber.told.id, None)
        if self.failure is None:
            update = self._next_update()
            update.cancelled.append(subscriber.told.id)
            if token := subscriber.told.session_token:
                update.number = update.number or next(self._node.ids)
                update.released.append(token)

    def _next_update(self) -> pb.Update:
        if self._update is None:
            self._update = pb.Update()
            self._loop.call_soon(self._send_update)
        return self._update

    def _send_update(self) -> None:
        update, self._update = self._update, None
        if update is None:
            return
        if update.number:
            self._unconfirmed.append(update)
        credited, self._credited = self._credited, {}
        if self._wire is not None:
            request = pb.CarryRequest(link=self._id, update=update)
            subscribers = filter(None, map(self.subscribers.get, credited))
            request.update.credits.extend([each.credit() for each in subscribers])
            self._wire.send(request)

    # The connection to the host.

    def _attach_soon(self) -> None:
        if not (self._is_attaching or self.failure):
            self._is_attaching = True
            self._tasks.start(self._stay_attached(), "attach to a queue's host")

    async def _stay_attached(self) -> None:
        try:
            while not self._is_attached:
                await retrying(self._attach, None)
        except StreamlogError as error:
            self.end(error)
        self._is_attaching = False

    async def _attach(self) -> None:
        """Attach to the queue's current host, and resend the consumers and unconfirmed settlements."""
        try:
            wire, member = await self._node.connect(self.queue)
        except StreamlogError as error:
            self._why_detached = error.message
            raise self.failure or error from None
        if self.failure:
            raise self.failure
        self._send_update()
        told = pb.Attach(
            vhost=self.queue.vhost,
            queue=self.queue.name,
            queue_id=self.queue.queue_id,
            member=member,
            consumers=[each.told for each in self.subscribers.values()],
            held=list(self._held),
        )
        self._doubtful = set(self._held)
        if self._verdicts and not self._unconfirmed:
            self._unconfirmed.append(pb.Update(number=next(self._node.ids)))
        for each in self._unconfirmed:
            del each.verdicts[:]
            told.held.extend([*each.acknowledged, *each.requeued, *each.rejected, *each.unseen])
            told.held.extend(each.returned)
        for verdict, _ in self._verdicts.values():  # A dead letter can outlast its update.
            self._unconfirmed[0].verdicts.append(verdict)
        self._wire, self._id = wire, next(self._node.ids)
        wire.links[self._id] = self._receive
        wire.send(pb.CarryRequest(link=self._id, call=self._id, attach=told))
        grants = [each.credit(is_new_link=True) for each in self.subscribers.values()]
        for each in (*self._unconfirmed, pb.Update(credits=grants)):
            wire.send(pb.CarryRequest(link=self._id, update=each))
        await self._changes.until(lambda: self._is_attached or self._wire is None)
        if not self._is_attached:
            raise self.failure or unavailable(self._why_detached)

    def _detach(self, error: StreamlogError) -> None:
        if self._wire is not None:
            del self._wire.links[self._id]
            self._wire.send(pb.CarryRequest(link=self._id))
        self._wire, self._id, self._is_attached, self._why_detached = None, 0, False, error.message
        calls, self._calls = self._calls, {}
        for answer in calls.values():
            if not answer.done():
                answer.set_result(pb.CarryResponse())
        self._changes.notify()

    def _receive(self, response: pb.CarryResponse) -> None:
        while self._unconfirmed and self._unconfirmed[0].number <= response.settled:
            for call in self._on_confirmed.pop(self._unconfirmed.pop(0).number, ()):
                call()
        if self._verdicts:
            self._conclude(response.committed, is_committed=True)
            self._conclude(response.lost, is_committed=False)
        for delivery in response.deliveries:
            self._held |= dict.fromkeys(delivery.receipts)
        if response.call == self._id:
            self._is_attached, self.topics = True, response.topics[:]
            for each in filter(None, map(self.subscribers.get, response.cancelled)):
                each.lost()
            self._changes.notify()
        elif (answer := self._calls.pop(response.call, None)) and not answer.done():
            answer.set_result(response)
        elif response.call or not response.HasField("error"):
            self._hand_out(response)
        elif is_temporary(error := from_proto(response.error)):
            self._detach(error)
            self._attach_soon()  # Even an idle link does, because the next host may wait for it.
        else:
            self.end(error)

    def _hand_out(self, response: pb.CarryResponse) -> None:
        for delivery in response.deliveries:
            if subscriber := self.subscribers.get(delivery.consumer):
                subscriber.receive(delivery)
            else:
                self.settle(delivery.receipts[:], "unseen")
