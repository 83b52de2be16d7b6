"""One-node clusters for tests, and the rule that decides when the next test needs a new one.

Starting a node takes over a second, but deleting its topics takes milliseconds. So tests reuse a
node unless something of the previous test could survive the deletion. The main example is a client
that is still connected, because it would read and write the next test's topics of the same name.

Nothing here runs an event loop in the caller's thread, so asynchronous tests can call it too.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from streamlog.client import Admin as AsyncAdmin
from streamlog.client import CallPolicy, ClientError, QueueUnknown, Security, TopicUnknown
from streamlog.client.sync import Admin
from streamlog.model.access.client_options import SECURITY_KEYS
from streamlog.model.command_failure import CommandFailed
from streamlog.model.internal_topics import MESSAGING_TOPIC, is_internal
from streamlog.model.settings.address import (
    AMQP,
    MQTT,
    MQTT_WS,
    NATS,
    REDIS,
    STOMP,
    STOMP_WS,
    port_of,
)
from streamlog.model.settings.listener_protocols import APIS, MESSAGING_PORTS
from streamlog.tools.local_cluster import HOST, START_TIMEOUT_S, LocalCluster, free_ports
from streamlog.tools.servicebus.apply import apply
from streamlog.tools.servicebus.config import parse_config
from streamlog.tools.servicebus.document import load_document

BOOTSTRAP_VARIABLE = "STREAMLOG_BOOTSTRAP"
CLIENT_VARIABLES = (
    BOOTSTRAP_VARIABLE,
    "STREAMLOG_PROFILE",
    *(f"STREAMLOG_{key.upper()}" for key in SECURITY_KEYS),
)
"""The variables that would lead a client to another cluster, or make it log in."""
NODE_DEFAULTS = {
    "STREAMLOG_AUTO_CREATE_TOPICS": "true",  # For Kafka's clients, as in `streamlog dev`.
    "STREAMLOG_DISK_RESERVE_BYTES": "0",
    "STREAMLOG_GROUPS_PARTITIONS": "1",
    "STREAMLOG_JOURNAL_FILE_BYTES": str(4 << 20),
}
NODE_ID = 1
BASE_PORT_COUNT = 3
"""The number of TCP ports that a test node uses for gRPC, health checks and Kafka's clients.

They come first in its block of ports, before those of the messaging protocols.
"""
PORTS_PER_NODE = BASE_PORT_COUNT + len(MESSAGING_PORTS) + 1
"""The size of a node's block of ports. The last port is bound to reserve the block."""
PORT_RESERVATIONS_MAX = 100
"""How many earlier nodes keep their ports reserved, because clients may still be calling them."""
POLICY = CallPolicy(request_timeout_ms=5_000, total_timeout_ms=5_000)
DISCONNECT_WAIT_S = 0.5
POLL_S = 0.01


