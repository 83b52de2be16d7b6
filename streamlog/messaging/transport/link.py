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
from streamlog.messaging.transport.link_transport import LinkTransport
from streamlog.messaging.transport.writers import (
    BatchStamp,
    BatchWriter,
    ProducerEpochs,
    Refusals,
    WriterResources,
    collect_refusals,
)
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.messaging.waiting import (
    OPERATION_TIMEOUT_S,
    ChangeSignal,
    is_temporary_error,
    retrying,
)
from streamlog.model.cluster_version import VERSION_WITH_COUNTED_REPEATS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import CatalogQueue
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.receipts import message_key_of
from streamlog.serving.error_mapping import from_proto
from streamlog.transactions.v1.transactions_pb2 import Writer

CALLS_MAX: Final = 10_000
SettleOutcome = Literal["acknowledged", "requeued", "returned", "rejected", "unseen"]
"""The ways to settle a message. Each is the name of a field of the protobuf message `Update`."""


class LinkConsumer(Protocol):
    """The callbacks by which a `QueueLink` passes a queue's messages to one consumer on this node."""

    registration: pb.Consumer

    def on_delivery(self, delivery: pb.Delivery) -> None:
        """Accept messages from the queue's host."""

    def current_credit(self, *, is_new_link: bool = False) -> pb.Credit:
        """Return the consumer's credit, which is how many messages and bytes it accepts.

        Both are running totals since the link attached to the queue's current host.
        """

    def drop_duplicates(self, message_keys: Container[bytes]) -> None:
        """Discard any waiting duplicates of these messages, which a client has already acknowledged."""

    def on_cancelled(self) -> None:
        """Handle the consumer's end, because its queue is gone or the new host has refused it."""


class LinkServices(NamedTuple):
    """The services that a node provides to each of its `QueueLink` connections to queues."""

    view: ClusterView
    sending: WriterResources
    epochs: ProducerEpochs
    ids: Iterator[int]
    connect: Callable[[CatalogQueue], Awaitable[tuple[LinkTransport, int]]]
    """A function that returns the transport to a queue's host, and this node's member id."""


