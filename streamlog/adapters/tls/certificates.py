"""Loads and validates a node's certificates, and reloads them while the node runs.

There are two sets of files, one for other nodes and one for clients. Each set is replaced as a
whole or not at all. Operators replace files one at a time, so an inconsistent set is normal, and
the last valid set then stays in use. `cryptography` is imported lazily, which saves time and memory
on nodes without TLS.

Invariant: a set that is in use completed a handshake with itself when it was loaded. The set for
clients is also usable by gRPC's TLS library. Connections between nodes use only `ssl`.
"""

from __future__ import annotations

import asyncio
import logging
import re
import ssl
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, TypeVar

from streamlog.adapters.secret_file import (
    check_pem,
    read_pem_file,
    read_secret_file,
    unusable_file_error,
)
from streamlog.adapters.tls.certificate_hosts import hosts_no_longer_covered
from streamlog.model.errors import StreamlogError
from streamlog.model.key_types import ENDPOINT_KEY_TYPES_TEXT
from streamlog.model.node_security import NodeSecurity
from streamlog.model.settings.address import GRPC_MTLS
from streamlog.model.settings.node import NodeConfig

if TYPE_CHECKING:
    from cryptography import x509

RELOAD_INTERVAL_S: Final = 10.0
LOG_REMINDER_INTERVAL_S: Final = 3_600.0
"""The time between two log lines about the same problem."""
RENEW_BEFORE_MS: Final = 30 * 86_400_000
RENEW_LIFETIME_DIVISOR: Final = 5
"""The divisor of a short-lived certificate's lifetime that gives how early its renewal is due.

With 5, renewal is due in the last fifth of the lifetime. Renewal tools act earlier, in the last
third.
"""
_UNKNOWN_CA_CODES: Final = range(18, 22)
"""OpenSSL's four codes for an untrusted CA. Its own texts for them are confusing."""
_NODE_URI: Final = re.compile(r"streamlog:node:([1-9][0-9]{0,9})")
_LISTENER_FILE_SETTINGS: Final = ("tls.cert.file", "tls.key.file", "tls.ca.file")
_PEER_FILE_SETTINGS: Final = ("peer.cert.file", "peer.key.file", "peer.ca.file")
_HTTPS_FILE_OPTIONS: Final = ("--https-cert-file", "--https-key-file", "")
"""The command-line options that name an HTTPS server's certificate file, key file and CA file.

The last one is empty, because there is no option for a CA file.
"""
_KEY_TYPE_ERROR_PATTERN: Final = re.compile("key too small|signature algorithm|shared cipher|curve")

_LOG = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A certificate chain, its private key and the CAs that issue such certificates, all in PEM."""

    chain: bytes = field(repr=False)
    key: bytes = field(repr=False)
    ca: bytes = field(repr=False)
    """The trusted CAs. Empty means the system's CAs."""
    expires_at_ms: int
    """When the certificate or one of its issuers first expires, in Unix milliseconds."""
    renew_at_ms: int

    @property
    def is_renewal_due(self) -> bool:
        """Whether the certificate should have been renewed by now."""
        return time.time() * 1_000 >= self.renew_at_ms


@dataclass(frozen=True, slots=True)
class ListenerTls(KeyPair):
    """The certificates and TLS contexts for the client listeners and the metrics and health server."""

    client_ca: bytes = field(repr=False)
    context: ssl.SSLContext = field(compare=False)
    """The server context that asks for no client certificate."""
    mutual_context: ssl.SSLContext = field(compare=False)
    """The server context that requires a client certificate issued by `client_ca`."""


@dataclass(frozen=True, slots=True)
class PeerTls(KeyPair):
    """The certificates and contexts for mutual TLS 1.3 between nodes."""

    node_id: int
    server_context: ssl.SSLContext = field(compare=False)
    client_context: ssl.SSLContext = field(compare=False)


Tls = TypeVar("Tls", ListenerTls, PeerTls)


