"""Finds the definitions that will drop, refuse or hold up the next message that reaches them.

Each check returns explanations by the kind of problem, as `messaging_service.proto` lists them.
"""

from __future__ import annotations

from collections.abc import MutableMapping

from streamlog.cluster.view import ClusterView
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.guard import check_owner_permission
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.arguments import exchange_options, queue_options
from streamlog.model.messaging.entries import (
    EXCHANGE,
    QUEUE,
    TOPIC,
    CatalogBinding,
    CatalogExchange,
    CatalogQueue,
)
from streamlog.model.messaging.mqtt_topics import explain_foreign_wildcards
from streamlog.model.messaging.names import RESERVED_PREFIXES


def exchange_problems(topology: Topology, exchange: CatalogExchange) -> dict[str, str]:
    """Report whether an exchange's alternate exchange is missing or has no bindings.

    The result maps each kind of problem to an explanation for operators.
    """
    alternate = exchange_options(exchange.type, exchange.arguments)[1]
    return (
        {}
        if alternate is None
        else _target_exchange_problems(topology, exchange.vhost, "alternate", alternate)
    )


def queue_problems(view: ClusterView, topology: Topology, queue: CatalogQueue) -> dict[str, str]:
    """Report why a queue's dead letters would not arrive, such as a missing dead-letter exchange.

    The result maps each kind of problem to an explanation for operators.
    """
    options = queue_options(queue.arguments)
    if (exchange := options.dead_letter_exchange) is None:
        return {}
    problems = _owner_permission_problems(view, queue, "take from", QUEUE, queue.name)
    if exchange:
        problems |= _owner_permission_problems(view, queue, "send to", EXCHANGE, exchange)
    key = options.dead_letter_routing_key
    return problems | _target_exchange_problems(topology, queue.vhost, "dead-letter", exchange, key)


def binding_problems(view: ClusterView, entry: CatalogBinding | CatalogQueue) -> dict[str, str]:
    """Report why a binding would not work, such as a missing topic or a missing permission.

    A binding from a topic to an exchange is given as the internal queue that forwards its records.
    """
    if isinstance(entry, CatalogQueue):
        problems = _owner_permission_problems(
            view, entry, "take from", TOPIC, topic := entry.source_topic
        )
        problems |= _owner_permission_problems(view, entry, "send to", EXCHANGE, entry.forward_to)
    else:
        problems = (
            {"mistaken_key": explanation}
            if (explanation := explain_foreign_wildcards(entry.source, entry.key))
            else {}
        )
        if entry.kind != TOPIC:
            return problems
        problems |= _owner_permission_problems(
            view, entry, "send to", TOPIC, topic := entry.destination
        )
    if view.topic(topic) is None:
        problems["missing_topic"] = f"the topic {topic} does not exist"
    return problems


def merge_duplicate_problems(problems: MutableMapping[str, str]) -> None:
    """Combine two reports of one problem: messages that wait because their owner lacks a permission.

    If `problems` has both "not_forwarded" and "owner_denied", only the latter stays, with the message count.
    """
    waiting_description, _, _ = problems.get("not_forwarded", "").partition(": ")
    if waiting_description and "owner_denied" in problems:
        problems["owner_denied"] = f"{waiting_description}: {problems['owner_denied']}"
        del problems["not_forwarded"]


def _target_exchange_problems(
    topology: Topology, vhost: str, role: str, name: str, key: str | None = None
) -> dict[str, str]:
    """Return the problems that a message would meet at an alternate or dead-letter exchange.

    Only the first routing step is checked. `key` is the routing key, if all messages share one.
    """
    label = f"its {role} exchange {name!r}"
    if (exchange := topology.exchange(vhost, name)) is None:
        return {"missing_exchange": f"{label} does not exist"}
    if not name:
        if key is None or (vhost, key) in topology.queues or key.startswith(RESERVED_PREFIXES):
            return {}
        return {"dead_end": f"its dead letters go to the queue {key!r}, which does not exist"}
    match_type, alternate_exchange = exchange_options(exchange.type, exchange.arguments)
    if alternate_exchange is not None:  # That one is checked as a part of this exchange.
        return {}
    if (matcher := topology.matchers.get((vhost, name))) is None:
        return {"dead_end": f"{label} has no bindings"}
    if key is not None and match_type in {"direct", "topic"} and not any(matcher.match(key, {})):
        return {"dead_end": f"{label} has no binding that matches the routing key {key!r}"}
    return {}


def _owner_permission_problems(
    view: ClusterView, entry: CatalogBinding | CatalogQueue, *use: str
) -> dict[str, str]:
    try:
        check_owner_permission(view, entry, *use)
    except StreamlogError as error:
        return {"owner_denied": error.message}
    return {}
