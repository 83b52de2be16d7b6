"""Serves bindings, including the implicit ones of the default exchange.

A topic appears under the name by which AMQP clients bind it, such as `streamlog.topic.orders`.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import quote, quote_plus, unquote_plus

from streamlog.client import MessagingBinding
from streamlog.gateways.rabbitmq.call import (
    NO_CONTENT,
    JsonObject,
    ManagementCall,
    Reply,
    bad_request,
    require_one,
)
from streamlog.gateways.rabbitmq.topology import find_queue, get_exchange
from streamlog.model.messaging.entries import EXCHANGE, QUEUE, TOPIC
from streamlog.model.messaging.names import TOPIC_PREFIX

_KINDS_BY_LETTER: Final = {"q": QUEUE, "e": EXCHANGE}


def binding_json(binding: MessagingBinding) -> JsonObject:
    """Describe a binding."""
    is_to_topic = binding.destination_kind == TOPIC
    return {
        "source": TOPIC_PREFIX * (binding.source_kind == TOPIC) + binding.source,
        "vhost": binding.vhost,
        "destination": TOPIC_PREFIX * is_to_topic + binding.destination,
        "destination_type": QUEUE if is_to_topic else binding.destination_kind,
        "routing_key": binding.key,
        "arguments": binding.arguments,
        "properties_key": _properties_key(binding.key, binding.arguments),
    }


def _default_binding_json(vhost: str, queue: str) -> JsonObject:
    return binding_json(MessagingBinding(vhost, "", EXCHANGE, queue, QUEUE, queue, {}, "", {}))


def _properties_key(key: str, arguments: Mapping[str, Any]) -> str:
    """Return the name that tells a binding from the others with its source and destination."""
    quoted_key = quote_plus(key).replace("~", "%7E")
    if not arguments:
        return quoted_key or "~"
    digest = hashlib.sha256(json.dumps(arguments, sort_keys=True).encode()).hexdigest()
    return f"{quoted_key}~{digest[:16]}"


async def _bindings(call: ManagementCall, name: str | None = None) -> list[JsonObject]:
    """Return the bindings of the path's virtual host, or only those from or to something of this name."""
    name = name and name.removeprefix(TOPIC_PREFIX)
    bindings = await call.admin.list_bindings(vhost=call.path.get("vhost"), name=name or None)
    return list(map(binding_json, bindings))


async def _default_bindings(call: ManagementCall, queue: str | None = None) -> list[JsonObject]:
    queues = await call.admin.list_messaging_queues(vhost=call.path.get("vhost"), name=queue)
    return [_default_binding_json(queue.vhost, queue.name) for queue in queues]


async def list_bindings(call: ManagementCall) -> list[JsonObject]:
    """Return the bindings of one virtual host or of all."""
    return [*await _default_bindings(call), *await _bindings(call)]


async def list_bindings_of_queue(call: ManagementCall) -> list[JsonObject]:
    """Return the bindings to a queue."""
    queue = (await find_queue(call)).name
    bindings = _leading_to(await _bindings(call, queue), QUEUE, queue)
    return [_default_binding_json(call.vhost, queue), *bindings]


async def list_bindings_from_exchange(call: ManagementCall) -> list[JsonObject]:
    """Return the bindings whose source is an exchange."""
    if not (name := (await get_exchange(call))["name"]):
        return await _default_bindings(call)
    return [binding for binding in await _bindings(call, name) if binding["source"] == name]


async def list_bindings_to_exchange(call: ManagementCall) -> list[JsonObject]:
    """Return the bindings whose destination is an exchange."""
    name = (await get_exchange(call))["name"]
    return _leading_to(await _bindings(call, name), EXCHANGE, name)


def _leading_to(bindings: list[JsonObject], kind: str, name: str) -> list[JsonObject]:
    return [
        binding
        for binding in bindings
        if (binding["destination_type"], binding["destination"]) == (kind, name)
    ]


def _ends_in_path(call: ManagementCall) -> tuple[str, str, str]:
    """Return the source, the kind of destination and the destination."""
    if (kind := _KINDS_BY_LETTER.get(call.path["kind"])) is None:
        raise bad_request(f"The kind of destination is {call.path['kind'][:60]!r}. Use q or e.")
    destination = call.path["destination"] if kind == QUEUE else call.exchange_name("destination")
    return call.exchange_name("source"), kind, destination


async def list_bindings_between(call: ManagementCall) -> list[JsonObject]:
    """Return the bindings from one exchange to one destination."""
    source, kind, destination = _ends_in_path(call)
    if not source:
        return await _default_bindings(call, destination) if kind == QUEUE else []
    bindings = _leading_to(await _bindings(call, destination), kind, destination)
    return [binding for binding in bindings if binding["source"] == source]


async def get_binding(call: ManagementCall) -> JsonObject:
    """Return the binding with the path's properties key, which clients send quoted once or twice."""
    wanted_key = call.path["properties_key"]
    bindings = await list_bindings_between(call)
    return require_one(
        binding
        for decode in (str, unquote_plus)
        for binding in bindings
        if list(map(decode, binding["properties_key"].split("~")))
        == list(map(decode, wanted_key.split("~")))
    )


async def post_binding(call: ManagementCall) -> Reply:
    """Create a binding unless it exists, and reply with its location."""
    source, kind, destination = _ends_in_path(call)
    key, arguments = call.field("routing_key", str, ""), call.field("arguments", dict, {})
    await call.admin.declare_binding(
        source, destination, vhost=call.vhost, key=key, arguments=arguments, destination_kind=kind
    )
    parts = call.path["destination"], _properties_key(key, arguments)
    return Reply(HTTPStatus.CREATED, location="/".join(quote(part, safe="") for part in parts))


async def delete_binding(call: ManagementCall) -> Reply:
    """Delete a binding."""
    binding = await get_binding(call)
    await call.admin.delete_binding(
        binding["source"],
        binding["destination"],
        vhost=call.vhost,
        key=binding["routing_key"],
        arguments=binding["arguments"],
        destination_kind=binding["destination_type"],
    )
    return NO_CONTENT
