"""Implements both sides of SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677).

A node stores a credential that can verify a password but does not suffice to log in. As in Kafka,
passwords are UTF-8 and are not normalised, so the same credential serves Kafka's clients. Channel
binding is not supported. Callers supply the random nonces and salts.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from base64 import b64decode, b64encode
from dataclasses import dataclass, field
from typing import Final

SHA_256: Final = "SCRAM-SHA-256"
SHA_512: Final = "SCRAM-SHA-512"
MECHANISMS: Final = {SHA_256: "sha256", SHA_512: "sha512"}
"""The name of each mechanism's hash function."""
ITERATIONS: Final = 8_192
ITERATIONS_MIN: Final = 4_096
ITERATIONS_MAX: Final = 16_384
SALT_BYTES: Final = 32
MESSAGE_BYTES_MAX: Final = 1_024

_SASL_NAME_PATTERN = rb"(?:[^\0=,]|=2C|=3D)+"
_NONCE = rb"[!-+\--~]+"
_BASE64 = rb"(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?"
_EXTENSIONS = rb"(?:,[A-Za-z]+=[^\0,]+)*"
_CLIENT_FIRST = re.compile(
    rb"([ny],(?:a=(%b))?,)(n=(%b),r=(%b)%b)"
    % (_SASL_NAME_PATTERN, _SASL_NAME_PATTERN, _NONCE, _EXTENSIONS)
)
_SERVER_FIRST = re.compile(rb"r=(%b),s=(%b),i=([0-9]{1,9})%b" % (_NONCE, _BASE64, _EXTENSIONS))
_CLIENT_FINAL = re.compile(rb"(c=(%b),r=(%b)%b),p=(%b)" % (_BASE64, _NONCE, _EXTENSIONS, _BASE64))
_NO_CHANNEL_BINDING = b"n,,"


class ScramFailed(Exception):
    """A SCRAM login failed, because the peer's message is malformed or its proof is wrong.

    The error's text never quotes the peer's message.
    """


@dataclass(frozen=True, slots=True)
class ScramCredential:
    """The values that a node stores to verify a password."""

    mechanism: str
    iterations: int
    salt: bytes = field(default=b"", repr=False)
    stored_key: bytes = field(default=b"", repr=False)
    server_key: bytes = field(default=b"", repr=False)


def salted_password(mechanism: str, password: str, salt: bytes, iterations: int) -> bytes:
    """Return SCRAM's SaltedPassword. This is the slow step, and takes a few milliseconds."""
    return hashlib.pbkdf2_hmac(MECHANISMS[mechanism], password.encode(), salt, iterations)


def derive_credential(
    mechanism: str, password: str, salt: bytes, iterations: int = ITERATIONS
) -> ScramCredential:
    """Return the credential for a password.

    `salt` must be SALT_BYTES random bytes that are used for this mechanism only.
    """
    salted_password_hash = salted_password(mechanism, password, salt, iterations)
    return credential_from_salted_password(mechanism, salted_password_hash, salt, iterations)


def credential_from_salted_password(
    mechanism: str, salted_password_hash: bytes, salt: bytes, iterations: int
) -> ScramCredential:
    """Return the credential for a salted password, which is the form that Kafka's clients send."""
    _, stored_key, server_key = _derive_keys(MECHANISMS[mechanism], salted_password_hash)
    return ScramCredential(mechanism, iterations, salt, stored_key, server_key)


def decoy_credential(mechanism: str, user: str, decoy_secret: bytes) -> ScramCredential:
    """Return a fake SCRAM credential for a user who has none, so that a login does not reveal that.

    It looks real, and no password matches it. Its salt is derived from the secret `decoy_secret`, so it is the
    same on every call.
    """
    salt = hmac.digest(decoy_secret, f"{mechanism} {user}".encode(), "sha256")
    zero_key = bytes(hashlib.new(MECHANISMS[mechanism]).digest_size)
    return ScramCredential(mechanism, ITERATIONS, salt, zero_key, zero_key)