class StreamlogCluster:
    """A running cluster of one node, without TLS or logins.

    Attributes:
        bootstrap: The address for the Python client, the command line and other gRPC clients.
        kafka_bootstrap: The address for Kafka's clients, as their `bootstrap.servers`.
        amqp_url: The URL for RabbitMQ's clients.
        mqtt_url: The URL for MQTT clients.
        mqtt_address: The host and the port of `mqtt_url`, for clients that take no URL.
        mqtt_websocket_url: The URL for MQTT clients on WebSocket.
        stomp_address: The host and the port for STOMP clients.
        stomp_websocket_url: The URL for STOMP clients on WebSocket.
        redis_url: The URL for Redis clients.
        nats_url: The URL for NATS clients.
        servicebus_connection_string: The connection string for Azure Service Bus clients.
        log_file: The file to which the node logs.
    """

    def __init__(self, node: LocalCluster) -> None:
        self._node = node
        self.bootstrap = node.bootstrap
        self.kafka_bootstrap = node.kafka_bootstrap
        self.amqp_url = node.urls(AMQP)[NODE_ID]
        self.mqtt_url = node.urls(MQTT)[NODE_ID]
        self.mqtt_address = (HOST, port_of(self.mqtt_url))
        self.mqtt_websocket_url = node.urls(MQTT_WS)[NODE_ID]
        self.stomp_address = (HOST, port_of(node.urls(STOMP)[NODE_ID]))
        self.stomp_websocket_url = node.urls(STOMP_WS)[NODE_ID]
        self.redis_url = node.urls(REDIS)[NODE_ID]
        self.nats_url = node.urls(NATS)[NODE_ID]
        self.servicebus_connection_string = node.servicebus_connection_string
        self.log_file = node.log_of(NODE_ID)

    def apply_servicebus(self, config: str | os.PathLike[str] | dict[str, Any]) -> None:
        """Create Service Bus entities, as `streamlog servicebus apply` does.

        Args:
            config: The path of the emulator's Config.json, or its content as a dict.

        Raises:
            CommandFailed: The configuration is invalid, or conflicts with an existing entity.
        """
        servicebus_config = parse_config(
            config if isinstance(config, dict) else load_document(Path(config))
        )

        async def work() -> None:
            async with AsyncAdmin(self.bootstrap, policy=POLICY, security=Security()) as admin:
                await apply(admin, servicebus_config)

        with ThreadPoolExecutor(1) as executor:
            executor.submit(asyncio.run, work()).result()

    def reset(self) -> None:
        """Delete all queues, consumer groups and topics, and with them the scheduled messages.

        That includes the queues of AMQP clients. Exchanges, MQTT sessions and retained messages stay.

        Raises:
            GroupInUse: A consumer group still has members.
        """
        with self._admin() as admin:
            _delete_data(admin)

    def kill(self) -> None:
        """End the node with SIGKILL, as a crash would."""
        self._node.kill_all()

    def restart(self) -> None:
        """Start the node again with its addresses and data, and wait until it is ready.

        If the node is running, it is killed first.
        """
        self._node.kill_all()
        self._node.spawn(NODE_ID)
        deadline = time.monotonic() + START_TIMEOUT_S
        while not self._is_ready():
            if self._node.exit_code(NODE_ID) is not None:
                raise CommandFailed(self._node.describe_node_exit(NODE_ID))
            if time.monotonic() > deadline:
                raise CommandFailed(
                    f"the node is not ready after {START_TIMEOUT_S:.0f} s. See {self.log_file}."
                )
            time.sleep(POLL_S)

    def _is_ready(self) -> bool:
        try:
            with closing(HTTPConnection(self._node.operations[NODE_ID], timeout=1)) as connection:
                connection.request("GET", "/readyz")
                with connection.getresponse() as response:
                    return response.status == 200
        except (OSError, HTTPException):
            return False

    def _admin(self) -> Admin:
        return Admin(self.bootstrap, policy=POLICY, security=Security())

    def __repr__(self) -> str:
        return f"<StreamlogCluster at {self.bootstrap}, for Kafka at {self.kafka_bootstrap}>"


