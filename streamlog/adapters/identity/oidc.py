"""Fetches the OpenID provider's signing keys, and keeps them current for `jwt_keys`.

The keys are fetched every REFRESH_INTERVAL_S. A token with an unknown key triggers an extra fetch, at
most once per REFETCH_PAUSE_S. While the provider is unavailable, the last good keys stay valid for
STALE_KEYS_LIFETIME_S. Neither a node's start nor a token with a known key ever waits for the provider.

PyJWT's `PyJWKClient` is not used, because it forgets the keys while the provider is down. urllib on
a thread is not used, because its timeout applies per read, so a slow server could hold the thread
and keep the node from stopping.
"""

from __future__ import annotations

import asyncio
import io
import logging
import math
import socket
import ssl
import time
from contextlib import suppress
from http import HTTPStatus
from http.client import HTTP_PORT, HTTPS_PORT, HTTPException, HTTPResponse
from types import SimpleNamespace
from typing import Final, cast
from urllib.parse import urlsplit

from streamlog.access.ports import JwtClaims, KeysUnavailable
from streamlog.adapters.identity.jwt_keys import (
    JwtVerifier,
    SigningKeys,
    UnknownKey,
    parse_json_object,
    parse_keys,
)
from streamlog.adapters.secret_file import read_pem_file, unusable_file_error
from streamlog.model.redaction import redact_and_truncate
from streamlog.model.settings.node import NodeConfig
from streamlog.model.settings.security import is_https_or_loopback_url

REFRESH_INTERVAL_S: Final = 300.0
FIRST_RETRY_PAUSE_S: Final = 1.0
"""The pause after a failed fetch. It doubles with each further failure, up to REFETCH_PAUSE_S."""
REFETCH_PAUSE_S: Final = 30.0
"""The shortest time between two fetches of the provider's keys that tokens with unknown keys trigger.

It is also the longest pause before a failed fetch is retried.
"""
STALE_KEYS_LIFETIME_S: Final = 86_400.0
FETCH_TIMEOUT_S: Final = 10.0
"""The time limit for fetching one document, from the DNS lookup to the last byte."""
TOKEN_WAIT_S: Final = 2.0
RESPONSE_BYTES_MAX: Final = 1 << 20
DISCOVERY_PATH: Final = "/.well-known/openid-configuration"

_LOG = logging.getLogger(__name__)


class OidcProvider:
    """Fetches an OpenID provider's signing keys, and verifies the provider's JWTs with them."""

    def __init__(self, config: NodeConfig) -> None:
        """Read `oidc.ca.file`, which blocks. Raises StreamlogError(INVALID_CONFIG) if it is unusable."""
        self._config = config
        if config.oidc_ca_file:
            read_pem_file("oidc.ca.file", config.oidc_ca_file)  # It names a cause such as UTF-16.
            try:
                self._new_tls_context()
            except OSError as error:
                reason = f"cannot be read as certificates in PEM: {error.strerror}"
                raise unusable_file_error("oidc.ca.file", config.oidc_ca_file, reason) from error
        self._verifier = JwtVerifier(config)
        self._fetch_error = ""
        """Why the last fetch failed, or "" if it succeeded."""
        self._refetch_requested_at_s = self._last_fetched_at_s = -math.inf
        self._refetch_requested = asyncio.Event()
        self._fetch_finished = asyncio.Event()

    async def verify(self, token: str, now_ms: int) -> JwtClaims:
        """Verify a JWT, and return its claims. This implements `AccessPorts.verify_jwt`.

        If the token was signed with an unknown key, first fetch the provider's keys again.
        """
        with suppress(UnknownKey):
            return self._verifier.verify(token, now_ms)
        if (
            self._fetch_finished.is_set()
            and time.monotonic() - self._refetch_requested_at_s >= REFETCH_PAUSE_S
        ):
            self._refetch_requested_at_s = time.monotonic()
            self._fetch_finished.clear()
            self._refetch_requested.set()
        if not await _wait_for_event(self._fetch_finished, TOKEN_WAIT_S):
            raise KeysUnavailable(f"the provider did not answer within {TOKEN_WAIT_S:g} s")
        if self._fetch_error:
            raise KeysUnavailable(self._fetch_error)
        return self._verifier.verify(token, now_ms)

    async def run(self) -> None:
        """Fetch the provider's signing keys periodically and on request, until cancelled."""
        retry_pause_s = FIRST_RETRY_PAUSE_S
        while True:
            self._fetch_finished.clear()
            self._refetch_requested.clear()
            await self._refresh_keys()
            self._fetch_finished.set()
            await _wait_for_event(
                self._refetch_requested, retry_pause_s if self._fetch_error else REFRESH_INTERVAL_S
            )
            retry_pause_s = (
                min(2 * retry_pause_s, REFETCH_PAUSE_S)
                if self._fetch_error
                else FIRST_RETRY_PAUSE_S
            )

    async def _refresh_keys(self) -> None:
        config = self._config
        url = config.oidc_jwks_url or config.oidc_issuer.rstrip("/") + DISCOVERY_PATH
        try:
            if not config.oidc_jwks_url:
                url = await asyncio.to_thread(
                    _keys_url, await self._fetch_document(url), config.oidc_issuer
                )
            keys = await asyncio.to_thread(parse_keys, await self._fetch_document(url))
        except TimeoutError:
            self._on_fetch_failed(url, f"no complete answer within {FETCH_TIMEOUT_S:g} s")
        except Exception as error:  # Fetching and expiry must continue after any error.
            self._on_fetch_failed(url, str(error) or type(error).__name__)
        else:
            self._on_keys_fetched(url, keys)

    async def _fetch_document(self, url: str) -> bytes:
        is_https = urlsplit(url).scheme == "https"
        tls = await asyncio.to_thread(self._new_tls_context) if is_https else None
        return await _http_get(url, tls)

    def _on_keys_fetched(self, url: str, keys: SigningKeys) -> None:
        if keys and (self._fetch_error or keys.keys() != self._verifier.keys.keys()):
            key_ids = sorted({str(key.key_id)[:100] for key in keys.values()})
            _LOG.info("oidc_keys_loaded", extra={"url": url, "key_ids": key_ids})
        self._verifier.set_trusted_keys(keys)
        self._fetch_error, self._last_fetched_at_s = "", time.monotonic()
        if not keys:
            self._on_fetch_failed(
                url, "no signing key of RSA (2,048 to 8,192 bits), ECDSA or Ed25519"
            )

    def _on_fetch_failed(self, url: str, reason: str) -> None:
        if time.monotonic() - self._last_fetched_at_s >= STALE_KEYS_LIFETIME_S:
            self._verifier.set_trusted_keys({})
        self._fetch_error = f"{redact_and_truncate(url, 300)}: {redact_and_truncate(reason, 300)}"
        _LOG.warning(
            "oidc_keys_unavailable",
            extra={"reason": self._fetch_error, "last_keys_kept": bool(self._verifier.keys)},
        )

    def _new_tls_context(self) -> ssl.SSLContext:
        """Create a TLS context. Each fetch gets a new one, so that it picks up a renewed CA."""
        return ssl.create_default_context(cafile=self._config.oidc_ca_file or None)


