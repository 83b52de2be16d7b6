"""The sources of bearer tokens for `login`: a SCRAM exchange, a stored token, or a function."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from inspect import isawaitable
from typing import Final

from google.protobuf.message import DecodeError

from streamlog.client.callbacks import as_application_error, function_name, log_callback_failure
from streamlog.client.connections.credential_files import (
    REREAD_INTERVAL_MS,
    absolute_path,
    read_password,
    read_token,
)
from streamlog.client.security import Security, TokenFunction, checked_password, checked_token
from streamlog.client.transport import (
    LOGIN_METHOD,
    Environment,
    NotSent,
    TransportChannel,
    TransportError,
    TransportStream,
)
from streamlog.files.small_files import password_warning
from streamlog.model import status_details
from streamlog.model.access.scram import ScramClient, ScramFailed, salted_password
from streamlog.model.errors import DEADLINE_EXCEEDED, UNAVAILABLE, Reason
from streamlog.v1.access_service_pb2 import LoginRequest, LoginResponse

LOGIN_TIMEOUT_MS: Final = 5_000
TOKEN_FUNCTION_TIMEOUT_MS: Final = 30_000
"""How long to wait for the application's token function, if it is a coroutine function.

A blocking function has no timeout, because its thread cannot be cancelled.
"""
TOKEN_FUNCTION_RETRY_DELAY_MS: Final = 1_000
"""The pause before a token function that has failed is called again."""
RENEW_AT_FRACTION: Final = 0.8
"""The fraction of a session's lifetime after which the client logs in again."""
NONCE_BYTES: Final = 24

IssuedToken = tuple[str, float]
"""A bearer token, and the number of milliseconds after which the client must renew it."""


def login_error(reason: Reason, message: str, retry_after_ms: int = 0) -> NotSent:
    """Build a client-side login error in the form in which a node would send it."""
    details = status_details.encode(reason, message, None, retry_after_ms)
    return NotSent(reason.info.code, message, details)


class _Secret:
    """A password or token that was given directly, or the last valid content of its file."""

    def __init__(
        self,
        security: Security,
        name: str,
        checked: Callable[[str, object], str],
        environment: Environment,
    ) -> None:
        self._file_argument_name = f"{name}_file"
        self._validate_secret = checked
        self._run_in_thread = environment.offload
        self._read_file = read_password if name == "password" else read_token
        file = getattr(security, self._file_argument_name)
        self._path = absolute_path(file) if file else None
        self._value = self._read() if file else checked(name, getattr(security, name))

    def _read(self) -> str:
        assert self._path is not None
        return self._validate_secret(
            self.origin, self._read_file(self._file_argument_name, self._path)
        )

    @property
    def origin(self) -> str:
        """The argument's name and the file's path, to say in error messages where the secret came from.

        It is "" for a secret that was given directly.
        """
        return "" if self._path is None else f"{self._file_argument_name} {self._path}"

    async def newest(self) -> str:
        if self._path is not None:
            with suppress(ValueError):  # The file is being replaced.
                self._value = await self._run_in_thread(self._read)
        return self._value


class StoredTokenSource:
    """Provides an API key or a JWT that was given directly or is stored in a file.

    The constructor raises ValueError if the file contains no token.
    """

    def __init__(self, security: Security, environment: Environment) -> None:
        self._secret = _Secret(security, "token", checked_token, environment)

    async def issue(self) -> IssuedToken:
        """Return the token, reading its file again if it has one."""
        return await self._secret.newest(), REREAD_INTERVAL_MS