class NodeCertificates:
    """Holds a node's current certificates, which any thread may read.

    `peer` and `listener` are None if the settings do not enable that kind of TLS.
    """

    def __init__(self, config: NodeConfig) -> None:
        """Load the files, which blocks. Raises StreamlogError(INVALID_CONFIG) for an unusable file."""
        self._config = config
        self.peer = _load_own_peer_tls(config) if config.peer_tls != "off" else None
        self.listener = load_listener_tls(config) if config.tls_cert_file else None
        self._reload_requested = asyncio.Event()
        self._reload_errors: dict[str, str] = {}
        """The error of each certificate whose last reload failed, by its setting, such as `tls.cert.file`."""
        self._last_logged: dict[tuple[str, str], tuple[str, float]] = {}
        """The last logged text and its time, by event and setting."""

    def listener_tls(self) -> ListenerTls:
        """Return the certificates that are presented to clients. Call this only if a listener has TLS."""
        assert self.listener is not None
        return self.listener

    def describe(self) -> NodeSecurity:
        """Return the node's security settings and certificate expiry, for operators."""
        certificates_in_use = [
            certificate for certificate in (self.peer, self.listener) if certificate is not None
        ]
        return NodeSecurity(
            self._config.peer_tls,
            self._config.authentication,
            {listener.name: listener.protocol for listener in self._config.client_listeners},
            min((certificate.expires_at_ms for certificate in certificates_in_use), default=0),
            any(certificate.is_renewal_due for certificate in certificates_in_use),
            "; ".join(self._reload_errors.values()),
        )

    def reload_soon(self) -> None:
        """Make the background task reload the certificates now, and log their problems again."""
        self._last_logged.clear()
        self._reload_requested.set()

    async def reload_forever(self, on_reloaded: Callable[[], None]) -> None:
        """Reload periodically until cancelled, and call `on_reloaded` after each reload."""
        while True:
            self._reload_requested.clear()
            await self.reload()
            on_reloaded()
            with suppress(TimeoutError):
                async with asyncio.timeout(RELOAD_INTERVAL_S):
                    await self._reload_requested.wait()

    async def reload(self) -> None:
        """Reread the certificates for nodes and for clients. Keep the old ones if the new are invalid."""
        if self.peer is not None:
            self.peer = await self._reload_certificate_files(
                "peer.cert.file", self.peer, _load_own_peer_tls
            )
        if self.listener is not None:
            self.listener = await self._reload_certificate_files(
                "tls.cert.file", self.listener, self._reload_listener_tls
            )

    def _reload_listener_tls(self, config: NodeConfig) -> ListenerTls:
        """Reload the certificate that is presented to clients. This blocks.

        Raises StreamlogError if it no longer covers an advertised host that the current one covers.
        """
        current_tls = self.listener_tls()
        reloaded_tls = load_listener_tls(config)
        if reloaded_tls != current_tls and (
            uncovered_hosts := hosts_no_longer_covered(config, current_tls, reloaded_tls)
        ):
            reason = (
                f"is not valid for the advertised host {' or '.join(uncovered_hosts)}, so clients would refuse"
                " it. Issue a certificate that includes the host, or restart the node to use this one"
            )
            raise unusable_file_error("tls.cert.file", config.tls_cert_file, reason)
        return reloaded_tls

    async def _reload_certificate_files(
        self, setting_name: str, current_tls: Tls, load: Callable[[NodeConfig], Tls]
    ) -> Tls:
        """Reload a certificate with its key and CAs, and log what has changed.

        If the files are unusable, return `current_tls`.
        """
        try:
            reloaded_tls = await asyncio.to_thread(load, self._config)
            self._reload_errors.pop(setting_name, None)
        except StreamlogError as error:
            reloaded_tls = current_tls
            self._reload_errors[setting_name] = error.message
            if self._should_log("refused", setting_name, error.message):
                _LOG.error("certificate_reload_failed", extra={"reason": error.message})
        expiry_time = _iso_time(reloaded_tls.expires_at_ms)
        if reloaded_tls != current_tls:
            current_tls = reloaded_tls
            _LOG.info(
                "certificate_reloaded", extra={"setting": setting_name, "expires": expiry_time}
            )
        if current_tls.is_renewal_due and self._should_log("expiring", setting_name, expiry_time):
            _LOG.warning(
                "certificate_expiring", extra={"setting": setting_name, "expires": expiry_time}
            )
        return current_tls

    def _should_log(self, event: str, setting_name: str, text: str) -> bool:
        previous_text, logged_at_s = self._last_logged.get((event, setting_name), ("", 0.0))
        if text == previous_text and time.monotonic() - logged_at_s < LOG_REMINDER_INTERVAL_S:
            return False
        self._last_logged[event, setting_name] = text, time.monotonic()
        return True


