"""Checks the password, token or certificate of a connection.

The password may be an API key or a JWT, and then the user's name is ignored. Many clients cannot
connect without a login. So where authentication is optional, `guest` stands for no login.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import replace
from typing import Final

from replication.ports import IncomingCall
from streamlog.access.access import Access
from streamlog.model.access.entries import API_KEY_PREFIX
from streamlog.model.access.rules import AccessRule
from streamlog.model.access.signatures import SharedAccessSignature
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.node import NodeConfig

GUEST: Final = "guest"
_NO_RULE: Final = AccessRule()
_JWT: Final = re.compile(r"e[wy][\w-]{14,}\.[\w-]{16,}\.[\w-]{16,}", re.ASCII)


def is_token(secret: str) -> bool:
    """Return whether a secret has the form of an API key or a JWT."""
    return secret.startswith(API_KEY_PREFIX) or _JWT.fullmatch(secret) is not None


def parse_plain_credentials(response: bytes) -> tuple[str, str]:
    """Return the user and the secret of SASL PLAIN (RFC 4616). Raises StreamlogError."""
    with suppress(ValueError):
        authorization_id, user, secret = response.decode().split("\0")
        if authorization_id in ("", user):
            return user, secret
    error_message = "the response is not one of PLAIN, or asks to act as another user"
    raise StreamlogError(Reason.AUTHENTICATION_REQUIRED, error_message)


class MessagingLogin:
    """Authenticates one connection of a messaging protocol, and remembers its user.

    Wrong credentials raise a StreamlogError with the status UNAUTHENTICATED. Any other error is
    temporary. A protocol must not report such an error as a failed login, because clients would give up.
    """

    def __init__(
        self, protocol: str, access: Access, config: NodeConfig, call: IncomingCall
    ) -> None:
        self.session = access.create_session(call)
        self.user = ""
        """The verified user, or else the name that the client gave."""
        self.can_expire = False
        self.has_verified_name = False
        """Whether the client has logged in with a password, which proves the user name that it gave."""
        self.roles: tuple[str, ...] = ()
        """The roles that the client's token grants, sorted."""
        self._protocol = protocol
        self._login_service = access.logins
        self._config = config
        self._call = call

    async def log_in(self, user: str, secret: str | None, client_id: str = "") -> None:
        """Authenticate the client if the node's settings require it, or else just note its user name.

        If `secret` is None, the client's TLS certificate is used.
        """
        self.user = user
        authentication = self._config.authentication
        self.has_verified_name = False
        if authentication == "required" or (authentication == "optional" and user != GUEST):
            await self.authenticate(secret, client_id)

    async def authenticate(self, secret: str | None, client_id: str = "") -> None:
        """Verify a password or a token, or the client's TLS certificate if `secret` is None.

        If the connection is already logged in, the new credentials must belong to the same user.
        """
        call = replace(self._call, method=f"/{self._protocol}/Login", client_id=client_id)
        if secret is None:
            await self.session.authenticate_if_needed(call.method)
        else:
            await self._authenticate_secret(call, secret)
        self.user = self.session.user

    async def authenticate_signature(self, signature: SharedAccessSignature) -> None:
        """Log in with an Azure Service Bus shared access signature.

        This verifies only the signature. The caller must enforce its resource scope and its expiry time.
        """
        call = replace(self._call, method=f"/{self._protocol}/Login")
        async with self._login_service.wait_for_slot(call):
            identity = self._login_service.log_in_by_signature(call, signature)
        self.session.record_login(call, identity)
        self.user = identity.user
        self.can_expire = True

    def call_with_user_permissions(self, client_id: str) -> IncomingCall:
        """Return an `IncomingCall` with the user's permissions, for opening a messaging session.

        The messaging core checks each operation of that session against those permissions.
        """
        return self.session.call_for_method(f"/{self._protocol}/Connection", _NO_RULE, client_id)

    async def _authenticate_secret(self, call: IncomingCall, secret: str) -> None:
        login_service = self._login_service
        if not is_token(secret) and not self._config.accepts_plain_passwords(self._call.listener):
            raise StreamlogError(
                Reason.AUTHENTICATION_REQUIRED,
                "a password needs TLS. Connect to a listener with TLS, or set loopback.passwords"
                " for a listener on loopback",
            )
        async with login_service.wait_for_slot(call):
            if is_token(secret):
                identity = await login_service.log_in_by_token(call, secret)
            else:
                identity = await login_service.log_in_by_password(call, self.user, secret)
        self.session.record_login(call, identity)
        self.has_verified_name = not is_token(secret)
        self.can_expire, self.roles = is_token(secret), tuple(sorted(identity.given_roles))
