"""Carries Redis and NATS messages from their publisher's node to the live subscriptions of all nodes.

A batch is sent once to each node that has subscribers for some of it, and the next batch waits for
the answers. That keeps the order, and slows publishers down to the pace of the nodes, but not of
the subscribers. If all subscribers are on the publisher's node and no earlier batch is under way,
they get a message at once, without a task or an answer.

For a NATS queue group with members on several nodes, the batch is divided into consecutive parts,
one for each node. A *route* is the catalog's entry for the identical subscriptions of one node.

Invariants:
- A message is sent again only to a queue group whose chosen node says that nobody took it.
- A route gets no message while an earlier one may still be resent to it, so it sees them in order.
- A batch that a broken connection delivers after a newer one is dropped.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import accumulate, count
from typing import Final

from replication.ports import Clock, Random
from replication.tasks import TaskOwner
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.transport.decoded_message import DecodedMessage
from streamlog.messaging.transport.link_transport import LinkTransports, Respond
from streamlog.messaging.transport.live_routes import LiveRecipient, LocalRoute, LocalRoutes
from streamlog.messaging.transport.writers import BatchWriter, Refusals, WriterResources
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import LiveRoute
from streamlog.model.messaging.envelope import decode_message
from streamlog.model.messaging.values import to_text
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.v1.record_pb2 import Record

STEPS_PER_YIELD: Final = 2_000
"""The event loop gets a turn after about this many deliveries, or matching routes."""
NODE_BYTES_MAX: Final = 256 << 20
"""The most bytes that may wait for all Redis and NATS subscribers of one node.

Above this limit, the subscribers that are furthest behind are disconnected.
"""
GROUP_PARTS_MAX: Final = 16
"""The most parts into which a queue group's share of a batch is split. Each costs a round trip."""
CUT_OFF_CHECKS: Final = 3
"""How many checks in a row must find the node cut off before its subscribers are closed."""
_FIRST_BATCH_LINK_ID: Final = 1 << 62
"""The first of the link ids that identify batches of Redis and NATS messages between nodes.

Each batch gets its own id. The ids lie above those of links to queues, which share the transport.
"""

_LiveDelivery = tuple[int, list[LiveRoute]]
"""One delivery of a Redis or NATS message: its index in the batch, and the candidate routes for it.

A route stands for the identical subscriptions on one node. Exactly one of the routes should get the
message, and the last in the list is tried first.
"""


def slow_subscriber_error(reason: str) -> StreamlogError:
    """Return the error that ends a subscriber which does not keep up."""
    return StreamlogError(Reason.QUEUE_FULL, f"the subscriber is too slow: {reason}")