def node_id_in_uris(uris: Iterable[str]) -> int | None:
    """Return the node id in a certificate's URIs, or None unless they name exactly one node."""
    node_ids = {int(match[1]) for uri in uris if (match := _NODE_URI.fullmatch(uri))}
    return node_ids.pop() if len(node_ids) == 1 else None


def load_listener_tls(config: NodeConfig) -> ListenerTls:
    """Load the files of the tls.* settings, which blocks. Raises StreamlogError(INVALID_CONFIG)."""
    from streamlog.adapters.tls.grpc_certificates import find_ca_key_problem, find_chain_problem

    files = _CertificateFiles(
        _LISTENER_FILE_SETTINGS, config.tls_cert_file, config.tls_key_file, config.tls_ca_file
    )
    if problem := find_chain_problem(files.chain, files.ca_certificates):
        raise files.unusable_error(problem)
    server_context = files.build_tested_server_context()
    client_cas = _read_certificates("tls.client.ca.file", config.tls_client_ca_file)
    if any(listener.protocol == GRPC_MTLS for listener in config.client_listeners):
        for problem in filter(None, map(find_ca_key_problem, client_cas)):
            raise unusable_file_error("tls.client.ca.file", config.tls_client_ca_file, problem)
    mutual_context = files.build_context(ssl.PROTOCOL_TLS_SERVER, client_cas)
    mutual_context.verify_mode = ssl.CERT_REQUIRED
    mutual_context.num_tickets = 0
    mutual_context.options |= ssl.OP_NO_TICKET
    return ListenerTls(
        *files.key_pair_fields(), _to_pem(client_cas), server_context, mutual_context
    )


def load_https_certificate(
    cert_file: str, key_file: str, *, for_grpc: bool = False
) -> tuple[KeyPair, ssl.SSLContext]:
    """Read the certificate of the console or a gateway, and return it with a server's context.

    This blocks. Raises StreamlogError(INVALID_CONFIG).
    """
    files = _CertificateFiles(_HTTPS_FILE_OPTIONS, cert_file, key_file, "")
    if for_grpc:
        from streamlog.adapters.tls.grpc_certificates import find_chain_problem

        if problem := find_chain_problem(files.chain, files.ca_certificates):
            raise files.unusable_error(problem)
    return KeyPair(*files.key_pair_fields()), files.build_tested_server_context()


def certificate_problems(config: NodeConfig) -> list[str]:
    """Return the reasons why a node with these settings would refuse its certificates. This blocks.

    A certificate is skipped if its file, its key file or its CA file is not PEM at all, because the
    caller reports such files itself.
    """
    problems = []
    for setting_names, load, is_used in (
        (_PEER_FILE_SETTINGS, _load_own_peer_tls, config.peer_tls != "off"),
        ((*_LISTENER_FILE_SETTINGS, "tls.client.ca.file"), load_listener_tls, config.tls_cert_file),
    ):
        if is_used and all(
            _looks_like_pem(setting_name, config[setting_name])
            for setting_name in setting_names
            if config[setting_name]
        ):
            try:
                load(config)
            except StreamlogError as error:
                problems.append(error.message)
    return problems


def _looks_like_pem(setting_name: str, path: str) -> bool:
    try:
        check_pem(setting_name, path)
    except StreamlogError:
        return False
    return True


