"""Wraps any connector so that each call carries a bearer token.

A unary call whose token is refused had no effect, so it is repeated once with a new token. A stream
whose token is refused ends as if the connection were lost. Its owner then repeats the handshake,
which is a unary call, and so either continues or learns that the credentials are invalid.

Invariant: only one token is fetched at a time, per address for session tokens and overall
otherwise.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, cast

from streamlog.client.connections.credentials import (
    FunctionTokenSource,
    IssuedToken,
    ScramTokenSource,
    StoredTokenSource,
    login_error,
)
from streamlog.client.errors import CANCELLED
from streamlog.client.security import Security
from streamlog.client.transport import (
    AuthorizingChannel,
    ClientClock,
    Environment,
    NotSent,
    TransportChannel,
    TransportError,
    TransportStream,
)
from streamlog.model import status_details
from streamlog.model.errors import DEADLINE_EXCEEDED, UNAUTHENTICATED, UNAVAILABLE, Reason

_TokenAttempt = asyncio.Task[str | TransportError]
"""A task that fetches a bearer token, and returns the `authorization` header or the fetch's error."""
_CANCELLED_TEXT: Final = "the client cancelled the call"


class _TokenCache:
    """Caches the current bearer token. Concurrent callers share one attempt to get the next token."""

    def __init__(self, issue: Callable[[], Awaitable[IssuedToken]], clock: ClientClock) -> None:
        self._issue_token = issue
        self._clock = clock
        self._token_task: _TokenAttempt | None = None
        self._renew_at_ms = -math.inf
        self.channels = 0
        """The number of open channels that use this token."""

    def current_token_task(self) -> _TokenAttempt:
        """Return the task that provides the token, starting a new one if the token is due for renewal."""
        token_task = self._token_task
        if token_task is None or (
            token_task.done() and self._clock.monotonic_ms() >= self._renew_at_ms
        ):
            token_task = self._token_task = asyncio.get_running_loop().create_task(
                self._fetch_token()
            )
        return token_task

    async def _fetch_token(self) -> str | TransportError:
        started_at_ms = self._clock.monotonic_ms()
        try:
            token, renew_after_ms = await self._issue_token()
        except TransportError as error:
            details = status_details.decode(error.details)
            retry_after_ms = details.retry_after_ms if details else 0
            self._renew_at_ms = self._clock.monotonic_ms() + retry_after_ms
            return _as_not_sent_error(error)
        self._renew_at_ms = started_at_ms + renew_after_ms
        return f"Bearer {token}"

    def on_token_refused(self, attempt: _TokenAttempt) -> None:
        """Expire the cached token after a node has refused it, unless a newer one has replaced it.

        `attempt` is the task that fetched the refused token.
        """
        if attempt is self._token_task:
            self._renew_at_ms = -math.inf

    async def release(self) -> None:
        self.channels -= 1
        if not self.channels and self._token_task is not None and self._token_task.cancel():
            await asyncio.wait([self._token_task])


def _as_not_sent_error(error: TransportError) -> NotSent:
    """Return a copy of a transport error as NotSent, which means that the request was never sent.

    The copy has no traceback.
    """
    error_class = type(error) if isinstance(error, NotSent) else NotSent
    return error_class(error.code, error.message, error.details)


def _authorization_header(token_task: _TokenAttempt) -> str:
    """Return the `authorization` header from a finished task that fetched a token.

    Raises NotSent if the task failed or was cancelled.
    """
    if token_task.cancelled():
        raise NotSent(CANCELLED, _CANCELLED_TEXT)
    header_or_error = token_task.result()
    if isinstance(header_or_error, TransportError):
        raise _as_not_sent_error(header_or_error)
    return header_or_error


