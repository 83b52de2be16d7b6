"""Runs a cluster of real node processes on loopback, whose nodes can be killed and restarted.

`streamlog dev` runs such a cluster until Ctrl-C. The demonstration and the benchmark kill and
restart its nodes. A node exits when the pipe on its standard input closes, so no node outlives
this process.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from streamlog.model.access.client_options import SECURITY_KEYS
from streamlog.model.command_failure import CommandFailed
from streamlog.model.settings.address import SERVICEBUS
from streamlog.model.settings.listener_protocols import MESSAGING_PORTS, PROTOCOLS, ListenerProtocol

if TYPE_CHECKING:
    from replication.ports import Network
    from streamlog.client import Security
    from streamlog.client.transport import Connector

HOST = "127.0.0.1"
CONTROLLERS_MAX = 3
START_TIMEOUT_S = 60.0
STOP_TIMEOUT_S = 20.0
HEALTH_PAUSE_S = 0.05
HEALTH_TIMEOUT_MS = 1_000.0
LOG_LINES_SHOWN = 5
NODE_DEFAULTS = {"STREAMLOG_DISK_RESERVE_BYTES": str(64 << 20)}
"""The nodes' default environment. The disk reserve is small, because several nodes share one disk."""
LISTENERS_VARIABLE = "STREAMLOG_LISTENERS"
PORTS = range(12_000, 32_000)
PORT_ATTEMPTS = 200
ADMIN = "admin"
NODE_ENTRY_SCRIPT = str(Path(__file__).parents[1] / "cli" / "entry.py")
"""The path of the script that starts a node's process.

It is run by path because, with `python -m`, modules in the working directory would take precedence.
"""


def forget_client_variables() -> None:
    """Remove the STREAMLOG_* variables for a client's TLS and login from this process's environment.

    A program that starts its own cluster calls this, because those variables are meant for another
    cluster.
    """
    for key in SECURITY_KEYS:
        os.environ.pop(f"STREAMLOG_{key.upper()}", None)


def free_ports(port_count: int) -> list[int]:
    """Return consecutive loopback ports on which nothing is listening.

    The ports lie below the system's ephemeral range. Otherwise an outgoing connection, or the direct
    port of the first node to start, could take one of them before its node binds it.
    Raises CommandFailed if no such ports are found.
    """
    for _ in range(PORT_ATTEMPTS):
        first_port = PORTS.start + secrets.randbelow(len(PORTS) - port_count)
        ports = list(range(first_port, first_port + port_count))
        if all(map(_is_port_free, ports)):
            return ports
    raise CommandFailed(
        f"no {port_count} consecutive ports of {PORTS.start} to {PORTS.stop} are free"
    )


def _is_port_free(port: int) -> bool:
    with socket.socket() as probe_socket:
        probe_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe_socket.bind((HOST, port))
        except (OSError, OverflowError):
            return False
        return True


