"""Creates CAs and issues certificates, with ECDSA P-256 and the extensions of RFC 5280. It does no
I/O.
"""

from __future__ import annotations

import ipaddress
import secrets
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

CA_VALIDITY: Final = timedelta(days=3_653)
VALIDITY: Final = timedelta(days=365)
BACKDATING: Final = timedelta(hours=1)
"""How early a certificate becomes valid, so that a machine whose clock is behind accepts it."""

SERVER_USAGES: Final = (ExtendedKeyUsageOID.SERVER_AUTH,)
CLIENT_USAGES: Final = (ExtendedKeyUsageOID.CLIENT_AUTH,)
PEER_USAGES: Final = SERVER_USAGES + CLIENT_USAGES


@dataclass(frozen=True, slots=True)
class CertifiedKey:
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def certificate_pem(self) -> bytes:
        return pem_bundle([self.certificate])

    @property
    def key_pem(self) -> bytes:
        return self.key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )


def pem_bundle(certificates: Iterable[x509.Certificate]) -> bytes:
    """Return the certificates as concatenated PEM."""
    return b"".join(
        certificate.public_bytes(serialization.Encoding.PEM) for certificate in certificates
    )


def new_key() -> ec.EllipticCurvePrivateKey:
    """Return a new ECDSA private key on the curve P-256, which every TLS library supports."""
    return ec.generate_private_key(ec.SECP256R1())


def make_ca(name: str = "streamlog CA", validity: timedelta = CA_VALIDITY) -> CertifiedKey:
    """Create a root CA that may sign only leaf certificates.

    Its name gets a random suffix, because TLS libraries search bundles by name.
    """
    key = new_key()
    subject = _subject_name(f"{name} {secrets.token_hex(4)}")
    builder = _certificate_builder(subject, key.public_key(), validity, ca=True)
    return CertifiedKey(builder.issuer_name(subject).sign(key, hashes.SHA256()), key)


def issue_certificate(
    ca: CertifiedKey,
    common_name: str,
    usages: Sequence[x509.ObjectIdentifier],
    *,
    hosts: Iterable[str] = (),
    node_id: int | None = None,
    validity: timedelta = VALIDITY,
) -> CertifiedKey:
    """Create a key and its certificate.

    Args:
        ca: The CA that signs the certificate.
        common_name: 1 to 64 characters. For a client, it is the user's name.
        usages: SERVER_USAGES, CLIENT_USAGES or PEER_USAGES.
        hosts: DNS names and IP addresses.
        node_id: The node that a peer certificate identifies.
        validity: The time until the certificate expires. A negative time gives an expired one.
    """
    subject_alternative_names = [_host_to_general_name(host) for host in hosts]
    if node_id is not None:
        subject_alternative_names.append(
            x509.UniformResourceIdentifier(f"streamlog:node:{node_id}")
        )
    key = new_key()
    return CertifiedKey(
        sign_certificate(
            ca,
            _subject_name(common_name),
            key.public_key(),
            usages,
            subject_alternative_names,
            validity,
        ),
        key,
    )


def sign_certificate(
    ca: CertifiedKey,
    subject: x509.Name,
    public_key: CertificatePublicKeyTypes,
    usages: Sequence[x509.ObjectIdentifier],
    subject_alternative_names: Sequence[x509.GeneralName],
    validity: timedelta,
) -> x509.Certificate:
    """Return a leaf certificate for an existing key."""
    builder = (
        _certificate_builder(subject, public_key, validity, ca=False)
        .issuer_name(ca.certificate.subject)
        .add_extension(_authority_key_identifier(ca), critical=False)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    )
    if subject_alternative_names:
        builder = builder.add_extension(
            x509.SubjectAlternativeName(subject_alternative_names), critical=False
        )
    return builder.sign(ca.key, hashes.SHA256())


def alternative_names(certificate: x509.Certificate) -> list[x509.GeneralName]:
    """Return a certificate's subject alternative names."""
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return []
    return list(extension.value)


def is_issued_by(certificate: x509.Certificate, ca: x509.Certificate) -> bool:
    """Return whether this CA signed the certificate."""
    try:
        certificate.verify_directly_issued_by(ca)
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


def _authority_key_identifier(ca: CertifiedKey) -> x509.AuthorityKeyIdentifier:
    """Return the Authority Key Identifier for the certificates that this CA signs.

    It is copied from the CA's certificate if possible, because other programs compute it with other
    hashes.
    """
    try:
        extension = ca.certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier)
    except x509.ExtensionNotFound:
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(ca.key.public_key())
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(extension.value)


def _certificate_builder(
    subject: x509.Name, public_key: CertificatePublicKeyTypes, validity: timedelta, *, ca: bool
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    key_usage = x509.KeyUsage(
        digital_signature=not ca,
        key_cert_sign=ca,
        crl_sign=ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(now, now + validity) - BACKDATING)
        .not_valid_after(now + validity)
        .add_extension(x509.BasicConstraints(ca, path_length=0 if ca else None), critical=True)
        .add_extension(key_usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
    )


def _subject_name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _host_to_general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)
