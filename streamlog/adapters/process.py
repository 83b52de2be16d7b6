"""Sets up a node's process: the event loop, interpreter tuning, descriptor limits and signals."""

from __future__ import annotations

import asyncio
import errno
import os
import resource
import signal
import socket
import sys
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

from streamlog.adapters.garbage_collection import install_gc_policy
from streamlog.adapters.grpc.options import CONNECTIONS_MAX

GIL_SWITCH_INTERVAL_SECONDS = 0.0001
"""How long a disk thread waits for the GIL while the event loop is busy. With Python's default of 5
ms, flushes under load took seconds instead of 0.9 ms.
"""

MALLOC_WARM_UP_BYTES = 16 << 20
"""The size of a memory block that is allocated and freed once at startup, to tune glibc's malloc.

glibc then serves all smaller allocations from its heap, and keeps up to twice this much free there
(mallopt(3)). Otherwise each large response is built in fresh pages, which doubles its CPU cost.
"""

CONNECTIONS_MIN = 128
"""The fewest connections that a node must have descriptors for."""
OTHER_DESCRIPTORS_MIN = 128
OTHER_DESCRIPTORS_DIVISOR = 16
"""The divisor that determines how many file descriptors are not available for client connections.

Of the descriptors that segment files do not need, one in this many is reserved for the journal,
connections between nodes and other uses. At least OTHER_DESCRIPTORS_MIN are reserved.
"""
OUT_OF_DESCRIPTORS_ERRNOS = frozenset({errno.EMFILE, errno.ENFILE})
"""The errors that mean that the process or the machine is temporarily out of descriptors."""

Result = TypeVar("Result")


class TooFewDescriptors(Exception):
    """The limit on open files is too low for the settings."""

    def __init__(self, needed: int, limit: int, settings: str) -> None:
        self.needed = needed
        self.limit = limit
        super().__init__(
            f"{needed} open files are needed and {limit} are allowed:"
            f" raise the limit (ulimit -n), or lower {settings} by {needed - limit}"
        )


def run_event_loop(main: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
    """Tune the interpreter, and run the coroutine on uvloop if it is installed, or else on asyncio."""
    sys.setswitchinterval(GIL_SWITCH_INTERVAL_SECONDS)
    install_gc_policy()
    bytes(MALLOC_WARM_UP_BYTES)
    with asyncio.Runner(loop_factory=_loop_factory()) as runner:
        return runner.run(main())


def _loop_factory() -> Callable[[], asyncio.AbstractEventLoop]:
    try:
        import uvloop
    except ImportError:
        return asyncio.new_event_loop
    return uvloop.new_event_loop


def reserve_descriptors(open_files: int, open_connections: int = 0) -> int:
    """Raise the soft limit on open files as far as possible, and return how many connections fit.

    Args:
        open_files: The number of segment files that may be open at once.
        open_connections: The number of connections wanted. 0 means as many as the limit allows after
            those files.

    Raises:
        TooFewDescriptors: The hard limit is too low.
    """
    needed_count = open_files + OTHER_DESCRIPTORS_MIN + (open_connections or CONNECTIONS_MIN)
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard_limit != resource.RLIM_INFINITY and hard_limit < needed_count:
        setting_names = "open.connections or open.files" if open_connections else "open.files"
        raise TooFewDescriptors(needed_count, hard_limit, setting_names)
    if soft_limit not in {hard_limit, resource.RLIM_INFINITY}:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
        except (OSError, ValueError):  # Some systems refuse a soft limit as high as the hard one.
            if soft_limit < needed_count:
                resource.setrlimit(resource.RLIMIT_NOFILE, (needed_count, hard_limit))
    descriptor_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if open_connections or descriptor_limit == resource.RLIM_INFINITY:
        return open_connections or CONNECTIONS_MAX
    spare_descriptor_count = descriptor_limit - open_files
    return min(
        CONNECTIONS_MAX,
        spare_descriptor_count
        - max(OTHER_DESCRIPTORS_MIN, spare_descriptor_count // OTHER_DESCRIPTORS_DIVISOR),
    )


def count_open_connections(ports: Iterable[int]) -> int:
    """Count this process's connections on these local ports. Raises OSError if that is impossible.

    gRPC does not report its connections, so they are counted in /proc. This blocks for about 20
    microseconds per open descriptor, and other threads can run for most of that time.
    """
    connection_count = 0
    port_tuples = {(port,) for port in ports}
    for descriptor_path in Path("/proc/self/fd").iterdir():
        try:
            borrowed_socket = socket.socket(
                socket.AF_INET, socket.SOCK_STREAM, 0, fileno=int(descriptor_path.name)
            )
        except OSError:
            continue  # closed meanwhile
        try:
            local_address = borrowed_socket.getsockname()
            is_listening = borrowed_socket.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
            connection_count += local_address[1:2] in port_tuples and not is_listening
        except OSError:
            pass  # not a socket
        finally:
            borrowed_socket.detach()  # The descriptor belongs to other code.
    return connection_count


def stop_event_for_signals() -> asyncio.Event:
    """Install handlers for SIGINT and SIGTERM, and return an `asyncio.Event` that they set."""
    stop_event = asyncio.Event()
    for signal_number in (signal.SIGINT, signal.SIGTERM):
        _on_signal(signal_number, stop_event.set)
    return stop_event


def on_reload_signal(callback: Callable[[], None]) -> None:
    """Run the callback on the running loop at each SIGHUP."""
    _on_signal(signal.SIGHUP, callback)


def _on_signal(signal_number: signal.Signals, callback: Callable[[], None]) -> None:
    """Install a signal handler, and unblock the signal in case `streamlog.cli.entry` has blocked it."""
    asyncio.get_running_loop().add_signal_handler(signal_number, callback)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal_number})


def has_notify_socket() -> bool:
    """Return whether a supervisor, such as systemd, expects to be notified when the node is ready."""
    return "NOTIFY_SOCKET" in os.environ


def notify_supervisor(state: str) -> None:
    """Send a state such as "READY=1" or "STOPPING=1" to the supervisor, as sd_notify(3) does."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address:
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify_socket:
            is_abstract = address.startswith("@")
            notify_socket.sendto(state.encode(), f"\0{address[1:]}" if is_abstract else address)


def stop_when_input_closes(stop_event: asyncio.Event) -> None:
    """Set the event when standard input closes, which happens when the process that feeds it exits."""
    loop = asyncio.get_running_loop()
    descriptor = sys.stdin.fileno()

    def readable() -> None:
        if not os.read(descriptor, 4096):
            loop.remove_reader(descriptor)
            stop_event.set()

    loop.add_reader(descriptor, readable)
