"""Lists the definitions in this node's copy of the catalog, without creating the catalog.

The core's internal queues are not listed as queues. A queue that reads a topic appears as a binding, and
the problems of a queue that delays messages appear on its exchange. The hub's bindings are left out,
because the lists of MQTT sessions show those subscriptions.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from replication.ports import Call
from streamlog.access.owners import owner_of
from streamlog.messaging.catalog.decisions import ENTRIES_MAX, STORED_QUEUES_MAX, weight
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.core import Core
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.entries import (
    EXCHANGE,
    QUEUE,
    SUBSCRIBERS,
    TOPIC,
    Binding,
    Entry,
    Exchange,
    Queue,
)
from streamlog.partitions.leader_calls import unavailable
from streamlog.protocols.native.messaging import problems
from streamlog.protocols.native.messaging.changes import check_kind
from streamlog.protocols.native.messaging.local import connection_id, sight_of
from streamlog.protocols.native.messaging.nodes import ANSWER_MS, Nodes
from streamlog.protocols.native.messaging.pages import Key, paced, page_of
from streamlog.v1 import messaging_service_pb2 as pb

CURRENT_S: Final = 2.0
"""How long a listing waits for an up-to-date catalog. The client then asks another node."""
COUNTS_AT_ONCE: Final = 16
_BINDING_FIELDS: Final = [each.name for each in pb.BindingDefinition.DESCRIPTOR.fields]

_Forwarding = tuple[Queue, pb.ExchangeSummary | pb.BindingSummary]


class Listings:
    """The methods of MessagingService that read the catalog."""

    def __init__(self, core: Core, nodes: Nodes) -> None:
        self._core, self._view, self._nodes = core, core.view, nodes

    async def _topology(self, vhost: str = "") -> Topology:
        names.check_name("virtual host", vhost)
        mirror, exists = self._core.mirror, await self._core.replicas.topic.existing()
        if exists and not await mirror.changes.until(lambda: mirror.is_current, CURRENT_S):
            raise unavailable("this node cannot reach the leader of the messaging catalog")
        if vhost:
            mirror.topology.require_vhost(vhost)
        return mirror.topology

    async def describe(self, _: pb.DescribeMessagingRequest) -> pb.DescribeMessagingResponse:
        """Implement DescribeMessaging."""
        topology = await self._topology()
        return pb.DescribeMessagingResponse(
            entries=sum([weight(each) async for each in paced(topology.entries.values())]),
            entries_max=ENTRIES_MAX,
            stored_queues=sum(not each.node for each in topology.queues.values()),
            stored_queues_max=STORED_QUEUES_MAX,
        )

    async def vhosts(self, request: pb.ListVirtualHostsRequest) -> pb.ListVirtualHostsResponse:
        """Implement ListVirtualHosts."""
        topology, counts = await self._topology(), Counter[tuple[object, type]]()
        async for each in paced(topology.entries.values()):
            if isinstance(each, Queue) and each.forward_to:
                if each.source_topic:
                    counts[each.vhost, Binding] += 1
            elif not _is_of_hub(each):
                counts[each[0], type(each)] += 1  # A counted entry's first field is its vhost.

        def describe(name: str) -> pb.VirtualHostSummary:
            return pb.VirtualHostSummary(
                name=name,
                exchanges=counts[name, Exchange],
                queues=counts[name, Queue],
                bindings=counts[name, Binding],
            )

        page, token = await page_of(request, [((n,), n) for n in topology.vhosts], describe)
        return pb.ListVirtualHostsResponse(virtual_hosts=page, next_page_token=token)

    async def exchanges(
        self, call: Call, request: pb.ListExchangesRequest
    ) -> pb.ListExchangesResponse:
        """Implement ListExchanges."""
        topology, sees = await self._topology(request.vhost), sight_of(self._view, owner_of(call))
        forwarding: list[tuple[Queue, pb.ExchangeSummary]] = []

        def describe(key: tuple[str, str]) -> pb.ExchangeSummary | None:
            if (each := topology.exchange(*key)) is None or not sees(key[0], EXCHANGE, key[1]):
                return None
            summary = pb.ExchangeSummary(
                vhost=each.vhost,
                name=each.name,
                type=each.type,
                durable=each.durable,
                auto_delete=each.auto_delete,
                internal=each.internal,
                arguments_json=each.arguments,
                owner=each.owner,
                bindings=len(topology.children("source", *key)),
                problems=problems.of_exchange(topology, each),
            )
            if each.name == names.TOPIC_EXCHANGE:
                summary.bindings -= len(topology.children(SUBSCRIBERS, each.vhost, ""))
                forwarding.extend((queue, summary) for queue in _delays_of_users(topology, key[0]))
            if delays := topology.queues.get((each.vhost, names.forwarder_name(each.name))):
                forwarding.append((delays, summary))
            else:
                summary.delayed = 0
            return summary

        built_in = [
            (v, name) async for v in paced(topology.vhosts) for name in names.BUILT_IN if name
        ]
        rows = await _matching([*built_in, *topology.exchanges], request.vhost, request.name)
        page, token = await page_of(request, rows, describe)
        await asyncio.gather(self._add_problems_of_hosts(forwarding), self._add_delayed(forwarding))
        return pb.ListExchangesResponse(exchanges=page, next_page_token=token)

    async def queues(
        self, call: Call, request: pb.ListMessagingQueuesRequest
    ) -> pb.ListMessagingQueuesResponse:
        """Implement ListMessagingQueues."""
        topology, sees = await self._topology(request.vhost), sight_of(self._view, owner_of(call))
        listed: list[Queue] = []

        def describe(key: tuple[str, str]) -> pb.MessagingQueueSummary | None:
            each = topology.queues.get(key)
            if each is None or each.forward_to or not sees(each.vhost, QUEUE, each.name):
                return None
            listed.append(each)
            return pb.MessagingQueueSummary(
                vhost=each.vhost,
                name=each.name,
                durable=each.durable,
                auto_delete=each.auto_delete,
                arguments_json=each.arguments,
                owner=each.owner,
                exclusive_to=connection_id(each.node, each.session) if each.session else "",
                topic="" if each.node else each.stored_name,
                problems=problems.of_queue(self._view, topology, each),
            )

        rows = await _matching(list(topology.queues), request.vhost, request.name)
        page, token = await page_of(request, rows, describe)
        for summary, state in zip(page, await self._nodes.states_of(listed), strict=True):
            summary.MergeFrom(state)
            problems.merge_repeated(summary.problems)
        return pb.ListMessagingQueuesResponse(queues=page, next_page_token=token)

    async def bindings(
        self, call: Call, request: pb.ListBindingsRequest
    ) -> pb.ListBindingsResponse:
        """Implement ListBindings."""
        vhost, kind, name = request.vhost, request.kind, request.name
        if kind:
            check_kind("kind", kind, EXCHANGE, QUEUE, TOPIC)
        topology, sees = await self._topology(vhost), sight_of(self._view, owner_of(call))
        forwarding: list[_Forwarding] = []

        def describe(entry: Binding | Queue) -> pb.BindingSummary | None:
            key = _definition(entry)
            if not all(sees(entry.vhost, *end) for end in _ends(key)):
                return None
            summary = pb.BindingSummary(
                binding=dict(zip(_BINDING_FIELDS, key, strict=True)),
                owner=entry.owner,
                problems=problems.of_binding(self._view, entry),
            )
            if isinstance(entry, Queue) and "missing_topic" not in summary.problems:
                forwarding.append((entry, summary))
            return summary

        rows: list[tuple[Key, Binding | Queue]] = []
        async for each in paced(topology.entries.values()):
            if _is_of_hub(each):
                continue
            if isinstance(each, Binding) or (isinstance(each, Queue) and each.source_topic):
                key = _definition(each)
                has_end = any(kind in ("", k) and name in ("", n) for k, n in _ends(key))
                if has_end and vhost in ("", each.vhost):
                    rows.append((key, each))
        page, token = await page_of(request, rows, describe)
        await self._add_problems_of_hosts(forwarding)
        return pb.ListBindingsResponse(bindings=page, next_page_token=token)

    async def _add_delayed(self, exchanges: Sequence[tuple[Queue, pb.ExchangeSummary]]) -> None:
        """Fill in each exchange's number of delayed messages, as far as the counts arrive in time."""
        remaining = iter(exchanges)

        async def count() -> None:
            for queue, summary in remaining:
                with suppress(StreamlogError):
                    delayed = await self._core.count_scheduled(queue.stored_name)
                    summary.delayed += delayed

        with suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_MS / 1_000):
                await asyncio.gather(*(count() for _ in exchanges[:COUNTS_AT_ONCE]))

    async def _add_problems_of_hosts(self, forwarding: Sequence[_Forwarding]) -> None:
        states = await self._nodes.states_of([queue for queue, _ in forwarding])
        for (_, summary), state in zip(forwarding, states, strict=True):
            summary.problems.update(state.problems)
            problems.merge_repeated(summary.problems)


