"""Runs the connection of a Redis client, and provides the service of the Redis listeners.

Commands begin in order. The replies to consecutive writes of one kind are gathered until the input
runs out, so that writes which arrive together share their commits.

Invariant: replies are sent in order, and any other command begins only after those writes are done.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Final, cast

from replication.ports import ByteStream, Service
from streamlog.messaging.session import STOPPING, Bundle, Session
from streamlog.model.cluster_version import STREAMS
from streamlog.model.errors import UNAUTHENTICATED, Reason, StreamlogError
from streamlog.protocols.connections import Connections
from streamlog.protocols.messaging.connection import HOLD_STEP_BYTES, Connection
from streamlog.protocols.messaging.errors import HangUp, TooManyConnections
from streamlog.protocols.messaging.output import Output
from streamlog.protocols.messaging.resources import Holding, Resources
from streamlog.protocols.messaging.service import service_of
from streamlog.protocols.redis import resp, table
from streamlog.protocols.redis.batches import NOT_QUEUED, PUBLISH, Batch, Queued, steps_of
from streamlog.protocols.redis.commands import Client, Command, Later, StateT
from streamlog.protocols.redis.resp import RedisError, Reply

SERVICE: Final = "Redis"
OWED_MAX: Final = 1_000
OWED_BYTES_MAX: Final = 1 << 20
"""A pipeline waits for its pending replies after this many bytes of arguments, or OWED_MAX commands."""
BLOCKED_INPUT_BYTES: Final = 1 << 20
"""How far to read beyond a blocking command, in order to see the end of the connection."""
WORK_PER_TURN: Final = 64 << 10
"""A connection yields after this many bytes, and each command counts as COMMAND_WORK more."""
COMMAND_WORK: Final = 256

_WRONG_PASSWORD: Final = "WRONGPASS invalid username-password pair or user is disabled."  # noqa: S105
_LOG = logging.getLogger(__name__)


def service(resources: Resources, connections: Connections) -> Service:
    """Return the service for a node's Redis listeners."""
    return service_of(SERVICE, partial(RedisConnection, resources), resources, connections)


