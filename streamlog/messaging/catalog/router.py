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
    topology: Topology, vhost: str, message: Envelope, start: str, passed: list[str] | None = None
) -> list[CatalogBinding]:
    """Return one binding for each distinct destination that is reached from the exchange `start`.

    The default exchange has an implied binding for each queue and each topic. The exchanges that the
    message passes are appended to `passed`.
    """
    headers = message.headers or {}
    keys = routing_keys_of(message) if headers else [message.routing_key]
    found: dict[tuple[str, str], CatalogBinding] = {}
    waiting = [start]
    visited = {start: None}
    for name in waiting:
        if (exchange := topology.exchange(vhost, name)) is None:
            continue
        if exchange.type == DELAYED_EXCHANGE_TYPE and requested_delay_ms(headers) > 0:
            matched = [CatalogBinding(vhost, name, DELAY, names.forwarding_queue_name(name))]
        elif not name:
            matched = [
                each for key in keys for each in _default_exchange_bindings(topology, vhost, key)
            ]
        elif matcher := topology.matchers.get((vhost, name)):
            matched = [each for key in keys for each in matcher.match(key, headers)]
            if conditions := topology.binding_filters:
                matched = [e for e in matched if e not in conditions or conditions[e](message)]
        else:
            matched = []
        if not matched:
            alternate = exchange_options(exchange.type, exchange.arguments).alternate_exchange
            matched = (
                [] if alternate is None else [CatalogBinding(vhost, name, EXCHANGE, alternate)]
            )
        for each in matched:
            if each.kind != EXCHANGE:
                found.setdefault((each.kind, each.destination), each)
            elif each.destination not in visited:
                visited[each.destination] = None
                waiting.append(each.destination)
    if start == names.TOPIC_EXCHANGE and message.properties.get("retain"):
        found = {key: each for key, each in found.items() if each.kind != SUBSCRIBERS}
        found[RETAINED, ""] = CatalogBinding(vhost, start, RETAINED, "")
    if names.TOPIC_EXCHANGE in visited and topology.live_routes(vhost, message.routing_key):
        found[LIVE, ""] = CatalogBinding(vhost, names.TOPIC_EXCHANGE, LIVE, "")
    if passed is not None:
        passed += waiting
    return list(found.values())


def routing_keys_of(message: Envelope) -> list[str]:
    """Return a message's routing key, followed by those in its headers CC and BCC."""
    return [message.routing_key, *_cc_keys(message.headers or {})]


def passes_through_exchange(
    topology: Topology, vhost: str, message: Envelope, start: str, exchange: str
) -> bool:
    """Return whether a message passes through an exchange, now or after its delay."""
    headers = message.headers or {}
    passed = list[str]()
    route_message(topology, vhost, message, start, passed)
    if (delay := requested_delay_ms(headers)) > 0:
        served = replace(message, headers={**headers, DELAY_HEADER: -delay})
        route_message(topology, vhost, served, start, passed)
    return exchange in passed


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
            yield from (each for each in keys[:CC_KEYS_MAX] if isinstance(each, str))


def _default_exchange_bindings(topology: Topology, vhost: str, key: str) -> list[CatalogBinding]:
    """Return the implied binding of the default exchange for a key, if it names a queue or a topic."""
    queue = topology.queues.get((vhost, key))
    if (queue and not queue.forward_to) or names.node_of_reply_queue(key):
        return [CatalogBinding(vhost, "", QUEUE, key)]
    if key.startswith(names.TOPIC_PREFIX):
        return [CatalogBinding(vhost, "", TOPIC, key.removeprefix(names.TOPIC_PREFIX))]
    return []
