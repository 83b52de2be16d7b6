"""Defines what a command is, and what it may ask of its connection.

A family of commands is a module with a table `COMMANDS`, which `table` lists. A handler gets the
client and the arguments after the command's name. It returns a reply, or raises RedisError or
StreamlogError, which become error replies. It is cancelled if the connection ends.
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

StateT = TypeVar("StateT")


@dataclass(frozen=True, slots=True)
class DeferredReply:
    """The deferred reply to a write that has begun.

    `result` is called once, unless the connection ends.
    """

    result: Callable[[], Awaitable[Reply]]

    @classmethod
    def from_count(cls, count: Callable[[], int]) -> DeferredReply:
        """Return a deferred integer reply. `count` is called, without waiting, when the reply is due."""

        async def result() -> Reply:
            return count()

        return cls(result)


@dataclass(frozen=True, slots=True)
class RedisCommand:
    """The handler and properties of one Redis command.

    Tables list it under a lower-case name such as "xadd" or "xgroup|create".
    """

    run: Callable[[RedisCommandContext, list[bytes]], Awaitable[Reply | DeferredReply]]
    arity: int
    """The number of words, including the name and any subcommand. As in Redis, -N means at least N."""
    pipeline_group: str = ""
    """The command's pipeline group. Consecutive commands of one group do not wait for each other.

    They begin only when `flow.may_publish` is true. Other commands wait for all earlier replies.
    """
    is_transactional: bool = False
    """Whether the command adds its write to `RedisCommandContext.bundle`, if there is one."""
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
        """The messaging session, which exists for every command without the flag `no_auth`."""

    @property
    def output(self) -> ConnectionOutput:
        """The connection's output, for messages that are not replies."""

    @property
    def has_disconnected(self) -> bool:
        """Whether the client is gone, so that nothing should be taken from a queue for it."""

    def get_or_create_state(self, create: Callable[[RedisCommandContext], StateT]) -> StateT:
        """Return the session's state object that `create` makes, creating it on first use.

        Its `close` method, if it has one, is called when the session ends.
        """

    def blocking(self, timeout_s: float) -> AbstractAsyncContextManager[None]:
        """Return a context for a blocking wait, which ends silently after the timeout (0 means never).

        The command is cancelled if the client leaves. During EXEC, the context ends at its first wait.
        """

    async def run_queued_commands(self, commands: list[tuple[str, list[bytes]]]) -> None:
        """Run commands, given by name and arguments, and send their replies as one array."""

    def call_when_writable(self, source: Callable[[], None]) -> None:
        """Call `source` once the client has room, but never in the middle of the reply to EXEC."""

    async def log_in(self, user: str = "", secret: str | None = None) -> None:
        """Check the secret, or check that no secret is needed, and open the session."""

    def reset(self) -> None:
        """Return the connection to the state in which it began."""


def parse_integer(word: bytes, error: str = NOT_INTEGER_ERROR) -> int:
    """Parse a signed 64-bit integer in Redis's strict notation. Raises RedisError."""
    if re.fullmatch(rb"0|-?[1-9]\d{0,18}", word) and -(1 << 63) <= int(word) < 1 << 63:
        return int(word)
    raise RedisError(error)


def display_text(word: bytes) -> str:
    """Return the start of an argument as text, for an error message."""
    return word[:128].decode(errors="backslashreplace")


def decode_utf8(word: bytes, what: str) -> str:
    """Decode an argument as UTF-8. Raises RedisError, in which `what` names the argument."""
    try:
        return word.decode()
    except UnicodeDecodeError:
        raise RedisError(f"ERR the {what} '{display_text(word)}' must be valid UTF-8") from None


def wrong_arity_error(name: str) -> RedisError:
    """Return the error for a command with too few or too many arguments."""
    return RedisError(f"ERR wrong number of arguments for '{name}' command")