class RedisConnection(Connection[RedisError]):
    """One Redis connection. It implements `Client`, which documents its public methods."""

    def __init__(self, resources: Resources, stream: ByteStream) -> None:
        super().__init__(SERVICE, stream, resources)
        self.must_log_in, self._user = self._login.session.must_log_in, ""
        self.commands: Mapping[str, Command] = table.COMMANDS
        self.holding, self._decoder = Holding(resources.held, ""), resp.Decoder()
        self._states: dict[object, object] = {}
        self._owed: list[Reply | Later] = []
        self._pipeline, self._owed_bytes, self._work = "", 0, 0
        self._source: Callable[[], None] | None = None
        self.is_in_batch = self._has_used_secret = False
        self.bundle: Bundle | None = None
        self.version, self.subscriptions = 2, 0
        self.details = {"protocol": "Redis RESP2", "name": "", "client": ""}

    async def _serve(self) -> None:
        while self._end is None:
            try:
                words = await self._read()
            except (RedisError, StreamlogError):
                await self._send_owed()
                raise
            if words:
                await self._handle(words)
            if self._session is None and self._output.is_full:
                raise HangUp("the client has neither logged in nor read its replies")

    async def _read(self) -> list[bytes]:
        buffer = self._stream.buffer
        limits = resp.BEFORE_LOGIN if self.must_log_in else resp.AFTER_LOGIN
        await self._take_turns()
        while True:
            before, words = len(buffer), self._decoder.take(buffer, limits)
            self._work += before - (size := len(buffer))
            if words is not None:
                return words
            # Small commands are never refused for memory.
            if held := (size + self._decoder.held_bytes) // HOLD_STEP_BYTES * HOLD_STEP_BYTES:
                self.holding.take(held)
            try:
                await self._send_owed()
                if not await self._fill(size + 1):
                    raise HangUp
            finally:
                self.holding.give(held)

    async def _take_turns(self) -> None:
        self._work += COMMAND_WORK
        if self._work >= WORK_PER_TURN:
            self._work = 0
            await asyncio.sleep(0)

    async def _handle(self, words: list[bytes]) -> None:
        if words[0][:6].lower() in (b"post", b"host:"):  # A web page could put commands in a body.
            raise HangUp("the client sent an HTTP request to a Redis listener")
        try:
            name, arguments = table.find(words)
            if self._session is None and "no_auth" not in self.commands[name].flags:
                await self.log_in()
            if self.subscriptions and self.version == 2:
                table.check_for_subscriber(name)
            if (batch := self.state(Batch)).is_open and name not in NOT_QUEUED:
                self._send(batch.add(name, arguments))
                return
        except (RedisError, StreamlogError) as error:
            self.state(Batch).has_failed = True
            await self._send_owed()
            self._send(RedisError.of(error))
        else:
            await self._begin(self.commands[name], arguments)

    async def _begin(self, command: Command, arguments: list[bytes]) -> None:
        if command.pipeline != self._pipeline:
            await self._send_owed()
            self._pipeline = command.pipeline
        if command.pipeline and not self.session.flow.may_publish:
            await self._send_owed()
            await self.session.flow.until_may_publish()
        reply = await self._reply_to(command, arguments)
        self._owed.append(reply)
        self._owed_bytes += sum(map(len, arguments)) + resp.ARGUMENT_BYTES * len(arguments)
        if not command.pipeline or len(self._owed) >= OWED_MAX or self._owed_bytes > OWED_BYTES_MAX:
            await self._send_owed()

    async def _reply_to(self, command: Command, arguments: list[bytes]) -> Reply | Later:
        if self._end is not None:
            raise HangUp
        try:
            return await command.run(self, arguments)
        except (RedisError, StreamlogError) as error:
            return RedisError.of(error)

    async def _send_owed(self) -> None:
        """Wait for the pending replies, and send them in order."""
        owed, self._owed, self._owed_bytes = self._owed, [], 0
        for each in owed:
            try:
                reply = await each.result() if isinstance(each, Later) else each
            except (RedisError, StreamlogError) as error:
                reply = RedisError.of(error)
            if self._end is not None:  # A closed channel does not report refusals.
                raise HangUp
            self._send(reply)

    def _send(self, reply: Reply) -> None:
        if isinstance(reply, RedisError):
            self._resources.refused(self.method, reply.code.name)
        self._output.add(data := resp.encode(reply, self.version))
        self._work += len(data)

    # Commands use these methods.

    @property
    def session(self) -> Session:
        assert self._session is not None
        return self._session

    @property
    def output(self) -> Output:
        return self._output

    @property
    def has_left(self) -> bool:
        return self._stream.is_closed or self._end is not None

    def state(self, create: Callable[[Client], StateT]) -> StateT:
        if create not in self._states:
            self._states[create] = create(self)
        return cast(StateT, self._states[create])

    @asynccontextmanager
    async def blocking(self, timeout_s: float) -> AsyncIterator[None]:
        watching = self.session.core.tasks.start(self._watch(), "watch a blocked Redis client")
        timeout = asyncio.timeout(0 if self.is_in_batch else timeout_s or None)
        try:
            async with timeout:
                yield
        except TimeoutError:
            if not timeout.expired():
                raise
        finally:
            if watching is not None:
                watching.cancel()

    async def _watch(self) -> None:
        """End the connection if the client disconnects while a command is blocked."""
        if not await self._stream.fill(BLOCKED_INPUT_BYTES):
            self.end(HangUp())

    async def run_batch(self, commands: list[Queued]) -> None:
        self._output.add(b"*%d\r\n" % len(commands))
        self.is_in_batch = True
        for step in steps_of(commands, self.commands):
            if len(step) > 1 and (bundle := Bundle(self.session)).is_atomic:
                await self._commit(bundle, step)
                continue
            for name, arguments in step:
                await self._begin(self.commands[name], arguments)
                await self._take_turns()
        await self._send_owed()
        self.is_in_batch = False
        self._output.pull(self._pull)

    async def _commit(self, bundle: Bundle, step: list[Queued]) -> None:
        """Run commands as one transaction. As in Redis, a malformed one does not stop the others."""
        await self._send_owed()
        await self.session.flow.until_may_publish()
        self.bundle = bundle
        replies: list[Reply | Later] = []
        for name, arguments in step:
            replies.append(
                None if name == PUBLISH else await self._reply_to(self.commands[name], arguments)
            )
            await self._take_turns()
        self.bundle = None
        errors = (each for each in replies if isinstance(each, RedisError))
        failure = next((each for each in errors if each.code is not Reason.INVALID_REQUEST), None)
        try:
            if failure is None:
                await bundle.store()
        except StreamlogError as error:
            failure = RedisError.of(error)
        for (name, arguments), reply in zip(step, replies, strict=True):
            if failure and (name == PUBLISH or isinstance(reply, Later)):
                self._owed.append(failure)
            elif name == PUBLISH:
                await self._begin(self.commands[name], arguments)
            else:
                self._owed.append(reply)
        await self._send_owed()

    def pull(self, source: Callable[[], None]) -> None:
        self._source = source
        self._output.pull(self._pull)

    def _pull(self) -> None:
        if self._source is not None and not self.is_in_batch:
            self._source()

    async def log_in(self, user: str = "", secret: str | None = None) -> None:
        if secret is None and self.must_log_in:
            raise RedisError("NOAUTH Authentication required.", Reason.AUTHENTICATION_REQUIRED)
        if secret is None and self._session is not None:
            return
        try:
            vhost = await self._log_in_as(user, secret, self.details["name"])
        except StreamlogError as error:
            if error.reason.info.code != UNAUTHENTICATED:
                raise
            raise RedisError(f"{_WRONG_PASSWORD} ({error.message})", error.reason) from None
        await self._enter(vhost, self._login.session.user, is_implicit=secret is None)
        self._has_used_secret = bool(secret and self._user)

    async def _enter(self, vhost: str, user: str, *, is_implicit: bool) -> None:
        """Open a session, unless the login has only renewed the credentials of the present one."""
        if self._session is not None and (vhost, user) == (self._session.vhost, self._user):
            return
        if self.subscriptions:
            self.end(RedisError("ERR a subscriber cannot change its user or virtual host"))
            raise HangUp
        self._close_session()
        try:
            if user != self._user and not self._stream.claim(user):
                raise TooManyConnections(user)
            self._user, self.holding = user, Holding(self._resources.held, user)
            self.must_log_in = False
            session = await self._open_session(vhost, self.details)
            session.core.require_version("Redis clients", STREAMS)
        except StreamlogError as error:
            if is_implicit and error.reason is Reason.UNSUPPORTED_VERSION:
                # Clients ignore the errors of their first commands, so each command gets this one.
                self._close_session()
                raise
            self.close(error)  # Later commands must not run in another virtual host.
            raise HangUp from None

    def reset(self) -> None:
        self._close_session()
        self.version, self.must_log_in = 2, self.must_log_in or self._has_used_secret
        self.details |= {"protocol": "Redis RESP2", "name": ""}

    def _close_session(self) -> None:
        self._release()
        session, self._session = self._session, None
        if session is not None:
            session.close()

    # The base class calls these methods.

    def _release(self) -> None:
        self._owed, self._source, self.bundle, self.subscriptions = [], None, None, 0
        while self._states:
            if close := getattr(self._states.popitem()[1], "close", None):
                close()

    def _refusal_of(self, error: StreamlogError) -> RedisError:
        return RedisError.of(error)

    def _send_refusal(self, refusal: RedisError) -> None:
        # Clients reconnect after a lost connection, but pass an error reply to the application.
        if not str(refusal).startswith(f"ERR {STOPPING}"):
            self._output.add(resp.encode(refusal, self.version))

    def _check_silence(self, client_ms: float, node_ms: float) -> None:
        """Do nothing, because the protocol has no heartbeats."""

    def log_closed(self, reason: str) -> None:
        _LOG.warning(
            "redis_connection_closed",
            extra={"listener": self.call.listener, "peer": self.call.peer, "reason": reason},
        )
