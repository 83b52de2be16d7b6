"""Serves the connections and the consumers of all broker protocols."""

from __future__ import annotations

from streamlog.client import Admin, MessagingConnection, MessagingConsumer
from streamlog.gateways.rabbitmq.call import (
    ANONYMOUS_USER,
    NO_CONTENT,
    JsonObject,
    ManagementCall,
    Reply,
    node_name,
    require_one,
)
from streamlog.model.hosts import split_address


def _connection_json(connection: MessagingConnection) -> JsonObject:
    peer_host, peer_port = split_address(connection.address) or (connection.address, 0)
    client_properties = {"connection_name": connection.name, "product": connection.client}
    return {
        "name": connection.connection_id,
        "vhost": connection.vhost,
        "user": connection.user or ANONYMOUS_USER,
        "node": node_name(connection.node_id),
        "protocol": connection.protocol,
        "type": "network",
        "state": "blocked" if connection.blocked_reason else "running",
        "peer_host": peer_host,
        "peer_port": peer_port,
        "channels": connection.channels,
        "connected_at": connection.opened_at_ms,
        "client_properties": {name: text for name, text in client_properties.items() if text},
    } | ({"user_provided_name": connection.name} if connection.name else {})


async def list_connections(call: ManagementCall) -> list[JsonObject]:
    """Return all connections, or those of the virtual host or the user in the path."""
    listing = await call.admin.list_connections(vhost=call.path.get("vhost"))
    user = call.path.get("user")
    return [each for each in map(_connection_json, listing.items) if user in (None, each["user"])]


async def get_connection(call: ManagementCall) -> JsonObject:
    """Return one connection."""
    connections = await list_connections(call)
    return require_one(each for each in connections if each["name"] == call.path["connection"])


async def close_connection(call: ManagementCall) -> Reply:
    """Close one connection."""
    await call.admin.close_connection((await get_connection(call))["name"])
    return NO_CONTENT


async def close_connections_of_user(call: ManagementCall) -> Reply:
    """Close all connections of a user."""
    for connection in await list_connections(call):
        await call.admin.close_connection(connection["name"])
    return NO_CONTENT


def _consumer_json(consumer: MessagingConsumer) -> JsonObject:
    return {
        "consumer_tag": consumer.tag,
        "queue": {"name": consumer.queue, "vhost": consumer.vhost},
        "channel_details": {
            "connection_name": consumer.connection_id,
            "user": consumer.user or ANONYMOUS_USER,
        },
        "ack_required": not consumer.auto_ack,
        "exclusive": consumer.exclusive,
        "prefetch_count": consumer.prefetch,
        "arguments": {"x-priority": consumer.priority} if consumer.priority else {},
    }


async def consumers_json(admin: Admin, vhost: str | None, queue: str | None) -> list[JsonObject]:
    """Describe the consumers of a queue, of a virtual host, or of the cluster."""
    return list(map(_consumer_json, (await admin.list_consumers(vhost=vhost, queue=queue)).items))


async def list_consumers(call: ManagementCall) -> list[JsonObject]:
    """Return the consumers of one virtual host or of all."""
    return await consumers_json(call.admin, call.path.get("vhost"), None)
