"""Lists virtual hosts, exchanges, queues and bindings from this node's copy of the messaging catalog.

A listing never creates the catalog. The messaging core's internal queues are not listed as queues.
One that reads a topic appears as a binding, and the problems of one that delays messages appear on
its exchange. The bindings for MQTT subscriptions are left out, because the lists of MQTT sessions
show them.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from replication.ports import IncomingCall
from streamlog.access.owners import owner_of
from streamlog.messaging.catalog.decisions import ENTRIES_MAX, STORED_QUEUES_MAX, entry_weight
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.core import MessagingCore
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.entries import (
    EXCHANGE,
    QUEUE,
    SUBSCRIBERS,
    TOPIC,
    CatalogBinding,
    CatalogEntry,
    CatalogExchange,
    CatalogQueue,
)
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.protocols.native.messaging import problems
from streamlog.protocols.native.messaging.changes import check_binding_endpoint_kind
from streamlog.protocols.native.messaging.local import build_visibility_check, connection_id
from streamlog.protocols.native.messaging.nodes import ANSWER_TIMEOUT_MS, ClusterInspector
from streamlog.protocols.native.messaging.pages import SortKey, build_page
from streamlog.serving.pauses import iterate_with_pauses
from streamlog.v1 import messaging_service_pb2 as pb

CATALOG_WAIT_S: Final = 2.0
"""How long a listing waits for an up-to-date catalog. The client then asks another node."""
CONCURRENT_COUNTS_MAX: Final = 16
_BINDING_FIELDS: Final = [each.name for each in pb.BindingDefinition.DESCRIPTOR.fields]

_ForwardingQueueSummary = tuple[CatalogQueue, pb.ExchangeSummary | pb.BindingSummary]


class MessagingListHandler:
    """Serves the MessagingService methods that list virtual hosts, exchanges, queues and bindings."""

    def __init__(self, core: MessagingCore, nodes: ClusterInspector) -> None:
        self._messaging_core = core
        self._view = core.view
        self._inspector = nodes

    async def _current_topology(self, vhost: str = "") -> Topology:
        names.check_name("virtual host", vhost)
        catalog_mirror = self._messaging_core.mirror
        catalog_topic = await self._messaging_core.catalog_replicas.topic.find_existing()
        if catalog_topic and not await catalog_mirror.changes.wait_until(
            lambda: catalog_mirror.is_current, CATALOG_WAIT_S
        ):
            raise leader_unavailable_error(
                "this node cannot reach the leader of the messaging catalog"
            )
        if vhost:
            catalog_mirror.topology.require_vhost(vhost)
        return catalog_mirror.topology

    async def describe(self, _: pb.DescribeMessagingRequest) -> pb.DescribeMessagingResponse:
        """Report the cluster's numbers of messaging definitions and stored queues, and their limits."""
        topology = await self._current_topology()
        return pb.DescribeMessagingResponse(
            entries=sum(
                [
                    entry_weight(entry)
                    async for entry in iterate_with_pauses(topology.entries.values())
                ]
            ),
            entries_max=ENTRIES_MAX,
            stored_queues=sum(not queue.node for queue in topology.queues.values()),
            stored_queues_max=STORED_QUEUES_MAX,
        )

    async def list_vhosts(self, request: pb.ListVirtualHostsRequest) -> pb.ListVirtualHostsResponse:
        """Return one page of virtual hosts, with their numbers of exchanges, queues and bindings."""
        topology = await self._current_topology()
        counts_by_vhost_and_type = Counter[tuple[object, type]]()
        async for entry in iterate_with_pauses(topology.entries.values()):
            if isinstance(entry, CatalogQueue) and entry.forward_to:
                if entry.source_topic:
                    counts_by_vhost_and_type[entry.vhost, CatalogBinding] += 1
            elif not _is_mqtt_subscription_binding(entry):
                counts_by_vhost_and_type[entry[0], type(entry)] += (
                    1  # A counted entry's first field is its vhost.
                )

        def describe(name: str) -> pb.VirtualHostSummary:
            return pb.VirtualHostSummary(
                name=name,
                exchanges=counts_by_vhost_and_type[name, CatalogExchange],
                queues=counts_by_vhost_and_type[name, CatalogQueue],
                bindings=counts_by_vhost_and_type[name, CatalogBinding],
            )

        page, next_page_token = await build_page(
            request, [((vhost,), vhost) for vhost in topology.vhosts], describe
        )
        return pb.ListVirtualHostsResponse(virtual_hosts=page, next_page_token=next_page_token)

    async def list_exchanges(
        self, call: IncomingCall, request: pb.ListExchangesRequest
    ) -> pb.ListExchangesResponse:
        """Return one page of the exchanges that the caller may see, with any problems that they have."""
        topology = await self._current_topology(request.vhost)
        may_describe = build_visibility_check(self._view, owner_of(call))
        forwarding_queues: list[tuple[CatalogQueue, pb.ExchangeSummary]] = []

        def describe(key: tuple[str, str]) -> pb.ExchangeSummary | None:
            if (exchange := topology.exchange(*key)) is None or not may_describe(
                key[0], EXCHANGE, key[1]
            ):
                return None
            summary = pb.ExchangeSummary(
                vhost=exchange.vhost,
                name=exchange.name,
                type=exchange.type,
                durable=exchange.durable,
                auto_delete=exchange.auto_delete,
                internal=exchange.internal,
                arguments_json=exchange.arguments,
                owner=exchange.owner,
                bindings=len(topology.dependent_keys("source", *key)),
                problems=problems.exchange_problems(topology, exchange),
            )
            if exchange.name == names.TOPIC_EXCHANGE:
                summary.bindings -= len(topology.dependent_keys(SUBSCRIBERS, exchange.vhost, ""))
                forwarding_queues.extend(
                    (queue, summary) for queue in _delayed_message_queues(topology, key[0])
                )
            if delay_queue := topology.queues.get(
                (exchange.vhost, names.forwarding_queue_name(exchange.name))
            ):
                forwarding_queues.append((delay_queue, summary))
            else:
                summary.delayed = 0
            return summary

        built_in_keys = [
            (vhost, name)
            async for vhost in iterate_with_pauses(topology.vhosts)
            for name in names.BUILT_IN_EXCHANGES
            if name
        ]
        keyed_exchanges = await _filter_by_vhost_and_name(
            [*built_in_keys, *topology.exchanges], request.vhost, request.name
        )
        page, next_page_token = await build_page(request, keyed_exchanges, describe)
        await asyncio.gather(
            self._add_forwarding_queue_problems(forwarding_queues),
            self._add_delayed_counts(forwarding_queues),
        )
        return pb.ListExchangesResponse(exchanges=page, next_page_token=next_page_token)

    async def list_queues(
        self, call: IncomingCall, request: pb.ListMessagingQueuesRequest
    ) -> pb.ListMessagingQueuesResponse:
        """Return one page of the queues that the caller may see, with their message counts."""
        topology = await self._current_topology(request.vhost)
        may_describe = build_visibility_check(self._view, owner_of(call))
        listed_queues: list[CatalogQueue] = []

        def describe(key: tuple[str, str]) -> pb.MessagingQueueSummary | None:
            queue = topology.queues.get(key)
            if (
                queue is None
                or queue.forward_to
                or not may_describe(queue.vhost, QUEUE, queue.name)
            ):
                return None
            listed_queues.append(queue)
            return pb.MessagingQueueSummary(
                vhost=queue.vhost,
                name=queue.name,
                durable=queue.durable,
                auto_delete=queue.auto_delete,
                arguments_json=queue.arguments,
                owner=queue.owner,
                exclusive_to=connection_id(queue.node, queue.session) if queue.session else "",
                topic="" if queue.node else queue.stored_name,
                problems=problems.queue_problems(self._view, topology, queue),
            )

        keyed_queues = await _filter_by_vhost_and_name(
            list(topology.queues), request.vhost, request.name
        )
        page, next_page_token = await build_page(request, keyed_queues, describe)
        for summary, state in zip(
            page, await self._inspector.queue_states(listed_queues), strict=True
        ):
            summary.MergeFrom(state)
            problems.merge_duplicate_problems(summary.problems)
        return pb.ListMessagingQueuesResponse(queues=page, next_page_token=next_page_token)

    async def list_bindings(
        self, call: IncomingCall, request: pb.ListBindingsRequest
    ) -> pb.ListBindingsResponse:
        """Return one page of the bindings whose source and destination the caller may see."""
        vhost = request.vhost
        kind = request.kind
        name = request.name
        if kind:
            check_binding_endpoint_kind("kind", kind, EXCHANGE, QUEUE, TOPIC)
        topology = await self._current_topology(vhost)
        may_describe = build_visibility_check(self._view, owner_of(call))
        forwarding_queues: list[_ForwardingQueueSummary] = []

        def describe(entry: CatalogBinding | CatalogQueue) -> pb.BindingSummary | None:
            key = _binding_fields(entry)
            if not all(
                may_describe(entry.vhost, *endpoint) for endpoint in _source_and_destination(key)
            ):
                return None
            summary = pb.BindingSummary(
                binding=dict(zip(_BINDING_FIELDS, key, strict=True)),
                owner=entry.owner,
                problems=problems.binding_problems(self._view, entry),
            )
            if isinstance(entry, CatalogQueue) and "missing_topic" not in summary.problems:
                forwarding_queues.append((entry, summary))
            return summary

        keyed_bindings: list[tuple[SortKey, CatalogBinding | CatalogQueue]] = []
        async for catalog_entry in iterate_with_pauses(topology.entries.values()):
            if _is_mqtt_subscription_binding(catalog_entry):
                continue
            if isinstance(catalog_entry, CatalogBinding) or (
                isinstance(catalog_entry, CatalogQueue) and catalog_entry.source_topic
            ):
                key = _binding_fields(catalog_entry)
                has_matching_endpoint = any(
                    kind in ("", endpoint_kind) and name in ("", endpoint_name)
                    for endpoint_kind, endpoint_name in _source_and_destination(key)
                )
                if has_matching_endpoint and vhost in ("", catalog_entry.vhost):
                    keyed_bindings.append((key, catalog_entry))
        page, next_page_token = await build_page(request, keyed_bindings, describe)
        await self._add_forwarding_queue_problems(forwarding_queues)
        return pb.ListBindingsResponse(bindings=page, next_page_token=next_page_token)

    async def _add_delayed_counts(
        self, exchanges: Sequence[tuple[CatalogQueue, pb.ExchangeSummary]]
    ) -> None:
        """Add each exchange's number of delayed messages to its summary.

        Counts that fail, or that take longer than ANSWER_TIMEOUT_MS in all, are left out.
        """
        remaining_exchanges = iter(exchanges)

        async def count() -> None:
            for queue, summary in remaining_exchanges:
                with suppress(StreamlogError):
                    delayed_count = await self._messaging_core.count_scheduled(queue.stored_name)
                    summary.delayed += delayed_count

        with suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_TIMEOUT_MS / 1_000):
                await asyncio.gather(*(count() for _ in exchanges[:CONCURRENT_COUNTS_MAX]))

    async def _add_forwarding_queue_problems(
        self, forwarding_queues: Sequence[_ForwardingQueueSummary]
    ) -> None:
        states = await self._inspector.queue_states([queue for queue, _ in forwarding_queues])
        for (_, summary), state in zip(forwarding_queues, states, strict=True):
            summary.problems.update(state.problems)
            problems.merge_duplicate_problems(summary.problems)