class LiveRelay:
    """Sends and receives one node's messages for Redis and NATS subscribers."""

    def __init__(
        self,
        mirror: CatalogMirror,
        transports: LinkTransports,
        live_nodes: Callable[[], Iterable[int]],
        clock: Clock,
        random: Random,
        tasks: TaskOwner,
    ) -> None:
        self._mirror = mirror
        self._transports = transports
        self._live_nodes = live_nodes
        self._clock = clock
        self._random = random
        self._tasks = tasks
        self.routes = LocalRoutes(mirror, random, tasks)
        self._link_ids = count(_FIRST_BATCH_LINK_ID)
        self._newest_batch_by_node: dict[int, tuple[int, int]] = {}
        """The sender's member id and the link id of the newest batch that came from each node."""
        self.subscribers: dict[LiveRecipient, None] = {}
        self.waiting_bytes = self._cut_off_check_count = 0
        self.unsent_batch_count = 0
        """How many batches of this node's publishers wait for a `broadcast`, or are in one."""
        self._deliveries_until_yield = STEPS_PER_YIELD
        self._unreachable_nodes: set[int] = set()
        """The nodes that have failed to answer a batch. They are skipped until they are alive again."""

    def close_subscribers_if_cut_off(self) -> None:
        """Disconnect this node's Redis and NATS subscribers if the node stays cut off from the cluster.

        They can then reconnect to another node. This is called periodically.
        """
        self._cut_off_check_count = 0 if self._mirror.is_current else self._cut_off_check_count + 1
        for subscriber in (
            list(self.subscribers) if self._cut_off_check_count >= CUT_OFF_CHECKS else ()
        ):
            subscriber.end(
                leader_unavailable_error("this node cannot reach a majority of the cluster")
            )

    # At the publisher's node.

    def try_offer(self, route_entries: Sequence[LiveRoute], message: DecodedMessage) -> bool:
        """Give a message to the subscribers of its routes at once, and return whether any has taken it.

        Nobody gets it while an earlier batch is under way, if a subscriber is on another node, if a queue
        group has several routes to choose from, or if the event loop needs a turn first.
        """
        if self.unsent_batch_count:
            return False
        routes = []
        queue_groups = []
        deliveries_until_yield = self._deliveries_until_yield
        for entry in route_entries:
            if (route := self.routes.by_number.get(entry.number)) is None:
                return False
            deliveries_until_yield -= 1 if entry.group else len(route.subscriptions)
            if deliveries_until_yield <= 0 or entry.group in queue_groups:
                return False
            if entry.group:
                queue_groups.append(entry.group)
            routes.append(route)
        self._deliveries_until_yield = deliveries_until_yield
        is_taken = False
        for route in routes:
            if route.entry.group:
                is_taken |= _offer_round_robin(route, message)
            else:
                for subscription in list(route.subscriptions):
                    is_taken |= subscription.recipient.offer(subscription, message)
        if self.waiting_bytes > NODE_BYTES_MAX:
            self._close_slowest_if_full()
        return is_taken

    def offer_first_records(self, vhost: str, records: Sequence[bytes]) -> int:
        """Give records to their subscribers for as long as `try_offer` allows, and return their number."""
        for index, record in enumerate(() if self.unsent_batch_count else records):
            routes = self._mirror.topology.live_routes(
                vhost, to_text(Record.FromString(record).key)
            )
            if routes and (
                routes[0].number not in self.routes.by_number  # This saves the decoding.
                or not self.try_offer(routes, DecodedMessage.from_record(record, self._clock))
            ):
                return index
        return 0 if self.unsent_batch_count else len(records)

    async def broadcast(self, vhost: str, records: Sequence[bytes]) -> int:
        """Send records to their subscribers on all nodes, and return how many may have been lost."""
        deliveries = list[_LiveDelivery]()
        step_count = 0
        lost_count = 0
        fallback_route_numbers = set[int]()
        random_offset = self._random.random()
        if self._unreachable_nodes:
            self._unreachable_nodes.difference_update(self._live_nodes())
        for index, record in enumerate(records):
            routes_by_queue_group: dict[str, list[LiveRoute]] = {}
            candidate_route_lists: list[list[LiveRoute]] = []
            for route in self._mirror.topology.live_routes(
                vhost, to_text(Record.FromString(record).key)
            ):
                step_count += 1
                if route.node in self._unreachable_nodes:
                    lost_count += 0 if route.group else 1
                elif not route.group:
                    candidate_route_lists.append([route])
                elif not self._has_only_publisher(route, record):
                    routes_by_queue_group.setdefault(route.group, []).append(route)
            if routes_by_queue_group:
                selection_fraction = (
                    random_offset + index * GROUP_PARTS_MAX // len(records) / GROUP_PARTS_MAX
                ) % 1
                candidate_route_lists += [
                    _rotate_by_weight(group_routes, selection_fraction)
                    for group_routes in routes_by_queue_group.values()
                ]
                if any(
                    candidates[-1].number in fallback_route_numbers
                    for candidates in candidate_route_lists
                ):
                    lost_count += await self._send_to_routes(records, deliveries)
                    deliveries = []
                    fallback_route_numbers = set()
                fallback_route_numbers.update(
                    route.number
                    for candidates in candidate_route_lists
                    for route in candidates[:-1]
                )
            deliveries += [(index, candidates) for candidates in candidate_route_lists]
            if step_count >= STEPS_PER_YIELD:
                lost_count += await self._send_to_routes(records, deliveries)
                deliveries = []
                fallback_route_numbers = set()
                step_count = 0
                await asyncio.sleep(0)
        return lost_count + await self._send_to_routes(records, deliveries)

    def _has_only_publisher(self, entry: LiveRoute, record: bytes) -> bool:
        """Return whether all subscribers of a route are the message's publisher, with NATS's no-echo.

        Such a route is left out when a queue group's member is chosen. It would otherwise pass its
        whole share to one other route, which would get too many messages.
        """
        if (route := self.routes.by_number.get(entry.number)) is None:
            return False
        no_echo_client_ids = (
            subscription.recipient.not_from for subscription in route.subscriptions
        )
        return all(
            client_id and client_id == decode_message(record)[0].properties.get("client_id")
            for client_id in no_echo_client_ids
        )

    async def _send_to_routes(
        self, records: Sequence[bytes], deliveries: list[_LiveDelivery]
    ) -> int:
        lost_count = 0
        while deliveries:
            deliveries_by_node: dict[int, list[_LiveDelivery]] = {}
            for delivery in deliveries:
                deliveries_by_node.setdefault(delivery[1][-1].node, []).append(delivery)
            response_futures = [
                self._send_to_node(node, _build_live_batch(records, node_deliveries))
                for node, node_deliveries in deliveries_by_node.items()
            ]
            deliveries = []
            for (node, sent_deliveries), response_future in zip(
                deliveries_by_node.items(), response_futures, strict=True
            ):
                if (response := await response_future).HasField("error"):
                    self._unreachable_nodes.add(node)
                    lost_count += len(sent_deliveries)
                missed_deliveries = (
                    sent_deliveries[delivery_index] for delivery_index in response.missed
                )
                deliveries += [
                    (index, routes[:-1]) for index, routes in missed_deliveries if len(routes) > 1
                ]
            deliveries.sort()
        return lost_count

    def _send_to_node(self, node_id: int, batch: pb.LiveBatch) -> asyncio.Future[pb.CarryResponse]:
        response_future: asyncio.Future[pb.CarryResponse] = (
            asyncio.get_running_loop().create_future()
        )
        try:
            transport, link_id = self._transports.to_node(node_id), next(self._link_ids)
        except StreamlogError:
            response_future.set_result(pb.CarryResponse(error={}))
            return response_future

        def answered(response: pb.CarryResponse) -> None:
            del transport.links[link_id]
            if not response_future.done():
                response_future.set_result(response)

        batch.sender_node = self._mirror.caller.node
        batch.sender_member = self._mirror.caller.member
        transport.links[link_id] = answered
        transport.send(pb.CarryRequest(link=link_id, live=batch))
        return response_future

    # At the subscribers' node.

    def handle_batch(self, request: pb.CarryRequest, respond: Respond) -> None:
        """Deliver a batch of messages to this node's subscribers, and then answer the sending node."""
        batch = request.live
        if batch.sender_node:
            member_id, link_id = self._newest_batch_by_node.get(batch.sender_node, (0, 0))
            if member_id == batch.sender_member and link_id > request.link:
                return  # Its transport has broken, and its sender has counted it as lost.
            self._newest_batch_by_node[batch.sender_node] = batch.sender_member, request.link
        routes = map(self.routes.by_number.get, batch.routes)
        missed_delivery_indexes = list[int]()
        steps = self._offer_in_steps(
            batch.records, zip(routes, batch.indexes, strict=True), missed_delivery_indexes
        )

        def answer() -> None:
            respond(pb.CarryResponse(link=request.link, missed=missed_delivery_indexes))

        async def finish() -> None:
            for _ in steps:
                await asyncio.sleep(0)
            answer()

        if next(steps, False):
            self._tasks.start(finish(), "deliver live messages")
        else:
            answer()

    def _offer_in_steps(
        self,
        records: Sequence[bytes],
        deliveries: Iterable[tuple[LocalRoute | None, int]],
        missed_delivery_indexes: list[int],
    ) -> Iterator[bool]:
        """Deliver records to this node's live subscriptions, and yield True when the event loop needs a turn.

        Each item of `deliveries` has a route, which is a set of identical subscriptions, and the index of the
        record for it. If the route no longer exists, or no member of its queue group accepts the record,
        the item's own index is added to `missed_delivery_indexes`.
        """
        messages = [DecodedMessage.from_record(record, self._clock) for record in records]
        for delivery_index, (route, index) in enumerate(deliveries):
            if route is None:
                missed_delivery_indexes.append(delivery_index)
                continue
            for subscription in (None,) if route.entry.group else list(route.subscriptions):
                if subscription is not None:
                    subscription.recipient.offer(subscription, messages[index])
                elif not _offer_round_robin(route, messages[index]):
                    missed_delivery_indexes.append(delivery_index)
                self._deliveries_until_yield -= 1
                if self._deliveries_until_yield <= 0:
                    self._close_slowest_if_full()
                    yield True
                    self._deliveries_until_yield = STEPS_PER_YIELD
        self._close_slowest_if_full()

    def _close_slowest_if_full(self) -> None:
        if self.waiting_bytes <= NODE_BYTES_MAX:
            return
        for subscriber in sorted(
            self.subscribers, key=lambda subscriber: -subscriber.waiting_bytes
        ):
            if self.waiting_bytes > NODE_BYTES_MAX * 3 // 4:
                subscriber.end(
                    slow_subscriber_error("it is furthest behind, and the node needs the memory")
                )


