"""The `streamlog dev` command, which runs a cluster of node processes on loopback."""

from __future__ import annotations

import asyncio
import shlex
import signal
import tempfile
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.command import CliCommand
from streamlog.cli.console import CONSOLE_EXTRA, serving_console
from streamlog.cli.gateway import pubsub, rabbitmq
from streamlog.cli.http_endpoint import HttpEndpoint, install_hint_if_missing
from streamlog.cli.node.dev_profile import add_dev_profile, remove_dev_profiles
from streamlog.cli.node.dev_protocols import (
    OPTIONAL_PROTOCOLS_TEXT,
    PUBSUB,
    chosen_protocols,
    first_ports,
    listener_startup_lines,
)
from streamlog.cli.options import number_option
from streamlog.cli.output import format_count, print_note
from streamlog.cli.schemas.serve import EXTRA as REGISTRY_EXTRA
from streamlog.cli.schemas.serve import serving_registry
from streamlog.model.command_failure import CommandFailed
from streamlog.model.hosts import PORT_MAX
from streamlog.tools.dev_cluster.client_warnings import KafkaClientWarningReader
from streamlog.tools.dev_cluster.existing_cluster import nodes_to_start, should_start_secure
from streamlog.tools.local_cluster import ADMIN, HOST, LocalCluster

if TYPE_CHECKING:
    from streamlog.client import Security

NODES_DEFAULT = 3
NODES_MAX = 9
SLOW_START_NOTICE_S = 5.0
"""How long `streamlog dev` waits for its nodes to start before it prints where their logs are."""
KAFKA_LOGIN_PROPERTIES = (
    f"security.protocol=SASL_SSL sasl.mechanism=SCRAM-SHA-256 sasl.username={ADMIN}"
)
FIRST_PORT_DEFAULT = 9092
FALLBACK_PUBSUB_PORT = 8681
"""The port of the dev cluster's Pub/Sub gateway if one of the nodes listens on the usual port.

With the default ports, the third node's listener for MQTT on WebSocket has that port.
"""
NODE_MONITOR_INTERVAL_SECONDS = 0.5
KAFKA_LIKE_DEFAULTS = {"STREAMLOG_AUTO_CREATE_TOPICS": "true"}
"""The node settings that make a development cluster create topics on first use, as Kafka does.

Kafka's tutorials rely on this. Native clients are not affected.
"""


def run_dev_cluster(
    nodes: Annotated[
        int | None,
        number_option(
            high=NODES_MAX,
            meaning="The number of nodes, 1 to 9. Default: as many as the data directory "
            "has, or 3.",
        ),
    ] = None,
    data_dir: Annotated[
        Path | None,
        typer.Option(
            help="Where the nodes store their data. A later start reuses it. Default: a "
            "temporary directory that is deleted when the cluster stops."
        ),
    ] = None,
    port: Annotated[
        int,
        number_option(
            high=PORT_MAX - 2 * NODES_MAX,
            metavar="PORT",
            meaning="The port of the first node. The following ports go to the other nodes, "
            "then to the metrics endpoints, the Kafka listeners, the console, the schema "
            "registry, the AMQP listeners and those of --protocols. With the default port, AMQP "
            "begins at 5672 instead, MQTT at 1883 (8083 on WebSocket), STOMP at 61613 "
            "(15674 on WebSocket), Redis at 6379, NATS at 4222, Service Bus at 5682, "
            "Pub/Sub at 8085 (8681 if MQTT has that port), and RabbitMQ's management API at 15672.",
        ),
    ] = FIRST_PORT_DEFAULT,
    secure: Annotated[
        bool,
        typer.Option(
            "--secure",
            help="Turn on TLS and authentication. This creates certificates, the user "
            "admin, and a profile that exists while the cluster runs. A data "
            "directory created with --secure always restarts with TLS and "
            "authentication.",
        ),
    ] = False,
    protocols: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAMES",
            help=f"Also serve these protocols, separated by commas: {OPTIONAL_PROTOCOLS_TEXT}. gRPC, Kafka and AMQP "
            "are always served. A data directory does not remember this option.",
        ),
    ] = None,
) -> None:
    """Run a local cluster until Ctrl-C.

    The command also serves the console, the schema registry and RabbitMQ's management API.

    The cluster's data is deleted when it stops. To keep the data, give the same --data-dir at every
    start, and repeat --protocols too.
    """
    extra_protocols = chosen_protocols(protocols or ())
    if data_dir is not None:
        directory = data_dir.resolve()
        node_count = nodes_to_start(directory, nodes, print_note) or NODES_DEFAULT
        _run_until_stopped(
            node_count,
            directory,
            port,
            extra_protocols,
            secure=should_start_secure(directory, requested=secure),
        )
        return
    with tempfile.TemporaryDirectory(prefix="streamlog-dev-") as temporary_directory:
        _run_until_stopped(
            nodes or NODES_DEFAULT,
            Path(temporary_directory),
            port,
            extra_protocols,
            secure=secure,
            is_temporary=True,
        )


