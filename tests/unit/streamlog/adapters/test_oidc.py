"""A node and an OpenID provider that rotates its keys, is down, slow or wrong."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from streamlog.access.ports import JwtClaims, KeysUnavailable, TokenRefused
from streamlog.adapters.identity import oidc
from streamlog.adapters.identity.access import open_access_ports
from streamlog.adapters.tls.certificates import load_listener_tls
from streamlog.model.settings.node import NodeConfig
from streamlog.tools.certs import directory
from tests.support.fakes.oidc_provider import AUDIENCE, KEYS_PATH, Provider
from tests.support.patience import PATIENCE_S, until

OK = b"HTTP/1.0 200 OK\r\n\r\n"


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    for bound in ("TOKEN_WAIT_S", "FETCH_TIMEOUT_S", "REFETCH_PAUSE_S"):
        monkeypatch.setattr(oidc, bound, PATIENCE_S)


@pytest.fixture(autouse=True)
def no_system_cas(monkeypatch: pytest.MonkeyPatch) -> None:
    """Spare each fetch the parsing of the system's CAs, none of which has signed a test's provider."""
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)


@pytest.fixture
def provider() -> Iterator[Provider]:
    made = Provider()
    yield made
    made.stop()


@asynccontextmanager
async def node_of(
    provider: Provider, **settings: Any
) -> AsyncIterator[Callable[[str], Awaitable[JwtClaims]]]:
    config = NodeConfig(oidc_issuer=provider.issuer, oidc_audience=AUDIENCE, **settings)
    async with open_access_ports(config) as ports:
        verify = ports.verify_jwt
        assert verify is not None
        yield lambda token: verify(token, int(time.time() * 1_000))


async def fails(provider: Provider, reason: str, **settings: Any) -> None:
    async with node_of(provider, **settings) as verify:
        with pytest.raises(KeysUnavailable, match=reason):
            await verify(provider.token())


def dripping() -> Iterator[bytes]:
    yield b"HTTP/1.0 200 OK\r\nSlow: "
    for _ in range(6_000):
        time.sleep(0.02)
        yield b"."


async def test_a_new_key_is_fetched_for_its_first_tokens(provider: Provider) -> None:
    async with node_of(provider) as verify:
        old = await verify(provider.token())
        provider.keys.clear()
        provider.add_key("second")
        new = await asyncio.gather(*(verify(provider.token("second")) for _ in range(5)))
    assert all(each.is_trusted() for each in new)
    assert not old.is_trusted()


async def test_unknown_key_ids_ask_the_provider_once(provider: Provider) -> None:
    async with node_of(provider, oidc_jwks_url=provider.issuer + KEYS_PATH) as verify:
        await verify(provider.token())
        for number in range(20):
            with pytest.raises(TokenRefused, match="does not publish"):
                await verify(provider.token(str(number)))
    assert provider.asked == [KEYS_PATH] * 2


@pytest.mark.long
async def test_keys_outlast_an_outage_but_not_for_ever(
    provider: Provider, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    for pause in ("REFRESH_INTERVAL_S", "FIRST_RETRY_PAUSE_S", "REFETCH_PAUSE_S"):
        monkeypatch.setattr(oidc, pause, 0.01)
    async with node_of(provider) as verify:
        claims = await verify(provider.token())
        provider.fault = list
        await until(lambda: "oidc_keys_unavailable" in caplog.messages)
        await verify(provider.token())
        monkeypatch.setattr(oidc, "STALE_KEYS_LIFETIME_S", 0)
        await until(lambda: not claims.is_trusted())
        provider.fault, asked = None, len(provider.asked)
        await until(lambda: len(provider.asked) > asked + 2)
        claims = await verify(provider.token())
        monkeypatch.setattr(oidc, "STALE_KEYS_LIFETIME_S", 1e6)
        provider.keys.clear()  # No outage: it withdraws its last key.
        await until(lambda: not claims.is_trusted())


FAULTS: dict[str, Iterable[bytes]] = {
    "more than 1048576 bytes": [OK, b" " * (2 << 20)],
    "redirects are not followed": [b"HTTP/1.0 302 Found\r\nLocation: /moved\r\n\r\n"],
    "status 503": [b"HTTP/1.0 503 Down\r\n\r\n"],
    "not HTTP": [b"hello\r\n"],
    "not a JSON object": [OK, b"[" * 100_000],
    "not a JWK set": [OK, b'{"keys": 1}'],
    "at most 100 keys": [OK, b'{"keys": [%b0]}' % (b"0," * 100)],
    "no signing key": [OK, b'{"keys": []}'],
}


@pytest.mark.parametrize("reason", FAULTS)
async def test_a_wrong_answer_gives_no_keys(provider: Provider, reason: str) -> None:
    provider.fault = lambda: FAULTS[reason]
    await fails(provider, reason)


async def test_an_absent_provider_is_named(provider: Provider) -> None:
    provider.stop()
    await fails(provider, provider.issuer)


async def test_a_slow_answer_has_a_deadline_as_a_whole(
    provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(oidc, "FETCH_TIMEOUT_S", 0.2)
    provider.fault = dripping
    await fails(provider, "no complete answer")


async def test_a_slow_provider_delays_neither_known_keys_nor_the_stop(
    provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with asyncio.timeout(PATIENCE_S - 1), node_of(provider) as verify:
        await verify(provider.token())
        monkeypatch.setattr(oidc, "TOKEN_WAIT_S", 0.2)
        provider.fault = dripping
        with pytest.raises(KeysUnavailable, match="did not answer"):
            await verify(provider.token("unknown"))
        await verify(provider.token())


async def test_discovery_must_name_the_issuer_and_a_protected_url(provider: Provider) -> None:
    provider.discovery["jwks_uri"] = provider.issuer.replace("http", "ftp")
    await fails(provider, "jwks_uri")
    provider.discovery["issuer"] += "/"
    await fails(provider, "calls itself")


async def test_a_provider_without_tls_needs_no_tls_context(
    provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr("ssl.create_default_context")
    async with node_of(provider) as verify:
        assert (await verify(provider.token())).is_trusted()


async def test_https_is_verified_and_never_left(provider: Provider, tmp_path: Path) -> None:
    directory.init(tmp_path, {1: ["127.0.0.1"]})
    secure = Provider(load_listener_tls(NodeConfig(certs_dir=str(tmp_path / "node-1"))).context)
    ca = str(tmp_path / "ca.crt")
    try:
        async with node_of(secure, oidc_ca_file=ca) as verify:
            await verify(secure.token())
        await fails(secure, "certificate verify failed")
        by_name = secure.issuer.replace("127.0.0.1", "localhost")
        await fails(secure, "Hostname mismatch", oidc_ca_file=ca, oidc_jwks_url=by_name)
        secure.discovery["jwks_uri"] = provider.discovery["jwks_uri"]
        await fails(secure, "jwks_uri", oidc_ca_file=ca)
    finally:
        secure.stop()
