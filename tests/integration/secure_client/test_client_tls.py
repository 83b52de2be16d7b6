"""The client library over real TLS."""

from __future__ import annotations

import asyncio
import os
import random
import subprocess
import sys
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import grpc
import pytest

from streamlog.client import Admin, CallPolicy, Client, PermissionDenied, Security, TlsFailed
from streamlog.client.connections import credentials, grpc_transport
from streamlog.client.connections.real_environment import real_environment
from streamlog.model.access import scram
from streamlog.tools.certs import authority
from streamlog.tools.certs.directory import load_ca, write_key_and_certificate
from tests.integration.secure_client.conftest import ClosedNode

FOR_EVER = CallPolicy(total_timeout_ms=3_600_000)
EXPIRED = timedelta(days=-1)


def issued(node: ClosedNode, user: str, usages: Any, *, foreign: bool = False, **how: Any) -> Any:
    ca = authority.make_ca() if foreign else load_ca(node.cluster.certs, "ca")
    return authority.issue_certificate(ca, user, usages, **how)


def certified(node: ClosedNode, folder: Path, user: str, **how: Any) -> Security:
    write_key_and_certificate(folder / "own", issued(node, user, authority.CLIENT_USAGES, **how))
    return Security(
        ca_file=node.cluster.ca_file, cert_file=folder / "own.crt", key_file=folder / "own.key"
    )


@asynccontextmanager
async def server_with(node: ClosedNode, **how: Any) -> AsyncIterator[str]:
    pair = issued(node, "node", authority.SERVER_USAGES, **{"hosts": ["127.0.0.1"], **how})
    server = grpc.aio.server()
    keys = grpc.ssl_server_credentials([(pair.key_pem, pair.certificate_pem)])
    port = server.add_secure_port("127.0.0.1:0", keys)
    await server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        await server.stop(None)


async def refused(address: str, security: Security, words: str) -> None:
    """Not because the time is over."""
    async with Client(address, security=security, policy=FOR_EVER) as client, asyncio.timeout(60):
        with pytest.raises(TlsFailed, match=words) as caught:
            await client.producer().send("orders", b"")
    assert not caught.value.indefinite


@pytest.mark.parametrize(
    ("how", "words"),
    [
        ({"foreign": True}, "give the CA that signed it"),
        ({"validity": EXPIRED}, "has expired; renew"),
        ({"hosts": ["other.invalid"]}, "not valid for '127.0.0.1'; use a name"),
    ],
)
async def test_a_bad_certificate_of_a_node_is_explained_and_passed_over(
    node: ClosedNode, how: Any, words: str
) -> None:
    async with server_with(node, **how) as bad:
        await refused(bad, node.admin, words)
        await refused(bad, Security(ca_file=node.cluster.ca_file, token="t"), words)
        for _ in range(8):  # either may be tried first
            async with Admin([bad, node.tls], security=node.admin) as admin:
                assert (await admin.who_am_i()).principal == "User:admin"


async def test_a_wrong_protocol_is_explained(node: ClosedNode, tmp_path: Path) -> None:
    await refused(node.tls, Security(), "the node uses TLS")
    await refused(node.tls, replace(node.admin, ca_file=None), "the node uses TLS")
    await refused(node.tls, Security(tls=True), "not trusted")
    await refused(node.clear, node.admin, "this port does not")
    await refused(node.mtls, node.admin, "wants a certificate")
    for how in ({"foreign": True}, {"validity": EXPIRED}):
        await refused(node.mtls, certified(node, tmp_path, "admin", **how), "another cert_file")