def load_peer_tls(config: NodeConfig) -> PeerTls:
    """Load the certificate, key and CAs for TLS between nodes, without comparing them with `node.id`.

    This blocks. Raises StreamlogError(INVALID_CONFIG).
    """
    files = _CertificateFiles(
        _PEER_FILE_SETTINGS, config.peer_cert_file, config.peer_key_file, config.peer_ca_file
    )
    node_id = node_id_in_uris(_subject_alt_uris(files.chain[0]))
    if node_id is None:
        raise files.unusable_error(
            "is not the certificate of a node, which has one URI streamlog:node:N among its subject"
            " alternative names; `streamlog certs init` creates one"
        )
    server_context = files.build_context(ssl.PROTOCOL_TLS_SERVER)
    client_context = files.build_context(ssl.PROTOCOL_TLS_CLIENT)
    for context in (server_context, client_context):
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_mode = ssl.CERT_REQUIRED
    server_context.num_tickets = 0  # a resumed session shows no certificate that could have expired
    files.try_handshake(server_context, client_context)
    return PeerTls(*files.key_pair_fields(), node_id, server_context, client_context)


def _load_own_peer_tls(config: NodeConfig) -> PeerTls:
    tls = load_peer_tls(config)
    if tls.node_id != config.node_id:
        reason = f"is the certificate of node {tls.node_id}, and node.id is {config.node_id}"
        raise unusable_file_error("peer.cert.file", config.peer_cert_file, reason)
    return tls


def tls_error_text(error: OSError) -> str:
    """Return the cause of a TLS or system error in words, without OpenSSL's source locations."""
    if isinstance(error, ssl.SSLCertVerificationError):
        is_unknown_ca = error.verify_code in _UNKNOWN_CA_CODES
        return (
            "the certificate is from a CA that is not trusted"
            if is_unknown_ca
            else error.verify_message
        )
    if isinstance(error, ssl.SSLError) and error.reason:
        return error.reason.lower().replace("_", " ")
    return str(error)