class LocalCluster:
    """A cluster of node processes on this machine, numbered from 1.

    All their files are in one directory: `node-1/`, `node-1.log`, `node-1.pid`, and so on.

    Args:
        directory: The directory for the nodes' data, logs and credentials.
        nodes: The number of nodes.
        ports: The client port of each node. Free ports are chosen if none are given. The nodes'
            operations ports directly follow the last one.
        secure: Whether to use TLS, logins and audit files. `start` creates the certificates and the
            admin's password if they are missing.
        kafka: Whether to add Kafka listeners. They use the ports after the operations ports if
            those are free.
        amqp: Whether to add AMQP listeners. This is short for naming "amqp" in `protocols`.
        protocols: The messaging protocols to add, such as "mqtt". One that also runs on WebSocket
            gets a second listener, such as "mqtt-ws".
        first_ports: The first node's port for each of those listeners, which the other nodes
            follow. Free ports are chosen where none is given, and instead of those that are in use.
        defaults: Environment variables for the nodes. This process's environment overrides them.
    """

    def __init__(
        self,
        directory: Path,
        nodes: int,
        ports: Sequence[int] = (),
        *,
        secure: bool = False,
        kafka: bool = False,
        amqp: bool = False,
        protocols: Sequence[str] = (),
        first_ports: Mapping[str, int] | None = None,
        defaults: Mapping[str, str] | None = None,
    ) -> None:
        self._default_variables = {**NODE_DEFAULTS, **(defaults or {})}
        client_ports = list(ports) or free_ports((3 if kafka else 2) * nodes)[:nodes]
        self.directory = directory
        self.addresses = {
            node_id: f"{HOST}:{client_ports[node_id - 1]}" for node_id in range(1, nodes + 1)
        }
        self.operations = {n: f"{HOST}:{client_ports[nodes - 1] + n}" for n in range(1, nodes + 1)}
        """The addresses at which the nodes answer /metrics, /healthz and /readyz."""
        kafka_ports = [client_ports[nodes - 1] + nodes + n for n in self.addresses if kafka]
        kafka_ports = kafka_ports if all(map(_is_port_free, kafka_ports)) else free_ports(nodes)
        self.kafka = {n: f"{HOST}:{port}" for n, port in enumerate(kafka_ports, start=1)}
        self.first_ports = first_ports or {}
        self.listeners: dict[str, dict[int, str]] = {}
        """The nodes' addresses for each messaging listener, such as "amqp", "mqtt" or "mqtt-ws"."""
        for name in MESSAGING_PORTS:
            if PROTOCOLS[name].api.name in protocols or (amqp and name == "amqp"):
                self.listeners[name] = self._unused_addresses(self.first_ports.get(name))
        self.amqp = self.listeners.get("amqp", {})
        self.secure = secure
        self.certs = directory / "certs"
        self.ca_file = self.certs / "ca.crt"
        self.password_file = directory / "admin.password"
        self.token_file = directory / "admin.token"
        """The file in which `streamlog dev` keeps an API key of the admin."""
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    @property
    def bootstrap(self) -> str:
        """The addresses of all nodes for native clients, separated by commas."""
        return ",".join(self.addresses.values())

    @property
    def kafka_bootstrap(self) -> str:
        """The addresses of all nodes for Kafka clients, separated by commas."""
        return ",".join(self.kafka.values())

    @property
    def amqp_urls(self) -> dict[int, str]:
        """The URL of each node for RabbitMQ's clients, without a user or a password."""
        return self.urls("amqp")

    def urls(self, listener: str) -> dict[int, str]:
        """Return each node's URL for one of `listeners`, without a user or a password."""
        protocol = self._protocol_of(listener)
        addresses = self.listeners.get(listener, {})
        return {node: protocol.url(address) for node, address in addresses.items()}

    @property
    def servicebus_connection_string(self) -> str:
        """The connection string with which Azure Service Bus clients reach the first node.

        For a secured cluster it contains the placeholder API_KEY, which the user must replace with a key.
        """
        login = "SharedAccessKeyName=RootManageSharedAccessKey;SharedAccessKey=SAS_KEY_VALUE"
        signature = "SharedAccessSignature sr=any&sig=API_KEY&se=4102444800&skn=any"
        credentials = (
            f"SharedAccessSignature={signature}"
            if self.secure
            else f"{login};UseDevelopmentEmulator=true"
        )
        return f"Endpoint={self.urls(SERVICEBUS)[1]};{credentials}"

    def _protocol_of(self, listener: str) -> ListenerProtocol:
        return PROTOCOLS[listener].with_tls if self.secure else PROTOCOLS[listener]

    @property
    def data_directories(self) -> list[Path]:
        """The nodes' data directories, in the order of their ids."""
        return [self.directory / f"node-{node}" for node in self.addresses]

    @property
    def admin_login(self) -> dict[str, str]:
        """The admin's CA file, user name and password file, under the keys of a CLI profile.

        It is empty for an unsecured cluster.
        """
        login = {"ca_file": self.ca_file, "user": ADMIN, "password_file": self.password_file}
        return {key: str(value) for key, value in login.items() if self.secure}

    @property
    def client_environment(self) -> dict[str, str]:
        """The environment variables with which a client logs in as the admin."""
        return {f"STREAMLOG_{key.upper()}": value for key, value in self.admin_login.items()}

    @property
    def security(self) -> Security:
        """The admin's login for the Python client."""
        from streamlog.client import Security

        return Security.from_variables(self.client_environment)

    def audit_file_of(self, node: int) -> Path:
        """Return the file in which a secured node records logins, refusals and changes."""
        return self.directory / f"node-{node}.audit"

    def log_of(self, node: int) -> Path:
        """Return the file that receives the node's output."""
        return self.directory / f"node-{node}.log"

    def pid_file_of(self, node: int) -> Path:
        """Return the file that holds the node's process id, so that a user can kill it."""
        return self.directory / f"node-{node}.pid"

    def pids(self) -> list[int]:
        """Return the process ids of the running nodes."""
        return [process.pid for process in self._processes.values() if process.poll() is None]

    def exit_code(self, node: int) -> int | None:
        """Return the node's exit code, or None while it is running."""
        return self._processes[node].poll()

    async def start(self) -> None:
        """Start all nodes and wait until they are ready.

        Raises CommandFailed, with the last lines of the node's log, if a node exits instead.
        """
        self._refuse_ports_in_use()
        try:
            self.directory.mkdir(parents=True, exist_ok=True)
            if self.secure:
                self._make_credentials()
            for node in self.addresses:
                self.spawn(node)
        except OSError as error:
            raise CommandFailed(
                f"cannot start nodes in {self.directory}: {error.strerror}"
            ) from error
        await self.await_ready()

    def _make_credentials(self) -> None:
        from streamlog.tools.certs import directory, files

        if not self.password_file.exists():
            files.write_atomically(
                self.password_file, f"{secrets.token_hex(16)}\n".encode(), files.PRIVATE_MODE
            )
        if self.ca_file.exists():
            directory.renew(self.certs)  # The directory may be more than a year old.
        directory.init(self.certs, dict.fromkeys(self.addresses, (HOST, "localhost")), [ADMIN])

    def _security_variables_of(self, node: int) -> dict[str, str]:
        if not self.secure:
            return {}
        return {
            "STREAMLOG_CERTS_DIR": str(self.certs / f"node-{node}"),
            "STREAMLOG_ADMIN_PASSWORD_FILE": str(self.password_file),
            "STREAMLOG_AUDIT_FILE": str(self.audit_file_of(node)),
        }

    def _listeners_of(self, node: int) -> dict[str, str]:
        """Return the environment variable that configures a node's Kafka and messaging listeners.

        Listeners that this process's environment already names are kept.
        """
        node_listeners = ",".join(
            f"{name}={self._protocol_of(name).name}@{addresses[node]}"
            for name, addresses in {"kafka": self.kafka, **self.listeners}.items()
            if addresses
        )
        return (
            {
                LISTENERS_VARIABLE: f"{node_listeners},{os.environ.get(LISTENERS_VARIABLE, '')}".rstrip(
                    ","
                )
            }
            if node_listeners
            else {}
        )

    def _all_addresses(self) -> list[str]:
        address_tables = (self.addresses, self.operations, self.kafka, *self.listeners.values())
        return [
            address
            for addresses_by_node in address_tables
            for address in addresses_by_node.values()
        ]

    def _unused_addresses(self, first_port: int | None) -> dict[int, str]:
        """Return a free loopback address for each node, for one additional listener.

        The ports count up from `first_port` if it is given. A port that this cluster or another process
        already uses is replaced by a random free one.
        """
        addresses_by_node: dict[int, str] = {}
        for node in self.addresses:
            port = first_port + node - 1 if first_port else free_ports(1)[0]
            while not _is_port_free(port) or f"{HOST}:{port}" in (
                *self._all_addresses(),
                *addresses_by_node.values(),
            ):
                (port,) = free_ports(1)
            addresses_by_node[node] = f"{HOST}:{port}"
        return addresses_by_node

    def _refuse_ports_in_use(self) -> None:
        """Raise CommandFailed if one of the cluster's ports is in use.

        Otherwise another cluster could answer the health checks for nodes that are about to fail.
        """
        for address in self._all_addresses():
            if not _is_port_free(int(address.rpartition(":")[2])):
                raise CommandFailed(
                    f"the address {address} is in use by another process; is another cluster "
                    "running? Choose other ports with --port."
                )

    async def restart(self, node: int) -> None:
        """Start a node that has exited, and wait until it is ready."""
        self.spawn(node)
        await self.await_ready()

    def kill(self, node: int) -> None:
        """Kill a node with SIGKILL, and wait for it to exit."""
        self.signal(node, signal.SIGKILL)
        _reap_process(self._processes[node])

    def signal(self, node: int, signal_number: signal.Signals) -> None:
        """Send the Unix signal with this number to a node's process."""
        self._processes[node].send_signal(signal_number)

    async def stop(self) -> None:
        """Stop all nodes gracefully, and kill those that are still running after STOP_TIMEOUT_S."""
        for process in self._processes.values():
            if process.poll() is None:
                process.terminate()
        deadline_s = asyncio.get_running_loop().time() + STOP_TIMEOUT_S
        while self.pids() and asyncio.get_running_loop().time() < deadline_s:
            await asyncio.sleep(HEALTH_PAUSE_S)
        self.kill_all()

    def kill_all(self) -> None:
        """Kill all running nodes immediately."""
        for process in self._processes.values():
            if process.poll() is None:
                process.kill()
            _reap_process(process)

    async def await_ready(self) -> None:
        """Wait until every started node is ready. Raises CommandFailed if one exits or hangs."""
        # gRPC is imported only after the processes have started, because it is not fork-safe.
        from streamlog.adapters.network import NodeNetwork
        from streamlog.client.connections.grpc_transport import GrpcConnector
        from streamlog.client.connections.tls import TlsFiles

        network = GrpcConnector(tls=TlsFiles(self.ca_file)) if self.secure else NodeNetwork()
        deadline_s = asyncio.get_running_loop().time() + START_TIMEOUT_S
        unready_nodes = list(self._processes)
        while unready_nodes:
            for node in list(unready_nodes):
                if self.exit_code(node) is not None:
                    raise CommandFailed(self.describe_node_exit(node))
                if await serves(network, self.addresses[node], HEALTH_TIMEOUT_MS):
                    unready_nodes.remove(node)
            if unready_nodes and asyncio.get_running_loop().time() > deadline_s:
                raise CommandFailed(
                    f"node {unready_nodes[0]} is not ready after {START_TIMEOUT_S:.0f} s;"
                    f"{self._end_of_log(unready_nodes[0])}"
                )
            if unready_nodes:
                await asyncio.sleep(HEALTH_PAUSE_S)

    def describe_node_exit(self, node: int) -> str:
        """Return a message with the node's exit code and the last lines of its log."""
        return f"node {node} ended with code {self.exit_code(node)};{self._end_of_log(node)}"

    def spawn(self, node: int) -> None:
        """Start the process of a node that is not running, without waiting for it."""
        voters = [node_id for node_id in self.addresses if node_id <= CONTROLLERS_MAX]
        with self.log_of(node).open("ab") as log:
            self._processes[node] = subprocess.Popen(
                [
                    sys.executable,
                    "-P",
                    NODE_ENTRY_SCRIPT,
                    "server",
                    f"--data-dir={self.directory / f'node-{node}'}",
                    f"--node-id={node}",
                    f"--bind={self.addresses[node]}",
                    f"--operations-bind={self.operations[node]}",
                    f"--controllers={','.join(f'{voter_id}@{self.addresses[voter_id]}' for voter_id in voters)}",
                    *(["--bootstrap"] if node in voters else []),
                    "--stop-with-input",
                ],
                env={
                    **self._default_variables,
                    **os.environ,
                    **self._security_variables_of(node),
                    **self._listeners_of(node),
                },
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                # Ctrl-C in the terminal is for this process alone, which then stops the nodes.
                start_new_session=True,
            )
        self.pid_file_of(node).write_text(f"{self._processes[node].pid}\n")

    def _end_of_log(self, node: int) -> str:
        lines = self.log_of(node).read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
        return "\n  ".join([f" the end of {self.log_of(node)}:", *lines])


async def serves(network: Network | Connector, address: str, timeout_ms: float) -> bool:
    """Return whether the node at the address answers the gRPC health check with SERVING."""
    from grpc_health.v1 import health_pb2

    from replication.ports import CallFailed
    from streamlog.client.transport import TransportError
    from streamlog.node.health import SERVICE_NAME

    channel = network.connect(address)
    try:
        request = health_pb2.HealthCheckRequest().SerializeToString()
        answer = await channel.unary(f"/{SERVICE_NAME}/Check", request, timeout_ms)
    except (CallFailed, TransportError):
        return False
    finally:
        await channel.close()
    status = health_pb2.HealthCheckResponse.FromString(answer).status
    return bool(status == health_pb2.HealthCheckResponse.SERVING)


def _reap_process(process: subprocess.Popen[bytes]) -> None:
    """Wait for a process to exit, and close the pipe to its standard input."""
    process.wait()
    if process.stdin is not None:
        process.stdin.close()