class ClusterPool:
    """Starts, reuses and ends the clusters of one pytest process."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._started_count = 0
        self._nodes: dict[StreamlogCluster, LocalCluster] = {}
        self._port_reservations: deque[socket.socket] = deque()
        self._reused_cluster: StreamlogCluster | None = None
        self._reused_pids_and_settings: object = None
        """The process and the settings with which the reused cluster was started."""

    def empty_cluster(self) -> StreamlogCluster:
        """Return the previous test's cluster after emptying it, or else a new one."""
        if self._reused_cluster is not None and not self._try_to_empty(self._reused_cluster):
            self._discard(self._reused_cluster)
            self._reused_cluster = None
        if self._reused_cluster is None:
            self._reused_cluster = self.new_cluster()
            self._reused_pids_and_settings = (
                self._nodes[self._reused_cluster].pids(),
                _node_variables(),
            )
        return self._reused_cluster

    def new_cluster(self) -> StreamlogCluster:
        """Start a cluster at new addresses. Raise CommandFailed if its node does not start."""
        self._started_count += 1
        directory = self._directory / f"cluster-{self._started_count}"
        directory.mkdir()
        first_port = self._reserve_ports()
        ports_by_protocol = {
            name: port for port, name in enumerate(MESSAGING_PORTS, first_port + BASE_PORT_COUNT)
        }
        node = LocalCluster(
            directory,
            1,
            [first_port],
            kafka=True,
            protocols=[api.name for api in APIS],
            first_ports=ports_by_protocol,
            defaults=NODE_DEFAULTS,
        )
        cluster = StreamlogCluster(node)
        self._nodes[cluster] = node
        try:
            cluster.restart()
        except BaseException:
            self._discard(cluster)
            raise
        return cluster

    def close(self) -> None:
        """End all nodes and delete their data. Their logs stay."""
        for cluster in list(self._nodes):
            self._discard(cluster)
        while self._port_reservations:
            self._port_reservations.pop().close()

    def _try_to_empty(self, cluster: StreamlogCluster) -> bool:
        """Delete the cluster's data, and return whether it is now as good as a new cluster."""
        node = self._nodes[cluster]
        if (node.pids(), _node_variables()) != self._reused_pids_and_settings:
            return False
        try:
            deadline = time.monotonic() + DISCONNECT_WAIT_S
            while _has_clients(node):  # A client that was closed may need a moment to disconnect.
                if time.monotonic() > deadline:
                    return False
                time.sleep(POLL_S)
            with cluster._admin() as admin:  # noqa: SLF001 - private for the tests that use it
                if admin.describe_access() or _has_used_messaging(admin):
                    return False
                _delete_data(admin)
        except (ClientError, OSError):
            return False
        return True

    def _discard(self, cluster: StreamlogCluster) -> None:
        node = self._nodes.pop(cluster)
        node.kill_all()
        shutil.rmtree(node.data_directories[0], ignore_errors=True)

    def _reserve_ports(self) -> int:
        """Reserve a block of ports that no other pytest process will choose, and return its first port.

        A node binds its ports only a second later. Meanwhile another process, such as a worker of
        pytest-xdist, could find the same ports free. So blocks are aligned, and each is claimed by
        binding its last port.
        """
        while True:
            candidate_ports = free_ports(2 * PORTS_PER_NODE - 1)
            first_port = next(port for port in candidate_ports if port % PORTS_PER_NODE == 0)
            reservation = socket.socket()
            try:
                reservation.bind((HOST, first_port + PORTS_PER_NODE - 1))
                reservation.listen()
            except OSError:
                reservation.close()
                continue
            self._port_reservations.append(reservation)
            if len(self._port_reservations) > PORT_RESERVATIONS_MAX:
                self._port_reservations.popleft().close()
            return first_port


def _has_used_messaging(admin: Admin) -> bool:
    return any(topic.name == MESSAGING_TOPIC for topic in admin.list_topics())


def _delete_data(admin: Admin) -> None:
    for messaging_queue in admin.list_messaging_queues() if _has_used_messaging(admin) else ():
        admin.delete_messaging_queue(messaging_queue.name, vhost=messaging_queue.vhost)
    for queue in admin.list_queues():
        with suppress(QueueUnknown):  # The node is deleting what stored those queues.
            admin.delete_queue(queue.name)
    for group in admin.list_groups():
        admin.delete_group(group.name)
    for topic in admin.list_topics():
        if not is_internal(topic.name):
            with suppress(TopicUnknown):
                admin.delete_topic(topic.name)


def _node_variables() -> dict[str, str]:
    """Return the STREAMLOG_* environment variables, from which a new node would take its settings."""
    return {name: value for name, value in os.environ.items() if name.startswith("STREAMLOG_")}


def _has_clients(node: LocalCluster) -> bool:
    """Return whether any process except the node itself has a connection to the node.

    Raises OSError where Linux's /proc is not available.
    """
    addresses = (
        node.bootstrap,
        node.kafka_bootstrap,
        *(addresses_by_node[NODE_ID] for addresses_by_node in node.listeners.values()),
    )
    hex_port_suffixes = tuple(f":{int(address.rpartition(':')[2]):04X}" for address in addresses)
    lines = Path("/proc/net/tcp").read_text().splitlines()
    with suppress(FileNotFoundError):  # The machine may have no IPv6.
        lines += Path("/proc/net/tcp6").read_text().splitlines()
    client_socket_links = set()
    for line in lines:
        _, _, remote_address, state, _, _, _, _, _, inode, *_ = line.split()
        if (
            remote_address.endswith(hex_port_suffixes) and state == "01"
        ):  # The connection is established.
            client_socket_links.add(f"socket:[{inode}]")
    for pid in node.pids() if client_socket_links else ():
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                client_socket_links.discard(str(descriptor.readlink()))
    return bool(client_socket_links)