class FunctionTokenSource:
    """Provides tokens by calling a function of the application."""

    def __init__(self, function: TokenFunction, environment: Environment) -> None:
        self._function = function
        self._run_in_thread = environment.offload
        self._failure_reason = Reason.AUTHENTICATION_FAILED
        """The error reason to report when the application's token function fails.

        It is a permanent error until the function has worked once, and a temporary one afterwards.
        """

    async def issue(self) -> IssuedToken:
        """Get a token from the application's function. Raises NotSent if the function fails."""
        function_description = f"the token function {function_name(self._function)}"
        try:
            result = await self._run_in_thread(self._function)
            if isawaitable(result):
                async with asyncio.timeout(TOKEN_FUNCTION_TIMEOUT_MS / 1_000):
                    result = await result
        except BaseException as error:
            if isinstance(error, asyncio.CancelledError) and as_application_error(error) is None:
                raise
            log_callback_failure(self._function)
            message = (
                f"{function_description} raised {type(error).__name__}; the log has the traceback"
            )
            raise login_error(
                self._failure_reason, message, TOKEN_FUNCTION_RETRY_DELAY_MS
            ) from None
        try:
            token = checked_token(f"the result of {function_description}", result)
        except (TypeError, ValueError) as error:
            raise login_error(
                self._failure_reason, str(error), TOKEN_FUNCTION_RETRY_DELAY_MS
            ) from None
        self._failure_reason = Reason.AUTHENTICATION_UNAVAILABLE
        return token, math.inf


class ScramTokenSource:
    """Provides session tokens by logging in with a user name and a password (SCRAM).

    The constructor raises ValueError if the password file contains no password.
    """

    def __init__(self, security: Security, environment: Environment) -> None:
        self._user = security.user or ""
        self._mechanism = security.mechanism
        self._secret = _Secret(security, "password", checked_password, environment)
        self._environment = environment
        self._salt_password = lru_cache(maxsize=1)(partial(salted_password, self._mechanism))

    async def issue(self, channel: TransportChannel, address: str) -> IssuedToken:
        """Log in at one node. Return the session token, and the milliseconds until its renewal.

        Raises TransportError.
        """
        password = await self._secret.newest()
        stream = channel.stream(LOGIN_METHOD)
        try:
            async with asyncio.timeout(LOGIN_TIMEOUT_MS / 1_000):
                return await self._run_scram_exchange(stream, password)
        except TimeoutError:
            message = f"the login was not answered within {LOGIN_TIMEOUT_MS} ms"
            raise NotSent(DEADLINE_EXCEEDED, message) from None
        except TransportError as error:
            details = status_details.decode(error.details)
            warning = self._secret.origin and password_warning(password)
            if warning and details and details.reason == Reason.AUTHENTICATION_FAILED.name:
                message = f"{error.message}; {self._secret.origin} {warning}"
                raise login_error(
                    Reason.AUTHENTICATION_FAILED, message, details.retry_after_ms or 0
                ) from None
            raise
        except (ScramFailed, DecodeError, ValueError) as error:
            message = f"{address} did not prove that it is a node of the user's cluster: {error}"
            raise login_error(Reason.AUTHENTICATION_FAILED, message) from None
        finally:
            stream.cancel()

    async def _run_scram_exchange(self, stream: TransportStream, password: str) -> IssuedToken:
        environment = self._environment
        scram_client = ScramClient(
            self._mechanism, self._user, environment.random_bytes(NONCE_BYTES)
        )
        challenge_response = await _login_round_trip(
            stream, LoginRequest(mechanism=self._mechanism, message=scram_client.first_message)
        )
        salt, iterations = scram_client.read_challenge(challenge_response.message)
        salted_password = await environment.offload(
            partial(self._salt_password, password, salt, iterations)
        )
        final_response = await _login_round_trip(
            stream, LoginRequest(message=scram_client.final_message(salted_password))
        )
        scram_client.verify(final_response.message)
        return checked_token(
            "its token", final_response.session_token
        ), final_response.lifetime_ms * RENEW_AT_FRACTION


async def _login_round_trip(stream: TransportStream, request: LoginRequest) -> LoginResponse:
    """Send one message of the login exchange, and return the node's response."""
    await stream.send(request.SerializeToString())
    answer = await stream.receive()
    if answer is None:
        raise TransportError(UNAVAILABLE, "the node ended the login")
    return LoginResponse.FromString(answer)
