"""The gateway's logins and limits, in front of a node in virtual time."""

import asyncio
from base64 import b64encode

import httpx
import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.client import ClientError, ConnectionLost, Security
from streamlog.gateways import logins
from streamlog.gateways.registry.application import RegistryApplication
from streamlog.gateways.registry.errors import as_rest_error
from streamlog.gateways.rest import application
from streamlog.gateways.rest.logins import RestLogins
from streamlog.model.errors import Reason
from tests.support.simulated.client_world import PASSWORD, ClientWorld, simulated


@pytest.fixture
def world():
    with silence():
        made = ClientWorld()
        yield made
        made.dispose()


class Gateway:
    """An application, and the clients that it has created and closed."""

    def __init__(self, world, anonymous="local", *, as_node=False):
        self.clients, self.closed = [], []

        def connect(security):
            admin = world.client(security, as_node=as_node).admin()

            async def close(close=admin.close):
                self.closed.append(admin)
                await close()

            admin.close = close
            self.clients.append(admin)
            return admin

        self.logins = RestLogins(Security(), connect)
        self.application = RegistryApplication(self.logins, anonymous)

    async def status(self, authorization="", method="GET", path="/subjects", **options):
        transport = httpx.ASGITransport(self.application)
        headers = {"Authorization": authorization} if authorization else {}
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as http:
            return (await http.request(method, path, headers=headers, **options)).status_code


def basic(user, password=PASSWORD):
    return f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"


@simulated
async def test_a_login_is_kept_and_wrong_ones_displace_nothing(world, monkeypatch):
    monkeypatch.setattr(logins, "CLIENTS_MAX", 1)
    gateway = Gateway(world)
    for number in range(3):
        assert await gateway.status(basic("alice")) == 200
        assert await gateway.status(basic("alice", f"guess {number}")) == 401
    assert len(gateway.clients) == 1 + 1 + 3
    await gateway.application.aclose()


@simulated
async def test_a_displaced_client_is_closed_after_its_last_request(world, monkeypatch):
    monkeypatch.setattr(logins, "CLIENTS_MAX", 1)
    gateway = Gateway(world)
    async with gateway.logins.use_login(basic("alice"), "") as login:
        assert await gateway.status(basic("admin")) == 200
        assert gateway.closed == []
    assert gateway.closed == [login.client]
    assert await gateway.status(basic("alice")) == 200
    assert gateway.closed == gateway.clients[1:3]
    await gateway.application.aclose()


@simulated
async def test_logins_and_bodies_in_progress_are_bounded(world, monkeypatch):
    monkeypatch.setattr(logins, "NEW_LOGINS_MAX", 2)
    monkeypatch.setattr(application, "BUFFERED_BYTES_MAX", 100)
    gateway = Gateway(world)
    attempts = (gateway.status(basic("alice", "wrong")) for _ in range(3))
    assert sorted(await asyncio.gather(*attempts)) == [401, 401, 429]
    for padding, status in ((100, 429), (50, 200), (50, 200)):
        body = b'{"mode": "READWRITE"}' + b" " * padding
        assert await gateway.status(basic("admin"), "PUT", "/mode", content=body) == status
    await gateway.application.aclose()


@simulated
async def test_an_exposed_gateway_serves_only_users_even_if_the_cluster_serves_anybody(world):
    for anonymous, status in (("nobody", 401), ("anybody", 200)):
        gateway = Gateway(world, anonymous, as_node=True)  # A node needs no login.
        assert [await gateway.status(each) for each in ("", "Bearer made-up")] == [status] * 2
        await gateway.application.aclose()


@simulated
async def test_a_jwt_works_until_it_expires(world):
    gateway = Gateway(world)
    assert await gateway.status("Bearer jwt-1") == 200
    await asyncio.sleep(25)
    started_s = world.scheduler.now
    assert await gateway.status("Bearer jwt-1") == 401
    assert world.scheduler.now - started_s < 2
    assert gateway.closed == gateway.clients[1:]
    await gateway.application.aclose()


def test_an_open_outcome_is_never_a_client_error():
    for reason in Reason:
        error = as_rest_error(ClientError("why", reason=reason.name, indefinite=True))
        assert (error.code, error.code.http_status) == (50002, 500)


@simulated
async def test_empty_credentials_count_as_no_login(world):
    """python-schema-registry-client sends them by default."""
    for anonymous, needs_no_login, status in (
        ("local", True, 200),
        ("local", False, 401),
        ("nobody", True, 401),
    ):
        gateway = Gateway(world, anonymous, as_node=needs_no_login)
        for header in (basic("", ""), "basic  Og==", "Basic", "Bearer "):
            assert await gateway.status(header) == status
        assert await gateway.status(basic("alice", "")) == 401
        await gateway.application.aclose()


def test_a_cluster_that_is_down_is_reported_in_plain_words():
    lost = ConnectionLost(
        "127.0.0.1:1: failed to connect to all addresses; last error: UNKNOWN: ipv4:127.0.0.1:1:"
        " Failed to connect to remote host: Connection refused"
    )
    expected = "The gateway cannot reach the cluster: 127.0.0.1:1: Connection refused"
    assert as_rest_error(lost).message == expected


def test_a_common_error_begins_with_confluents_words():
    error = ClientError("subject 'a' does not exist", reason=Reason.UNKNOWN_SUBJECT.name)
    assert as_rest_error(error).message == "Subject not found. Subject 'a' does not exist"
