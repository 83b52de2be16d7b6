"""Declares the I/O that access control needs besides the four ports.

`streamlog.adapters` has the real implementations.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from streamlog.model.access.scram import ScramCredential


@dataclass(frozen=True, slots=True)
class JwtClaims:
    """The claims of a verified JWT."""

    user: str
    """The user's name at the provider."""
    roles: tuple[str, ...]
    expires_at_ms: int
    """The expiry time in Unix milliseconds, including the leeway."""
    is_trusted: Callable[[], bool]
    """Returns whether the provider still publishes the signing key. Every call checks this."""


class TokenRefused(Exception):
    """A JWT is invalid. The message is for operators, and contains no part of the token."""


class TokenExpired(TokenRefused):
    """A JWT has expired, so the client should get a new one."""


class KeysUnavailable(Exception):
    """The node does not have the OpenID provider's signing keys, so it cannot verify any JWT."""


@dataclass(frozen=True, slots=True)
class AccessPorts:
    """The outside services of access control: an audit log, a JWT verifier and the admin's password.

    Each is absent unless the node's settings enable it.
    """

    audit: Callable[[Mapping[str, object]], None] | None = None
    """Writes an event that is serializable as JSON. It never blocks or raises."""
    verify_jwt: Callable[[str, int], Awaitable[JwtClaims]] | None = None
    """Verifies a token at a time in Unix milliseconds. Raises TokenRefused or KeysUnavailable."""
    admin_credentials: tuple[ScramCredential, ...] = ()
    """The credentials derived from the password in admin.password.file."""