def _run_until_stopped(
    node_count: int,
    directory: Path,
    port: int,
    protocols: list[str],
    *,
    secure: bool,
    is_temporary: bool = False,
) -> None:
    from streamlog.adapters import process

    ports = range(port, port + node_count)
    # A second cluster, which needs --port, must not take the port that the first one expects.
    first_ports_by_protocol = first_ports(
        node_count, None if port == FIRST_PORT_DEFAULT else port + 3 * node_count + 2
    )
    pubsub_port = (
        pubsub.DEFAULT_PORT
        if port == FIRST_PORT_DEFAULT
        else max(first_ports_by_protocol.values()) + node_count
    )
    management_port = rabbitmq.DEFAULT_PORT if port == FIRST_PORT_DEFAULT else pubsub_port + 1
    cluster = LocalCluster(
        directory,
        node_count,
        ports,
        secure=secure,
        kafka=True,
        protocols=[name for name in protocols if name != PUBSUB],
        first_ports=first_ports_by_protocol,
        defaults=KAFKA_LIKE_DEFAULTS,
    )
    warning_reader = KafkaClientWarningReader(map(cluster.log_of, cluster.addresses))

    async def start() -> None:
        await cluster.start()
        if secure:
            from streamlog.client import ClientError
            from streamlog.tools.dev_cluster.api_key import ensure_admin_api_key

            try:
                await ensure_admin_api_key(cluster)
            except ClientError as error:  # The cluster is usable without a key.
                print_note(f"could not create an API key with {cluster.password_file}: {error}")

    async def main() -> None:
        stop_event = process.stop_event_for_signals()
        if stops_at_hangup := secure and signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
            process.on_reload_signal(stop_event.set)  # Remove the profile when the terminal closes.
        profile_name = None
        start_task = asyncio.ensure_future(start())
        stop_task = asyncio.ensure_future(stop_event.wait())
        try:
            first_completed = asyncio.FIRST_COMPLETED
            await asyncio.wait(
                [start_task, stop_task], return_when=first_completed, timeout=SLOW_START_NOTICE_S
            )
            if not start_task.done() and not stop_task.done():
                typer.echo(
                    f"waiting for the nodes; their logs are in {directory}/node-*.log", err=True
                )
                await asyncio.wait([start_task, stop_task], return_when=first_completed)
            if start_task.done():
                start_task.result()
                remove_dev_profiles(cluster)
                profile_name = add_dev_profile(cluster) if secure else None
                async with AsyncExitStack() as stack:
                    lines = [
                        await serve_console(cluster, port + 3 * node_count, stack),
                        await serve_registry(cluster, port + 3 * node_count + 1, stack),
                        await serve_management(cluster, management_port, stack),
                    ]
                    if PUBSUB in protocols:
                        lines.append(await serve_pubsub(cluster, pubsub_port, stack))
                        if stops_at_hangup:  # The gateway's certificate has taken the signal.
                            process.on_reload_signal(stop_event.set)
                    lines.append(startup_text(cluster, profile_name, is_temporary=is_temporary))
                    typer.echo("\n".join(lines))
                    await monitor_nodes(cluster, stop_event, warning_reader)
                    typer.echo("stopping")
        finally:
            if profile_name:
                remove_dev_profiles(cluster)
            for task in (start_task, stop_task):
                task.cancel()
            await asyncio.wait([start_task, stop_task])
            await cluster.stop()

    process.run_event_loop(main)


