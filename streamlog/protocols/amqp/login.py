"""Checks the credentials of a connection, at its start and for `connection.update-secret`.

| mechanism | what the client sends |
|---|---|
| PLAIN | the user and the password, each after a zero byte (RFC 4616) |
| AMQPLAIN | the pairs of a table, with the names LOGIN and PASSWORD |
| EXTERNAL | nothing, because its certificate names the user |

The password may be an API key or a JWT, and then the user's name is ignored. AMQP has no way to
connect without a login. So where authentication is optional, `guest` stands for no login.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from replication.ports import Call
from streamlog.access.access import Access
from streamlog.access.authenticator import has_credentials
from streamlog.model.access.entries import API_KEY
from streamlog.model.access.rules import Rule
from streamlog.model.errors import UNAUTHENTICATED, StreamlogError
from streamlog.model.hosts import is_loopback
from streamlog.model.messaging.values import to_text
from streamlog.model.settings.address import CLEAR_TEXT, host_of
from streamlog.model.settings.node import NodeConfig
from streamlog.protocols.amqp.errors import AmqpError, Code
from streamlog.protocols.amqp.fields import Reader

GUEST: Final = "guest"
_JWT: Final = re.compile(r"e[wy][\w-]{14,}\.[\w-]{16,}\.[\w-]{16,}", re.ASCII)


class Login:
    """The login of one connection. A refusal is raised as AmqpError."""

    def __init__(self, access: Access, config: NodeConfig, call: Call) -> None:
        self.session = access.session(call)
        self.mechanisms = ("PLAIN", "AMQPLAIN", *["EXTERNAL"] * has_credentials(call))
        self.user = ""
        """The verified user, or else the name that the client gave."""
        self.can_expire = False
        self._roles: frozenset[str] = frozenset()
        self._logins, self._config = access.logins, config
        self._call = replace(call, method="/AMQP/Login")

    async def start(self, mechanism: str, response: bytes) -> None:
        """Log in with the arguments of `connection.start-ok`."""
        if mechanism not in self.mechanisms:
            why = f"the mechanism {mechanism[:20]!r} is none of {', '.join(self.mechanisms)}"
            raise AmqpError(Code.ACCESS_REFUSED, why)
        if mechanism == "EXTERNAL":
            self.user, secret = self._call.principal.name, None
        else:
            self.user, secret = _credentials(mechanism, response)
        authentication = self._config.authentication
        if authentication == "required" or (authentication == "optional" and self.user != GUEST):
            await self._prove(secret, Code.ACCESS_REFUSED)

    def session_call(self, client_id: str) -> Call:
        """Return the connection with its user's permit, with which the core checks each use."""
        return self.session.call("/AMQP/Connection", Rule(), client_id)

    async def update_secret(self, secret: bytes) -> None:
        """Replace the connection's token or password with a newer one of the same user."""
        roles = self._roles
        if self.session.user:
            await self._prove(secret.decode(errors="replace"), Code.NOT_ALLOWED)
        if self._roles != roles:  # The core's session keeps the roles with which it was opened.
            raise AmqpError(Code.CONNECTION_FORCED, "the new token has other roles; connect again")

    async def _prove(self, secret: str | None, refusal: Code) -> None:
        try:
            if secret is None:
                await self.session.admit(self._call.method)
            else:
                await self._prove_secret(secret)
        except StreamlogError as error:
            if error.reason.info.code != UNAUTHENTICATED:
                raise  # Clients give up after a refused login, but this failure is temporary.
            raise AmqpError(refusal, error.message) from error
        self.user = self.session.user

    async def _prove_secret(self, secret: str) -> None:
        call, logins = self._call, self._logins
        is_token = secret.startswith(API_KEY) or _JWT.fullmatch(secret) is not None
        if not is_token and not self._takes_passwords():
            raise AmqpError(
                Code.ACCESS_REFUSED,
                "a password needs TLS. Connect to an amqp-tls listener, or set loopback.passwords"
                " for a listener on loopback",
            )
        await logins.room_for(call)
        with logins.limited(call):
            if is_token:
                identity = await logins.by_token(call, secret)
            else:
                identity = await logins.by_password(call, self.user, secret)
        self.session.logged_in(call, identity)
        self.can_expire, self._roles = is_token, frozenset(identity.given_roles)

    def _takes_passwords(self) -> bool:
        config = self._config
        listener = next(each for each in config.listeners if each.name == self._call.listener)
        is_local = config.loopback_passwords and is_loopback(host_of(listener.bind))
        return is_local or listener.protocol not in CLEAR_TEXT


def _credentials(mechanism: str, response: bytes) -> tuple[str, str]:
    if mechanism == "PLAIN":
        parts: list[object] = [*to_text(response).split("\0")]
    else:
        table = Reader(response).table()
        parts = ["", table.get("LOGIN"), table.get("PASSWORD")]
    match parts:
        case [acting_as, str(user), str(secret)] if acting_as in ("", user):
            if re.search("[\ud800-\udfff]", user + secret) is None:  # Both are valid UTF-8.
                return user, secret
    why = f"the response is not one of {mechanism}, or asks to act as another user"
    raise AmqpError(Code.ACCESS_REFUSED, why)
