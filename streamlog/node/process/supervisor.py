"""Runs the nodes of one host as child processes, and presents them to systemd as one service.

- A node stops gracefully when its standard input closes. The supervisor stops the nodes that way,
  and so does the kernel if the supervisor is killed. No node is left behind.
- A node reports its readiness to the supervisor as it would to systemd. The supervisor reports its
  own readiness once all nodes have done so.
- A node that exits is restarted after a growing pause, while the others keep serving. If every node
  fails before any was ready, the cause is probably a common one, and the supervisor fails too.
- A node that the cluster has removed is not restarted, and the host is ready without it.
- A new node starts only after the first node is ready. The cluster then knows the first node's host,
  and a host that cannot join uses up no further node ids.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import socket
import struct
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from streamlog.adapters.process import notify_supervisor
from streamlog.model.command_failure import CommandFailed
from streamlog.node.process.host_plan import EXIT_REMOVED

RESTART_PAUSE_S: Final = (1.0, 60.0)
"""The shortest and the longest pause before a node is restarted.

The pause doubles with each restart, and is reset if the node has run for the longest pause.
"""
STOP_MARGIN_S: Final = 45.0
"""How long a stopping node may take, beyond its time to transfer leaderships, until it is killed."""
_SENDER_CREDENTIALS: Final = struct.Struct("iII")
"""The process, user and group ids of a datagram's sender; see unix(7)."""
_NOTIFICATION_BYTES_MAX: Final = 256
_REMOVED_NOTE: Final = (
    "The cluster has removed this node, so it stays stopped. Lower processes, or give the process an"
    " unused id in process.node.ids or node.id."
)

_LOG = logging.getLogger(__name__)


@dataclass(slots=True)
class SupervisedNode:
    """A node that the supervisor runs as a child process, with its command line and its state."""

    node_id: int
    command: Sequence[str]
    directory: Path
    is_new: bool
    """Whether this node has never run before. It is false for the host's first node."""
    process: asyncio.subprocess.Process | None = None
    is_ready: bool = False
    has_failed: bool = False


