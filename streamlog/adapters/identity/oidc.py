"""Fetches the OpenID provider's signing keys, and keeps them current for `jwt_keys`.

The keys are fetched every REFRESH_S. A token with an unknown key triggers an extra fetch, at most
once per ASK_AGAIN_S. While the provider is unavailable, the last good keys stay valid for KEEP_S.
Neither a node's start nor a token with a known key ever waits for the provider.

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

from streamlog.access.ports import Claims, KeysUnavailable
from streamlog.adapters.identity.jwt_keys import (
    JwtVerifier,
    Keys,
    UnknownKey,
    json_object,
    parse_keys,
)
from streamlog.adapters.secret_file import read_file, unusable
from streamlog.model.redaction import redacted_start
from streamlog.model.settings.node import NodeConfig
from streamlog.model.settings.security import is_protected_url

REFRESH_S: Final = 300.0
RETRY_S: Final = 1.0
"""The pause after a failed fetch. It doubles with each further failure, up to ASK_AGAIN_S."""
ASK_AGAIN_S: Final = 30.0
"""The shortest time between two fetches for unknown keys, and the longest pause after a failure."""
KEEP_S: Final = 86_400.0
FETCH_S: Final = 10.0
"""The time limit for fetching one document, from the DNS lookup to the last byte."""
TOKEN_WAIT_S: Final = 2.0
RESPONSE_BYTES_MAX: Final = 1 << 20
DISCOVERY_PATH: Final = "/.well-known/openid-configuration"

_LOG = logging.getLogger(__name__)


class OidcProvider:
    """A node's view of the OpenID provider, which fetches its keys and verifies its tokens."""

    def __init__(self, config: NodeConfig) -> None:
        """Read the CAs, which blocks. Raises StreamlogError(INVALID_CONFIG)."""
        self._config = config
        if config.oidc_ca_file:
            read_file("oidc.ca.file", config.oidc_ca_file)  # It names a cause such as UTF-16.
        try:
            self._tls()
        except OSError as error:
            why = f"cannot be read as certificates in PEM: {error.strerror}"
            raise unusable("oidc.ca.file", config.oidc_ca_file, why) from error
        self._verifier = JwtVerifier(config)
        self._failure = ""
        """Why the last fetch failed, or "" if it succeeded."""
        self._asked_s = self._fetched_s = -math.inf
        self._wanted, self._attempted = asyncio.Event(), asyncio.Event()

    async def verify(self, token: str, now_ms: int) -> Claims:
        """Verify a token, and refetch the keys if its key is unknown (`AccessPorts.verify_jwt`)."""
        with suppress(UnknownKey):
            return self._verifier.verify(token, now_ms)
        if self._attempted.is_set() and time.monotonic() - self._asked_s >= ASK_AGAIN_S:
            self._asked_s = time.monotonic()
            self._attempted.clear()
            self._wanted.set()
        if not await _happens(self._attempted, TOKEN_WAIT_S):
            raise KeysUnavailable(f"the provider did not answer within {TOKEN_WAIT_S:g} s")
        if self._failure:
            raise KeysUnavailable(self._failure)
        return self._verifier.verify(token, now_ms)

    async def run(self) -> None:
        """Keep the keys current until cancelled."""
        retry_s = RETRY_S
        while True:
            self._attempted.clear()
            self._wanted.clear()
            await self._refresh()
            self._attempted.set()
            await _happens(self._wanted, retry_s if self._failure else REFRESH_S)
            retry_s = min(2 * retry_s, ASK_AGAIN_S) if self._failure else RETRY_S

    async def _refresh(self) -> None:
        config = self._config
        url = config.oidc_jwks_url or config.oidc_issuer.rstrip("/") + DISCOVERY_PATH
        try:
            tls = await asyncio.to_thread(self._tls)
            if not config.oidc_jwks_url:
                url = await asyncio.to_thread(_keys_url, await _get(url, tls), config.oidc_issuer)
            keys = await asyncio.to_thread(parse_keys, await _get(url, tls))
        except TimeoutError:
            self._failed(url, f"no complete answer within {FETCH_S:g} s")
        except Exception as error:  # Fetching and expiry must continue after any error.
            self._failed(url, str(error) or type(error).__name__)
        else:
            self._fetched(url, keys)

    def _fetched(self, url: str, keys: Keys) -> None:
        if keys and (self._failure or keys.keys() != self._verifier.keys.keys()):
            key_ids = sorted({str(key.key_id)[:100] for key in keys.values()})
            _LOG.info("oidc_keys_loaded", extra={"url": url, "key_ids": key_ids})
        self._verifier.trust(keys)
        self._failure, self._fetched_s = "", time.monotonic()
        if not keys:
            self._failed(url, "no signing key of RSA (2,048 to 8,192 bits), ECDSA or Ed25519")

    def _failed(self, url: str, reason: str) -> None:
        if time.monotonic() - self._fetched_s >= KEEP_S:
            self._verifier.trust({})
        self._failure = f"{redacted_start(url, 300)}: {redacted_start(reason, 300)}"
        _LOG.warning(
            "oidc_keys_unavailable",
            extra={"reason": self._failure, "last_keys_kept": bool(self._verifier.keys)},
        )

    def _tls(self) -> ssl.SSLContext:
        """Create a TLS context. Each fetch gets a new one, so that it picks up a renewed CA."""
        return ssl.create_default_context(cafile=self._config.oidc_ca_file or None)