async def _filter_by_vhost_and_name(
    keys: list[tuple[str, str]], vhost: str, name: str
) -> list[tuple[SortKey, tuple[str, str]]]:
    return [
        (key, key)
        async for key in iterate_with_pauses(keys)
        if vhost in ("", key[0]) and name in ("", key[1])
    ]


def _delayed_message_queues(topology: Topology, vhost: str) -> list[CatalogQueue]:
    """Return the internal queues that hold a virtual host's delayed STOMP and JMS messages.

    Listings show their counts and problems under the exchange `amq.topic`.
    """
    entries = map(
        topology.entries.get, topology.dependent_keys(EXCHANGE, vhost, names.TOPIC_EXCHANGE)
    )
    return [
        entry
        for entry in entries
        if isinstance(entry, CatalogQueue) and entry.name.startswith(names.DELAY_PREFIX)
    ]


def _is_mqtt_subscription_binding(entry: CatalogEntry) -> bool:
    return isinstance(entry, CatalogBinding) and entry.kind == SUBSCRIBERS


def _binding_fields(entry: CatalogBinding | CatalogQueue) -> SortKey:
    """Return a binding as a tuple in the field order of `pb.BindingDefinition`.

    An internal queue that forwards a topic's records is presented as a binding from that topic.
    """
    if isinstance(entry, CatalogQueue):
        return entry.vhost, entry.source_topic, TOPIC, entry.forward_to, EXCHANGE, "", "{}"
    source_and_destination_fields = entry.source, EXCHANGE, entry.destination, entry.kind
    return entry.vhost, *source_and_destination_fields, entry.key, entry.arguments


def _source_and_destination(binding_fields: SortKey) -> tuple[tuple[str, str], ...]:
    _, source, source_kind, destination, destination_kind, _, _ = binding_fields
    return (source_kind, source), (destination_kind, destination)