@pytest.mark.parametrize("by_token", [False, True])
async def test_credentials_go_in_clear_text_to_loopback_only(
    node: ClosedNode, name: str, by_token: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The address that the node advertises plays the remote one."""
    security = replace(node.admin, ca_file=None)
    if by_token:
        async with Admin(node.clear, security=security) as admin:
            security = Security(token=(await admin.create_api_key("admin")).token)
    monkeypatch.setattr(grpc_transport, "is_loopback", lambda host: host == "ipv4:127.0.0.1")
    await refused(
        node.clear, security if by_token else replace(security, user="unknown"), "loopback"
    )
    async with Client(f"ipv4:{node.clear}", security=security) as client, asyncio.timeout(60):
        with pytest.raises(TlsFailed, match="loopback"):
            await client.producer().send(name, b"")
        async with client.consumer() as consumer:
            consumer.assign([(name, 0)], start=0)
            with pytest.raises(TlsFailed, match="loopback"):
                await consumer.getone()


async def test_a_replaced_certificate_is_used_once_its_key_fits(
    node: ClosedNode, name: str, tmp_path: Path
) -> None:
    security = certified(node, tmp_path, "admin")
    async with Client(node.mtls, security=security) as client, asyncio.timeout(60):
        admin, producer = client.admin(), client.producer()
        await admin.create_user(name, None, roles=["admin"])
        await producer.send(name, b"2")
        pair = issued(node, name, authority.CLIENT_USAGES)
        (tmp_path / "own.crt").write_bytes(pair.certificate_pem)
        await asyncio.sleep(1.1)
        assert (await admin.who_am_i()).principal == "User:admin"
        (tmp_path / "own.key").write_bytes(pair.key_pem)
        while (await admin.who_am_i()).principal != f"User:{name}":
            await asyncio.sleep(0.1)
        await producer.send(name, b"3")
        assert len([record async for record in client.read(name)]) == 3


async def test_a_replaced_ca_is_used(node: ClosedNode, tmp_path: Path) -> None:
    """It comes in a bundle that was saved on Windows."""
    file, other = tmp_path / "ca.crt", authority.make_ca().certificate_pem
    file.write_bytes(other)
    async with Admin(node.tls, security=replace(node.admin, ca_file=file)) as admin:
        with pytest.raises(TlsFailed):
            await admin.who_am_i()
        bundle = node.cluster.ca_file.read_bytes() + other
        file.write_bytes(b"\xef\xbb\xbf" + bundle.replace(b"\n", b"\r\n"))
        async with asyncio.timeout(60):
            while True:
                with suppress(TlsFailed):
                    await admin.who_am_i()
                    return
                await asyncio.sleep(0.1)


async def test_slow_work_is_off_the_loop_and_secrets_are_of_the_system(
    node: ClosedNode, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    threads = []

    def noted(result: Any) -> Any:
        threads.append(threading.current_thread())
        return result

    monkeypatch.setattr(credentials, "salted_password", lambda *a: noted(scram.salted_password(*a)))
    async with Admin(node.tls, security=node.admin) as admin:
        await admin.create_user(name, None)
        key = await admin.create_api_key(name)
    security = Security(ca_file=node.cluster.ca_file, token=lambda: noted(key.token))
    async with Client(node.tls, security=security) as client:
        with pytest.raises(PermissionDenied):
            await client.read(name).to_arrow()
    assert len(threads) >= 2
    assert threading.current_thread() not in threads
    assert isinstance(real_environment().random, random.SystemRandom)
    assert key.token not in repr(key)


PROGRAM = """
import os, sys
from streamlog.client.sync import Producer

address, topic = sys.argv[1:]
parent = Producer(address)
parent.send(topic, b"before")
if not (pid := os.fork()):
    Producer(address).send(topic, b"child")
    os._exit(0)
assert os.waitpid(pid, 0)[1] == 0
parent.send(topic, b"after")
unclosed = Producer(address)
unclosed.send_nowait(topic, b"at exit")
"""


async def test_a_program_logs_in_by_variables_in_a_fork_and_at_its_exit(
    node: ClosedNode, name: str
) -> None:
    variables = {**os.environ, **node.cluster.client_environment}
    command = [sys.executable, "-c", PROGRAM, node.tls, name]
    await asyncio.to_thread(subprocess.run, command, env=variables, check=True, timeout=120)
    async with Client(node.tls, security=node.admin) as client:
        values = [record.value async for record in client.read(name)]
    assert values[1:] == [b"before", b"child", b"after", b"at exit"]
