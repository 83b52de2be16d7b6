"""Serves virtual hosts, exchanges and queues."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence

from streamlog.client import Admin, Exchange, MessagingQueue, PermissionDenied
from streamlog.gateways.rabbitmq.call import (
    NO_CONTENT,
    JsonObject,
    ManagementCall,
    Reply,
    bad_request,
    declared,
    node_name,
    not_found,
    require_one,
)
from streamlog.gateways.rabbitmq.connections import consumers_json


async def visible_vhosts(admin: Admin) -> list[str]:
    """Return all virtual hosts, or those with a visible exchange or queue if the caller may not list them."""
    try:
        return [vhost.name for vhost in await admin.list_virtual_hosts()]
    except PermissionDenied:
        exchanges, queues = await admin.list_exchanges(), await admin.list_messaging_queues()
        return sorted({each.vhost for each in exchanges} | {each.vhost for each in queues})


async def list_vhosts(call: ManagementCall) -> list[JsonObject]:
    """Return the virtual hosts, with their numbers of messages."""
    queues_by_vhost = defaultdict[str, list[MessagingQueue]](list)
    for queue in await call.admin.list_messaging_queues(vhost=call.path.get("vhost")):
        queues_by_vhost[queue.vhost].append(queue)
    return [
        {
            "name": name,
            "description": "",
            "tags": [],
            "default_queue_type": "classic",
            "tracing": False,
            **_message_counts(queues_by_vhost[name]),
        }
        for name in await visible_vhosts(call.admin)
    ]


async def get_vhost(call: ManagementCall) -> JsonObject:
    """Return one virtual host."""
    return require_one(vhost for vhost in await list_vhosts(call) if vhost["name"] == call.vhost)


async def put_vhost(call: ManagementCall) -> Reply:
    """Create a virtual host unless it exists."""
    if call.field("default_queue_type", str, "") not in ("", "classic", "undefined"):
        raise bad_request("The default queue type can only be classic. Use x-queue-type instead.")
    if call.field("tracing", bool, default=False):
        raise bad_request("The tracing of a virtual host is not supported.")
    return declared(await call.admin.create_virtual_host(call.vhost))


async def delete_vhost(call: ManagementCall) -> Reply:
    """Delete a virtual host with everything in it."""
    if not await call.admin.delete_virtual_host(call.vhost):
        raise not_found()
    return NO_CONTENT


def exchange_json(exchange: Exchange) -> JsonObject:
    """Describe an exchange."""
    names = "name", "vhost", "type", "durable", "auto_delete", "internal", "arguments"
    return {name: getattr(exchange, name) for name in names}


def _default_exchange_json(vhost: str) -> JsonObject:
    flags = {"durable": True, "auto_delete": False, "internal": False}
    return {"name": "", "vhost": vhost, "type": "direct", **flags, "arguments": {}}


async def list_exchanges(call: ManagementCall) -> list[JsonObject]:
    """Return the exchanges of one virtual host or of all, including the default exchanges."""
    exchanges = await call.admin.list_exchanges(vhost=call.path.get("vhost"))
    defaults = map(_default_exchange_json, {exchange.vhost for exchange in exchanges})
    return sorted(
        [*defaults, *map(exchange_json, exchanges)], key=lambda each: (each["vhost"], each["name"])
    )


async def get_exchange(call: ManagementCall) -> JsonObject:
    """Return one exchange."""
    name = call.exchange_name()
    exchanges = await call.admin.list_exchanges(vhost=call.vhost, name=name or "amq.direct")
    return exchange_json(require_one(exchanges)) if name else _default_exchange_json(call.vhost)


async def put_exchange(call: ManagementCall) -> Reply:
    """Create an exchange unless an equivalent one exists."""
    is_new = await call.admin.declare_exchange(
        call.exchange_name(),
        call.field("type", str, "direct"),
        vhost=call.vhost,
        durable=call.field("durable", bool, default=False),
        auto_delete=call.field("auto_delete", bool, default=False),
        internal=call.field("internal", bool, default=False),
        arguments=call.field("arguments", dict, {}),
    )
    return declared(is_new)


async def delete_exchange(call: ManagementCall) -> Reply:
    """Delete an exchange with its bindings."""
    if not await call.admin.delete_exchange(
        call.exchange_name(), vhost=call.vhost, if_unused=call.has_flag("if-unused")
    ):
        raise not_found()
    return NO_CONTENT


def queue_definition_json(queue: MessagingQueue) -> JsonObject:
    """Describe a queue as it was declared."""
    names = "name", "vhost", "durable", "auto_delete", "arguments"
    queue_type = queue.arguments.get("x-queue-type", "classic")
    return {name: getattr(queue, name) for name in names} | {"type": queue_type}


def _queue_json(queue: MessagingQueue) -> JsonObject:
    description = queue_definition_json(queue) | {
        "exclusive": bool(queue.exclusive_to),
        "node": node_name(queue.node_id),
        "effective_policy_definition": {},
        "state": "down",
    }
    if queue.ready is not None:  # Zeros would tell a monitor that the queue is empty.
        description |= {"state": "running", "consumers": queue.consumers}
        description |= _message_counts([queue])
    return description


def _message_counts(queues: Sequence[MessagingQueue]) -> JsonObject:
    ready_count = _sum(queue.ready for queue in queues)
    unacknowledged_count = _sum(queue.unacknowledged for queue in queues)
    return {
        "messages": ready_count + unacknowledged_count,
        "messages_ready": ready_count,
        "messages_unacknowledged": unacknowledged_count,
    }


def _sum(counts: Iterable[int | None]) -> int:
    return sum(filter(None, counts))


async def find_queue(call: ManagementCall) -> MessagingQueue:
    """Return the queue that the path names."""
    name = call.path["queue"]
    return require_one(await call.admin.list_messaging_queues(vhost=call.vhost, name=name))


async def list_queues(call: ManagementCall) -> list[JsonObject]:
    """Return the queues of one virtual host or of all, with their counts."""
    queues = await call.admin.list_messaging_queues(vhost=call.path.get("vhost"))
    return list(map(_queue_json, queues))


async def get_queue(call: ManagementCall) -> JsonObject:
    """Return one queue with its consumers."""
    queue = await find_queue(call)
    consumers = await consumers_json(call.admin, queue.vhost, queue.name) if queue.consumers else []
    return _queue_json(queue) | {"consumer_details": consumers}


async def put_queue(call: ManagementCall) -> Reply:
    """Create a queue unless an equivalent one exists."""
    arguments = call.field("arguments", dict, {})
    if (queue_type := call.field("type", str, "")) not in ("", "classic"):
        arguments = {"x-queue-type": queue_type} | arguments
    is_new = await call.admin.declare_messaging_queue(
        call.path["queue"],
        vhost=call.vhost,
        durable=call.field("durable", bool, default=False),
        auto_delete=call.field("auto_delete", bool, default=False),
        arguments=arguments,
    )
    return declared(is_new)


async def delete_queue(call: ManagementCall) -> Reply:
    """Delete a queue with its messages and bindings."""
    await call.admin.delete_messaging_queue(
        (await find_queue(call)).name,
        vhost=call.vhost,
        if_unused=call.has_flag("if-unused"),
        if_empty=call.has_flag("if-empty"),
    )
    return NO_CONTENT


async def purge_queue(call: ManagementCall) -> Reply:
    """Drop a queue's ready messages."""
    await call.admin.purge_messaging_queue(call.path["queue"], vhost=call.vhost)
    return NO_CONTENT
