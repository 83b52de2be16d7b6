"""Serves the overview, the nodes and the health checks."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from http import HTTPStatus
from typing import Final

from streamlog.client import Admin, ClientError, NodeDescription, PermissionDenied
from streamlog.gateways.rabbitmq.call import (
    JsonObject,
    ManagementCall,
    Reply,
    node_name,
    require_one,
)
from streamlog.model.messaging.arguments import DELAYED_EXCHANGE_TYPE, EXCHANGE_TYPES
from streamlog.model.version import VERSION

RABBITMQ_VERSION: Final = "4.2.0"
"""The release whose API is served. Tools choose their requests by it."""
NODE_TIMEOUT_S: Final = 2.0
_HEALTHY: Final = {"status": "ok"}


def versions() -> JsonObject:
    """Return the members that name the product in an overview and in a file of definitions."""
    return {
        "rabbitmq_version": RABBITMQ_VERSION,
        "product_name": "streamlog",
        "product_version": VERSION,
    }


async def overview(call: ManagementCall) -> JsonObject:
    """Return the totals of what the caller may see."""
    admin = call.admin
    queues = await admin.list_messaging_queues()
    exchanges = await admin.list_exchanges()
    ready_count = sum(queue.ready or 0 for queue in queues)
    unacknowledged_count = sum(queue.unacknowledged or 0 for queue in queues)
    object_totals = {
        "exchanges": len(exchanges) + len({exchange.vhost for exchange in exchanges}),
        "queues": len(queues),
        "consumers": sum(queue.consumers or 0 for queue in queues),
    }
    cluster_members = {}
    with suppress(PermissionDenied):
        cluster = await admin.describe_cluster()
        cluster_members["cluster_name"] = cluster.cluster_id
        cluster_members["node"] = node_name(cluster.metadata_leader_node_id)
        connections = (await admin.list_connections()).items
        object_totals["connections"] = len(connections)
        object_totals["channels"] = sum(connection.channels for connection in connections)
    return {
        **versions(),
        **cluster_members,
        "management_version": RABBITMQ_VERSION,
        "rates_mode": "none",
        "default_queue_type": "classic",
        "exchange_types": [
            {"name": name, "enabled": True} for name in (*EXCHANGE_TYPES, DELAYED_EXCHANGE_TYPE)
        ],
        "message_stats": {},
        "object_totals": object_totals,
        "queue_totals": {
            "messages": ready_count + unacknowledged_count,
            "messages_ready": ready_count,
            "messages_unacknowledged": unacknowledged_count,
        },
    }


async def cluster_name(call: ManagementCall) -> JsonObject:
    """Return the cluster's id as its name."""
    return {"name": (await call.admin.describe_cluster()).cluster_id}


async def list_nodes(call: ManagementCall) -> list[JsonObject]:
    """Return all nodes. One that does not answer is not running."""
    nodes = (await call.admin.describe_cluster()).nodes
    return await asyncio.gather(*(_node_json(call.admin, node) for node in nodes))


async def get_node(call: ManagementCall) -> JsonObject:
    """Return one node."""
    nodes = (await call.admin.describe_cluster()).nodes
    node = require_one(node for node in nodes if node_name(node.node_id) == call.path["node"])
    return await _node_json(call.admin, node)


async def _node_json(admin: Admin, node: NodeDescription) -> JsonObject:
    description = {"name": node_name(node.node_id), "type": "disc", "running": False}
    with suppress(ClientError, TimeoutError):
        async with asyncio.timeout(NODE_TIMEOUT_S):
            problems = (await admin.describe_damage(node.address)).problems
        return description | {
            "running": True,
            "being_drained": node.condition.name != "ACTIVE",
            "disk_free_alarm": any(problem.name == "disk_full" for problem in problems),
            "mem_alarm": False,
            "partitions": [],
        }
    return description


async def check_alarms(call: ManagementCall) -> object:
    """Fail if a node's disk is full."""
    alarms = [
        {"node": node["name"], "resource": "disk"}
        for node in await list_nodes(call)
        if node.get("disk_free_alarm")
    ]
    return _unhealthy("A node's disk is full.", alarms=alarms) if alarms else _HEALTHY


async def check_virtual_hosts(call: ManagementCall) -> object:
    """Fail if no node runs one of the queues that the caller may see."""
    queues = await call.admin.list_messaging_queues()
    if vhosts := sorted({queue.vhost for queue in queues if queue.ready is None}):
        return _unhealthy("Some queues are unavailable.", **{"virtual-hosts": vhosts})
    return _HEALTHY


async def check_in_service(call: ManagementCall) -> object:
    """Fail unless a node has an up-to-date catalog, without which it cannot route messages."""
    await call.admin.list_exchanges(vhost=call.path.get("vhost", "/"), name="amq.direct")
    return _HEALTHY


def _unhealthy(reason: str, **details: object) -> Reply:
    return Reply(HTTPStatus.SERVICE_UNAVAILABLE, {"status": "failed", "reason": reason, **details})
