"""This module looks into the nodes for anything that ended connections and sessions have left."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from jepsen_like.sim.messaging import remains as core
from streamlog.messaging.hub.rows import LastAppliedBatch, SpreadMarker
from streamlog.messaging.hub.send_queues import HUB_MEMBER_IDS
from streamlog.messaging.hub.sessions import HubState
from streamlog.model.messaging.entries import SUBSCRIBERS, CatalogBinding
from streamlog.node.parts import NodeParts


def stragglers(nodes: Sequence[NodeParts], connections: int) -> Iterator[str]:
    """Describe the abandoned connections that the nodes still have, and their unfinished work."""
    if (sessions := sum(len(each.messaging.sessions) for each in nodes)) != connections:
        yield f"the nodes have {sessions} connections, and the devices have {connections}"
    if any(each.messaging.core.destinations.unstored_bytes.used for each in nodes):
        yield "a node has unstored messages"


def remains(nodes: Sequence[NodeParts]) -> Iterator[str]:
    """Describe whatever should not exist in a healthy cluster without sessions."""
    cores = [each.messaging.core for each in nodes]
    for entry in cores[0].mirror.topology.entries.values():
        if isinstance(entry, CatalogBinding) and entry.kind == SUBSCRIBERS:
            yield f"the catalog still has {entry}"
    hubs = [hub for each in cores for hub in each.hub_runner.hubs.values()]
    if (running := sorted(each.number for each in hubs)) != [
        *cores[0].hub_clients.directory.hub_numbers
    ]:
        yield f"the hubs {running} are running"
    logs = [log for each in cores for log in (each.catalog_replicas, each.session_replicas)]
    for hub in hubs:
        yield from _at_hub(hub.state, [*HUB_MEMBER_IDS, *(e.mirror.caller.member for e in cores)])
        for replica in [
            each for log in logs for each in log.coordinators() if each.hub == hub.number
        ]:
            if [number for number, _ in replica.state.sorted_rows()] != sorted(
                hub.state.rows.by_number
            ):
                yield "a replica has other rows than the hub"
    for each in cores:
        if each.hub_clients.untaken_bytes or any(
            u.connections or u.pending_operations for u in each.hub_clients.values()
        ):
            yield f"node {each.mirror.caller.node} has clients, operations or deliveries"
    yield from core.remains(nodes)


def _at_hub(state: HubState, members: list[int]) -> Iterator[str]:
    """The hub may remember only the last batch of each node, and that of a dead one must expire."""
    rows, audiences = state.rows.by_number.values(), state.send_queues.items()
    for what, found in {
        "rows": [
            type(each).__name__
            for each in rows
            if not (isinstance(each, LastAppliedBatch) and (each.member in members or each.due_ms))
            and not isinstance(each, SpreadMarker)
        ],
        "audiences": [
            n for n, each in audiences if n not in members or each.sessions or each.committed_count
        ],
        "sessions": state.session_limit.used or len(state.by_vhost),
        "subscriptions": state.subscriptions.shares.used or len(state.subscriptions.by_route),
        "guests or watches": len(state.guests)
        or len(state.subscriptions.retained_watches.by_route),
        "bytes of mailboxes": state.mailboxes.memory.used,
        "bytes of mailboxes on disk": state.mailboxes.disk_bytes or len(state.mailboxes.chunks),
        "bytes of retained messages": state.retained.memory.used,
        "bytes of forwards": state.forwards.memory.used,
    }.items():
        if found:
            yield f"the hub still has {what}: {found}"
