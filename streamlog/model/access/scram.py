"""SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), both sides, without channel binding.

The node keeps what verifies a password and does not suffice to log in. Passwords are UTF-8 and not
normalised, as in Kafka, so one stored credential serves its clients, too. Callers bring the random nonces
and salts.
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
"""With the names of their hash functions."""
ITERATIONS: Final = 8_192
ITERATIONS_MIN: Final = 4_096
ITERATIONS_MAX: Final = 16_384
SALT_BYTES: Final = 32
MESSAGE_BYTES_MAX: Final = 1_024

_NAME = rb"(?:[^\0=,]|=2C|=3D)+"
_NONCE = rb"[!-+\--~]+"
_BASE64 = rb"(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?"
_EXTENSIONS = rb"(?:,[A-Za-z]+=[^\0,]+)*"
_CLIENT_FIRST = re.compile(
    rb"([ny],(?:a=(%b))?,)(n=(%b),r=(%b)%b)" % (_NAME, _NAME, _NONCE, _EXTENSIONS)
)
_SERVER_FIRST = re.compile(rb"r=(%b),s=(%b),i=([0-9]{1,9})%b" % (_NONCE, _BASE64, _EXTENSIONS))
_CLIENT_FINAL = re.compile(rb"(c=(%b),r=(%b)%b),p=(%b)" % (_BASE64, _NONCE, _EXTENSIONS, _BASE64))
_NO_BINDING = b"n,,"


class ScramFailed(Exception):
    """The other side's message is malformed, or proves nothing. The text repeats none of it."""


@dataclass(frozen=True, slots=True)
class ScramCredential:
    """What a node keeps of a password."""

    mechanism: str
    iterations: int
    salt: bytes = field(default=b"", repr=False)
    stored_key: bytes = field(default=b"", repr=False)
    server_key: bytes = field(default=b"", repr=False)


def salted_password(mechanism: str, password: str, salt: bytes, iterations: int) -> bytes:
    """The slow step: some milliseconds."""
    return hashlib.pbkdf2_hmac(MECHANISMS[mechanism], password.encode(), salt, iterations)


def derive(
    mechanism: str, password: str, salt: bytes, iterations: int = ITERATIONS
) -> ScramCredential:
    """The credential of a password. `salt`: SALT_BYTES random ones, for this mechanism alone."""
    salted = salted_password(mechanism, password, salt, iterations)
    return from_salted(mechanism, salted, salt, iterations)


def from_salted(mechanism: str, salted: bytes, salt: bytes, iterations: int) -> ScramCredential:
    """The credential of a salted password, which Kafka's clients send."""
    _, stored_key, server_key = _keys(MECHANISMS[mechanism], salted)
    return ScramCredential(mechanism, iterations, salt, stored_key, server_key)


def decoy(mechanism: str, user: str, key: bytes) -> ScramCredential:
    """For a user that has none: it looks real, is always the same, and no password fits it."""
    salt = hmac.digest(key, f"{mechanism} {user}".encode(), "sha256")
    zeros = bytes(hashlib.new(MECHANISMS[mechanism]).digest_size)
    return ScramCredential(mechanism, ITERATIONS, salt, zeros, zeros)


