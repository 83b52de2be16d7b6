"""Finds the definitions that will drop, refuse or hold up the next message that reaches them.

Each check returns explanations by the kind of problem, as `messaging_service.proto` lists them.
"""

from __future__ import annotations

from collections.abc import MutableMapping

from streamlog.cluster.view import ClusterView
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.guard import check_owner
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.arguments import exchange_options, queue_options
from streamlog.model.messaging.entries import EXCHANGE, QUEUE, TOPIC, Binding, Exchange, Queue


def of_exchange(topology: Topology, exchange: Exchange) -> dict[str, str]:
    """Check an exchange's alternate exchange."""
    alternate = exchange_options(exchange.type, exchange.arguments)[1]
    if alternate is None or topology.exchange(exchange.vhost, alternate):
        return {}
    return {"missing_exchange": f"its alternate exchange {alternate!r} does not exist"}


def of_queue(view: ClusterView, topology: Topology, queue: Queue) -> dict[str, str]:
    """Check a queue's dead-letter exchange."""
    if (exchange := queue_options(queue.arguments).dead_letter_exchange) is None:
        return {}
    found = _of_owner(view, queue, "take from", QUEUE, queue.name)
    if exchange:
        found |= _of_owner(view, queue, "send to", EXCHANGE, exchange)
    if topology.exchange(queue.vhost, exchange) is None:
        found["missing_exchange"] = f"its dead-letter exchange {exchange!r} does not exist"
    return found


def of_binding(view: ClusterView, entry: Binding | Queue) -> dict[str, str]:
    """Check a binding to a topic, or the queue that stands for a binding from a topic."""
    if isinstance(entry, Queue):
        found = _of_owner(view, entry, "take from", TOPIC, topic := entry.source_topic)
        found |= _of_owner(view, entry, "send to", EXCHANGE, entry.forward_to)
    elif entry.kind == TOPIC:
        found = _of_owner(view, entry, "send to", TOPIC, topic := entry.destination)
    else:
        return {}
    if view.topic(topic) is None:
        found["missing_topic"] = f"the topic {topic} does not exist"
    return found


def merge_repeated(found: MutableMapping[str, str]) -> None:
    """Report a cause only once if it also holds up messages, and keep the count of those."""
    waiting, _, _ = found.get("not_forwarded", "").partition(": ")
    if waiting and "owner_denied" in found:
        found["owner_denied"] = f"{waiting}: {found['owner_denied']}"
        del found["not_forwarded"]


def _of_owner(view: ClusterView, entry: Binding | Queue, *use: str) -> dict[str, str]:
    try:
        check_owner(view, entry, *use)
    except StreamlogError as error:
        return {"owner_denied": error.message}
    return {}
