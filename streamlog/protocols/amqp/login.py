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

from replication.ports import IncomingCall
from streamlog.access.authenticator import has_credentials
from streamlog.model.errors import UNAUTHENTICATED, StreamlogError
from streamlog.model.messaging.values import to_bytes
from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode
from streamlog.protocols.amqp.fields import AmqpFieldReader
from streamlog.protocols.messaging.login import MessagingLogin, parse_plain_credentials


def offered_mechanisms(call: IncomingCall) -> tuple[str, ...]:
    """Return the SASL mechanisms to offer a client. EXTERNAL requires a client certificate."""
    if has_credentials(call):
        return "PLAIN", "AMQPLAIN", "EXTERNAL"
    return "PLAIN", "AMQPLAIN"


async def log_in(
    login: MessagingLogin, call: IncomingCall, mechanism: str, response: bytes
) -> None:
    """Log in with the arguments of `connection.start-ok`. A refusal is raised as AmqpError."""
    if mechanism not in (mechanisms := offered_mechanisms(call)):
        error_message = f"the mechanism {mechanism[:20]!r} is none of {', '.join(mechanisms)}"
        raise AmqpError(AmqpReplyCode.ACCESS_REFUSED, error_message)
    with _raise_login_failure_as(AmqpReplyCode.ACCESS_REFUSED):
        if mechanism == "EXTERNAL":
            await login.log_in(call.principal.name, None)
        else:
            await login.log_in(*_parse_credentials(mechanism, response))


async def update_secret(login: MessagingLogin, secret: bytes) -> None:
    """Replace the connection's token or password with a newer one of the same user."""
    previous_roles = login.roles
    if login.session.user:
        with _raise_login_failure_as(AmqpReplyCode.NOT_ALLOWED):
            await login.authenticate(secret.decode(errors="replace"))
    if (
        login.roles != previous_roles
    ):  # The core's session keeps the roles with which it was opened.
        raise AmqpError(
            AmqpReplyCode.CONNECTION_FORCED, "the new token has other roles; connect again"
        )


@contextmanager
def _raise_login_failure_as(code: AmqpReplyCode) -> Iterator[None]:
    try:
        yield
    except StreamlogError as error:
        if error.reason.info.code != UNAUTHENTICATED:
            raise
        raise AmqpError(code, error.message) from error


def _parse_credentials(mechanism: str, response: bytes) -> tuple[str, str]:
    if mechanism == "PLAIN":
        return parse_plain_credentials(response)
    match AmqpFieldReader(response).read_table():
        case {"LOGIN": str(user), "PASSWORD": str(secret)}:
            return parse_plain_credentials(to_bytes(f"\0{user}\0{secret}"))
    raise AmqpError(AmqpReplyCode.ACCESS_REFUSED, "the response is not one of AMQPLAIN")
