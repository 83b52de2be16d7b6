"""Decides where a message goes, as a pure function of the catalog and the message's envelope."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from streamlog.messaging.catalog.topology import Topology
from streamlog.model.messaging import names
from streamlog.model.messaging.arguments import (
    DELAY_HEADER,
    DELAYED_EXCHANGE_TYPE,
    exchange_options,
)
from streamlog.model.messaging.entries import (
    EXCHANGE,
    LIVE,
    QUEUE,
    RETAINED,
    SUBSCRIBERS,
    TOPIC,
    CatalogBinding,
)
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.values import Table, to_json_value

DELAY: Final = "delay"
"""The kind of destination that holds a message until its delay is over."""
CC_KEYS_MAX: Final = 100
"""The most routing keys that count in each of the headers CC and BCC."""


def route_message(
    topology: Topology,
    vhost: str,
    message: Envelope,
    start_exchange: str,
    passed_exchanges: list[str] | None = None,
) -> list[CatalogBinding]:
    """Return one binding for each distinct destination that is reached from the exchange `start_exchange`.

    The default exchange has an implied binding for each queue and each topic. The exchanges that the
    message passes are appended to `passed_exchanges`.
    """
    headers = message.headers or {}
    routing_keys = routing_keys_of(message) if headers else [message.routing_key]
    bindings_by_destination: dict[tuple[str, str], CatalogBinding] = {}
    exchanges_to_visit = [start_exchange]
    visited_exchanges = {start_exchange: None}
    for exchange_name in exchanges_to_visit:
        if (exchange := topology.exchange(vhost, exchange_name)) is None:
            continue
        if exchange.type == DELAYED_EXCHANGE_TYPE and requested_delay_ms(headers) > 0:
            matched_bindings = [
                CatalogBinding(
                    vhost, exchange_name, DELAY, names.forwarding_queue_name(exchange_name)
                )
            ]
        elif not exchange_name:
            matched_bindings = [
                binding
                for key in routing_keys
                for binding in _default_exchange_bindings(topology, vhost, key)
            ]
        elif matcher := topology.matchers.get((vhost, exchange_name)):
            matched_bindings = [
                binding for key in routing_keys for binding in matcher.match(key, headers)
            ]
            if binding_filters := topology.binding_filters:
                matched_bindings = [
                    binding
                    for binding in matched_bindings
                    if binding not in binding_filters or binding_filters[binding](message)
                ]
        else:
            matched_bindings = []
        if not matched_bindings:
            alternate_exchange = exchange_options(
                exchange.type, exchange.arguments
            ).alternate_exchange
            matched_bindings = (
                []
                if alternate_exchange is None
                else [CatalogBinding(vhost, exchange_name, EXCHANGE, alternate_exchange)]
            )
        for binding in matched_bindings:
            if binding.kind != EXCHANGE:
                bindings_by_destination.setdefault((binding.kind, binding.destination), binding)
            elif binding.destination not in visited_exchanges:
                visited_exchanges[binding.destination] = None
                exchanges_to_visit.append(binding.destination)
    if start_exchange == names.TOPIC_EXCHANGE and message.properties.get("retain"):
        bindings_by_destination = {
            key: binding
            for key, binding in bindings_by_destination.items()
            if binding.kind != SUBSCRIBERS
        }
        bindings_by_destination[RETAINED, ""] = CatalogBinding(vhost, start_exchange, RETAINED, "")
    if names.TOPIC_EXCHANGE in visited_exchanges and topology.live_routes(
        vhost, message.routing_key
    ):
        bindings_by_destination[LIVE, ""] = CatalogBinding(vhost, names.TOPIC_EXCHANGE, LIVE, "")
    if passed_exchanges is not None:
        passed_exchanges += exchanges_to_visit
    return list(bindings_by_destination.values())


def routing_keys_of(message: Envelope) -> list[str]:
    """Return a message's routing key, followed by those in its headers CC and BCC."""
    return [message.routing_key, *_cc_keys(message.headers or {})]


def passes_through_exchange(
    topology: Topology, vhost: str, message: Envelope, start_exchange: str, exchange: str
) -> bool:
    """Return whether a message passes through an exchange, now or after its delay."""
    headers = message.headers or {}
    passed_exchanges = list[str]()
    route_message(topology, vhost, message, start_exchange, passed_exchanges)
    if (delay_ms := requested_delay_ms(headers)) > 0:
        message_after_delay = replace(message, headers={**headers, DELAY_HEADER: -delay_ms})
        route_message(topology, vhost, message_after_delay, start_exchange, passed_exchanges)
    return exchange in passed_exchanges


def requested_delay_ms(headers: Table) -> int:
    """Return the delay in a message's `x-delay` header, or 0 if there is no valid one.

    Some clients send the delay as text, or as a float.
    """
    try:
        return int(to_json_value(headers.get(DELAY_HEADER, 0)))
    except (TypeError, ValueError, OverflowError):
        return 0


def _cc_keys(headers: Table) -> Iterable[str]:
    for name in ("CC", "BCC"):
        if isinstance(keys := headers.get(name), list):
            yield from (key for key in keys[:CC_KEYS_MAX] if isinstance(key, str))


def _default_exchange_bindings(topology: Topology, vhost: str, key: str) -> list[CatalogBinding]:
    """Return the implied binding of the default exchange for a key, if it names a queue or a topic."""
    queue = topology.queues.get((vhost, key))
    if (queue and not queue.forward_to) or names.node_of_reply_queue(key):
        return [CatalogBinding(vhost, "", QUEUE, key)]
    if key.startswith(names.TOPIC_PREFIX):
        return [CatalogBinding(vhost, "", TOPIC, key.removeprefix(names.TOPIC_PREFIX))]
    return []