async def _happens(event: asyncio.Event, within_s: float) -> bool:
    """Wait up to `within_s` for the event, and return whether it was set."""
    with suppress(TimeoutError):
        async with asyncio.timeout(within_s):
            return await event.wait()
    return False


def _keys_url(discovery: bytes, issuer: str) -> str:
    """Return the keys' URL from a discovery document (OpenID Connect Discovery 1.0 §4.3).

    Raises ValueError if the document names another issuer, or the URL is not protected by TLS.
    """
    content = json_object(discovery)
    if (named := content.get("issuer")) != issuer:
        raise ValueError(f"oidc.issuer is {issuer!r}, but the provider calls itself {named!r}")
    url = str(content.get("jwks_uri"))
    if not is_protected_url(url) or urlsplit(url).scheme not in {"https", urlsplit(issuer).scheme}:
        raise ValueError(f"jwks_uri does not begin with https://: {url!r}")
    return url


async def _get(url: str, tls: ssl.SSLContext) -> bytes:
    """Return the body of an HTTP GET. Raises OSError or ValueError."""
    parts = urlsplit(url)
    port, context = (HTTPS_PORT, tls) if parts.scheme == "https" else (HTTP_PORT, None)
    target = f"{parts.path or '/'}?{parts.query}".removesuffix("?")
    host = parts.netloc.rpartition("@")[2]
    request = (
        f"GET {target} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: streamlog\r\n"
        "Accept: application/json, */*\r\nAccept-Encoding: identity\r\nConnection: close\r\n\r\n"
    )
    async with asyncio.timeout(FETCH_S):
        reader, writer = await asyncio.open_connection(
            parts.hostname, parts.port or port, ssl=context
        )
        try:
            writer.write(request.encode())
            await reader.readexactly(RESPONSE_BYTES_MAX + 1)
        except asyncio.IncompleteReadError as ended:
            return await asyncio.to_thread(_body, ended.partial)
        finally:
            if not writer.is_closing():
                writer.transport.abort()
    raise ValueError(f"the answer has more than {RESPONSE_BYTES_MAX} bytes")


def _body(received: bytes) -> bytes:
    source = SimpleNamespace(makefile=lambda _: io.BytesIO(received))
    try:
        with HTTPResponse(cast("socket.socket", source)) as response:
            response.begin()
            if response.status == HTTPStatus.OK:
                return response.read(RESPONSE_BYTES_MAX)
    except HTTPException as error:
        raise ValueError("the answer is not HTTP, or is cut off") from error
    moved = "; redirects are not followed" if response.getheader("Location") else ""
    raise ValueError(f"HTTP status {response.status}{moved}")
