"""Reads the credentials of a connection, at its start and for `connection.update-secret`.

| mechanism | what the client sends |
|---|---|
| PLAIN | the user and the password, each after a zero byte (RFC 4616) |
| AMQPLAIN | the pairs of a table, with the names LOGIN and PASSWORD |
| EXTERNAL | nothing, because its certificate names the user |
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from replication.ports import Call
from streamlog.access.authenticator import has_credentials
from streamlog.model.errors import UNAUTHENTICATED, StreamlogError
from streamlog.model.messaging.values import to_bytes
from streamlog.protocols.amqp.errors import AmqpError, Code
from streamlog.protocols.amqp.fields import Reader
from streamlog.protocols.messaging.login import Login, plain_credentials


def mechanisms_of(call: Call) -> tuple[str, ...]:
    """Return the mechanisms that a connection may use."""
    if has_credentials(call):
        return "PLAIN", "AMQPLAIN", "EXTERNAL"
    return "PLAIN", "AMQPLAIN"


async def log_in(login: Login, call: Call, mechanism: str, response: bytes) -> None:
    """Log in with the arguments of `connection.start-ok`. A refusal is raised as AmqpError."""
    if mechanism not in (offered := mechanisms_of(call)):
        why = f"the mechanism {mechanism[:20]!r} is none of {', '.join(offered)}"
        raise AmqpError(Code.ACCESS_REFUSED, why)
    with _refusing(Code.ACCESS_REFUSED):
        if mechanism == "EXTERNAL":
            await login.start(call.principal.name, None)
        else:
            await login.start(*_credentials(mechanism, response))


async def update_secret(login: Login, secret: bytes) -> None:
    """Replace the connection's token or password with a newer one of the same user."""
    roles = login.roles
    if login.session.user:
        with _refusing(Code.NOT_ALLOWED):
            await login.prove(secret.decode(errors="replace"))
    if login.roles != roles:  # The core's session keeps the roles with which it was opened.
        raise AmqpError(Code.CONNECTION_FORCED, "the new token has other roles; connect again")


@contextmanager
def _refusing(code: Code) -> Iterator[None]:
    try:
        yield
    except StreamlogError as error:
        if error.reason.info.code != UNAUTHENTICATED:
            raise
        raise AmqpError(code, error.message) from error


def _credentials(mechanism: str, response: bytes) -> tuple[str, str]:
    if mechanism == "PLAIN":
        return plain_credentials(response)
    match Reader(response).table():
        case {"LOGIN": str(user), "PASSWORD": str(secret)}:
            return plain_credentials(to_bytes(f"\0{user}\0{secret}"))
    raise AmqpError(Code.ACCESS_REFUSED, "the response is not one of AMQPLAIN")
