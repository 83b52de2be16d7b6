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

from replication.ports import Call
from streamlog.messaging.session import Bundle, Session
from streamlog.protocols.messaging.output import Output
from streamlog.protocols.messaging.resources import Holding
from streamlog.protocols.redis.resp import RedisError, Reply

SYNTAX: Final = "ERR syntax error"
WRONG_TYPE: Final = "WRONGTYPE Operation against a key holding the wrong kind of value"
NOT_INTEGER: Final = "ERR value is not an integer or out of range"

StateT = TypeVar("StateT")


@dataclass(frozen=True, slots=True)
class Later:
    """The deferred reply to a write that has begun.

    `result` is called once, unless the connection ends.
    """

    result: Callable[[], Awaitable[Reply]]

    @classmethod
    def of(cls, count: Callable[[], int]) -> Later:
        """Return a deferred integer reply. `count` is called, without waiting, when the reply is due."""

        async def result() -> Reply:
            return count()

        return cls(result)


@dataclass(frozen=True, slots=True)
class Command:
    """The handler and properties of one Redis command.

    Tables list it under a lower-case name such as "xadd" or "xgroup|create".
    """

    run: Callable[[Client, list[bytes]], Awaitable[Reply | Later]]
    arity: int
    """The number of words, including the name and any subcommand. As in Redis, -N means at least N."""
    pipeline: str = ""
    """The command's pipeline group. Consecutive commands of one group do not wait for each other.

    They begin only when `flow.may_publish` is true. Other commands wait for all earlier replies.
    """
    is_transactional: bool = False
    """Whether the command adds its write to `Client.bundle`, if there is one."""
    flags: str = ""
    """Redis's flags for COMMAND, with spaces between them. `no_auth` and `no_multi` take effect."""
    keys: tuple[int, int, int] = (0, 0, 0)
    """The positions of the first and the last key, and the step between keys, for COMMAND."""


class Client(Protocol):
    """The interface of a Redis connection that command handlers use."""

    call: Call
    version: int
    """The version of RESP, which is 2 or 3."""
    details: dict[str, str]
    """The description of the connection that operators see."""
    commands: Mapping[str, Command]
    holding: Holding
    subscriptions: int
    is_in_batch: bool
    """Whether the current command runs inside EXEC, where it must not wait for messages."""
    bundle: Bundle | None
    """The transaction that EXEC is preparing, if any.

    A `Later` that depends on it is resolved only if its commit succeeds.
    """

    @property
    def session(self) -> Session:
        """The messaging session, which exists for every command without the flag `no_auth`."""

    @property
    def output(self) -> Output:
        """The connection's output, for messages that are not replies."""

    @property
    def has_left(self) -> bool:
        """Whether the client is gone, so that nothing should be taken from a queue for it."""

    def state(self, create: Callable[[Client], StateT]) -> StateT:
        """Return the session's state object that `create` makes, creating it on first use.

        Its `close` method, if it has one, is called when the session ends.
        """

    def blocking(self, timeout_s: float) -> AbstractAsyncContextManager[None]:
        """Return a context for a blocking wait, which ends silently after the timeout (0 means never).

        The command is cancelled if the client leaves. During EXEC, the context ends at its first wait.
        """

    async def run_batch(self, commands: list[tuple[str, list[bytes]]]) -> None:
        """Run commands, given by name and arguments, and send their replies as one array."""

    def pull(self, source: Callable[[], None]) -> None:
        """Call `source` once the client has room, but never in the middle of the reply to EXEC."""

    async def log_in(self, user: str = "", secret: str | None = None) -> None:
        """Check the secret, or check that no secret is needed, and open the session."""

    def reset(self) -> None:
        """Return the connection to the state in which it began."""


def integer(word: bytes, error: str = NOT_INTEGER) -> int:
    """Parse a signed 64-bit integer in Redis's strict notation. Raises RedisError."""
    if re.fullmatch(rb"0|-?[1-9]\d{0,18}", word) and -(1 << 63) <= int(word) < 1 << 63:
        return int(word)
    raise RedisError(error)


def shown(word: bytes) -> str:
    """Return the start of an argument as text, for an error message."""
    return word[:128].decode(errors="backslashreplace")


def text(word: bytes, what: str) -> str:
    """Decode an argument as UTF-8. Raises RedisError, in which `what` names the argument."""
    try:
        return word.decode()
    except UnicodeDecodeError:
        raise RedisError(f"ERR the {what} '{shown(word)}' must be valid UTF-8") from None


def wrong_arity(name: str) -> RedisError:
    """Return the error for a command with too few or too many arguments."""
    return RedisError(f"ERR wrong number of arguments for '{name}' command")
