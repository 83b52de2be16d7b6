"""This module looks into the nodes for anything that closed connections and dead nodes have left."""

# ruff: noqa: SLF001  # A leak shows only in private state.

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.hosts.empty_store import EmptyStore
from streamlog.messaging.hosts.host import QueueHost
from streamlog.messaging.hosts.log_store import NativeQueueStore
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import (
    QUEUE,
    CatalogBinding,
    CatalogMember,
    CatalogQueue,
    DeletedQueueStorage,
)
from streamlog.model.messaging.names import STORED_PREFIX
from streamlog.model.partitioning import PartitionId
from streamlog.node.parts import NodeParts
from streamlog.queues.core.state import LEASED


def remains(nodes: Sequence[NodeParts]) -> Iterator[str]:
    """Describe whatever should not exist in a healthy cluster without connections."""
    cores = [each.messaging.core for each in nodes]
    topology = cores[0].mirror.topology
    yield from _in_catalog(topology, [each.mirror.caller.member for each in cores])
    for each in nodes:
        yield from _on_node(each, topology)
    queues = topology.queues.values()
    topics = [each.name for each in cores[0].view.topics() if each.name.startswith(STORED_PREFIX)]
    coordinators = [
        c for each in nodes for c in each.queues.coordinators.coordinators() if c.is_leading
    ]
    hosts = [host for each in cores for host in each.hosts.running.values()]
    unused = [h.queue for h in hosts if h.backlog and isinstance(h.backlog.store, EmptyStore)]
    stored = [each for each in queues if not each.node and each not in unused]
    for what, found, owners in (
        ("hosts", [name for each in cores for name in each.hosts.running], queues),
        ("native queues", [name for each in coordinators for name in each.state], stored),
        ("topics", topics, [each for each in stored if not each.source_topic]),
    ):
        if sorted(found) != (expected := sorted(each.stored_name for each in owners)):
            yield f"the {what} are {sorted(found)}, and should be {expected}"
    for host in hosts:
        yield from _at_host(host, nodes)


def _in_catalog(topology: Topology, members: list[int]) -> Iterator[str]:
    for entry in topology.entries.values():
        match entry:
            case CatalogMember():
                is_stale = entry.member not in members
            case CatalogQueue():
                is_abandoned = entry.session or (entry.auto_delete and entry.was_consumed)
                is_stale = bool(is_abandoned) or entry.member not in (0, *members)
            case CatalogBinding(vhost, _, kind, destination):
                is_stale = kind == QUEUE and (vhost, destination) not in topology.queues
            case _:
                is_stale = isinstance(entry, DeletedQueueStorage)
        if is_stale:
            yield f"the catalog still has {entry}"


def _on_node(node: NodeParts, topology: Topology) -> Iterator[str]:
    core = node.messaging.core
    transient = [each.backlog for each in core.hosts.running.values() if each.queue.node]
    has_messages = any(each and each.store.ready_count for each in transient)
    for what, found in {
        "no lease on the catalog": not core.mirror.is_current,
        "a different catalog": core.mirror.topology.entries != topology.entries,
        "sessions": len(node.messaging.sessions),
        "consumers": core.consumer_limit.used,
        "unstored bytes": core.destinations.unstored_bytes.used,
        "links": list(core.destinations._links),
        "outlets": list(core.destinations._non_queue_writers),
        "bytes of transient queues": not has_messages and core.hosts.memory.used,
    }.items():
        if found:
            yield f"node {core.mirror.caller.node} has {what}: {found}"


def _at_host(host: QueueHost, nodes: Sequence[NodeParts]) -> Iterator[str]:
    name = f"the host of {host.queue.name}"
    if host.attached_links or host.consumers.all:
        yield f"{name} has {len(host.attached_links)} links and {len(host.consumers.all)} consumers"
    if host.queue.auto_delete and host.lifetime.was_consumed:
        yield f"{name} has outlived its last consumer"
    if host.backlog is None or host.backlog.to_forward:
        yield f"{name} is still opening its store or forwarding messages"
    elif isinstance(store := host.backlog.store, NativeQueueStore):
        if leases := store._worker._dispatcher.open_messages.counts[LEASED]:
            yield f"{name} has {leases} leases"
        if store._own_partition and not store.ready_count:
            yield from _untrimmed(host.queue.name, store._own_partition, nodes)


def _untrimmed(name: str, own: PartitionId, nodes: Sequence[NodeParts]) -> Iterator[str]:
    for node in nodes:
        with suppress(StreamlogError):  # The node has no replica.
            if (replica := node.data.partitions.find(*own)).start < replica.readable_end:
                yield f"the topic of the empty queue {name} still starts at {replica.start}"
