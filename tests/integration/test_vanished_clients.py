"""A node closes the connection of a client that vanishes and has no heartbeats."""

import asyncio
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.brokers import ROOT
from tests.support.processes.isolated import ISOLATED, require_isolation
from tests.support.tcp_server import Server, until

CLIENT = "10.9.9.9"
MODULE = "tests.integration.test_vanished_clients"


def is_all_acknowledged():
    listed = subprocess.check_output(["ss", "-Htn", "state", "established"], text=True)
    return all(line.split()[1] == "0" for line in listed.splitlines())


async def vanish(protocol, directory):
    """Connect from an address, and then take that address away, so that nothing answers there."""

    def change_address(how):
        subprocess.run(["ip", "address", how, f"{CLIENT}/32", "dev", "lo"], check=True)

    require_isolation()
    change_address("add")
    server = Server(directory / "certs")
    await server.start(protocol, tcp_keepalive_ms=1_000)
    tls = server.tls() if protocol.endswith("tls") else None
    await server.send(local_addr=(CLIENT, 0), ssl=tls)
    await server.send(ssl=tls)
    await until(lambda: len(server.streams) == 2)
    # The kernel probes only a connection that has nothing in flight, such as a TLS session ticket.
    await until(is_all_acknowledged)
    change_address("delete")
    await until(lambda: len(server.streams) == 1)
    assert CLIENT not in server.streams[0].call.peer


@pytest.mark.parametrize("protocol", ["kafka", "kafka-tls"])
def test_only_the_vanished_client_is_disconnected(protocol):
    subprocess.run([*ISOLATED, sys.executable, "-m", MODULE, protocol], cwd=ROOT, check=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(vanish(sys.argv[1], Path(scratch)))