class _AuthenticatedStream:
    """A gRPC stream that carries a bearer token, and opens only once that token has been fetched."""

    def __init__(self, channel: AuthorizingChannel, method: str, bearer: _TokenCache) -> None:
        self._channel = channel
        self._method = method
        self._token_cache = bearer
        self._token_task = bearer.current_token_task()
        self._cancelled: asyncio.Future[str | TransportError] = (
            asyncio.get_running_loop().create_future()
        )
        self._stream: TransportStream | None = None

    async def _ensure_open(self) -> TransportStream:
        if not self._token_task.done():
            await asyncio.wait(
                [self._token_task, self._cancelled], return_when=asyncio.FIRST_COMPLETED
            )
        if self._stream is None:
            if self._cancelled.done():
                raise NotSent(CANCELLED, _CANCELLED_TEXT)
            authorization = _authorization_header(self._token_task)
            self._stream = self._channel.stream(self._method, authorization=authorization)
        return self._stream

    async def send(self, message: bytes) -> None:
        stream = self._stream or await self._ensure_open()
        try:
            await stream.send(message)
        except TransportError as error:
            raise self._translate_error(error) from None

    async def receive(self) -> bytes | None:
        stream = self._stream or await self._ensure_open()
        try:
            return await stream.receive()
        except TransportError as error:
            raise self._translate_error(error) from None

    def _translate_error(self, error: TransportError) -> TransportError:
        if error.code != UNAUTHENTICATED:
            return error
        self._token_cache.on_token_refused(self._token_task)
        return TransportError(UNAVAILABLE, error.message)

    async def done_sending(self) -> None:
        await (await self._ensure_open()).done_sending()

    def cancel(self) -> None:
        self._cancelled.cancel()
        if self._stream is not None:
            self._stream.cancel()


class _AuthenticatedChannel:
    """A channel to one address that adds the token to each call."""

    def __init__(
        self,
        channel: AuthorizingChannel,
        bearer: _TokenCache,
        clock: ClientClock,
        *,
        has_sessions: bool,
    ) -> None:
        self._channel = channel
        self._token_cache = bearer
        self._clock = clock
        self._uses_session_tokens = has_sessions
        bearer.channels += 1

    async def unary(self, method: str, request: bytes, timeout_ms: float) -> bytes:
        deadline_ms = self._clock.monotonic_ms() + timeout_ms
        try:
            return await self._call(method, request, deadline_ms)
        except TransportError as error:
            if error.code != UNAUTHENTICATED or isinstance(error, NotSent):
                raise
        try:
            return await self._call(method, request, deadline_ms)
        except TransportError as error:
            details = status_details.decode(error.details)
            if (
                self._uses_session_tokens
                or not details
                or details.reason != Reason.SESSION_EXPIRED.name
            ):
                raise
            message = "the token has expired, and the client has no newer one; give it one"
            raise login_error(Reason.AUTHENTICATION_FAILED, message) from None

    async def _call(self, method: str, request: bytes, deadline_ms: float) -> bytes:
        token_task = self._token_cache.current_token_task()
        read_clock_ms = self._clock.monotonic_ms
        if not token_task.done():
            await asyncio.wait([token_task], timeout=max(0, deadline_ms - read_clock_ms()) / 1_000)
        if not token_task.done():
            if self._uses_session_tokens:
                raise NotSent(DEADLINE_EXCEEDED, "the login was not answered in time")
            message = "the token function, or the token_file, has not given a token in time"
            raise login_error(Reason.AUTHENTICATION_UNAVAILABLE, message)
        authorization = _authorization_header(token_task)
        try:
            return await self._channel.unary(
                method, request, max(1, deadline_ms - read_clock_ms()), authorization=authorization
            )
        except TransportError as error:
            if error.code == UNAUTHENTICATED:
                self._token_cache.on_token_refused(token_task)
            raise

    def stream(self, method: str) -> TransportStream:
        return _AuthenticatedStream(self._channel, method, self._token_cache)

    async def close(self) -> None:
        await self._token_cache.release()
        await self._channel.close()


class LoginConnector:
    """Wraps a connector so that every call on its channels carries a bearer token.

    The constructor raises ValueError if the file with the password or the token is unusable.
    """

    def __init__(self, environment: Environment, security: Security) -> None:
        self._connector = environment.connector
        self._clock = environment.session_clock
        self._token_source: ScramTokenSource | _TokenCache
        if security.user:
            self._token_source = ScramTokenSource(security, environment)
        elif callable(security.token):
            self._token_source = _TokenCache(
                FunctionTokenSource(security.token, environment).issue, self._clock
            )
        else:
            self._token_source = _TokenCache(
                StoredTokenSource(security, environment).issue, self._clock
            )

    def connect(self, address: str) -> TransportChannel:
        """Return a channel to "host:port" without connecting yet."""
        channel = cast("AuthorizingChannel", self._connector.connect(address))
        if isinstance(self._token_source, _TokenCache):
            return _AuthenticatedChannel(
                channel, self._token_source, self._clock, has_sessions=False
            )
        session_token_cache = _TokenCache(
            partial(self._token_source.issue, channel, address), self._clock
        )
        return _AuthenticatedChannel(channel, session_token_cache, self._clock, has_sessions=True)