async def _wait_for_event(event: asyncio.Event, timeout_s: float) -> bool:
    """Wait up to `timeout_s` for the event, and return whether it was set."""
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            return await event.wait()
    return False


def _keys_url(discovery_document: bytes, issuer: str) -> str:
    """Return the keys' URL from a discovery document (OpenID Connect Discovery 1.0 §4.3).

    Raises ValueError if the document names another issuer, or the URL is not protected by TLS.
    """
    content = parse_json_object(discovery_document)
    if (reported_issuer := content.get("issuer")) != issuer:
        raise ValueError(
            f"oidc.issuer is {issuer!r}, but the provider calls itself {reported_issuer!r}"
        )
    url = str(content.get("jwks_uri"))
    if not is_https_or_loopback_url(url) or urlsplit(url).scheme not in {
        "https",
        urlsplit(issuer).scheme,
    }:
        raise ValueError(f"jwks_uri does not begin with https://: {url!r}")
    return url


async def _http_get(url: str, tls: ssl.SSLContext | None) -> bytes:
    """Return the body of an HTTP GET, which uses TLS if `tls` is given. Raises OSError or ValueError."""
    url_parts = urlsplit(url)
    port = url_parts.port or (HTTPS_PORT if tls else HTTP_PORT)
    target = f"{url_parts.path or '/'}?{url_parts.query}".removesuffix("?")
    host = url_parts.netloc.rpartition("@")[2]
    request = (
        f"GET {target} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: streamlog\r\n"
        "Accept: application/json, */*\r\nAccept-Encoding: identity\r\nConnection: close\r\n\r\n"
    )
    async with asyncio.timeout(FETCH_TIMEOUT_S):
        reader, writer = await asyncio.open_connection(url_parts.hostname, port, ssl=tls)
        try:
            writer.write(request.encode())
            await reader.readexactly(RESPONSE_BYTES_MAX + 1)
        except asyncio.IncompleteReadError as end_of_stream:
            return await asyncio.to_thread(_parse_response_body, end_of_stream.partial)
        finally:
            if not writer.is_closing():
                writer.transport.abort()
    raise ValueError(f"the answer has more than {RESPONSE_BYTES_MAX} bytes")


def _parse_response_body(raw_response: bytes) -> bytes:
    fake_socket = SimpleNamespace(makefile=lambda _: io.BytesIO(raw_response))
    try:
        with HTTPResponse(cast("socket.socket", fake_socket)) as response:
            response.begin()
            if response.status == HTTPStatus.OK:
                return response.read(RESPONSE_BYTES_MAX)
    except HTTPException as error:
        raise ValueError("the answer is not HTTP, or is cut off") from error
    redirect_note = "; redirects are not followed" if response.getheader("Location") else ""
    raise ValueError(f"HTTP status {response.status}{redirect_note}")
