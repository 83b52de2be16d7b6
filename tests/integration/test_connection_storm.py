"""Thousands of MQTT clients connect to a real node at once, drop, and all connect again.

No client retries. With `pytest -s`, each round prints the figures that the manual gives.
"""

import asyncio
import os
import re
import resource
import ssl
import time
from pathlib import Path

import pytest

from streamlog.client import Admin
from streamlog.model.access.entries import User
from streamlog.model.access.scram import SHA_256, derive_credential
from streamlog.model.settings.address import port_of
from streamlog.tools.local_cluster import HOST, LocalCluster

UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)
CONNACK = b"\x20\2\0\0"


async def create_users(cluster, count):
    async with Admin(cluster.bootstrap, security=cluster.security) as admin:
        for first in range(0, count, 500):
            names = [f"d{n}" for n in range(first, min(count, first + 500))]
            users = [
                User(name, (derive_credential(SHA_256, name, os.urandom(32)),)) for name in names
            ]
            await admin.alter_access(put=users)


async def connect(cluster, listener, tls, number, users, writers):
    source = (f"127.0.1.{1 + number % 4}", 0)
    patience = {"ssl": tls, "ssl_handshake_timeout": 600} if tls else {}
    port = port_of(cluster.listeners[listener][1])
    reader, writer = await asyncio.open_connection(HOST, port, local_addr=source, **patience)
    writers.append(writer)
    texts = (b"c%d" % number, *[b"d%d" % (number % max(1, users))] * 2)
    body = b"\0\4MQTT\4\xc2\0\0" + b"".join(len(each).to_bytes(2) + each for each in texts)
    packet, expected = bytes([0x10, len(body)]) + body, CONNACK
    if listener == "mqtt-ws":
        writer.write(UPGRADE)
        await reader.readuntil(b"\r\n\r\n")
        packet = bytes([0x82, 0x80 | len(packet), 0, 0, 0, 0]) + packet
        expected = b"\x82\4" + CONNACK
    writer.write(packet)
    assert await reader.readexactly(len(expected)) == expected


def drop(writers):
    while writers:
        (writer := writers.pop()).transport.abort()
        writer.close()


def usage(pid):
    """Return the peak memory in MB, and the CPU time in seconds."""
    peak_kib = re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]
    ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return int(peak_kib) * 1_024 // 10**6, sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


@pytest.mark.parametrize(
    ("listener", "clients", "users"),
    [
        ("mqtt-ws", 1_200, 10),
        *(
            pytest.param(listener, 10_000, users, marks=pytest.mark.exhaustive)
            for listener, users in (("mqtt", 0), ("mqtt", 1), ("mqtt", 10_000), ("mqtt-ws", 1))
        ),
    ],
)
async def test_all_are_accepted_in_bounded_memory(
    tmp_path, monkeypatch, pytestconfig, listener, clients, users
):
    """With users, the node is secured, and the clients use TLS and passwords."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    monkeypatch.setattr("asyncio.sslproto.SSLProtocol.max_size", 4_096)
    # On a busy machine the clients themselves are slow. Only a measurement keeps the default.
    if pytestconfig.getoption("capture") != "no":
        monkeypatch.setenv("STREAMLOG_HANDSHAKE_TIMEOUT_MS", "120000")
    cluster, writers = (
        LocalCluster(tmp_path, 3 if clients == 10_000 else 1, secure=users > 0, protocols=["mqtt"]),
        [],
    )
    try:
        await cluster.start()
        await create_users(cluster, users)
        tls = ssl.create_default_context(cafile=cluster.ca_file) if users else None
        for _ in range(2):
            began_s, (_, used_s) = time.monotonic(), usage(cluster.pids()[0])
            async with asyncio.timeout(600), asyncio.TaskGroup() as group:
                for number in range(clients):
                    group.create_task(connect(cluster, listener, tls, number, users, writers))
                    if number % 100 == 0:  # A real device would not wait for the others to start.
                        await asyncio.sleep(0)
            peak_mb, cpu_s = usage(cluster.pids()[0])
            print(
                f"{time.monotonic() - began_s:.1f} s, {cpu_s - used_s:.1f} s of CPU, {peak_mb} MB"
            )
            drop(writers)
        assert peak_mb <= (550 if users else 400)
    finally:
        drop(writers)
        cluster.kill_all()
        await asyncio.sleep(0)  # The transports close in the next turn.