class LiveWriter(BatchWriter[bytes]):
    """The writer that sends a virtual host's messages to live subscriptions. It refuses nothing."""

    def __init__(
        self, vhost: str, sending: WriterResources, relay: LiveRelay, counters: Counter[str]
    ) -> None:
        super().__init__(sending)
        self._vhost = vhost
        self._relay = relay
        self._counters = counters

    def put(self, records: Sequence[bytes], done: Callable[[Refusals], None]) -> None:
        """Send records after all earlier ones, and call `done`, possibly before this returns."""
        if (offered_count := self._relay.offer_first_records(self._vhost, records)) == len(records):
            done({})
            return

        def sent(refusals: Refusals) -> None:
            self._relay.unsent_batch_count -= 1
            done(refusals)

        self._relay.unsent_batch_count += 1
        super().put(records[offered_count:], sent)

    async def _store_batch(self, records: list[bytes]) -> Refusals:
        if lost_count := await self._relay.broadcast(self._vhost, records):
            self._counters["skipped"] += lost_count
        return {}


def _rotate_by_weight(routes: list[LiveRoute], selection_fraction: float) -> list[LiveRoute]:
    """Choose one of a queue group's routes, and return the list rotated so that it comes last.

    `selection_fraction` is a number between 0 and 1 that makes the choice. Each route has a share of that range in
    proportion to its number of subscribers.
    """
    cumulative_weights = list(accumulate(route.subscribers for route in routes))
    split_index = bisect_right(cumulative_weights, selection_fraction * cumulative_weights[-1]) + 1
    return routes[split_index:] + routes[:split_index]


def _build_live_batch(records: Sequence[bytes], deliveries: list[_LiveDelivery]) -> pb.LiveBatch:
    new_indexes_by_old: dict[int, int] = {}
    indexes = [
        new_indexes_by_old.setdefault(index, len(new_indexes_by_old)) for index, _ in deliveries
    ]
    route_numbers = [routes[-1].number for _, routes in deliveries]
    return pb.LiveBatch(
        records=[records[index] for index in new_indexes_by_old],
        indexes=indexes,
        routes=route_numbers,
    )


def _offer_round_robin(route: LocalRoute, message: DecodedMessage) -> bool:
    """Offer a message to a group's members in turn, and return whether one has accepted it."""
    for _ in range(len(members := route.subscriptions)):
        if member := next(iter(members), None):  # An offer can end several subscriptions.
            members.move_to_end(member)
            if member.recipient.offer(member, message):
                return True
    return False
