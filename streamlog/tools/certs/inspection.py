"""Describes certificates, and finds their problems.

A leaf certificate is checked against the key of the same name and the CA file in its folder.
"""

from __future__ import annotations

import shlex
import stat
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from cryptography import x509

from streamlog.adapters.tls.certificates import RENEW_BEFORE_MS, RENEW_LIFETIME_DIVISOR
from streamlog.adapters.tls.grpc_certificates import find_ca_key_problem, find_chain_problem
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.certs.authority import alternative_names, is_issued_by
from streamlog.tools.certs.directory import CA_NAMES, CERTIFICATE_KINDS
from streamlog.tools.certs.files import read_certificates, read_key


def inspect(path: Path) -> list[dict[str, Any]]:
    """Return a table row that describes each certificate in a file, or in a directory and its folders.

    All copies of a CA share one row. Raises CommandFailed if no certificate file is found.
    """
    if path.is_file():
        files = {path}
    else:
        files = {*path.glob("ca/*.pem"), *path.glob("*.crt"), *path.glob("[!.]*/*.crt")}
        for folder in (path, *path.glob("[!.]*/")):
            files |= {
                folder / f"{stem}.crt"
                for stem in CERTIFICATE_KINDS
                if (folder / f"{stem}.key").exists()
            }
    if not files:
        raise CommandFailed(
            f"there are no certificates (*.crt) in {path}; 'streamlog certs init' makes them",
            EXIT_USAGE,
        )
    rows = []
    seen_certificates = set()
    for file in sorted(files):
        try:
            chain = read_certificates(file)
            for certificate in chain:
                if certificate not in seen_certificates or file.stem not in CA_NAMES:
                    problems = list(_validity_problems(certificate))
                    if certificate is chain[0]:
                        problems += _key_and_ca_problems(file, chain)
                    rows.append(_certificate_row(file, certificate, problems))
            seen_certificates.update(chain)
        except CommandFailed as failure:
            rows.append(_certificate_row(file, None, [failure.message]))
    return rows


def _certificate_row(
    file: Path, certificate: x509.Certificate | None, problems: list[str]
) -> dict[str, Any]:
    return {
        "file": str(file),
        "subject": certificate and certificate.subject.rfc4514_string(),
        "names": [str(name.value) for name in alternative_names(certificate)]
        if certificate
        else [],
        "issuer": certificate and certificate.issuer.rfc4514_string(),
        "expires_at_ms": certificate and int(certificate.not_valid_after_utc.timestamp()) * 1_000,
        "problems": problems,
    }


def _validity_problems(certificate: x509.Certificate) -> Iterator[str]:
    valid_from = certificate.not_valid_before_utc
    valid_until = certificate.not_valid_after_utc
    now = datetime.now(UTC)
    if now > valid_until:
        yield "has expired"
    elif now < valid_from:
        yield "is not valid yet; is the clock right?"
    elif valid_until - now < min(
        timedelta(milliseconds=RENEW_BEFORE_MS), (valid_until - valid_from) / RENEW_LIFETIME_DIVISOR
    ):
        yield "expires soon"


def _key_and_ca_problems(file: Path, chain: list[x509.Certificate]) -> Iterator[str]:
    kind = CERTIFICATE_KINDS.get(file.stem)
    key_path = file if file.match("ca/*.pem") else file.with_suffix(".key")
    try:
        if kind or key_path.exists():
            if read_key(key_path).public_key() != chain[0].public_key():
                yield f"{key_path.name} is the key of another certificate"
            if key_path.stat().st_mode & (stat.S_IROTH | stat.S_IWOTH):
                yield f"its key is open to all users: chmod 600 {shlex.quote(str(key_path))}"
        if kind:
            ca_certificates = read_certificates(file.with_name(f"{kind.ca}.crt"))
            if not any(
                is_issued_by(chain_certificate, ca)
                for chain_certificate in chain
                for ca in ca_certificates
            ):
                yield f"no CA of {kind.ca}.crt has signed it"
    except CommandFailed as failure:
        yield failure.message
    if not file.stem.startswith("peer") and (problem := _grpc_problem(file, chain)):
        yield problem
    if file.match("node-*/peer.crt"):
        uri = f"streamlog:node:{file.parent.name.removeprefix('node-')}"
        if uri not in [name.value for name in alternative_names(chain[0])]:
            yield f"lacks the URI {uri}"


def _grpc_problem(file: Path, chain: list[x509.Certificate]) -> str:
    """Return why gRPC cannot use the certificate of a server, a client or a CA, or "" if it can."""
    if _is_authority(chain[0]):
        return find_ca_key_problem(chain[0])
    ca_certificates = []
    with suppress(CommandFailed):
        ca_certificates = read_certificates(file.with_name("ca.crt"))
    return find_chain_problem(chain, ca_certificates)


def _is_authority(certificate: x509.Certificate) -> bool:
    extension_values = (extension.value for extension in certificate.extensions)
    return any(isinstance(value, x509.BasicConstraints) and value.ca for value in extension_values)
