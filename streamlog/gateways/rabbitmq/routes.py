"""Lists the paths of the management API, with the handler of each method."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NoReturn

from streamlog.gateways.rabbitmq import (
    bindings,
    cluster,
    connections,
    definitions,
    messages,
    permissions,
    topology,
    users,
)
from streamlog.gateways.rabbitmq.call import Handler, ManagementCall, bad_request, not_found


async def _list_policies(call: ManagementCall) -> list[object]:
    await cluster.check_in_service(call)  # This checks the login and the virtual host.
    return []


async def _find_policy(call: ManagementCall) -> NoReturn:
    await _list_policies(call)
    raise not_found()


async def _put_policy(call: ManagementCall) -> NoReturn:
    await _list_policies(call)
    raise bad_request("Policies are not supported. Declare the queue with arguments instead.")


_BINDINGS_BETWEEN: Final = "/api/bindings/{vhost}/e/{source}/{kind}/{destination}"
_DEFINITIONS: Final[Mapping[str, Handler]] = {
    "GET": definitions.export_definitions,
    "POST": definitions.import_definitions,
}
ROUTES: Final[Mapping[str, Mapping[str, Handler]]] = {
    "/api/overview": {"GET": cluster.overview},
    "/api/cluster-name": {"GET": cluster.cluster_name},
    "/api/nodes": {"GET": cluster.list_nodes},
    "/api/nodes/{node}": {"GET": cluster.get_node},
    "/api/health/checks/alarms": {"GET": cluster.check_alarms},
    "/api/health/checks/local-alarms": {"GET": cluster.check_alarms},
    "/api/health/checks/virtual-hosts": {"GET": cluster.check_virtual_hosts},
    "/api/health/checks/is-in-service": {"GET": cluster.check_in_service},
    "/api/health/checks/ready-to-serve-clients": {"GET": cluster.check_in_service},
    "/api/aliveness-test/{vhost}": {"GET": cluster.check_in_service},
    "/api/vhosts": {"GET": topology.list_vhosts},
    "/api/vhosts/{vhost}": {
        "GET": topology.get_vhost,
        "PUT": topology.put_vhost,
        "DELETE": topology.delete_vhost,
    },
    "/api/vhosts/{vhost}/connections": {"GET": connections.list_connections},
    "/api/vhosts/{vhost}/permissions": {"GET": permissions.list_permissions},
    "/api/exchanges": {"GET": topology.list_exchanges},
    "/api/exchanges/{vhost}": {"GET": topology.list_exchanges},
    "/api/exchanges/{vhost}/{exchange}": {
        "GET": topology.get_exchange,
        "PUT": topology.put_exchange,
        "DELETE": topology.delete_exchange,
    },
    "/api/exchanges/{vhost}/{exchange}/bindings/source": {
        "GET": bindings.list_bindings_from_exchange
    },
    "/api/exchanges/{vhost}/{exchange}/bindings/destination": {
        "GET": bindings.list_bindings_to_exchange
    },
    "/api/exchanges/{vhost}/{exchange}/publish": {"POST": messages.publish},
    "/api/queues": {"GET": topology.list_queues},
    "/api/queues/{vhost}": {"GET": topology.list_queues},
    "/api/queues/{vhost}/{queue}": {
        "GET": topology.get_queue,
        "PUT": topology.put_queue,
        "DELETE": topology.delete_queue,
    },
    "/api/queues/{vhost}/{queue}/bindings": {"GET": bindings.list_bindings_of_queue},
    "/api/queues/{vhost}/{queue}/contents": {"DELETE": topology.purge_queue},
    "/api/queues/{vhost}/{queue}/get": {"POST": messages.get},
    "/api/bindings": {"GET": bindings.list_bindings},
    "/api/bindings/{vhost}": {"GET": bindings.list_bindings},
    _BINDINGS_BETWEEN: {"GET": bindings.list_bindings_between, "POST": bindings.post_binding},
    _BINDINGS_BETWEEN + "/{properties_key}": {
        "GET": bindings.get_binding,
        "DELETE": bindings.delete_binding,
    },
    "/api/connections": {"GET": connections.list_connections},
    "/api/connections/{connection}": {
        "GET": connections.get_connection,
        "DELETE": connections.close_connection,
    },
    "/api/connections/username/{user}": {
        "GET": connections.list_connections,
        "DELETE": connections.close_connections_of_user,
    },
    "/api/consumers": {"GET": connections.list_consumers},
    "/api/consumers/{vhost}": {"GET": connections.list_consumers},
    "/api/whoami": {"GET": users.who_am_i},
    "/api/users": {"GET": users.list_users},
    "/api/users/without-permissions": {"GET": permissions.list_users_without_permissions},
    "/api/users/bulk-delete": {"POST": users.delete_users},
    "/api/users/{user}": {
        "GET": users.get_user,
        "PUT": users.put_user,
        "DELETE": users.delete_user,
    },
    "/api/users/{user}/permissions": {"GET": permissions.list_permissions},
    "/api/permissions": {"GET": permissions.list_permissions},
    "/api/permissions/{vhost}/{user}": {
        "GET": permissions.get_permission,
        "PUT": permissions.put_permission,
        "DELETE": permissions.delete_permission,
    },
    "/api/policies": {"GET": _list_policies},
    "/api/policies/{vhost}": {"GET": _list_policies},
    "/api/policies/{vhost}/{policy}": {
        "GET": _find_policy,
        "PUT": _put_policy,
        "DELETE": _find_policy,
    },
    "/api/definitions": _DEFINITIONS,
    "/api/definitions/{vhost}": _DEFINITIONS,
}
