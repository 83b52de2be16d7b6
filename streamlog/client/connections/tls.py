"""Reloads a client's certificates, and diagnoses failed TLS handshakes.

gRPC reports little more than "Socket closed", so a second handshake with `ssl` finds the cause.
That handshake carries no data and grants no trust: only gRPC verifies the nodes.
"""

from __future__ import annotations

import asyncio
import base64
import re
import ssl
import time
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, NoReturn

from streamlog.client.connections.credential_files import (
    REREAD_INTERVAL_MS,
    absolute_path,
    read_pem_file,
)
from streamlog.client.connections.threads import run_in_daemon_thread
from streamlog.client.security import File
from streamlog.model import key_types

DIAGNOSIS_TIMEOUT_S: Final = 0.9
_HOSTNAME_MISMATCH_ADVICE: Final = (
    "use a name that the certificate has, or issue one that has this name"
)
_ADVICE_BY_VERIFY_CODE: Final = {
    9: "compare the clocks",
    10: "renew it ('streamlog certs renew')",
    62: _HOSTNAME_MISMATCH_ADVICE,
    64: _HOSTNAME_MISMATCH_ADVICE,
}
"""The advice for each of OpenSSL's X509_V_ERR numbers."""
_PEM_CERTIFICATE_PATTERN: Final = re.compile(rb"-----BEGIN CERTIFICATE-----([^-]*)")


@dataclass(frozen=True, slots=True)
class PemContents:
    """A snapshot of the contents of the certificate files."""

    ca: bytes | None = None
    cert: bytes | None = None
    key: bytes | None = field(default=None, repr=False)

    @property
    def leaf(self) -> bytes | None:
        """The client's own certificate in DER, if it has one."""
        match = _PEM_CERTIFICATE_PATTERN.search(self.cert or b"")
        return base64.b64decode(match[1]) if match else None

    @property
    def key_problem(self) -> str:
        """Why gRPC cannot prove the client's identity with this certificate, or "" if it can."""
        return key_types.why_tls_key_is_unsupported(self.leaf) if self.leaf else ""


class TlsFiles:
    """A client's CA, certificate and key files, whose contents are reloaded when they change.

    The constructor raises ValueError for invalid files. Later, the last valid contents stay in use.
    """

    def __init__(
        self, ca_file: File | None, cert_file: File | None = None, key_file: File | None = None
    ) -> None:
        """Read the files. Without `ca_file`, use the system's CAs, or else those of gRPC."""
        files = (ca_file or ssl.get_default_verify_paths().cafile, cert_file, key_file)
        self._ca, self._cert, self._key = (absolute_path(file) if file else None for file in files)
        self.pem = self._read()
        self.context = self._build_context(self.pem)
        self._last_read_s = time.monotonic()

    async def refresh(self) -> None:
        """Reload the TLS files, at most once per `REREAD_INTERVAL_MS`.

        If they are invalid, as while they are being replaced, the old contents stay in use.
        """
        if time.monotonic() - self._last_read_s >= REREAD_INTERVAL_MS / 1_000:
            self._last_read_s = time.monotonic()
            await run_in_daemon_thread(self._reload)

    def _reload(self) -> None:
        with suppress(ValueError):
            pem = self._read()
            if pem != self.pem and (self.pem.key_problem or not pem.key_problem):
                self.context = self._build_context(pem)
                self.pem = pem

    def _read(self) -> PemContents:
        cert = read_pem_file("cert_file", self._cert) if self._cert else None
        if cert is not None and b"BEGIN CERTIFICATE" not in cert:
            raise ValueError(
                f"cert_file {self._cert} holds no certificate in PEM; is it swapped with key_file?"
            )
        return PemContents(
            read_pem_file("ca_file", self._ca) if self._ca else None,
            cert,
            read_pem_file("key_file", self._key, secret=True) if self._key else None,
        )

    def _build_context(self, pem: PemContents) -> ssl.SSLContext:
        """Build an SSL context from the files' contents. Raises ValueError if they are unusable."""

        def encrypted() -> NoReturn:
            raise ValueError(f"key_file {self._key} is encrypted; decrypt it with 'openssl pkey'")

        context = _new_ssl_context()
        try:
            if pem.ca is not None:
                context.load_verify_locations(cadata=pem.ca.decode("ascii", "ignore"))
        except (ssl.SSLError, ValueError):
            raise ValueError(f"ca_file {self._ca} holds no certificates in PEM") from None
        try:
            if self._cert:
                context.load_cert_chain(self._cert, self._key, encrypted)
        except OSError:
            raise ValueError(
                f"cert_file {self._cert} and key_file {self._key} are not a certificate and its key"
                " in PEM; do they belong to different pairs?"
            ) from None
        # gRPC loads the key types of CAs, too, and fails only if a server asks for the certificate.
        if pem.leaf and key_types.key_type(pem.leaf) not in key_types.ISSUER_KEY_TYPES:
            raise ValueError(f"cert_file {self._cert} {pem.key_problem}")
        return context


def _new_ssl_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    return context


async def diagnose(address: str, tls: TlsFiles | None) -> str:
    """Return the TLS problem that prevents a connection, with advice, or "" if none is found."""
    try:
        async with asyncio.timeout(DIAGNOSIS_TIMEOUT_S):
            certificate, was_client_accepted = await _probe_server(
                address, tls.context if tls else _new_ssl_context()
            )
        if certificate and (problem := key_types.why_tls_key_is_unsupported(certificate)):
            return f"its certificate {problem}; give the server another certificate"
        if tls and tls.pem.key_problem:
            return f"the certificate in cert_file {tls.pem.key_problem}; give another cert_file"
        if was_client_accepted:
            return ""
    except ssl.SSLCertVerificationError as error:
        if tls is None:
            return "the node uses TLS, but the client does not; give the cluster's CA as ca_file"
        remedy = _ADVICE_BY_VERIFY_CODE.get(
            error.verify_code, "give the CA that signed it as ca_file"
        )
        return f"its certificate is not trusted: {error.verify_message.rstrip('.')}; {remedy}"
    except ssl.SSLError as error:
        if tls and error.reason in {"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"}:
            return "the client uses TLS, but this port does not; use the address of a TLS listener"
        return ""
    except (OSError, ValueError):
        return ""
    if tls and tls.pem.cert:
        return (
            "it hung up after the TLS handshake: the client's certificate has expired, or is not of"
            " a CA in the node's tls.client.ca.file; give another cert_file"
        )
    return "it hung up after the TLS handshake: it wants a certificate; give cert_file and key_file"


async def _probe_server(address: str, context: ssl.SSLContext) -> tuple[bytes, bool]:
    """Return the server's certificate in DER, and whether the server accepts the client.

    An HTTP/2 server sends the first bytes to a client that it accepts. Raises the handshake's OSError.
    """
    host, _, port = address.rpartition(":")
    reader, writer = await asyncio.open_connection(host.strip("[]"), int(port), ssl=context)
    try:
        ssl_object = writer.get_extra_info("ssl_object")
        certificate = ssl_object.getpeercert(binary_form=True) if ssl_object else b""
        with suppress(OSError):
            return certificate, bool(await reader.read(1))
        return certificate, False
    finally:
        writer.transport.abort()
