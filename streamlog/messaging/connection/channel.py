"""Keeps the consumers of one channel, and the messages that they have not settled.

Deliveries are numbered from 1 within a channel. A consumer's *prefetch* limits its unsettled
messages, and the channel's prefetch limits those of all its consumers together.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import takewhile
from typing import NamedTuple

from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.flow import FlowControl
from streamlog.messaging.connection.publisher import ChannelPublisher
from streamlog.messaging.connection.subscription import (
    UNLIMITED,
    UNSETTLED_MAX,
    WINDOW_MESSAGES,
    ChannelConsumer,
    ChannelListener,
    QueuePosition,
)
from streamlog.messaging.guard import NATIVE_QUEUE, binding_source_resource
from streamlog.messaging.hosts.fences import delete_queue_unless_cancelled
from streamlog.messaging.transport.link import QueueLink, SettleOutcome
from streamlog.messaging.v1 import catalog_pb2 as catalog
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.access.rules import QuotaKind
from streamlog.model.cluster_version import VERSION_WITH_DELAYED_RETRIES
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.arguments import parse_consumer_arguments
from streamlog.model.messaging.entries import QUEUE, TOPIC, CatalogQueue
from streamlog.model.messaging.values import Table
from streamlog.v1.record_pb2 import Record


class FetchedMessage(NamedTuple):
    """A message that a client has fetched without a consumer, as with AMQP's basic.get."""

    number: int
    record: Record
    redelivered: bool
    messages_left: int


class _DeliveryOrigin(NamedTuple):
    """Where an unacknowledged delivery came from and went to, and by when it must be settled.

    It has the link to the queue's host, and the consumer, which is None for a fetch without a consumer.
    """

    link: QueueLink
    consumer: ChannelConsumer | None
    due_ms: float