class NodeSupervisor:
    """Runs a host's nodes as child processes, and restarts any that exit, until `stop` is set.

    The first of `children` is the host's first node, which new nodes wait for.
    """

    def __init__(
        self, children: Sequence[SupervisedNode], stop: asyncio.Event, handover_ms: int
    ) -> None:
        self._children = children
        self._stop = stop
        self._leadership_handover_ms = handover_ms
        self._first_node_ready = asyncio.Event()
        self._was_any_node_ready = False
        self._failure_message = ""

    def reload(self, handover_ms: int) -> None:
        """Make each node reread its settings and certificates."""
        self._leadership_handover_ms = handover_ms
        for process in self._running_processes().values():
            with suppress(ProcessLookupError):
                process.send_signal(signal.SIGHUP)

    async def run(self) -> None:
        """Run the nodes, and return when all have stopped. Raises CommandFailed."""
        loop = asyncio.get_running_loop()
        with socket.socket(
            socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK
        ) as notify_socket:
            notify_socket.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
            notify_socket.bind("")  # The kernel chooses an abstract address, which needs no file.
            notify_address = "@" + notify_socket.getsockname()[1:].decode()
            loop.add_reader(notify_socket.fileno(), self._receive_notification, notify_socket)
            try:
                async with asyncio.TaskGroup() as tasks:
                    restart_tasks = [
                        tasks.create_task(self._keep_running(child, notify_address))
                        for child in self._children
                    ]
                    await self._stop.wait()
                    for restart_task in restart_tasks:
                        restart_task.cancel()
            finally:
                await self._stop_all()
                loop.remove_reader(notify_socket.fileno())
        if self._failure_message:
            raise CommandFailed(self._failure_message)

    async def _keep_running(self, child: SupervisedNode, notify_address: str) -> None:
        """Start the child, and restart it whenever it exits."""
        if child.is_new:
            await self._first_node_ready.wait()
        loop = asyncio.get_running_loop()
        shortest_pause_s, longest_pause_s = RESTART_PAUSE_S
        pause_s = 0.0
        while not self._stop.is_set():
            started_s = loop.time()
            exit_reason = await self._run_child_until_exit(child, notify_address)
            child.is_ready = False
            child.has_failed = True
            if is_removed := child.process is not None and child.process.returncode == EXIT_REMOVED:
                _LOG.warning(
                    "process_removed", extra={"child": child.node_id, "note": _REMOVED_NOTE}
                )
                self._children = [
                    other_child for other_child in self._children if other_child is not child
                ]
            all_failed = all(
                other_child.has_failed or other_child.is_new for other_child in self._children
            )
            if not self._children or (all_failed and not self._was_any_node_ready):
                self._failure_message = "no node of this host can run; the lines above say why"
                self._stop.set()
                return
            if is_removed:
                self._report_readiness()
                return
            was_stable = loop.time() - started_s >= longest_pause_s
            pause_s = (
                shortest_pause_s
                if was_stable
                else min(max(2 * pause_s, shortest_pause_s), longest_pause_s)
            )
            _LOG.error(
                "process_exited",
                extra={"child": child.node_id, "reason": exit_reason, "restart_seconds": pause_s},
            )
            self._report_readiness()
            await asyncio.sleep(pause_s)

    async def _run_child_until_exit(self, child: SupervisedNode, notify_address: str) -> str:
        """Run the child's process to its end, and describe how it ended."""
        try:
            if child.is_new:
                # The directories fix the number of processes, so all appear at about the same time.
                await asyncio.to_thread(child.directory.mkdir, exist_ok=True)
            child.process = await asyncio.create_subprocess_exec(
                *child.command,
                stdin=asyncio.subprocess.PIPE,
                env={**os.environ, "NOTIFY_SOCKET": notify_address},
            )
        except OSError as error:
            return str(error)
        _LOG.info("process_started", extra={"child": child.node_id, "pid": child.process.pid})
        exit_code = await child.process.wait()
        return f"signal {-exit_code}" if exit_code < 0 else f"exit code {exit_code}"

    def _receive_notification(self, notify_socket: socket.socket) -> None:
        """Read a readiness notification (sd_notify), and ignore it unless a child process sent it."""
        notification, ancillary_data, _, _ = notify_socket.recvmsg(
            _NOTIFICATION_BYTES_MAX, socket.CMSG_SPACE(_SENDER_CREDENTIALS.size)
        )
        sender_pid, _, _ = _SENDER_CREDENTIALS.unpack(ancillary_data[0][2])
        for child in self._children:
            if child.process and child.process.pid == sender_pid and not self._stop.is_set():
                child.is_ready = notification == b"READY=1"
                self._was_any_node_ready |= child.is_ready
                self._report_readiness()

    def _report_readiness(self) -> None:
        if self._children[0].is_ready or (self._children[0].is_new and self._was_any_node_ready):
            self._first_node_ready.set()
        if unready_node_ids := [
            str(child.node_id) for child in self._children if not child.is_ready
        ]:
            notify_supervisor(f"STATUS=Nodes that are not ready: {', '.join(unready_node_ids)}")
        else:
            notify_supervisor(f"READY=1\nSTATUS=All {len(self._children)} nodes are running")
            _LOG.info("host_ready", extra={"nodes": [child.node_id for child in self._children]})

    def _running_processes(self) -> dict[int, asyncio.subprocess.Process]:
        return {
            child.node_id: child.process
            for child in self._children
            if child.process is not None and child.process.returncode is None
        }

    async def _stop_all(self) -> None:
        """Stop all of the host's nodes at the same time.

        That is safe because they share no partition, so none transfers its leadership to another.
        """
        notify_supervisor("STOPPING=1")
        processes_by_node_id = self._running_processes()
        for process in processes_by_node_id.values():
            assert process.stdin is not None
            process.stdin.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(self._leadership_handover_ms / 1_000 + STOP_MARGIN_S):
                for process in processes_by_node_id.values():
                    await process.wait()
        for process in self._running_processes().values():
            with suppress(ProcessLookupError):
                process.kill()
        for node_id, process in processes_by_node_id.items():
            if await process.wait() and not self._failure_message:
                self._failure_message = (
                    f"node {node_id} did not stop gracefully; it recovers at its next start"
                )