class _CertificateFiles:
    """The contents of a certificate file, its key file and its CA file.

    Any method may raise StreamlogError(INVALID_CONFIG).
    """

    def __init__(
        self, settings: tuple[str, str, str], cert_file: str, key_file: str, ca_file: str
    ) -> None:
        self._cert_setting, key_setting, ca_setting = settings
        self._cert_file = cert_file
        self._key_file = key_file
        self._ca_file = ca_file
        self.chain = _read_certificates(self._cert_setting, cert_file)
        self._key = read_secret_file(key_setting, key_file)
        self.ca_certificates = _read_certificates(ca_setting, ca_file)
        if b"PRIVATE KEY-----" not in self._key or b"ENCRYPTED" in self._key:
            reason = "is not a private key in PEM without a passphrase; `openssl pkey` converts one"
            raise unusable_file_error(key_setting, key_file, reason)
        valid_from_ms, expires_at_ms = _validity_period_ms(self.chain[0])
        if time.time() * 1_000 > expires_at_ms:
            raise self.unusable_error(
                f"expired at {_iso_time(expires_at_ms)}: `streamlog certs renew` renews it"
            )
        if time.time() * 1_000 < valid_from_ms:
            raise self.unusable_error(
                f"is not valid before {_iso_time(valid_from_ms)}: is the clock right?"
            )

    def unusable_error(self, reason: str) -> StreamlogError:
        return unusable_file_error(self._cert_setting, self._cert_file, reason)

    def _ssl_refusal_error(self, problem: str, error: OSError) -> StreamlogError:
        if _KEY_TYPE_ERROR_PATTERN.search(reason := tls_error_text(error)):
            reason += f"; the supported key types are {ENDPOINT_KEY_TYPES_TEXT}"
        return self.unusable_error(f"{problem}: {reason}")

    def key_pair_fields(self) -> tuple[bytes, bytes, bytes, int, int]:
        """Return the arguments for a `KeyPair`: the chain, key, CAs, expiry time and renewal time."""
        validity_periods = [_validity_period_ms(certificate) for certificate in self.chain]
        if root_periods := [
            _validity_period_ms(ca)
            for ca in self.ca_certificates
            if ca.subject == self.chain[-1].issuer
        ]:
            validity_periods.append(max(root_periods, key=lambda period: period[1]))
        valid_from_ms, expires_at_ms = min(validity_periods, key=lambda period: period[1])
        renewal_lead_ms = min(
            RENEW_BEFORE_MS, (expires_at_ms - valid_from_ms) // RENEW_LIFETIME_DIVISOR
        )
        return (
            _to_pem(self.chain),
            self._key,
            _to_pem(self.ca_certificates),
            expires_at_ms,
            expires_at_ms - renewal_lead_ms,
        )

    def build_context(
        self, ssl_protocol: int, ca_certificates: list[x509.Certificate] | None = None
    ) -> ssl.SSLContext:
        ca_certificates = self.ca_certificates if ca_certificates is None else ca_certificates
        context = ssl.SSLContext(ssl_protocol)
        context.check_hostname = False
        context.verify_flags |= (
            ssl.VERIFY_X509_PARTIAL_CHAIN
        )  # an intermediate CA may be the anchor
        try:
            # `ssl` takes no key from memory. Should the files change in between, the next reload
            # finds them changed. Without a password it would ask the terminal for one.
            context.load_cert_chain(self._cert_file, self._key_file, password=b"")
            if ca_certificates:
                context.load_verify_locations(cadata=_to_pem(ca_certificates).decode())
        except OSError as error:
            problem = f"does not match the key in {self._key_file}"
            if tls_error_text(error).endswith(("too small", "too weak")):
                problem = "is too weak for TLS"
            raise self._ssl_refusal_error(problem, error) from error
        return context

    def build_tested_server_context(self) -> ssl.SSLContext:
        """Build a server's TLS context that needs no client certificate, and test it with a handshake."""
        server_context = self.build_context(ssl.PROTOCOL_TLS_SERVER)
        # Without CAs the trial trusts the certificate itself, which still checks its usages.
        self.try_handshake(
            server_context,
            self.build_context(ssl.PROTOCOL_TLS_CLIENT, self.ca_certificates or self.chain),
        )
        return server_context

    def try_handshake(self, server_context: ssl.SSLContext, client_context: ssl.SSLContext) -> None:
        """Run a handshake in memory, to find a wrong CA, an incomplete chain or a wrong key usage."""
        client_to_server = ssl.MemoryBIO()
        server_to_client = ssl.MemoryBIO()
        endpoints = [
            client_context.wrap_bio(server_to_client, client_to_server),
            server_context.wrap_bio(client_to_server, server_to_client, server_side=True),
        ]
        try:
            for endpoint in endpoints * 3:
                with suppress(ssl.SSLWantReadError):
                    endpoint.do_handshake()
        except ssl.SSLError as error:
            ca_note = f" with the CAs of {self._ca_file}" if self._ca_file else ""
            raise self._ssl_refusal_error(f"fails a handshake{ca_note}", error) from error


def _read_certificates(setting_name: str, path: str) -> list[x509.Certificate]:
    from cryptography import x509

    if not path:
        return []
    content = read_pem_file(setting_name, path)
    try:
        certificates = x509.load_pem_x509_certificates(content)
        for certificate in certificates:
            _ = (
                certificate.subject,
                certificate.issuer,
                _validity_period_ms(certificate),
            )  # they are parsed when first used
    except (ValueError, TypeError, KeyError, x509.InvalidVersion) as error:
        swapped_files_hint = (
            ": it holds a key; are the two swapped?" if b"PRIVATE KEY" in content else ""
        )
        raise unusable_file_error(
            setting_name, path, f"is not a certificate in PEM{swapped_files_hint}"
        ) from error
    return certificates


def _subject_alt_uris(certificate: x509.Certificate) -> list[str]:
    from cryptography import x509

    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except (
        x509.ExtensionNotFound,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
        ValueError,
    ):
        return []
    return names.value.get_values_for_type(x509.UniformResourceIdentifier)


def _to_pem(certificates: Iterable[x509.Certificate]) -> bytes:
    from cryptography.hazmat.primitives.serialization import Encoding

    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates)


def _validity_period_ms(certificate: x509.Certificate) -> tuple[int, int]:
    valid_from = certificate.not_valid_before_utc
    valid_until = certificate.not_valid_after_utc
    return int(valid_from.timestamp()) * 1_000, int(valid_until.timestamp()) * 1_000


def _iso_time(unix_ms: int) -> str:
    return datetime.fromtimestamp(unix_ms // 1_000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
