"""This module looks into the nodes for unfinished work, and for what closed connections have left."""

# ruff: noqa: SLF001  # A leak shows only in private state.

from __future__ import annotations

from collections.abc import Iterator, Sequence

from jepsen_like.sim.messaging import remains as core
from streamlog.messaging.hosts.log_store import NativeQueueStore
from streamlog.model.messaging.entries import LiveRoute
from streamlog.node.parts import NodeParts
from streamlog.queues.core.state import LEASED


def unstored(nodes: Sequence[NodeParts], connections: int) -> Iterator[str]:
    """Describe whatever could still store a message that no client is waiting for."""
    if (sessions := sum(len(each.messaging.sessions) for each in nodes)) > connections:
        yield f"the nodes have {sessions} connections, and the clients have {connections}"
    if any(each.messaging.core.destinations.unstored_bytes.used for each in nodes):
        yield "a node has unstored messages"


def undrained(nodes: Sequence[NodeParts]) -> Iterator[str]:
    """Describe the queues that have messages, or whose hosts cannot tell yet."""
    cores = [each.messaging.core for each in nodes]
    hosts = {host.queue.name: host for each in cores for host in each.hosts.running.values()}
    for _, name in cores[0].mirror.topology.queues:
        backlog = hosts[name].backlog if name in hosts else None
        if backlog is None or (store := backlog.store).is_recovering or store.is_outdated:
            yield f"the queue {name} is not running"
        elif isinstance(store, NativeQueueStore) and (
            left := store.ready_count + store._worker._dispatcher.open_messages.counts[LEASED]
        ):
            yield f"the queue {name} still has {left} messages"


def remains(nodes: Sequence[NodeParts]) -> Iterator[str]:
    """Describe whatever should not exist in a healthy cluster without connections."""
    yield from undrained(nodes)
    for each in [node.messaging.core for node in nodes]:
        for entry in each.mirror.topology.entries.values():
            if isinstance(entry, LiveRoute):
                yield f"the catalog still has {entry}"
        if each.relay.subscribers or each.relay.routes.by_number or each.relay.waiting_bytes:
            yield f"node {each.mirror.caller.node} has live subscribers, routes or messages"
        for host in each.hosts.running.values():
            if host._sessions and (host._sessions._locks or host._sessions._waiting_accepts):
                yield f"the host of {host.queue.name} has locks on sessions, or waiting receivers"
    yield from core.remains(nodes)
