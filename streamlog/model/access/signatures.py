"""Parses and verifies the shared access signatures of Azure Service Bus.

A token has the form `SharedAccessSignature sr=RESOURCE&sig=SIGNATURE&se=EXPIRY&skn=KEY_ID`. The
signature is the HMAC-SHA256 of the resource, a line feed and the expiry, as written in the token.

HMAC replaces a key of more than 64 bytes by its SHA-256 hash (RFC 2104, section 2). An API key has
85 bytes, so its stored hash is enough to verify a signature. That hash is also enough to make one,
so only a key with `shared_access` is accepted.
"""

from __future__ import annotations

import hmac
import re
from base64 import b64encode
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote, unquote_plus

from streamlog.model.access.entries import KEY_ID_PATTERN, ApiKey
from streamlog.model.errors import Reason, StreamlogError

_TOKEN_FIELD_PATTERN: Final = re.compile(r"[ &](sr|sig|se|skn)=([^&]*)")
_RESOURCE_URL_PATTERN: Final = re.compile(r"[a-zA-Z]+://[^/]+.*")


@dataclass(frozen=True, slots=True)
class SharedAccessSignature:
    """A parsed but unverified Service Bus token, which claims to be signed with a certain API key."""

    key_id: str
    resource: str
    """The URL of a namespace or of an entity."""
    expires_at_ms: int
    signed_bytes: bytes
    digest: bytes = field(repr=False)
    """The claimed HMAC of `signed_bytes`, in base64."""

    def is_signed_with(self, key: ApiKey) -> bool:
        """Return whether this key made the signature. The comparison takes constant time."""
        expected_digest = hmac.digest(key.token_hash, self.signed_bytes, "sha256")
        return hmac.compare_digest(b64encode(expected_digest), self.digest)


def parse_token_fields(token: str) -> dict[str, str]:
    """Return the fields sr, sig, se and skn of a shared access signature token, still URL-encoded.

    Text that is no such token gives an empty result.
    """
    return dict(_TOKEN_FIELD_PATTERN.findall(token))


def parse_signature(fields: dict[str, str]) -> SharedAccessSignature | None:
    """Build a shared access signature from a token's fields. Raises StreamlogError if they are invalid.

    Return None if the field `skn` is not an API key id.
    """
    resource, digest, expiry, key_id = (
        fields.get(field_name, "") for field_name in ("sr", "sig", "se", "skn")
    )
    if not re.fullmatch(KEY_ID_PATTERN, key_id):
        return None
    if not re.fullmatch("[0-9]{1,19}", expiry):
        error_message = f"se is {expiry!a:.40}, but must be a time in Unix seconds"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    if not _RESOURCE_URL_PATTERN.fullmatch(url := unquote_plus(resource)):
        error_message = f"sr is {url!a:.40}, but must be a URL such as sb://HOST or sb://HOST/QUEUE"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    signed_bytes = f"{resource}\n{expiry}".encode()
    return SharedAccessSignature(
        key_id, url, int(expiry) * 1_000, signed_bytes, unquote(digest).encode()
    )
