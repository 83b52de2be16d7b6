"""nats-py reads a real node's greeting in clear text, upgrades to TLS and logs in."""

import asyncio
import json
import socket
import ssl
from contextlib import suppress

import nats
import pytest
from nats.aio.client import Client

from streamlog.tools.local_cluster import ADMIN, HOST, LISTENERS_VARIABLE, LocalCluster, free_ports

pytestmark = pytest.mark.long
PATIENCE_S = 120


class Site:
    """A secured node with one listener for passwords and one for certificates."""

    def __init__(self, directory):
        native, _, self.tls_port, self.mutual_port = free_ports(4)
        self.cluster = LocalCluster(directory, 1, [native], secure=True)

    def context(self):
        return ssl.create_default_context(cafile=self.cluster.ca_file)

    def login(self):
        return {"user": ADMIN, "password": self.cluster.password_file.read_text().strip()}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("nats"))
    listeners = f"t=nats-tls@{HOST}:{site.tls_port},m=nats-mtls@{HOST}:{site.mutual_port}"
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv(LISTENERS_VARIABLE, listeners)
            patch.setenv("STREAMLOG_HANDSHAKE_TIMEOUT_MS", "120000")
            asyncio.run(site.cluster.start())
        yield site
    finally:
        site.cluster.kill_all()


async def round_trip(url, **options):
    client = Client()
    try:
        await client.connect(url, allow_reconnect=False, connect_timeout=PATIENCE_S, **options)
        subscription, body = await client.subscribe("a.>"), bytes(500_000)
        await client.flush(PATIENCE_S)
        await client.publish("a.b", body, headers={"h": "v"})
        message = await subscription.next_msg(PATIENCE_S)
        assert (message.data, message.headers) == (body, {"h": "v"})
    finally:
        await client.close()


@pytest.mark.parametrize("scheme", ["tls", "nats"])
def test_a_password_logs_in(site, scheme):
    url = f"{scheme}://{HOST}:{site.tls_port}"
    asyncio.run(round_trip(url, tls=site.context(), **site.login()))


@pytest.mark.parametrize("login", [{}, {"user": ADMIN, "password": "wrong"}])
def test_a_missing_or_wrong_password_is_refused(site, login):
    with pytest.raises(nats.errors.Error, match="Authorization Violation"):
        asyncio.run(round_trip(f"tls://{HOST}:{site.tls_port}", tls=site.context(), **login))


def test_the_mutual_listener_needs_a_certificate_and_no_password(site):
    url, context = f"tls://{HOST}:{site.mutual_port}", site.context()
    assert answer_to_ping(site, site.mutual_port, upgrades=True) == b""
    folder = site.cluster.certs / f"client-{ADMIN}"
    context.load_cert_chain(folder / "client.crt", folder / "client.key")
    asyncio.run(round_trip(url, tls=context))


def test_info_is_sent_once_and_commands_are_read_only_with_tls(site):
    assert answer_to_ping(site, site.tls_port, upgrades=True) == b"PONG"
    assert answer_to_ping(site, site.tls_port, upgrades=False) == b""


def answer_to_ping(site, port, *, upgrades):
    """Log in with the right password, and return no bytes if the node closes the connection."""
    login = {"user": ADMIN, "pass": site.login()["password"], "verbose": False}
    with socket.create_connection((HOST, port), PATIENCE_S) as plain:
        info = json.loads(plain.recv(4096).removeprefix(b"INFO "))
        assert info["tls_required"] is info["auth_required"] is info["headers"] is True
        link = site.context().wrap_socket(plain, server_hostname=HOST) if upgrades else plain
        answer = b""
        with link, suppress(ConnectionError, ssl.SSLError):
            link.sendall(f"CONNECT {json.dumps(login)}\r\nPING\r\n".encode())
            answer = link.recv(4)
    return answer
