"""Defines a Redis command, and the interface of the connection that its handler uses.

Each family of commands is a module with a dict `COMMANDS`, and the module `table` merges them. A
handler gets the connection and the arguments after the command's name. It returns a reply, or
raises RedisError or StreamlogError, which become error replies. It is cancelled if the connection
ends.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Final, Protocol, TypeVar

from replication.ports import IncomingCall
from streamlog.messaging.session import CommitBundle, MessagingSession
from streamlog.protocols.messaging.output import ConnectionOutput
from streamlog.protocols.messaging.resources import ConnectionMemory
from streamlog.protocols.redis.resp import RedisError, Reply

SYNTAX_ERROR: Final = "ERR syntax error"
WRONG_TYPE_ERROR: Final = "WRONGTYPE Operation against a key holding the wrong kind of value"
NOT_INTEGER_ERROR: Final = "ERR value is not an integer or out of range"
WORK_PER_TURN: Final = 64 << 10
"""How many bytes a connection processes before it yields to the event loop.

Each command counts as COMMAND_COST_BYTES bytes, in addition to its size.
"""
COMMAND_COST_BYTES: Final = 256

StateT = TypeVar("StateT")


@dataclass(frozen=True, slots=True)
class DeferredReply:
    """The reply to a write command that has started but is not committed yet.

    The connection awaits `result` once to get the reply, unless the connection ends first.
    """

    result: Callable[[], Awaitable[Reply]]

    @classmethod
    def from_count(cls, count: Callable[[], int]) -> DeferredReply:
        """Return a deferred reply whose integer value is read from `count` when it is sent."""

        async def result() -> Reply:
            return count()

        return cls(result)


@dataclass(frozen=True, slots=True)
class RedisCommand:
    """The handler and properties of one Redis command.

    The `COMMANDS` tables list it under its lower-case name, such as "xadd" or "xgroup|create".
    """

    run: Callable[[RedisCommandContext, list[bytes]], Awaitable[Reply | DeferredReply]]
    arity: int
    """The number of words, including the name and any subcommand. As in Redis, -N means at least N."""
    pipeline_group: str = ""
    """The command's pipeline group. Consecutive commands of one group do not wait for each other.

    They begin only when `flow.may_publish` is true. Other commands wait for all earlier replies.
    """
    is_transactional: bool = False
    """Whether the command's write can be committed atomically with others between MULTI and EXEC.

    Such a command adds its write to the transaction in `RedisCommandContext.bundle`, if there is one.
    """
    flags: str = ""
    """Redis's flags for COMMAND, with spaces between them. `no_auth` and `no_multi` take effect."""
    key_positions: tuple[int, int, int] = (0, 0, 0)
    """The positions of the first and the last key, and the step between keys, for COMMAND."""


class RedisCommandContext(Protocol):
    """The interface of a Redis connection that command handlers use."""

    call: IncomingCall
    resp_version: int
    """The version of RESP, which is 2 or 3."""
    details: dict[str, str]
    """The description of the connection that operators see."""
    commands: Mapping[str, RedisCommand]
    held_memory: ConnectionMemory
    subscription_count: int
    is_in_exec: bool
    """Whether the current command runs inside EXEC, where it must not wait for messages."""
    bundle: CommitBundle | None
    """The transaction that EXEC is preparing, if any.

    A `DeferredReply` that depends on it is resolved only if its commit succeeds.
    """

    @property
    def session(self) -> MessagingSession:
        """The client's messaging session. It may be missing only in commands flagged `no_auth`."""

    @property
    def output(self) -> ConnectionOutput:
        """The connection's output buffer, for data that is not a handler's returned reply."""

    @property
    def has_disconnected(self) -> bool:
        """Whether the client has disconnected. Messages must then not be consumed on its behalf."""

    def get_or_create_state(self, create: Callable[[RedisCommandContext], StateT]) -> StateT:
        """Return this connection's instance of a state class, such as `MultiCommandQueue`.

        `create` is both the lookup key and the factory that is called on first use. If the object has a
        `close` method, that is called when the session ends.
        """

    def blocking(self, timeout_s: float) -> AbstractAsyncContextManager[None]:
        """Return a context manager for the wait of a blocking command, such as BLPOP.

        The block ends without an error after `timeout_s` (0 means never), or at its first wait if it runs
        inside EXEC. If the client disconnects, the command is cancelled.
        """

    async def run_queued_commands(self, commands: list[tuple[str, list[bytes]]]) -> None:
        """Run the commands that were queued since MULTI, and send their replies as one array."""

    def call_when_writable(self, source: Callable[[], None]) -> None:
        """Call `source` once the client can take more data, but never in the middle of EXEC's reply."""

    async def log_in(self, user: str = "", secret: str | None = None) -> None:
        """Authenticate the client, and open its messaging session.

        Without a `secret`, this succeeds only if the connection needs no password.
        """

    def reset(self) -> None:
        """Handle RESET: close the session with its subscriptions, and switch back to RESP2."""


def parse_integer(word: bytes, error_message: str = NOT_INTEGER_ERROR) -> int:
    """Parse a signed 64-bit integer in Redis's strict notation. Raises RedisError."""
    if re.fullmatch(rb"0|-?[1-9]\d{0,18}", word) and -(1 << 63) <= int(word) < 1 << 63:
        return int(word)
    raise RedisError(error_message)


def to_printable_text(word: bytes) -> str:
    """Decode the first 128 bytes of a command argument, for quoting in an error message."""
    return word[:128].decode(errors="backslashreplace")


def decode_utf8(word: bytes, argument_name: str) -> str:
    """Decode an argument as UTF-8. Raises RedisError, in which `argument_name` names the argument."""
    try:
        return word.decode()
    except UnicodeDecodeError:
        raise RedisError(
            f"ERR the {argument_name} '{to_printable_text(word)}' must be valid UTF-8"
        ) from None


def wrong_arity_error(name: str) -> RedisError:
    """Return the error for a command with too few or too many arguments."""
    return RedisError(f"ERR wrong number of arguments for '{name}' command")