async def serve_console(cluster: LocalCluster, port: int, stack: AsyncExitStack) -> str:
    """Serve the web console until `stack` closes. Return the start-up line with its URL."""
    if install_hint := install_hint_if_missing(*CONSOLE_EXTRA):
        return f"No console, because {install_hint}"
    url = await _start_server(serving_console, cluster, port, stack)
    login_note = f"  (log in as {ADMIN}; the password's file is below)" if cluster.secure else ""
    return f"Console: {url}{login_note}"


async def serve_registry(cluster: LocalCluster, port: int, stack: AsyncExitStack) -> str:
    """Serve the registry's REST API until `stack` closes. Return the start-up line with its URL."""
    if install_hint := install_hint_if_missing(
        REGISTRY_EXTRA, "fastavro"
    ):  # The nodes need the parsers.
        return f"No schema registry, because {install_hint}"
    url = await _start_server(serving_registry, cluster, port, stack)
    return f"Schema registry: schema.registry.url={url}{_port_and_login_notes(cluster, url, port)}"


async def serve_management(cluster: LocalCluster, port: int, stack: AsyncExitStack) -> str:
    """Serve RabbitMQ's management API until `stack` closes. Return the start-up line with its URL."""
    if install_hint := install_hint_if_missing(*rabbitmq.EXTRA):
        return f"No management API of RabbitMQ, because {install_hint}"
    url = await _start_server(rabbitmq.serving_management, cluster, port, stack)
    return rabbitmq.URL_LABEL + url + _port_and_login_notes(cluster, url, port)


def _port_and_login_notes(cluster: LocalCluster, url: str, port: int) -> str:
    port_taken_note = "" if url.endswith(f":{port}") else f"  (port {port} is not available)"
    return port_taken_note + (f"  (log in as {ADMIN})" if cluster.secure else "")


async def serve_pubsub(cluster: LocalCluster, port: int, stack: AsyncExitStack) -> str:
    """Serve Google Pub/Sub until `stack` closes. Return the start-up lines that say how to connect."""
    try:
        pubsub.require_pubsub_extra()
    except CommandFailed as missing_extra_error:
        return f"No Google Pub/Sub, because {missing_extra_error}"
    if any(f"{HOST}:{port}" in addresses.values() for addresses in cluster.listeners.values()):
        port = FALLBACK_PUBSUB_PORT
    certs_directory = cluster.certs / "node-1"
    cert_and_key_paths = (
        (certs_directory / "server.crt", certs_directory / "server.key") if cluster.secure else None
    )
    address = await _start_server(pubsub.serving_pubsub, cluster, port, stack, cert_and_key_paths)
    lines = [pubsub.pubsub_connection_hint(address, has_tls=cluster.secure)]
    if not address.endswith(f":{port}"):
        lines.append(f"(port {port} is not available)")
    if cluster.secure:
        lines.append(f"export GRPC_DEFAULT_SSL_ROOTS_FILE_PATH={shlex.quote(str(cluster.ca_file))}")
        lines.append(f"unset PUBSUB_EMULATOR_HOST, and use the API key in {cluster.token_file}")
    return "\n  ".join(
        [*lines, f"the project {pubsub.DEFAULT_PROJECT} has the cluster's own topics"]
    )


