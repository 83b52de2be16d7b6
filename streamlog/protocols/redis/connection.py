"""Runs the connection of a Redis client, and provides the service of the Redis listeners.

Commands start in order. Consecutive writes of one kind, such as XADDs, are pipelined: their replies
are awaited only when no more input is buffered, so writes that arrive together share commits.
An XADD that need not wait bypasses the connection's task (see `fast_xadd`).

Invariant: replies are sent in order, and any other command starts only after those writes are done.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Final, cast

from replication.ports import ByteStream, Service
from streamlog.messaging.session import STOPPING_MESSAGE, CommitBundle, MessagingSession
from streamlog.model.cluster_version import VERSION_WITH_STREAMS
from streamlog.model.errors import UNAUTHENTICATED, Reason, StreamlogError
from streamlog.protocols.connections import ConnectionTracker
from streamlog.protocols.messaging.connection import (
    MEMORY_RESERVATION_STEP_BYTES,
    BaseMessagingConnection,
)
from streamlog.protocols.messaging.errors import HangUp, TooManyConnections
from streamlog.protocols.messaging.output import ConnectionOutput
from streamlog.protocols.messaging.resources import ConnectionMemory, MessagingResources
from streamlog.protocols.messaging.service import create_connection_service
from streamlog.protocols.redis import resp, table
from streamlog.protocols.redis.batches import (
    NEVER_QUEUED_COMMANDS,
    PUBLISH,
    MultiCommandQueue,
    QueuedCommand,
    group_into_atomic_steps,
)
from streamlog.protocols.redis.commands import (
    COMMAND_COST_BYTES,
    WORK_PER_TURN,
    DeferredReply,
    RedisCommand,
    RedisCommandContext,
    StateT,
)
from streamlog.protocols.redis.fast_xadd import FastXadd
from streamlog.protocols.redis.resp import RedisError, Reply

SERVICE: Final = "Redis"
PENDING_REPLIES_MAX: Final = 1_000
PENDING_BYTES_MAX: Final = 1 << 20
"""A pipeline waits for its replies after this many argument bytes, or PENDING_REPLIES_MAX commands."""
BLOCKED_INPUT_BYTES: Final = 1 << 20
"""How much input is buffered while a command such as BLPOP blocks, in order to notice a disconnect."""

_WRONG_PASSWORD: Final = "WRONGPASS invalid username-password pair or user is disabled."  # noqa: S105
_LOG = logging.getLogger(__name__)


def create_service(resources: MessagingResources, connections: ConnectionTracker) -> Service:
    """Return the service that handles each connection to a node's Redis listeners."""
    return create_connection_service(
        SERVICE, partial(RedisConnection, resources), resources, connections
    )


