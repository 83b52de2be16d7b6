"""Finds misconfigured exchanges, queues and bindings that would drop, refuse or delay a message.

Each check returns a map from the kind of problem to an explanation. `messaging_service.proto`
lists the kinds.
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
    alternate_exchange = exchange_options(exchange.type, exchange.arguments)[1]
    return (
        {}
        if alternate_exchange is None
        else _target_exchange_problems(topology, exchange.vhost, "alternate", alternate_exchange)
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
    routing_key = options.dead_letter_routing_key
    return problems | _target_exchange_problems(
        topology, queue.vhost, "dead-letter", exchange, routing_key
    )


def binding_problems(view: ClusterView, binding: CatalogBinding | CatalogQueue) -> dict[str, str]:
    """Report why a binding would not work, such as a missing topic or a missing permission.

    A binding from a topic to an exchange is given as the internal queue that forwards its records.
    """
    if isinstance(binding, CatalogQueue):
        problems = _owner_permission_problems(
            view, binding, "take from", TOPIC, topic := binding.source_topic
        )
        problems |= _owner_permission_problems(
            view, binding, "send to", EXCHANGE, binding.forward_to
        )
    else:
        problems = (
            {"mistaken_key": explanation}
            if (explanation := explain_foreign_wildcards(binding.source, binding.key))
            else {}
        )
        if binding.kind != TOPIC:
            return problems
        problems |= _owner_permission_problems(
            view, binding, "send to", TOPIC, topic := binding.destination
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
    topology: Topology,
    vhost: str,
    exchange_role: str,
    exchange_name: str,
    routing_key: str | None = None,
) -> dict[str, str]:
    """Return the problems that a message would meet at an alternate or dead-letter exchange.

    Only the first routing step is checked. `routing_key` is the routing key, if all messages share one.
    """
    exchange_description = f"its {exchange_role} exchange {exchange_name!r}"
    if (exchange := topology.exchange(vhost, exchange_name)) is None:
        return {"missing_exchange": f"{exchange_description} does not exist"}
    if not exchange_name:
        if (
            routing_key is None
            or (vhost, routing_key) in topology.queues
            or routing_key.startswith(RESERVED_PREFIXES)
        ):
            return {}
        return {
            "dead_end": f"its dead letters go to the queue {routing_key!r}, which does not exist"
        }
    match_type, alternate_exchange = exchange_options(exchange.type, exchange.arguments)
    if alternate_exchange is not None:  # That one is checked as a part of this exchange.
        return {}
    if (matcher := topology.matchers.get((vhost, exchange_name))) is None:
        return {"dead_end": f"{exchange_description} has no bindings"}
    if (
        routing_key is not None
        and match_type in {"direct", "topic"}
        and not any(matcher.match(routing_key, {}))
    ):
        return {
            "dead_end": f"{exchange_description} has no binding that matches the routing key {routing_key!r}"
        }
    return {}


def _owner_permission_problems(
    view: ClusterView, binding_or_queue: CatalogBinding | CatalogQueue, *verb_and_resource: str
) -> dict[str, str]:
    try:
        check_owner_permission(view, binding_or_queue, *verb_and_resource)
    except StreamlogError as error:
        return {"owner_denied": error.message}
    return {}