async def _start_server(
    server_factory: Callable[[HttpEndpoint, str, Security], AbstractAsyncContextManager[str]],
    cluster: LocalCluster,
    port: int,
    stack: AsyncExitStack,
    cert_and_key_paths: tuple[Path, Path] | None = None,
) -> str:
    """Start the console or a gateway, and return its address.

    If `port` is taken, use any free port.
    """

    async def serve(port: int) -> str:
        server = server_factory(
            HttpEndpoint(HOST, port, cert_and_key_paths), cluster.bootstrap, cluster.security
        )
        return await stack.enter_async_context(server)

    try:
        return await serve(port if port <= PORT_MAX else 0)
    except CommandFailed:
        return await serve(0)


def startup_text(
    cluster: LocalCluster, profile_name: str | None, *, is_temporary: bool = False
) -> str:
    """Return the start-up text, which says what is running and how to connect."""
    addresses_by_node = cluster.addresses
    connection_options = (
        f"--profile {profile_name}" if profile_name else f"--bootstrap {addresses_by_node[1]}"
    )
    quoted_ca_path = shlex.quote(str(cluster.ca_file))
    quoted_token_path = shlex.quote(str(cluster.token_file))
    deletion_note = "  (deleted on exit; use --data-dir to keep data)" if is_temporary else ""
    login_lines = [
        f"TLS and logins are on; the password of {ADMIN} is in {cluster.password_file}",
        f"Programs connect with the CA and an API key of {ADMIN}:",
        f"  export STREAMLOG_CA_FILE={quoted_ca_path} STREAMLOG_TOKEN_FILE={quoted_token_path}",
    ]
    return "\n".join(
        [
            f"{format_count(len(addresses_by_node), 'node')} serving; data in {cluster.directory}{deletion_note}",
            *(f"  node {node}  {address}" for node, address in addresses_by_node.items()),
            f"Kafka's clients: bootstrap.servers={cluster.kafka_bootstrap}",
            *(
                [f"  {KAFKA_LOGIN_PROPERTIES} ssl.ca.location={quoted_ca_path}"]
                if cluster.secure
                else []
            ),
            *listener_startup_lines(cluster, connection_options),
            "Metrics, in the order of the nodes (/healthz and /readyz are there too):",
            *(f"  http://{address}/metrics" for address in cluster.operations.values()),
            *(login_lines if cluster.secure else []),
            "Try, in another terminal:",
            f"  streamlog topic create hello --partitions 3 {connection_options}",
            f"  echo 'a record' | streamlog produce hello {connection_options}",
            f"  streamlog consume hello --from start --exit {connection_options}",
            *(
                [f"  kill -9 $(cat {cluster.pid_file_of(2)})  # the others continue"]
                if len(addresses_by_node) > 2
                else []
            ),
            "Ctrl-C stops the cluster.",
        ]
    )


async def monitor_nodes(
    cluster: LocalCluster, stop: asyncio.Event, warnings: KafkaClientWarningReader
) -> None:
    """Print the nodes' warnings and exits until `stop` is set. Raises CommandFailed if all nodes exit."""
    running_nodes = list(cluster.addresses)
    while running_nodes and not stop.is_set():
        for node in [node for node in running_nodes if cluster.exit_code(node) is not None]:
            running_nodes.remove(node)
            typer.echo(cluster.describe_node_exit(node), err=True)
        with suppress(TimeoutError):
            await asyncio.wait_for(stop.wait(), NODE_MONITOR_INTERVAL_SECONDS)
        for warning in await asyncio.to_thread(warnings.read_new):
            typer.echo(warning, err=True)
    if not stop.is_set():
        raise CommandFailed("all nodes have exited")


COMMAND = CliCommand(
    "dev",
    run_dev_cluster,
    "streamlog dev",
    "streamlog dev --secure",
    "streamlog dev --protocols mqtt",
    "streamlog dev --nodes 1 --data-dir ./data",
)
