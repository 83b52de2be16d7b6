"""How a process shares its descriptors, and what lives through a time without a free one."""

from __future__ import annotations

import asyncio
import resource
import socket
import time
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from streamlog.adapters.disk.disk import RealDisk
from streamlog.adapters.grpc.options import CONNECTIONS_MAX
from streamlog.adapters.http.operations_server import OperationsServer
from streamlog.adapters.process import (
    TooFewDescriptors,
    count_open_connections,
    reserve_descriptors,
)
from tests.support.processes.descriptors import no_free_descriptor

PATIENCE_S = 60
UNLIMITED = resource.RLIM_INFINITY


@pytest.fixture
def limits(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Soft and hard, of a process that may raise the one to the other."""
    of_process = [256, 1_024]

    def change(_: int, wanted: tuple[int, int]) -> None:
        of_process[:] = wanted

    monkeypatch.setattr(resource, "getrlimit", lambda _: tuple(of_process))
    monkeypatch.setattr(resource, "setrlimit", change)
    return of_process


@pytest.mark.parametrize(
    ("hard", "files", "wanted", "connections"),
    [
        (1_024, 512, 0, 384),
        (1_024, 768, 0, 128),
        (65_536, 512, 0, 60_960),
        (65_536, 512, 5_000, 5_000),
        (2_000_000_000, 512, 0, CONNECTIONS_MAX),
        (UNLIMITED, 512, 0, CONNECTIONS_MAX),
    ],
)
def test_connections_get_what_files_leave(
    limits: list[int], hard: int, files: int, wanted: int, connections: int
) -> None:
    """Or what was asked for; the soft limit is all that may be had."""
    limits[1] = hard
    assert reserve_descriptors(files, wanted) == connections
    assert limits == [hard, hard]


def test_connections_that_files_do_not_leave_are_refused(limits: list[int]) -> None:
    """With what to change, and by how much."""
    with pytest.raises(TooFewDescriptors, match=r"1640 .* 1024 .*open\.connections.* by 616"):
        reserve_descriptors(512, 1_000)
    assert limits == [256, 1_024]


OPERATIONS: dict[str, Callable[[RealDisk], Coroutine[Any, Any, object]]] = {
    "open": lambda disk: disk.open("there"),
    "create": lambda disk: disk.open("new", create=True),
    "list": lambda disk: disk.list_directory(""),
    "sync": lambda disk: disk.sync_directory(""),
    "remove": lambda disk: disk.remove_tree("directory"),
}


@pytest.mark.parametrize("operation", OPERATIONS)
async def test_the_disk_waits_for_a_descriptor(tmp_path: Path, operation: str) -> None:
    """Whatever it needs one for: too many open files are no failure of a disk."""
    (tmp_path / "there").touch()
    (tmp_path / "directory" / "within").mkdir(parents=True)
    disk = RealDisk(tmp_path)
    await disk.free_bytes()  # its threads run
    with no_free_descriptor():
        waiting = asyncio.ensure_future(OPERATIONS[operation](disk))
        async with asyncio.timeout(PATIENCE_S):
            while not disk.descriptor_wait_count and not waiting.done():
                await asyncio.sleep(0.01)
        assert not waiting.done()
    await asyncio.wait_for(waiting, PATIENCE_S)
    await disk.close()


async def test_operators_are_answered_later_and_at_no_cost() -> None:
    """A thread that tries again without a pause would take a whole core from the node."""

    async def answer(_path: str) -> None:
        return None

    server = OperationsServer(("127.0.0.1", 0), answer)
    server.start()
    with socket.socket() as client:
        client.settimeout(PATIENCE_S)
        with no_free_descriptor():
            client.connect(("127.0.0.1", server.port))
            client.sendall(b"GET /nothing HTTP/1.0\r\n\r\n")
            began_s, used_s = time.monotonic(), time.process_time()
            await asyncio.sleep(0.5)
            share = (time.process_time() - used_s) / (time.monotonic() - began_s)
        answered = await asyncio.to_thread(client.recv, 1_000)
    await server.stop()
    assert b"404" in answered
    assert share < 0.2


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_connections_of_a_port_are_counted(host: str) -> None:
    """Those that others made: neither who listens, nor the clients in the same process, nor files."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.create_server((host, 0), family=family) as server:
        port = server.getsockname()[1]
        assert count_open_connections([port]) == 0
        clients = [socket.create_connection((host, port)) for _ in range(3)]
        accepted = [server.accept()[0] for _ in clients]
        assert count_open_connections([port]) == 3
        accepted.pop().close()
        assert count_open_connections([port]) == 2
        assert accepted[0].getpeername() == clients[0].getsockname()
        for each in (*clients, *accepted):
            each.close()
