"""An OpenID provider on loopback that issues tokens, rotates its keys, and fails on demand."""

from __future__ import annotations

import json
import ssl
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec

AUDIENCE = "streamlog"
KEYS_PATH = "/keys?tenant=1"


def jwk(key: Any, key_id: str, algorithm: str = "ES256") -> dict[str, Any]:
    """Of the public half."""
    public = jwt.get_algorithm_by_name(algorithm).to_jwk(key.public_key(), as_dict=True)
    return {**public, "kid": key_id}


def claims_of(issuer: str, **changes: Any) -> dict[str, Any]:
    """Of alice, for an hour; None leaves one out."""
    claims = {"iss": issuer, "aud": AUDIENCE, "sub": "alice", "exp": int(time.time()) + 3_600}
    return {name: value for name, value in (claims | changes).items() if value is not None}


class Provider(ThreadingHTTPServer):
    """Serves from its creation to `stop`."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.issuer = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.discovery = {"issuer": self.issuer, "jwks_uri": self.issuer + KEYS_PATH}
        self.fault: Callable[[], Iterable[bytes]] | None = None
        """What is sent instead of the keys, from the status line on."""
        self.asked: list[str] = []
        self.keys: dict[str, ec.EllipticCurvePrivateKey] = {}
        self.add_key("first")
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def stop(self) -> None:
        self.shutdown()
        self.server_close()

    def add_key(self, key_id: str) -> None:
        self.keys[key_id] = ec.generate_private_key(ec.SECP256R1())

    def token(self, key_id: str = "first", **changes: Any) -> str:
        """By a key that is not published, if there is none of the id."""
        key = self.keys.get(key_id) or ec.generate_private_key(ec.SECP256R1())
        return jwt.encode(claims_of(self.issuer, **changes), key, "ES256", {"kid": key_id})

    def answer(self, path: str) -> Iterable[bytes]:
        self.asked.append(path)
        if path == KEYS_PATH and self.fault is not None:
            return self.fault()
        keys = {"keys": [jwk(key, key_id) for key_id, key in list(self.keys.items())]}
        discovers = path == "/.well-known/openid-configuration"
        body = json.dumps(self.discovery if discovers else keys).encode()
        head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
        return [b"%b%x\r\n%b\r\n0\r\n\r\n" % (head, len(body), body)]


class _Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        with suppress(OSError):
            for part in self.server.answer(self.path):
                self.wfile.write(part)
