"""What a node needs of its process: the loop, the interpreter's knobs, descriptors, signals."""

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

from streamlog.adapters.garbage_collection import shorten_pauses
from streamlog.adapters.grpc.options import CONNECTIONS_MAX

SWITCH_INTERVAL_SECONDS = 0.0001
"""How long a thread that came back from the disk waits for a busy loop to let it have the
interpreter. With the default of 5 ms, flushes under load took seconds instead of 0.9 ms."""

HEAP_BLOCK_BYTES = 16 << 20
"""Once a block of this size was freed, glibc takes smaller ones from its heap, and keeps up to twice
as much free there (mallopt(3)). Else each large answer is built in fresh pages: twice the CPU."""

CONNECTIONS_MIN = 128
"""Connections that a node must be able to have."""
OTHER_DESCRIPTORS_MIN = 128
OTHER_DESCRIPTORS_SHARE = 16
"""Of what segment files leave, this part, or the number above if it is more, is for the journal,
streams between nodes, and whatever else is neither a segment file nor a connection."""
OUT_OF_DESCRIPTORS = frozenset({errno.EMFILE, errno.ENFILE})
"""The process, or the machine, has as many open files as it may: that passes."""

Result = TypeVar("Result")


class TooFewDescriptors(Exception):
    """The limit on open files is below what the settings ask for."""

    def __init__(self, needed: int, limit: int, settings: str) -> None:
        self.needed, self.limit = needed, limit
        super().__init__(
            f"{needed} open files are needed and {limit} are allowed:"
            f" raise the limit (ulimit -n), or lower {settings} by {needed - limit}"
        )


def run(main: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
    """Run a coroutine to its end on the fastest loop there is."""
    sys.setswitchinterval(SWITCH_INTERVAL_SECONDS)
    shorten_pauses()
    bytes(HEAP_BLOCK_BYTES)
    with asyncio.Runner(loop_factory=_loop_factory()) as runner:
        return runner.run(main())


def _loop_factory() -> Callable[[], asyncio.AbstractEventLoop]:
    try:
        import uvloop
    except ImportError:
        return asyncio.new_event_loop
    return uvloop.new_event_loop


def reserve_descriptors(open_files: int, open_connections: int = 0) -> int:
    """Raise the soft limit as far as it may go, and share it: files first. Returns how many
    connections there may be.

    Args:
        open_files: segment files that may be open at a time.
        open_connections: as many as are wanted; 0: what the others leave.

    Raises:
        TooFewDescriptors: the hard limit does not allow so many.
    """
    needed = open_files + OTHER_DESCRIPTORS_MIN + (open_connections or CONNECTIONS_MIN)
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < needed:
        settings = "open.connections or open.files" if open_connections else "open.files"
        raise TooFewDescriptors(needed, hard, settings)
    if soft not in {hard, resource.RLIM_INFINITY}:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        except (OSError, ValueError):  # some systems have a hard limit that nobody may use up
            if soft < needed:
                resource.setrlimit(resource.RLIMIT_NOFILE, (needed, hard))
    allowed, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if open_connections or allowed == resource.RLIM_INFINITY:
        return open_connections or CONNECTIONS_MAX
    left = allowed - open_files
    return min(CONNECTIONS_MAX, left - max(OTHER_DESCRIPTORS_MIN, left // OTHER_DESCRIPTORS_SHARE))


def open_connections(ports: Iterable[int]) -> int:
    """Connections to these ports of this process. Raises OSError when that can not be known.

    gRPC accepts them itself and does not tell how many there are; Linux does. Blocks, for some 20 us
    for each open descriptor, most of which others may use.
    """
    count, places = 0, {(port,) for port in ports}
    for descriptor in Path("/proc/self/fd").iterdir():
        try:
            seen = socket.socket(socket.AF_INET, socket.SOCK_STREAM, 0, fileno=int(descriptor.name))
        except OSError:
            continue  # closed meanwhile
        try:
            local = seen.getsockname()
            listens = seen.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
            count += local[1:2] in places and not listens
        except OSError:
            pass  # not a socket
        finally:
            seen.detach()  # it is somebody else's
    return count


def stop_signal() -> asyncio.Event:
    """An event of the running loop that SIGINT and SIGTERM set."""
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        _on_signal(number, stop.set)
    return stop


def on_reload_signal(callback: Callable[[], None]) -> None:
    """Call it in the running loop at each SIGHUP."""
    _on_signal(signal.SIGHUP, callback)


def _on_signal(number: signal.Signals, callback: Callable[[], None]) -> None:
    """Also for one that came before and waits: see `streamlog.cli.entry`."""
    asyncio.get_running_loop().add_signal_handler(number, callback)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {number})


def supervisor_listens() -> bool:
    """Somebody, systemd for instance, wants to know when the node is ready."""
    return "NOTIFY_SOCKET" in os.environ


def tell_supervisor(state: str) -> None:
    """By the protocol of sd_notify(3): "READY=1", "STOPPING=1"."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address:
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as to:
            abstract = address.startswith("@")
            to.sendto(state.encode(), f"\0{address[1:]}" if abstract else address)


def stop_with_input(stop: asyncio.Event) -> None:
    """Set the event when standard input ends: when the process that holds its other end does."""
    loop = asyncio.get_running_loop()
    descriptor = sys.stdin.fileno()

    def readable() -> None:
        if not os.read(descriptor, 4096):
            loop.remove_reader(descriptor)
            stop.set()

    loop.add_reader(descriptor, readable)
