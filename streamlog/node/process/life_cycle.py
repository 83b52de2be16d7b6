"""Runs one node on the real ports until it stops, and explains a failure to the operator."""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import random
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from replication.background import start_background
from replication.errors import DirectoryOutdated, ReplicationError
from replication.ports import CallFailed, Clock, Ports
from streamlog.adapters.clock import RealClock
from streamlog.adapters.defects import BackgroundDefect, defects_reported_to
from streamlog.adapters.disk.disk import RealDisk
from streamlog.adapters.garbage_collection import set_replica_counter
from streamlog.adapters.grpc.options import CONNECTIONS_MAX, MESSAGE_BYTES_MAX
from streamlog.adapters.http.operations_server import OperationsServer
from streamlog.adapters.identity.access import open_access_ports
from streamlog.adapters.network import NodeNetwork
from streamlog.adapters.object_stores.location import open_store
from streamlog.adapters.process import (
    count_open_connections,
    has_notify_socket,
    notify_supervisor,
    on_reload_signal,
)
from streamlog.adapters.secret_file import unusable_file_error
from streamlog.adapters.tls.certificates import NodeCertificates
from streamlog.adapters.worker import ThreadWorker
from streamlog.model.command_failure import CommandFailed
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.hosts import split_address
from streamlog.model.object_store import ObjectStore
from streamlog.model.settings.address import port_of
from streamlog.model.settings.node import NodeConfig
from streamlog.model.settings.security import missing_security_settings
from streamlog.node.connection_watch import ConnectionMonitor
from streamlog.node.node import StreamlogNode, build_node
from streamlog.storage.identity import IdentityRefused

if TYPE_CHECKING:
    from prometheus_client.registry import Collector

READY_POLL_INTERVAL_S: Final = 0.5
CONNECTION_COUNT_PAUSES_S: Final = (1.0, 10.0)
"""The shortest and the longest pause between two counts of the node's open connections.

Within these bounds, the pause adapts so that counting takes about 1% of the time.
"""

_LOG = logging.getLogger(__name__)


class NodeFatalError(Exception):
    """The node could not start or continue. The message explains why to the operator."""

    @property
    def was_node_removed(self) -> bool:
        """Whether the cluster has removed the node, so that no restart can help."""
        return isinstance(self.__cause__, StreamlogError) and "removed" in self.__cause__.metadata


async def serve_node(
    config: NodeConfig,
    data_directory: Path,
    stop_event: asyncio.Event,
    reread_config: Callable[[], NodeConfig] | None = None,
    connections_max: int = CONNECTIONS_MAX,
    on_failure: Callable[[], None] = lambda: None,
) -> None:
    """Run a node until `stop_event` is set. Raises NodeFatalError.

    On SIGHUP, the node applies the settings that `reread_config` returns. `on_failure` is called when the
    node has failed permanently, before it is stopped.
    """
    while True:
        try:
            await _build_and_run_node(
                config, data_directory, stop_event, reread_config, connections_max, on_failure
            )
        except DirectoryOutdated:
            continue  # The next start knows that the data is outdated, and has its replicas replaced.
        return


async def _build_and_run_node(
    config: NodeConfig,
    data_directory: Path,
    stop_event: asyncio.Event,
    reread_config: Callable[[], NodeConfig] | None,
    connections_max: int,
    on_failure: Callable[[], None],
) -> None:
    disk = RealDisk(data_directory)
    try:
        _check_audit_file(config.audit_file, data_directory)
        object_store = _open_object_store(config.remote_storage_location, data_directory)
        network = NodeNetwork(
            config,
            message_bytes_max=max(MESSAGE_BYTES_MAX, config.message_bytes),
            connections_max=connections_max,
        )
        certificates = network.certificates
        # The randomness must be secure, because nonces and keys are drawn from it too.
        ports = Ports(RealClock(), disk, network, random.SystemRandom(), ThreadWorker())
        async with open_access_ports(config) as access_ports:
            node = build_node(config, ports, access_ports, object_store)
            set_replica_counter(lambda: len(node.groups))
            node.problems.get_security = certificates.describe
            network.trust.is_node_removed = partial(_is_removed, node)
            if reread_config is not None:
                on_reload_signal(partial(_reload_settings, node, certificates, reread_config))

            def on_defect(defect: BackgroundDefect) -> None:
                node.fail(defect)
                on_failure()  # The node may be stopping already, and then nobody waits for its end.

            with defects_reported_to(on_defect):
                async with _serving_metrics_and_health(node, config, ports.clock, certificates):
                    connection_monitor = ConnectionMonitor(
                        connections_max, node.counters, node.problems
                    )
                    await _run_until_stopped(
                        node,
                        stop_event,
                        _wait_for_fatal_error(node, disk),
                        on_failure,
                        readiness=_notify_when_ready(node),
                        connections=_count_connections_forever(
                            node, connection_monitor, disk, network
                        ),
                        certificates=certificates.reload_forever(
                            network.trust.close_untrusted_connections
                        ),
                    )
    except DirectoryOutdated:
        raise
    except BackgroundDefect as error:
        raise NodeFatalError(f"{error}; the node's log has the traceback") from error
    except (OSError, StreamlogError, ReplicationError, IdentityRefused, CallFailed) as error:
        raise NodeFatalError(explain_failure(error, config, data_directory)) from error
    except Exception as error:
        _LOG.exception("node_defect")
        raise NodeFatalError(f"a defect of the node, see its log: {error!r}") from error
    finally:
        await disk.close()