class ScramServer:
    """The node's side of one SCRAM exchange. Each step may raise ScramFailed."""

    def __init__(self, client_first: bytes) -> None:
        parts = _parse_message(_CLIENT_FIRST, client_first, "client-first")
        (
            self._gs2_header,
            authorization_id,
            self._transcript,
            escaped_user_name,
            self._client_nonce,
        ) = parts
        if authorization_id not in (None, escaped_user_name):
            raise ScramFailed("a user cannot act as another user")
        self.user = (
            escaped_user_name.replace(b"=2C", b",").replace(b"=3D", b"=").decode(errors="replace")
        )
        """The user name that the client claims. It is unverified until `final_message` returns."""

    def first_message(self, credential: ScramCredential, random_nonce_bytes: bytes) -> bytes:
        """Return SCRAM's server-first-message, which gives the client the nonce, salt and iterations."""
        self._credential, self._nonce = (
            credential,
            self._client_nonce + b64encode(random_nonce_bytes),
        )
        salt = b64encode(credential.salt)
        message = b"r=%b,s=%b,i=%d" % (self._nonce, salt, credential.iterations)
        self._transcript += b"," + message
        return message

    def final_message(self, client_final: bytes) -> bytes:
        """Verify that the client knows the password, and return the server-final-message."""
        message_without_proof, channel_binding, nonce, proof = _parse_message(
            _CLIENT_FINAL, client_final, "client-final"
        )
        # Before version 2.6.1, librdkafka prepends its own nonce a second time.
        nonces = (self._nonce, self._client_nonce + self._nonce)
        if nonce not in nonces or b64decode(channel_binding) != self._gs2_header:
            raise ScramFailed("the client-final-message belongs to another exchange")
        credential = self._credential
        transcript = self._transcript + b"," + message_without_proof
        hash_name = MECHANISMS[credential.mechanism]
        client_key = _xor(
            b64decode(proof), hmac.digest(credential.stored_key, transcript, hash_name)
        )
        if not hmac.compare_digest(
            hashlib.new(hash_name, client_key).digest(), credential.stored_key
        ):
            raise ScramFailed("wrong password")
        return b"v=" + b64encode(hmac.digest(credential.server_key, transcript, hash_name))


class ScramClient:
    """The client's side of one SCRAM exchange. Each step may raise ScramFailed."""

    def __init__(self, mechanism: str, user: str, random: bytes) -> None:
        self._hash_name = MECHANISMS[mechanism]
        self._nonce = b64encode(random)
        escaped_user_name = user.encode().replace(b"=", b"=3D").replace(b",", b"=2C")
        self._transcript = b"n=%b,r=%b" % (escaped_user_name, self._nonce)
        self.first_message = _NO_CHANNEL_BINDING + self._transcript
        """The client-first-message."""

    def read_challenge(self, server_first: bytes) -> tuple[bytes, int]:
        """Read the server-first-message, and return the salt and iterations for `salted_password`."""
        nonce, salt, iterations_text = _parse_message(_SERVER_FIRST, server_first, "server-first")
        if not nonce.startswith(self._nonce) or nonce == self._nonce:
            raise ScramFailed("the server-first-message belongs to another exchange")
        if not ITERATIONS_MIN <= (iterations := int(iterations_text)) <= ITERATIONS_MAX:
            raise ScramFailed(
                f"{iterations} iterations are asked for, {ITERATIONS_MIN} to {ITERATIONS_MAX} allowed"
            )
        self._nonce = nonce
        self._transcript += b"," + server_first
        return b64decode(salt), iterations

    def final_message(self, salted_password_hash: bytes) -> bytes:
        """Return SCRAM's client-final-message, which proves that the client knows the salted password."""
        message_without_proof = b"c=%b,r=%b" % (b64encode(_NO_CHANNEL_BINDING), self._nonce)
        transcript = self._transcript + b"," + message_without_proof
        client_key, stored_key, server_key = _derive_keys(self._hash_name, salted_password_hash)
        self._expected_server_final = b"v=" + b64encode(
            hmac.digest(server_key, transcript, self._hash_name)
        )
        proof = _xor(client_key, hmac.digest(stored_key, transcript, self._hash_name))
        return message_without_proof + b",p=" + b64encode(proof)

    def verify(self, server_final: bytes) -> None:
        """Verify the node's proof that it has the user's credential."""
        if not hmac.compare_digest(server_final.partition(b",")[0], self._expected_server_final):
            raise ScramFailed("the node does not have the user's credential")


def _derive_keys(hash_name: str, salted_password_hash: bytes) -> tuple[bytes, bytes, bytes]:
    """Return SCRAM's ClientKey, StoredKey and ServerKey."""
    client_key = hmac.digest(salted_password_hash, b"Client Key", hash_name)
    server_key = hmac.digest(salted_password_hash, b"Server Key", hash_name)
    return client_key, hashlib.new(hash_name, client_key).digest(), server_key


def _parse_message(
    pattern: re.Pattern[bytes], message: bytes, message_name: str
) -> tuple[bytes, ...]:
    match = pattern.fullmatch(message) if len(message) <= MESSAGE_BYTES_MAX else None
    if match is None:
        raise ScramFailed(f"{len(message)} bytes are not a {message_name}-message of RFC 5802")
    return match.groups()


def _xor(proof: bytes, signature: bytes) -> bytes:
    if len(proof) != len(signature):
        raise ScramFailed(f"the proof has {len(proof)} bytes, not {len(signature)}")
    return (int.from_bytes(proof) ^ int.from_bytes(signature)).to_bytes(len(proof))