class ScramServer:
    """The node's side of one exchange. Each step raises ScramFailed."""

    def __init__(self, client_first: bytes) -> None:
        parts = _parse(_CLIENT_FIRST, client_first, "client-first")
        self._header, acts_as, self._transcript, name, self._client_nonce = parts
        if acts_as not in (None, name):
            raise ScramFailed("a user can not act as another one")
        self.user = name.replace(b"=2C", b",").replace(b"=3D", b"=").decode(errors="replace")
        """Who the client says it is."""

    def first(self, credential: ScramCredential, random: bytes) -> bytes:
        """The server-first-message."""
        self._credential, self._nonce = credential, self._client_nonce + b64encode(random)
        salt = b64encode(credential.salt)
        message = b"r=%b,s=%b,i=%d" % (self._nonce, salt, credential.iterations)
        self._transcript += b"," + message
        return message

    def final(self, client_final: bytes) -> bytes:
        """The server-final-message, when the client proved that it knows the password."""
        signed, binding, nonce, proof = _parse(_CLIENT_FINAL, client_final, "client-final")
        # Before 2.6.1 librdkafka repeats its own nonce in front.
        nonces = (self._nonce, self._client_nonce + self._nonce)
        if nonce not in nonces or b64decode(binding) != self._header:
            raise ScramFailed("the client-final-message belongs to another exchange")
        credential, transcript = self._credential, self._transcript + b"," + signed
        digest = MECHANISMS[credential.mechanism]
        client_key = _xor(b64decode(proof), hmac.digest(credential.stored_key, transcript, digest))
        if not hmac.compare_digest(hashlib.new(digest, client_key).digest(), credential.stored_key):
            raise ScramFailed("wrong password")
        return b"v=" + b64encode(hmac.digest(credential.server_key, transcript, digest))


class ScramClient:
    """The client's side of one exchange. Each step raises ScramFailed."""

    def __init__(self, mechanism: str, user: str, random: bytes) -> None:
        self._digest, self._nonce = MECHANISMS[mechanism], b64encode(random)
        name = user.encode().replace(b"=", b"=3D").replace(b",", b"=2C")
        self._transcript = b"n=%b,r=%b" % (name, self._nonce)
        self.first = _NO_BINDING + self._transcript
        """The client-first-message."""

    def challenge(self, server_first: bytes) -> tuple[bytes, int]:
        """Salt and iterations for `salted_password`."""
        nonce, salt, count = _parse(_SERVER_FIRST, server_first, "server-first")
        if not nonce.startswith(self._nonce) or nonce == self._nonce:
            raise ScramFailed("the server-first-message belongs to another exchange")
        if not ITERATIONS_MIN <= (iterations := int(count)) <= ITERATIONS_MAX:
            raise ScramFailed(
                f"{iterations} iterations are asked for, {ITERATIONS_MIN} to {ITERATIONS_MAX} allowed"
            )
        self._nonce = nonce
        self._transcript += b"," + server_first
        return b64decode(salt), iterations

    def final(self, salted: bytes) -> bytes:
        """The client-final-message."""
        signed = b"c=%b,r=%b" % (b64encode(_NO_BINDING), self._nonce)
        transcript = self._transcript + b"," + signed
        client_key, stored_key, server_key = _keys(self._digest, salted)
        self._expected = b"v=" + b64encode(hmac.digest(server_key, transcript, self._digest))
        proof = _xor(client_key, hmac.digest(stored_key, transcript, self._digest))
        return signed + b",p=" + b64encode(proof)

    def verify(self, server_final: bytes) -> None:
        """The node proves that it has the user's credential."""
        if not hmac.compare_digest(server_final.partition(b",")[0], self._expected):
            raise ScramFailed("the node does not have the user's credential")


def _keys(digest: str, salted: bytes) -> tuple[bytes, bytes, bytes]:
    """ClientKey, StoredKey, ServerKey."""
    client_key = hmac.digest(salted, b"Client Key", digest)
    server_key = hmac.digest(salted, b"Server Key", digest)
    return client_key, hashlib.new(digest, client_key).digest(), server_key


def _parse(form: re.Pattern[bytes], message: bytes, name: str) -> tuple[bytes, ...]:
    found = form.fullmatch(message) if len(message) <= MESSAGE_BYTES_MAX else None
    if found is None:
        raise ScramFailed(f"{len(message)} bytes are not a {name}-message of RFC 5802")
    return found.groups()


def _xor(proof: bytes, signature: bytes) -> bytes:
    if len(proof) != len(signature):
        raise ScramFailed(f"the proof has {len(proof)} bytes, not {len(signature)}")
    return (int.from_bytes(proof) ^ int.from_bytes(signature)).to_bytes(len(proof))
