"""Finds what gRPC's TLS library would refuse in certificates that Python's `ssl` accepts.

Each function returns a description of the problem, or "" if there is none. The description is
worded to follow the name of the certificate's file in an error message.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from streamlog.model import key_types


def find_chain_problem(
    chain: Sequence[x509.Certificate], ca_certificates: Sequence[x509.Certificate]
) -> str:
    """Return why gRPC would refuse a certificate, its intermediates or their CAs, or else ""."""
    if problem := key_types.why_tls_key_is_unsupported(_to_der(chain[0])):
        return problem
    with suppress(
        x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, ValueError
    ):
        if not chain[0].extensions.get_extension_for_class(x509.KeyUsage).value.digital_signature:
            return "lacks the key usage digitalSignature, which the TLS library of gRPC requires"
    issuer_names = {certificate.issuer for certificate in chain}
    for issuer in (*chain[1:], *ca_certificates):
        if issuer.subject in issuer_names and (problem := find_ca_key_problem(issuer)):
            return problem
    for certificate in chain:
        # Nobody verifies the signature of a root.
        if certificate.issuer != certificate.subject and not key_types.has_supported_signature(
            _to_der(certificate)
        ):
            return (
                "is signed with an algorithm that the TLS library of gRPC cannot verify; the"
                f" supported signatures are {key_types.SIGNATURES_TEXT}"
            )
    return ""


def find_ca_key_problem(ca: x509.Certificate) -> str:
    """Return why gRPC would refuse the key of a CA, or else ""."""
    if (key_type := key_types.key_type(_to_der(ca))) in key_types.ISSUER_KEY_TYPES:
        return ""
    return (
        f"depends on the CA {ca.subject.rfc4514_string()!r} with a key of the type {key_type}, which the"
        f" TLS library of gRPC cannot use; the supported key types of a CA are"
        f" {key_types.ISSUER_KEY_TYPES_TEXT}"
    )


def _to_der(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(Encoding.DER)