class RedisConnection(BaseMessagingConnection[RedisError]):
    """One Redis connection. It implements `RedisCommandContext`, which documents its public methods."""

    def __init__(self, resources: MessagingResources, stream: ByteStream) -> None:
        super().__init__(SERVICE, stream, resources)
        self.must_log_in = self._login.session.must_log_in
        self._user = ""
        self.commands: Mapping[str, RedisCommand] = table.COMMANDS
        self.held_memory = ConnectionMemory(resources.held_bytes_by_user, "")
        self._decoder = resp.RespDecoder()
        self._states: dict[object, object] = {}
        self._pending_replies: list[Reply | DeferredReply] = []
        self._fast_xadd = FastXadd(self._output, self._send_reply)
        """The XADDs that have started without the task. Their replies precede `_pending_replies`."""
        self._current_pipeline_group = ""
        self._pipelined_argument_bytes = 0
        self._work_since_yield = 0
        self._send_pubsub_messages: Callable[[], None] | None = None
        self.is_in_exec = self._has_logged_in_with_secret = False
        self.bundle: CommitBundle | None = None
        self.resp_version = 2
        self.subscription_count = 0
        self.details = {"protocol": "Redis RESP2", "name": "", "client": ""}

    async def _serve(self) -> None:
        while self._close_reason is None:
            try:
                words = await self._read_command()
            except (RedisError, StreamlogError):
                await self._send_pending_replies()
                raise
            if words:
                await self._handle_command(words)
            if self._session is None and self._output.is_full:
                raise HangUp("the client has neither logged in nor read its replies")

    async def _read_command(self) -> list[bytes]:
        buffer = self._stream.buffer
        limits = resp.LIMITS_BEFORE_LOGIN if self.must_log_in else resp.LIMITS_AFTER_LOGIN
        await self._yield_to_event_loop_if_due()
        while True:
            while buffer and (start_commands := self._fast_path()) and start_commands():
                await asyncio.sleep(0)
            previous_size_bytes = len(buffer)
            words = self._decoder.take_command(buffer, limits)
            self._work_since_yield += previous_size_bytes - (size_bytes := len(buffer))
            if words is not None:
                return words
            # Small commands are never refused for memory.
            if (
                held_bytes := (size_bytes + self._decoder.held_bytes)
                // MEMORY_RESERVATION_STEP_BYTES
                * MEMORY_RESERVATION_STEP_BYTES
            ):
                self.held_memory.reserve(held_bytes)
            try:
                if self._pending_replies:
                    await self._send_pending_replies()
                if not await (
                    self._handle_input_until_stuck(start_commands)
                    if not size_bytes and (start_commands := self._fast_path())
                    else self._wait_for_bytes(size_bytes + 1)
                ):
                    raise HangUp
            finally:
                self.held_memory.release(held_bytes)

    def _fast_path(self) -> Callable[[], bool] | None:
        """Return the function that starts buffered XADDs, or None if the connection's state forbids that.

        Only the connection's task changes that state, so the result holds while the task waits for input.
        """
        if (
            self._session is None
            or self._pending_replies
            or self.subscription_count
            or self._close_reason is not None
            or not self._decoder.is_between_commands
            or self.get_or_create_state(MultiCommandQueue).is_open
        ):
            return None
        self._current_pipeline_group = table.COMMANDS["xadd"].pipeline_group
        return partial(self._fast_xadd.start_commands, self._session, self._stream.buffer)

    async def _yield_to_event_loop_if_due(self) -> None:
        self._work_since_yield += COMMAND_COST_BYTES
        if self._work_since_yield >= WORK_PER_TURN:
            self._work_since_yield = 0
            await asyncio.sleep(0)

    async def _handle_command(self, words: list[bytes]) -> None:
        if words[0][:6].lower() in (b"post", b"host:"):  # A web page could put commands in a body.
            raise HangUp("the client sent an HTTP request to a Redis listener")
        try:
            name, arguments = table.find_command(words)
            if self._session is None and "no_auth" not in self.commands[name].flags:
                await self.log_in()
            if self.subscription_count and self.resp_version == 2:
                table.check_allowed_for_subscriber(name)
            multi_queue = self.get_or_create_state(MultiCommandQueue)
            if multi_queue.is_open and name not in NEVER_QUEUED_COMMANDS:
                self._send_reply(multi_queue.add(name, arguments))
                return
        except (RedisError, StreamlogError) as error:
            self.get_or_create_state(MultiCommandQueue).has_failed = True
            await self._send_pending_replies()
            self._send_reply(RedisError.from_error(error))
        else:
            await self._start_command(self.commands[name], arguments)

    async def _start_command(self, command: RedisCommand, arguments: list[bytes]) -> None:
        if command.pipeline_group != self._current_pipeline_group:
            await self._send_pending_replies()
            self._current_pipeline_group = command.pipeline_group
        if command.pipeline_group and not self.session.flow.may_publish:
            await self._send_pending_replies()
            await self.session.flow.wait_until_may_publish()
        reply = await self._run_handler(command, arguments)
        self._pending_replies.append(reply)
        self._pipelined_argument_bytes += sum(
            map(len, arguments)
        ) + resp.ARGUMENT_OVERHEAD_BYTES * len(arguments)
        if (
            not command.pipeline_group
            or len(self._pending_replies) >= PENDING_REPLIES_MAX
            or self._pipelined_argument_bytes > PENDING_BYTES_MAX
        ):
            await self._send_pending_replies()

    async def _run_handler(
        self, command: RedisCommand, arguments: list[bytes]
    ) -> Reply | DeferredReply:
        if self._close_reason is not None:
            raise HangUp
        try:
            return await command.run(self, arguments)
        except (RedisError, StreamlogError) as error:
            return RedisError.from_error(error)

    async def _send_pending_replies(self) -> None:
        """Wait for the pipelined commands to finish, and send their replies in order."""
        if self._fast_xadd.unanswered:
            await self._fast_xadd.wait_until_answered()
        pending_replies = self._pending_replies
        self._pending_replies = []
        self._pipelined_argument_bytes = 0
        for pending_reply in pending_replies:
            try:
                reply = (
                    await pending_reply.result()
                    if isinstance(pending_reply, DeferredReply)
                    else pending_reply
                )
            except (RedisError, StreamlogError) as error:
                reply = RedisError.from_error(error)
            if self._close_reason is not None:  # A closed channel does not report refusals.
                raise HangUp
            self._send_reply(reply)

    def _send_reply(self, reply: Reply) -> None:
        if isinstance(reply, RedisError):
            self._resources.count_refusal(self.metrics_method_label, reply.code.name)
        self._output.add(data := resp.encode(reply, self.resp_version))
        self._work_since_yield += len(data)

    # Commands use these methods.

    @property
    def session(self) -> MessagingSession:
        assert self._session is not None
        return self._session

    @property
    def output(self) -> ConnectionOutput:
        return self._output

    @property
    def has_disconnected(self) -> bool:
        return self._stream.is_closed or self._close_reason is not None

    def get_or_create_state(self, create: Callable[[RedisCommandContext], StateT]) -> StateT:
        if create not in self._states:
            self._states[create] = create(self)
        return cast(StateT, self._states[create])

    @asynccontextmanager
    async def blocking(self, timeout_s: float) -> AsyncIterator[None]:
        watch_task = self.session.core.tasks.start(
            self._watch_for_disconnect(), "watch a blocked Redis client"
        )
        timeout = asyncio.timeout(0 if self.is_in_exec else timeout_s or None)
        try:
            async with timeout:
                yield
        except TimeoutError:
            if not timeout.expired():
                raise
        finally:
            if watch_task is not None:
                watch_task.cancel()

    async def _watch_for_disconnect(self) -> None:
        """End the connection if the client disconnects while a command is blocked."""
        if not await self._stream.fill(BLOCKED_INPUT_BYTES):
            self.end(HangUp())

    async def run_queued_commands(self, commands: list[QueuedCommand]) -> None:
        self._output.add(b"*%d\r\n" % len(commands))
        self.is_in_exec = True
        for step in group_into_atomic_steps(commands, self.commands):
            if len(step) > 1 and (bundle := CommitBundle(self.session)).supports_atomic_acks:
                await self._run_as_transaction(bundle, step)
                continue
            for name, arguments in step:
                await self._start_command(self.commands[name], arguments)
                await self._yield_to_event_loop_if_due()
        await self._send_pending_replies()
        self.is_in_exec = False
        self._output.call_when_writable(self._send_messages_unless_in_exec)

    async def _run_as_transaction(
        self, transaction: CommitBundle, write_commands: list[QueuedCommand]
    ) -> None:
        """Run several write commands of a MULTI, and commit them atomically.

        As in Redis, a command with invalid arguments fails alone. Any other error fails them all.
        """
        await self._send_pending_replies()
        await self.session.flow.wait_until_may_publish()
        self.bundle = transaction
        replies: list[Reply | DeferredReply] = []
        for name, arguments in write_commands:
            replies.append(
                None if name == PUBLISH else await self._run_handler(self.commands[name], arguments)
            )
            await self._yield_to_event_loop_if_due()
        self.bundle = None
        errors = (reply for reply in replies if isinstance(reply, RedisError))
        failure = next(
            (error for error in errors if error.code is not Reason.INVALID_REQUEST), None
        )
        try:
            if failure is None:
                await transaction.commit()
        except StreamlogError as error:
            failure = RedisError.from_error(error)
        for (name, arguments), reply in zip(write_commands, replies, strict=True):
            if failure and (name == PUBLISH or isinstance(reply, DeferredReply)):
                self._pending_replies.append(failure)
            elif name == PUBLISH:
                await self._start_command(self.commands[name], arguments)
            else:
                self._pending_replies.append(reply)
        await self._send_pending_replies()

    def call_when_writable(self, send_messages: Callable[[], None]) -> None:
        self._send_pubsub_messages = send_messages
        self._output.call_when_writable(self._send_messages_unless_in_exec)

    def _send_messages_unless_in_exec(self) -> None:
        if self._send_pubsub_messages is not None and not self.is_in_exec:
            self._send_pubsub_messages()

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
        await self._switch_session(vhost, self._login.session.user, is_implicit=secret is None)
        self._has_logged_in_with_secret = bool(secret and self._user)

    async def _switch_session(self, vhost: str, user: str, *, is_implicit: bool) -> None:
        """After a login, replace the messaging session with one for this user and virtual host.

        The current session is kept if it already has the same user and virtual host.
        """
        if self._session is not None and (vhost, user) == (self._session.vhost, self._user):
            return
        if self.subscription_count:
            self.end(RedisError("ERR a subscriber cannot change its user or virtual host"))
            raise HangUp
        self._close_session()
        try:
            if user != self._user and not self._stream.claim(user):
                raise TooManyConnections(user)
            self._user, self.held_memory = (
                user,
                ConnectionMemory(self._resources.held_bytes_by_user, user),
            )
            self.must_log_in = False
            session = await self._open_session(vhost, self.details)
            session.core.require_version("Redis clients", VERSION_WITH_STREAMS)
        except StreamlogError as error:
            if is_implicit and error.reason is Reason.UNSUPPORTED_VERSION:
                # Clients ignore the errors of their first commands, so each command gets this one.
                self._close_session()
                raise
            self.close(error)  # Later commands must not run in another virtual host.
            raise HangUp from None

    def reset(self) -> None:
        self._close_session()
        self.resp_version, self.must_log_in = 2, self.must_log_in or self._has_logged_in_with_secret
        self.details |= {"protocol": "Redis RESP2", "name": ""}

    def _close_session(self) -> None:
        self._release_session_state()
        session = self._session
        self._session = None
        if session is not None:
            session.close()

    def _release_session_state(self) -> None:
        self._pending_replies = []
        self._send_pubsub_messages = None
        self.bundle = None
        self.subscription_count = 0
        while self._states:
            if close := getattr(self._states.popitem()[1], "close", None):
                close()

    # The base class calls these methods.

    def _release_protocol_state(self) -> None:
        self._fast_xadd.close()
        self._release_session_state()

    def _to_protocol_error(self, error: StreamlogError) -> RedisError:
        return RedisError.from_error(error)

    def _send_close_error(self, refusal: RedisError) -> None:
        # Clients reconnect after a lost connection, but pass an error reply to the application.
        if not str(refusal).startswith(f"ERR {STOPPING_MESSAGE}"):
            self._output.add(resp.encode(refusal, self.resp_version))

    def _check_heartbeats(self, client_ms: float, node_ms: float) -> None:
        """Do nothing, because the protocol has no heartbeats."""

    def log_closed(self, reason: str) -> None:
        _LOG.warning(
            "redis_connection_closed",
            extra={"listener": self.call.listener, "peer": self.call.peer, "reason": reason},
        )
