"""What access control needs of the world beyond the four ports; the real ones are in `streamlog/adapters`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from streamlog.model.access.scram import ScramCredential


@dataclass(frozen=True, slots=True)
class Claims:
    """What a verified JWT says."""

    user: str
    """As the provider names it."""
    roles: tuple[str, ...]
    expires_at_ms: int
    """Unix milliseconds, the leeway included."""
    is_trusted: Callable[[], bool]
    """The provider still publishes the key that signed it. Asked at every call."""


class TokenRefused(Exception):
    """A token proves nothing. The text is for the operator, and holds no part of the token."""


class TokenExpired(TokenRefused):
    """It was good once: its client should get another one."""


class KeysUnavailable(Exception):
    """The provider's keys are not known, so no token can be judged."""


@dataclass(frozen=True, slots=True)
class AccessPorts:
    """Each is left out where the node's settings do not ask for it."""

    audit: Callable[[Mapping[str, object]], None] | None = None
    """Takes an event that JSON can say; never blocks or raises."""
    verify_jwt: Callable[[str, int], Awaitable[Claims]] | None = None
    """Of a token and the time in Unix milliseconds. Raises TokenRefused, KeysUnavailable."""
    admin_credentials: tuple[ScramCredential, ...] = ()
    """Of the password in admin.password.file."""