def _check_audit_file(path: str, data_directory: Path) -> None:
    """Raise StreamlogError if the audit log's path (`audit.file`) is inside the data directory.

    The file would make a new data directory non-empty.
    """
    if path and Path(path).resolve().is_relative_to(data_directory.resolve()):
        problem = f"is inside the data directory {data_directory}; choose a path outside it"
        raise unusable_file_error("audit.file", path, problem)


def _open_object_store(location: str, data_directory: Path) -> ObjectStore | None:
    """Open the object store of tiered topics, or return None if there is none.

    The store is not contacted, so that a node can start while the store is unavailable.
    """
    if not location:
        return None
    setting_key = "remote.storage.location"
    try:
        store = open_store(location, os.environ)
    except ValueError as error:
        raise StreamlogError(Reason.INVALID_CONFIG, f"{setting_key}: {error}") from None
    if not location.startswith(("s3://", "/", "file:///")):
        raise unusable_file_error(
            setting_key, location, "is a relative path; give an absolute one, or s3://BUCKET/PREFIX"
        )
    folder = Path(store.location)
    if folder.is_absolute() and folder.is_relative_to(data_directory.absolute()):
        problem = (
            f"is inside the data directory {data_directory}; choose a folder that all nodes share"
        )
        raise unusable_file_error(setting_key, location, problem)
    return store


def _is_removed(node: StreamlogNode, node_id: int) -> bool:
    state = None if node.parts is None else node.parts.cluster.view.state
    return state is not None and node_id in state.removed_nodes


def _warn_if_unsecured(config: NodeConfig) -> None:
    if missing_settings := missing_security_settings(config):
        note = (
            "This node is unsecured, so anyone who can connect to it can read and change all data."
            " Run `streamlog cluster status` to see the next step in securing the cluster."
        )
        _LOG.warning("node_is_open", extra={"lacks": ", ".join(missing_settings), "note": note})


def _reload_settings(
    node: StreamlogNode, certificates: NodeCertificates, reread_config: Callable[[], NodeConfig]
) -> None:
    """Reload the certificates and apply changed settings. If any setting is invalid, apply none."""
    certificates.reload_soon()
    try:
        change = node.settings.apply(reread_config())
    except (StreamlogError, CommandFailed) as error:
        _LOG.error("settings_refused", extra={"reason": str(error)})
        return
    if change.need_restart:
        _LOG.warning("settings_need_restart", extra={"settings": change.need_restart})
    _LOG.info("settings_changed", extra={"settings": change.changed})


@asynccontextmanager
async def _serving_metrics_and_health(
    node: StreamlogNode, config: NodeConfig, clock: Clock, certificates: NodeCertificates
) -> AsyncIterator[None]:
    """Serve /metrics, /healthz and /readyz while the block runs, if `operations.bind` is set.

    Raises OSError if that address cannot be bound.
    """
    address = split_address(config.operations_bind)
    if address is None:
        yield
        return
    from streamlog.node.operations import OperationsHandler  # It parses the catalog of metrics.

    operations = OperationsHandler(node, clock, _process_metric_collectors)
    try:
        server = OperationsServer(
            address,
            operations.handle_request,
            tls=certificates.listener_tls if config.operations_tls else None,
            handshake_timeout_ms=config.handshake_timeout_ms,
        )
    except OSError as error:
        raise OSError(
            error.errno, f"{error.strerror} (operations.bind)", config.operations_bind
        ) from error
    operations.start()
    server.start()
    _LOG.info("operations_listening", extra={"host": address[0], "port": server.port})
    try:
        yield
    finally:
        await server.stop()
        await operations.stop()


def _process_metric_collectors() -> list[Collector]:
    from prometheus_client import ProcessCollector

    return [ProcessCollector(registry=None)]


