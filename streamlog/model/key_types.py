"""Defines the certificate key types and signature algorithms that both OpenSSL and BoringSSL support.

gRPC brings its own TLS library, BoringSSL, which supports fewer algorithms than the OpenSSL behind
Python's `ssl`. It loads some certificates that it then cannot use, and just closes each connection.

The few fields needed are read directly from the certificate's DER form (RFC 5280 §4.1), because the
client must work without the package `cryptography`. Every function raises ValueError for bytes that
are not a certificate.
"""

from __future__ import annotations

from typing import Final

ENDPOINT_KEY_TYPES: Final = ("RSA", "ECDSA P-256", "ECDSA P-384")
"""The key types with which a server or a client can prove who it is."""
ISSUER_KEY_TYPES: Final = (*ENDPOINT_KEY_TYPES, "ECDSA P-521", "Ed25519")
"""The key types of the CAs whose signatures can be verified."""
ENDPOINT_KEY_TYPES_TEXT: Final = "RSA (2,048 bits or more), ECDSA P-256 and ECDSA P-384"
ISSUER_KEY_TYPES_TEXT: Final = "RSA, ECDSA (P-256, P-384 or P-521) and Ed25519"
SIGNATURES_TEXT: Final = (
    "Ed25519, and RSA or ECDSA with SHA-2 (RSA-PSS only with a salt as long as the hash)"
)

# Object identifiers are written as the hexadecimal digits of their DER content.
_PKCS1: Final = "2a864886f70d0101"
_RSA_PSS: Final = f"{_PKCS1}0a"
_ED25519: Final = "2b6570"
_ELLIPTIC_CURVE: Final = "2a8648ce3d0201"
_KEY_TYPE_BY_OID: Final = {
    f"{_PKCS1}01": "RSA",
    _RSA_PSS: "RSA-PSS",
    _ED25519: "Ed25519",
    "2b6571": "Ed448",
    "2a8648ce380401": "DSA",
}
_CURVE_BY_OID: Final = {
    "2a8648ce3d030107": "P-256",
    "2b81040022": "P-384",
    "2b81040023": "P-521",
    "2b81040021": "P-224",
    "2b8104000a": "secp256k1",
}
_SUPPORTED_SIGNATURE_OIDS: Final = frozenset(
    {
        _ED25519,
        *(f"{_PKCS1}{hash_}" for hash_ in ("05", "0b", "0c", "0d", "0e")),  # RSA, SHA-1 and SHA-2
        "2a8648ce3d0401",  # ECDSA with SHA-1
        *(f"2a8648ce3d0403{hash_}" for hash_ in ("01", "02", "03", "04")),  # ECDSA with SHA-2
    }
)
_PSS_SALT_BYTES: Final = {
    "608648016503040201": 32,
    "608648016503040202": 48,
    "608648016503040203": 64,
}
"""The only supported salt length of an RSA-PSS signature, by the object identifier of its hash.

The hashes are SHA-256, SHA-384 and SHA-512.
"""
_DER_SEQUENCE_TAG: Final = 0x30
_DER_CONTEXT_TAG_0: Final = 0xA0
_DER_CONTEXT_TAG_2: Final = 0xA2


def key_type(certificate: bytes) -> str:
    """Return the type of the certificate's key, such as "RSA" or "ECDSA P-521"."""
    try:
        _, public_key = _signed_certificate_fields(certificate)[5]
        (_, algorithm_oid), *parameters = _split_der_elements(_split_der_elements(public_key)[0][1])
        if algorithm_oid.hex() != _ELLIPTIC_CURVE:
            return _KEY_TYPE_BY_OID.get(algorithm_oid.hex(), "unknown")
        tag, curve = parameters[0]
    except IndexError:
        raise ValueError("the certificate has no public key") from None
    if tag == _DER_SEQUENCE_TAG:
        return "ECDSA with explicit curve parameters"
    return f"ECDSA {_CURVE_BY_OID.get(curve.hex(), 'on another curve')}"


def has_supported_signature(certificate: bytes) -> bool:
    """Return whether both OpenSSL and BoringSSL support the certificate's signature algorithm."""
    try:
        (_, algorithm_oid), *parameters = _split_der_elements(
            _signed_certificate_fields(certificate)[1][1]
        )
        if algorithm_oid.hex() != _RSA_PSS:
            return algorithm_oid.hex() in _SUPPORTED_SIGNATURE_OIDS
        pss_parameters_by_tag = {
            tag: _split_der_elements(value)[0][1]
            for tag, value in _split_der_elements(parameters[0][1])
        }
        _, hash_oid = _split_der_elements(pss_parameters_by_tag[_DER_CONTEXT_TAG_0])[0]
        return _PSS_SALT_BYTES[hash_oid.hex()] == int.from_bytes(
            pss_parameters_by_tag[_DER_CONTEXT_TAG_2]
        )
    except LookupError:
        return False


def why_tls_key_is_unsupported(certificate: bytes) -> str:
    """Return why a server or a client cannot use this certificate's key, or "" if it can."""
    if (key_type_name := key_type(certificate)) in ENDPOINT_KEY_TYPES:
        return ""
    return (
        f"has a key of the type {key_type_name}, which the TLS library of gRPC cannot use; the supported"
        f" key types are {ENDPOINT_KEY_TYPES_TEXT}"
    )


def _signed_certificate_fields(certificate: bytes) -> list[tuple[int, bytes]]:
    """Return the DER fields of an X.509 certificate's signed part, starting with the serial number."""
    fields = _split_der_elements(_split_der_elements(_split_der_elements(certificate)[0][1])[0][1])
    return fields[1:] if fields[0][0] == _DER_CONTEXT_TAG_0 else fields


def _split_der_elements(data: bytes) -> list[tuple[int, bytes]]:
    """Split DER into the tag and the content of each element. Raises IndexError if it is cut off."""
    elements = []
    byte_position = 0
    while byte_position < len(data):
        tag = data[byte_position]
        length = data[byte_position + 1]
        byte_position += 2
        if length & 0x80:
            length_field_bytes = length & 0x7F
            length = int.from_bytes(data[byte_position : byte_position + length_field_bytes])
            byte_position += length_field_bytes
        elements.append((tag, data[byte_position : byte_position + length]))
        byte_position += length
    return elements