async def _matching(
    keys: list[tuple[str, str]], vhost: str, name: str
) -> list[tuple[Key, tuple[str, str]]]:
    return [(k, k) async for k in paced(keys) if vhost in ("", k[0]) and name in ("", k[1])]


def _delays_of_users(topology: Topology, vhost: str) -> list[Queue]:
    """Return the queues of STOMP's and JMS's delayed messages, which appear on `amq.topic`."""
    found = map(topology.entries.get, topology.children(EXCHANGE, vhost, names.TOPIC_EXCHANGE))
    return [e for e in found if isinstance(e, Queue) and e.name.startswith(names.DELAY_PREFIX)]


def _is_of_hub(entry: Entry) -> bool:
    return isinstance(entry, Binding) and entry.kind == SUBSCRIBERS


def _definition(entry: Binding | Queue) -> Key:
    """Return the fields of a BindingDefinition."""
    if isinstance(entry, Queue):
        return entry.vhost, entry.source_topic, TOPIC, entry.forward_to, EXCHANGE, "", "{}"
    ends = entry.source, EXCHANGE, entry.destination, entry.kind
    return entry.vhost, *ends, entry.key, entry.arguments


def _ends(definition: Key) -> tuple[tuple[str, str], ...]:
    _, source, source_kind, destination, destination_kind, _, _ = definition
    return (source_kind, source), (destination_kind, destination)