class MessagingChannel:
    """One client channel, as in AMQP, with its publisher, consumers and unsettled deliveries.

    Its methods raise StreamlogError.
    """

    def __init__(
        self,
        session: VirtualHostOperations,
        flow: FlowControl,
        siblings: dict[MessagingChannel, None],
        listener: ChannelListener,
    ) -> None:
        self.session = session
        self.listener = listener
        self._core = session.core
        self.flow = flow
        self._session_channels = siblings
        self.publisher = ChannelPublisher(session, flow, listener.on_confirmed)
        self.consumers: dict[ChannelConsumer, None] = {}
        self.unsettled: dict[int, tuple[bytes, _DeliveryOrigin]] = {}
        """The receipt and the origin of each unsettled delivery, by its delivery number."""
        self.settle_callbacks: dict[int, Callable[[], None]] = {}
        """For each locked delivery, the callback that releases its lock when it is settled."""
        self.is_closed = False
        self._prefetch = UNSETTLED_MAX
        self._last_delivery_number = 0
        self._unflushed_links: dict[QueueLink, None] = {}

    @property
    def remaining_prefetch(self) -> int:
        """How many more messages the channel may deliver before its unsettled ones reach its prefetch limit."""
        return self._prefetch - len(self.unsettled)

    def set_prefetch(self, prefetch: int) -> None:
        """Change the prefetch of the whole channel."""
        self._prefetch = min(prefetch or UNSETTLED_MAX, UNSETTLED_MAX)
        self.refresh_credit()

    def refresh_credit(self) -> None:
        """Pass waiting messages to the consumers, and recalculate each consumer's credit."""
        for consumer in list(self.consumers):
            self.deliver_waiting(consumer)
            consumer.link.renew_credit(consumer)

    # Consumers.

    async def consume(
        self,
        name: str,
        tag: str,
        *,
        auto_ack: bool = False,
        exclusive: bool = False,
        has_positions: bool = False,
        arguments: Table | None = None,
        keeps_groups: bool = False,
        session_token: int = 0,
    ) -> ChannelConsumer:
        """Add a consumer to a queue. The tag is only a label for the adapter and for operators."""
        core, (priority, timeout_ms) = self._core, parse_consumer_arguments(arguments or {})
        self.flow.check_room_for_consumer()
        if name == names.DIRECT_REPLY_TO:
            queue = self._create_reply_queue(auto_ack=auto_ack)
        else:
            queue = await self.session.find_queue(name, "take from", may_be_native=True)
        registration = pb.Consumer(
            id=next(core.destinations.ids), priority=priority, exclusive=exclusive
        )
        registration.keeps_groups = keeps_groups
        registration.session_token = session_token
        consumer = ChannelConsumer(
            self, core.destinations.link_to(queue), tag, registration, auto_ack=auto_ack
        )
        consumer.timeout_ms = timeout_ms or consumer.timeout_ms
        link = consumer.link
        if has_positions:  # Such a consumer's deliveries have locks instead of a timeout.
            registration.has_positions = True
            consumer.timeout_ms = UNLIMITED
        try:
            await link.subscribe(consumer)
            is_deleted_when_unused = queue.auto_delete or link.options.expires_ms
            if is_deleted_when_unused and not (
                queue.node or queue.was_consumed
            ):  # The next host must know.
                await core.mirror.execute(catalog.ACTION_UPDATE, queue._replace(was_consumed=True))
            self._check_may_consume(link)
        except BaseException:
            self.remove_consumer(consumer)
            raise
        self.consumers[consumer] = None
        core.consumer_limit.take(self.session.guard.user)
        return consumer

    def _create_reply_queue(self, *, auto_ack: bool) -> CatalogQueue:
        """Create this channel's queue for direct replies (`amq.rabbitmq.reply-to`)."""
        if not auto_ack or self.publisher.reply_queue:
            error_message = (
                "reply consumer already set" if auto_ack else "reply consumer cannot acknowledge"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        node_id = self._core.mirror.caller.node
        session = self.session
        name = names.reply_queue_name(node_id, self._core.random.getrandbits(128))
        self.publisher.reply_queue = name
        queue = CatalogQueue(session.vhost, name, node=node_id, owner=session.guard.user)
        return self._core.hosts.reply_queues.setdefault(name, queue)

    async def cancel(self, consumer: ChannelConsumer) -> None:
        """Cancel a consumer, after waiting for the messages that are already on their way to it.

        The messages that the consumer has received stay unsettled.
        """
        consumer.is_running = False
        consumer.link.renew_credit(consumer)
        await self._flush_link(consumer.link)
        self.remove_consumer(consumer)
        await self._flush_link(consumer.link)

    def remove_consumer(self, consumer: ChannelConsumer) -> None:
        """Remove a consumer at once, and requeue the messages that its client has not received yet."""
        if consumer in self.consumers:
            del self.consumers[consumer]
            self._core.consumer_limit.release(self.session.guard.user)
        consumer.link.unsubscribe(consumer)
        self._unflushed_links[consumer.link] = None
        while consumer.waiting_deliveries:
            consumer.link.settle(consumer.waiting_deliveries.pop(0).receipts[:], "unseen")
        if consumer.link.queue.name == self.publisher.reply_queue:
            del self._core.hosts.reply_queues[self.publisher.reply_queue]
            self.publisher.reply_queue = ""

    # Deliveries.

    def deliver_waiting(self, consumer: ChannelConsumer) -> None:
        """Give the adapter a consumer's waiting messages, as far as the channel's prefetch allows."""
        link = consumer.link
        while consumer.waiting_deliveries and (consumer.auto_ack or self.remaining_prefetch > 0):
            try:
                self._check_may_consume(link)
            except StreamlogError as error:
                self.fail(error)
                return
            if (
                consumer.is_awaiting_requeue or not consumer.remaining_credit
            ):  # The client cannot take these.
                consumer.preserve_session_order()
                link.settle(consumer.waiting_deliveries.pop(0).receipts[:], "unseen")
                continue
            delivery = consumer.waiting_deliveries[0]
            deliverable_count = (
                consumer.remaining_credit
                if consumer.auto_ack
                else min(consumer.remaining_credit, self.remaining_prefetch)
            )
            receipts = delivery.receipts[:deliverable_count]
            records = delivery.records[:deliverable_count]
            if sequence_numbers := delivery.sequence_numbers:
                consumer.positions = list(
                    map(
                        QueuePosition, sequence_numbers[:deliverable_count], delivery.enqueued_at_ms
                    )
                )
                del (
                    sequence_numbers[:deliverable_count],
                    delivery.enqueued_at_ms[:deliverable_count],
                )
            if len(receipts) == len(delivery.receipts):
                consumer.waiting_deliveries.pop(0)
            else:
                del delivery.receipts[:deliverable_count], delivery.records[:deliverable_count]
            consumer.remaining_credit -= len(receipts)
            first_delivery_number = self._register_deliveries(
                link, consumer, receipts, auto_ack=consumer.auto_ack
            )
            self.listener.deliver(
                consumer,
                first_delivery_number,
                records,
                redelivered=delivery.redelivered,
                failures=delivery.failures,
            )

    async def get(self, name: str, *, auto_ack: bool = False) -> FetchedMessage | None:
        """Take one message from a queue, or return None if it has none."""
        return next(iter(await self.get_many(name, 1, auto_ack=auto_ack)), None)

    async def get_many(
        self, name: str, count: int, *, auto_ack: bool = False
    ) -> list[FetchedMessage]:
        """Take up to `count` messages from the queue `name` without a consumer, and about 1 MiB at most.

        A `count` above 1 needs cluster version 16.
        """
        if len(self.unsettled) >= UNSETTLED_MAX:
            error_message = (
                f"the channel has reached its limit of {UNSETTLED_MAX:,} unacknowledged messages"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        await self.session.guard.wait_for_quota(QuotaKind.FETCH)
        queue = await self.session.find_queue(name, "take from", may_be_native=True)
        link = self._core.destinations.link_to(queue)
        fetched_messages = list[FetchedMessage]()
        response = await (link.call(take=count) if count > 1 else link.call(query=pb.QUERY_GET))
        for delivery in response.deliveries:
            try:
                self._check_may_consume(link)
            except StreamlogError:
                link.settle(
                    [receipt for delivery in response.deliveries for receipt in delivery.receipts],
                    "unseen",
                )
                raise
            self.session.guard.charge_quota(QuotaKind.FETCH, delivery.size_bytes)
            first_delivery_number = self._register_deliveries(
                link, None, delivery.receipts[:], auto_ack=auto_ack
            )
            fetched_messages += [
                FetchedMessage(delivery_number, record, delivery.redelivered, response.messages)
                for delivery_number, record in enumerate(delivery.records, first_delivery_number)
            ]
        return fetched_messages

    def _check_may_consume(self, link: QueueLink) -> None:
        """Raise StreamlogError if the channel or link has ended, or the user may not read the queue."""
        guard = self.session.guard
        queue = link.queue
        if self.is_closed or link.failure:
            raise link.failure or StreamlogError(Reason.INVALID_REQUEST, "the channel is closed")
        if queue.queue_id:
            guard.check("take from", QUEUE, queue.name)
            if guard.user and queue.name.startswith(names.USER_QUEUE_PREFIX):
                # Such a queue has no ACL of its own, so check the permission on what it is bound to.
                for binding in self._core.mirror.topology.bindings_to(queue.vhost, queue.name):
                    guard.check("take from", *binding_source_resource(binding.source, binding.key))
        elif not queue.node:
            guard.check("take from", NATIVE_QUEUE, queue.name.removeprefix(names.NATIVE_PREFIX))
            for topic in link.topics:
                guard.check("take from", TOPIC, topic)

    def _register_deliveries(
        self,
        link: QueueLink,
        consumer: ChannelConsumer | None,
        receipts: list[bytes],
        *,
        auto_ack: bool,
    ) -> int:
        """Assign delivery numbers to new deliveries, and return the first number.

        The deliveries are acknowledged at once with `auto_ack`, and are otherwise tracked as unsettled.
        """
        first_delivery_number = self._last_delivery_number + 1
        self._last_delivery_number = self._last_delivery_number + len(receipts)
        self._core.destinations.counters["delivered"] += len(receipts)
        if auto_ack:
            self._settle_on_link(link, receipts, "acknowledged")
            return first_delivery_number
        timeout_ms = consumer.timeout_ms if consumer else link.options.consumer_timeout_ms
        delivery_origin = _DeliveryOrigin(
            link, consumer, self._core.clock.monotonic_ms() + timeout_ms
        )
        self.unsettled.update(
            enumerate([(receipt, delivery_origin) for receipt in receipts], first_delivery_number)
        )
        if consumer:
            consumer.unsettled_count += len(receipts)
        return first_delivery_number

    # Settlements.

    def unsettled_up_to(self, last_delivery_number: int) -> list[int]:
        """Return the numbers of the unsettled deliveries up to and including this one."""
        return list(takewhile(last_delivery_number.__ge__, self.unsettled))

    def receipts_of(self, delivery_numbers: Iterable[int]) -> dict[QueueLink, list[bytes]]:
        """Return the receipts of these delivery numbers, grouped by the link to their queue.

        A receipt identifies a delivery at the queue's host. Deliveries that are already settled are
        left out.
        """
        receipts_by_link: dict[QueueLink, list[bytes]] = {}
        for receipt, origin in filter(None, map(self.unsettled.get, delivery_numbers)):
            receipts_by_link.setdefault(origin.link, []).append(receipt)
        return receipts_by_link

    def settle(self, numbers: Iterable[int], outcome: SettleOutcome) -> None:
        """Acknowledge, requeue or reject deliveries, whose numbers must be in `unsettled`.

        One call for many deliveries is cheaper than a call for each.
        """
        was_near_prefetch_limit = self.remaining_prefetch < WINDOW_MESSAGES
        if self.settle_callbacks:
            numbers = list(numbers)
            for delivery_number in filter(self.settle_callbacks.__contains__, numbers):
                self.settle_callbacks.pop(delivery_number)()
        receipts_by_origin: dict[_DeliveryOrigin, list[bytes]] = {}
        for receipt, origin in map(self.unsettled.pop, numbers):
            receipts_by_origin.setdefault(origin, []).append(receipt)
        for (link, consumer, _), receipts in receipts_by_origin.items():
            self._settle_on_link(link, receipts, outcome)
            if consumer:
                consumer.unsettled_count -= len(receipts)
                link.renew_credit(consumer)
                if outcome in ("requeued", "returned", "unseen"):
                    consumer.preserve_session_order()
        if was_near_prefetch_limit:
            self.refresh_credit()

    def _settle_on_link(
        self, link: QueueLink, receipts: list[bytes], outcome: SettleOutcome
    ) -> None:
        basic_outcome = "requeued" if outcome == "returned" else outcome
        link.settle(receipts, outcome if self.supports_returned_outcome(link) else basic_outcome)
        self._unflushed_links[link] = None
        if outcome != "rejected":  # The host counts rejections with the other dead messages.
            self._core.destinations.counters[basic_outcome] += len(receipts)

    def supports_returned_outcome(self, link: QueueLink) -> bool:
        """Return whether a queue supports the outcome "returned". If not, "requeued" is sent instead."""
        return bool(link.options.retry_type) and self._core.view.has_cluster_version(
            VERSION_WITH_DELAYED_RETRIES
        )

    async def flush(self) -> None:
        """Wait until all messages so far are stored, and all settlements are committed."""
        await self.publisher.wait_until_stored()
        for link in list(self._unflushed_links):
            await self._flush_link(link)
            if link.has_unconfirmed:  # Deliveries that were under way have been returned.
                await self._flush_link(link)
            if not link.has_unconfirmed:
                self._unflushed_links.pop(link, None)

    async def _flush_link(self, link: QueueLink) -> None:
        try:
            response = await link.call(query=pb.QUERY_FLUSH)
        except StreamlogError as error:
            if error.reason is not Reason.UNKNOWN_QUEUE:
                raise
        else:
            if response.is_sealed:
                await delete_queue_unless_cancelled(self._core.mirror, link.queue, response.fence)

    # Closing.

    def close(self) -> None:
        """Cancel the consumers, and requeue their unsettled messages. `flush` waits for that."""
        self.is_closed = True
        self.publisher.confirm = lambda *_: None
        self._session_channels.pop(self, None)
        for consumer in list(self.consumers):
            self.remove_consumer(consumer)
        self.settle(list(self.unsettled), "requeued")

    def fail(self, error: StreamlogError) -> None:
        """Close the channel, and report the error to the protocol adapter."""
        if not self.is_closed:
            self.close()
            self.listener.on_failed(error)

    def check_ack_timeout(self, now_ms: float) -> None:
        """Close the channel if its oldest delivery has not been settled in time."""
        self._unflushed_links = {
            link: None for link in self._unflushed_links if link.has_unconfirmed
        }
        with suppress(StopIteration):
            _, oldest_origin = next(iter(self.unsettled.values()))
            if oldest_origin.due_ms < now_ms:
                error_message = f"delivery acknowledgement timed out for queue {oldest_origin.link.queue.name!r}"
                hint = "acknowledge sooner, or raise the argument x-consumer-timeout"
                self.fail(StreamlogError(Reason.INVALID_REQUEST, f"{error_message}; {hint}"))