class QueueLink(BatchWriter[bytes]):
    """One node's connection to one queue's host, which carries publishes, deliveries and settlements."""

    def __init__(self, queue: CatalogQueue, node: LinkServices) -> None:
        super().__init__(node.sending)
        self.queue = queue
        self.options = queue_options(queue.arguments)
        self._services = node
        self.topics: Sequence[str] = ()
        self.queue_length = 0
        """The number of ready messages just after this node's last batch was stored."""
        self.consumers: dict[int, LinkConsumer] = {}
        self.failure: StreamlogError | None = None
        """The error with which the link has ended permanently, or None."""
        self._loop = asyncio.get_running_loop()
        self._change_signal = ChangeSignal()
        self._transport: LinkTransport | None = None
        self._link_id = self._calls_in_progress = 0
        self._is_attached = self._is_attaching = False
        self._why_detached = f"the node of queue {queue.name!r} does not answer"
        self._pending_calls: dict[int, asyncio.Future[pb.CarryResponse]] = {}
        self._unsettled_receipts: dict[bytes, None] = {}
        self._possibly_redelivered_receipts: set[bytes] = set()
        """The receipts of the deliveries that were unsettled when the link to the queue's host broke.

        The host may send these messages again.
        """
        self._pending_update: pb.Update | None = None
        self._consumers_to_credit: dict[int, None] = {}
        self._unconfirmed_updates: list[pb.Update] = []
        self._callbacks_by_update: dict[int, list[Callable[[], None]]] = {}
        self._awaited_settlements: dict[bytes, tuple[pb.Verdict, asyncio.Future[bool]]] = {}

    @property
    def is_idle(self) -> bool:
        is_used = (
            self.consumers
            or self._unsettled_receipts
            or self._calls_in_progress
            or self.has_unconfirmed
        )
        return not (self._is_sending or self._is_attaching or is_used)

    @property
    def has_unconfirmed(self) -> bool:
        """Whether some settlements or cancellations may not have taken effect yet."""
        return bool(self._unconfirmed_updates) or self._pending_update is not None

    def end(self, error: StreamlogError) -> None:
        """End the link permanently, and cancel its consumers."""
        self.failure = error
        self._detach(error)
        self._resolve_settlements(list(self._awaited_settlements), is_committed=False)
        self._unsettled_receipts.clear()
        self._unconfirmed_updates.clear()
        self._callbacks_by_update.clear()
        self._pending_update = None
        for consumer in list(self.consumers.values()):
            consumer.on_cancelled()
        self._change_signal.notify()

    # Calls.

    async def call(
        self, timeout_s: float | None = OPERATION_TIMEOUT_S, **action: Any
    ) -> pb.CarryResponse:
        """Send a request to the queue's host, after all earlier settlements, and return the response.

        Temporary failures are retried. Raises StreamlogError.
        """
        self._calls_in_progress += 1
        try:
            return await retrying(partial(self._attempt_call, pb.CarryRequest(**action)), timeout_s)
        finally:
            self._calls_in_progress -= 1

    async def subscribe(self, subscriber: LinkConsumer) -> None:
        """Add a consumer without credit. Call `unsubscribe` even if this fails."""
        while (await self.call(consume=subscriber.registration)).link != self._link_id:
            pass  # The link broke just after the answer.
        self.consumers[subscriber.registration.id] = subscriber

    async def store_in_transaction(
        self, writer: Writer, first_sequence: int, records: Sequence[bytes]
    ) -> int:
        """Add a batch to a transaction, and return the queue's length. Raises StreamlogError."""
        batch = pb.Publish(transactional_id=writer.transactional_id, records=records)
        batch.producer_id = writer.producer.producer_id
        batch.epoch = writer.producer.epoch
        batch.sequence = first_sequence
        if (response := await self.call(None, publish=batch)).HasField("refusal"):
            raise from_proto(response.refusal)
        return max(response.length, first_sequence + len(records))

    @property
    def _can_deduplicate(self) -> bool:
        """Whether the queue's host recognizes a repeated batch, and reports how much of it is stored."""
        return self.options.overflow == "drop-head" or self._services.view.has_cluster_version(
            VERSION_WITH_COUNTED_REPEATS
        )

    async def store_stamped(self, records: list[bytes], stamp: BatchStamp | None) -> Refusals:
        if not self._can_deduplicate:
            return await super().store_stamped(records, stamp)
        self._calls_in_progress += 1
        try:
            return await collect_refusals(self._store_batch(records, stamp), len(records))
        finally:
            self._calls_in_progress -= 1

    async def _store_batch(self, records: list[bytes], stamp: BatchStamp | None = None) -> Refusals:
        request = pb.CarryRequest(publish={"records": records})
        batch = request.publish
        if stamp is not None:
            batch.producer_id = stamp.producer_id
            batch.epoch = stamp.epoch
        if (may_refuse := self.options.overflow != "drop-head") and not batch.epoch:
            batch.joined.extend(self._unsplittable_indexes)

        async def attempt() -> pb.CarryResponse:
            if batch.epoch and self._can_deduplicate:
                batch.may_be_repeated = may_refuse
            else:
                batch.producer_id, batch.epoch = await self._services.epochs.allocate()
            return await self._attempt_call(request)

        try:
            response = await retrying(attempt, None)
        except StreamlogError as error:
            if error.reason is Reason.UNKNOWN_QUEUE and not self.queue.ends_when_empty:
                return {}  # The messages have gone with their queue.
            raise
        self.queue_length = max(response.length, response.messages)
        refused_indexes = range(response.messages, len(records))
        return (
            dict.fromkeys(refused_indexes, from_proto(response.refusal)) if refused_indexes else {}
        )

    async def _attempt_call(self, request: pb.CarryRequest) -> pb.CarryResponse:
        if not self._is_attached:
            self._attach_soon()
            await self._change_signal.wait_until(lambda: self._is_attached or self.failure, 1)
            if not self._is_attached:
                raise self.failure or leader_unavailable_error(self._why_detached)
        self._send_update()
        return await self._send_and_wait(request)

    async def _send_and_wait(self, request: pb.CarryRequest) -> pb.CarryResponse:
        if len(self._pending_calls) >= CALLS_MAX:
            raise leader_unavailable_error(
                f"{CALLS_MAX:,} requests wait for queue {self.queue.name!r}"
            )
        assert self._transport is not None
        if request.call:  # A host on this node may still have the earlier attempt.
            request = pb.CarryRequest.FromString(request.SerializeToString())
        request.link, request.call = self._link_id, next(self._services.ids)
        response_future = self._pending_calls[request.call] = self._loop.create_future()
        self._transport.send(request)
        try:
            response: pb.CarryResponse = await response_future
        except asyncio.CancelledError:
            if not response_future.cancelled():
                self._dispatch_deliveries(response_future.result())
            raise
        if response.HasField("error"):
            raise from_proto(response.error)
        if not response.link:
            raise self.failure or leader_unavailable_error(self._why_detached)
        return response

    # Updates, which are gathered until the end of the event loop's turn.

    def settle(self, receipts: Sequence[bytes], outcome: SettleOutcome) -> None:
        """Queue the acknowledgement, requeue or rejection of deliveries for the queue's host.

        Deliveries that are already being settled through `settle_with_confirmation` are skipped.
        """
        if self._awaited_settlements:
            receipts = [receipt for receipt in receipts if receipt not in self._awaited_settlements]
        if self.failure is None:
            update = self._current_update()
            update.number = update.number or next(self._services.ids)
            getattr(update, outcome).extend(receipts)
            for receipt in receipts:
                self._unsettled_receipts.pop(receipt, None)
            if self._possibly_redelivered_receipts and (
                redelivered_receipts := self._possibly_redelivered_receipts.intersection(receipts)
            ):
                self._possibly_redelivered_receipts -= redelivered_receipts
                if outcome == "acknowledged":
                    self._drop_duplicates(
                        message_keys := set(map(message_key_of, redelivered_receipts))
                    )
                    self.call_when_confirmed(partial(self._drop_duplicates, message_keys))

    def _drop_duplicates(self, message_keys: Container[bytes]) -> None:
        for consumer in self.consumers.values():
            consumer.drop_duplicates(message_keys)

    def settle_with_confirmation(self, settlement: pb.Verdict) -> asyncio.Future[bool]:
        """Settle one delivery, and return a future that says whether the settlement took effect.

        The result is False if the queue's host has already taken the message back.
        """
        confirmation = self._loop.create_future()
        if self.failure is None:
            self._awaited_settlements[settlement.receipt] = settlement, confirmation
            update = self._current_update()
            update.number = update.number or next(self._services.ids)
            update.verdicts.append(settlement)
        else:
            confirmation.set_result(False)
        return confirmation

    def _resolve_settlements(self, receipts: Sequence[bytes], *, is_committed: bool) -> None:
        """Complete the futures that `settle_with_confirmation` returned for these deliveries."""
        for receipt in filter(self._awaited_settlements.__contains__, receipts):
            self._unsettled_receipts.pop(receipt, None)
            if not (confirmation := self._awaited_settlements.pop(receipt)[1]).done():
                confirmation.set_result(is_committed)

    def call_when_confirmed(self, callback: Callable[[], None]) -> None:
        """Call a function once the queue's host has committed the settlements made so far.

        The function is not called if the link ends first.
        """
        if self.failure is None:
            update = self._current_update()
            update.number = update.number or next(self._services.ids)
            self._callbacks_by_update.setdefault(update.number, []).append(callback)

    def renew_credit(self, consumer: LinkConsumer) -> None:
        """Include a consumer's current credit in the next update to the host."""
        if self.failure is None:
            self._consumers_to_credit[consumer.registration.id] = None
            self._current_update()

    def unsubscribe(self, consumer: LinkConsumer) -> None:
        """Remove a consumer. Messages that are on their way to it return to the queue."""
        self.consumers.pop(consumer.registration.id, None)
        if self.failure is None:
            update = self._current_update()
            update.cancelled.append(consumer.registration.id)
            if session_token := consumer.registration.session_token:
                update.number = update.number or next(self._services.ids)
                update.released.append(session_token)

    def _current_update(self) -> pb.Update:
        if self._pending_update is None:
            self._pending_update = pb.Update()
            self._loop.call_soon(self._send_update)
        return self._pending_update

    def _send_update(self) -> None:
        update = self._pending_update
        self._pending_update = None
        if update is None:
            return
        if update.number:
            self._unconfirmed_updates.append(update)
        consumer_ids = self._consumers_to_credit
        self._consumers_to_credit = {}
        if self._transport is not None:
            request = pb.CarryRequest(link=self._link_id, update=update)
            consumers = filter(None, map(self.consumers.get, consumer_ids))
            request.update.credits.extend([consumer.current_credit() for consumer in consumers])
            self._transport.send(request)

    # The connection to the host.

    def _attach_soon(self) -> None:
        if not (self._is_attaching or self.failure):
            self._is_attaching = True
            self._tasks.start(self._attach_until_done(), "attach to a queue's host")

    async def _attach_until_done(self) -> None:
        try:
            while not self._is_attached:
                await retrying(self._attach, None)
        except StreamlogError as error:
            self.end(error)
        self._is_attaching = False

    async def _attach(self) -> None:
        """Attach to the queue's current host, and resend the consumers and unconfirmed settlements."""
        try:
            transport, member_id = await self._services.connect(self.queue)
        except StreamlogError as error:
            self._why_detached = error.message
            raise self.failure or error from None
        if self.failure:
            raise self.failure
        self._send_update()
        attach_request = pb.Attach(
            vhost=self.queue.vhost,
            queue=self.queue.name,
            queue_id=self.queue.queue_id,
            member=member_id,
            consumers=[consumer.registration for consumer in self.consumers.values()],
            held=list(self._unsettled_receipts),
        )
        self._possibly_redelivered_receipts = set(self._unsettled_receipts)
        if self._awaited_settlements and not self._unconfirmed_updates:
            self._unconfirmed_updates.append(pb.Update(number=next(self._services.ids)))
        for update in self._unconfirmed_updates:
            del update.verdicts[:]
            attach_request.held.extend(
                [*update.acknowledged, *update.requeued, *update.rejected, *update.unseen]
            )
            attach_request.held.extend(update.returned)
        for (
            settlement,
            _,
        ) in self._awaited_settlements.values():  # A dead letter can outlast its update.
            self._unconfirmed_updates[0].verdicts.append(settlement)
        self._transport, self._link_id = transport, next(self._services.ids)
        transport.links[self._link_id] = self._on_response
        transport.send(
            pb.CarryRequest(link=self._link_id, call=self._link_id, attach=attach_request)
        )
        consumer_credits = [
            consumer.current_credit(is_new_link=True) for consumer in self.consumers.values()
        ]
        for update in (*self._unconfirmed_updates, pb.Update(credits=consumer_credits)):
            transport.send(pb.CarryRequest(link=self._link_id, update=update))
        await self._change_signal.wait_until(lambda: self._is_attached or self._transport is None)
        if not self._is_attached:
            raise self.failure or leader_unavailable_error(self._why_detached)

    def _detach(self, error: StreamlogError) -> None:
        if self._transport is not None:
            del self._transport.links[self._link_id]
            self._transport.send(pb.CarryRequest(link=self._link_id))
        self._transport = None
        self._link_id = 0
        self._is_attached = False
        self._why_detached = error.message
        pending_calls = self._pending_calls
        self._pending_calls = {}
        for response_future in pending_calls.values():
            if not response_future.done():
                response_future.set_result(pb.CarryResponse())
        self._change_signal.notify()

    def _on_response(self, response: pb.CarryResponse) -> None:
        while self._unconfirmed_updates and self._unconfirmed_updates[0].number <= response.settled:
            for callback in self._callbacks_by_update.pop(
                self._unconfirmed_updates.pop(0).number, ()
            ):
                callback()
        if self._awaited_settlements:
            self._resolve_settlements(response.committed, is_committed=True)
            self._resolve_settlements(response.lost, is_committed=False)
        for delivery in response.deliveries:
            self._unsettled_receipts |= dict.fromkeys(delivery.receipts)
        if response.call == self._link_id:
            self._is_attached, self.topics = True, response.topics[:]
            for consumer in filter(None, map(self.consumers.get, response.cancelled)):
                consumer.on_cancelled()
            self._change_signal.notify()
        elif (
            response_future := self._pending_calls.pop(response.call, None)
        ) and not response_future.done():
            response_future.set_result(response)
        elif response.call or not response.HasField("error"):
            self._dispatch_deliveries(response)
        elif is_temporary_error(error := from_proto(response.error)):
            self._detach(error)
            self._attach_soon()  # Even an idle link does, because the next host may wait for it.
        else:
            self.end(error)

    def _dispatch_deliveries(self, response: pb.CarryResponse) -> None:
        for delivery in response.deliveries:
            if consumer := self.consumers.get(delivery.consumer):
                consumer.on_delivery(delivery)
            else:
                self.settle(delivery.receipts[:], "unseen")