async def _count_connections_forever(
    node: StreamlogNode, connection_monitor: ConnectionMonitor, disk: RealDisk, network: NodeNetwork
) -> None:
    """Count the node's open connections periodically, and pass the count to the `ConnectionMonitor`."""
    loop = asyncio.get_running_loop()
    while True:
        began_s = loop.time()
        connection_count = node.counters.connections
        if ports := [port_of(address) for address in node.addresses.values()]:
            with suppress(OSError):  # The count needs a descriptor, and none may be left.
                connection_count = await asyncio.to_thread(count_open_connections, ports)
        connection_monitor.update(
            connection_count,
            disk.descriptor_wait_count,
            network.unreachable_port,
            network.pool.busiest_listener_usage(),
        )
        shortest_pause_s, longest_pause_s = CONNECTION_COUNT_PAUSES_S
        await asyncio.sleep(
            min(longest_pause_s, max(shortest_pause_s, 100 * (loop.time() - began_s)))
        )


async def _run_until_stopped(
    node: StreamlogNode,
    stop_event: asyncio.Event,
    fatal_error_wait: Coroutine[Any, Any, Exception],
    on_failure: Callable[[], None],
    **watch_coroutines: Coroutine[Any, Any, None],
) -> None:
    """Start the node, run it until `stop_event` is set or it fails, and then stop it.

    If the coroutine `fatal_error_wait` returns an error, this function raises that error after stopping
    the node. The `watch_coroutines` run in the background for as long as the node does.
    """
    start_task = asyncio.ensure_future(node.start())
    stop_waiter = asyncio.ensure_future(stop_event.wait())
    failure_waiter = asyncio.ensure_future(fatal_error_wait)
    background_tasks = [
        start_background(work, f"watch of {name}") for name, work in watch_coroutines.items()
    ]
    try:
        await asyncio.wait(
            [start_task, stop_waiter, failure_waiter], return_when=asyncio.FIRST_COMPLETED
        )
        if start_task.done():
            start_task.result()
            _warn_if_unsecured(node.settings.current)
            _LOG.info("node_started", extra={"address": node.address, "listeners": node.addresses})
            await asyncio.wait([stop_waiter, failure_waiter], return_when=asyncio.FIRST_COMPLETED)
    finally:
        if not isinstance(node.failure, DirectoryOutdated):
            notify_supervisor("STOPPING=1")
            start_error = (
                start_task.done() and not start_task.cancelled() and start_task.exception()
            )
            if not (stop_event.is_set() or isinstance(start_error, DirectoryOutdated)):
                on_failure()
        waiters = (start_task, stop_waiter, failure_waiter, *background_tasks)
        for waiter in waiters:
            waiter.cancel()
        await asyncio.wait(waiters)
        if start_task.cancelled() or start_task.exception() is None:  # Otherwise it never started.
            _LOG.info("node_stopping")
        await node.stop()
    if failure_waiter.done() and not failure_waiter.cancelled():
        raise failure_waiter.result()
    _LOG.info("node_stopped")


async def _wait_for_fatal_error(node: StreamlogNode, disk: RealDisk) -> Exception:
    """Wait until the node fails or loses its directory lock, and return the reason."""
    waiters = [
        asyncio.ensure_future(node.wait_for_failure()),
        asyncio.ensure_future(disk.wait_for_lock_loss()),
    ]
    try:
        finished_waiters, _ = await asyncio.wait(waiters, return_when=asyncio.FIRST_COMPLETED)
        return next(iter(finished_waiters)).result()
    finally:
        for waiter in waiters:
            waiter.cancel()


async def _notify_when_ready(node: StreamlogNode) -> None:
    """Notify the service manager once the node is ready, so that dependent services can start."""
    if has_notify_socket():
        from streamlog.node.operations import is_ready

        while not await is_ready(node):
            await asyncio.sleep(READY_POLL_INTERVAL_S)
        notify_supervisor("READY=1")


def explain_failure(error: Exception, config: NodeConfig, data_directory: Path) -> str:
    """Return a message that explains the error to the operator."""
    if isinstance(error, StreamlogError):
        return error.message
    if not isinstance(error, OSError):
        return str(error)
    if error.errno == errno.EADDRINUSE:
        return f"the address {_unbindable_address(error, config)} is in use by another process"
    if error.errno in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}:
        return f"the address {_unbindable_address(error, config)} cannot be bound: {error.strerror}"
    if error.errno == errno.EAGAIN:
        return f"the data directory {data_directory} is in use by another process"
    if error.errno in {errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOTDIR, errno.EEXIST}:
        failed_path = error.filename or data_directory
        return (
            f"cannot write to the data directory {data_directory}: {error.strerror} ({failed_path})"
        )
    return f"{error.strerror or error} ({error.filename or data_directory})"


def _unbindable_address(error: OSError, config: NodeConfig) -> str:
    """Return the address that could not be bound, for an error message.

    The name of its setting follows in brackets, except for the main address `bind`.
    """
    if not isinstance(error.filename, str) or error.filename == config.bind:
        return config.bind
    if error.filename == config.operations_bind:
        return f"{error.filename} (operations.bind)"
    if error.filename in {listener.bind for listener in config.listeners}:
        return f"{error.filename} (listeners)"
    return f"{error.filename} (peer.port)"
