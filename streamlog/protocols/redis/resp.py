"""Decodes commands and encodes replies in RESP2 and RESP3, the wire formats of Redis.

A command is an array of strings that begin with their lengths, or else a line of words, which is
called an inline command. Decoding takes linear time, however the input is divided into pieces.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, TypeAlias

from streamlog.extensions import compiled_wire
from streamlog.model.errors import UNAUTHENTICATED, Reason, StreamlogError
from streamlog.model.messaging.envelope import BODY_BYTES_MAX
from streamlog.protocols.messaging.errors import MessagingProtocolError

ARGUMENTS_MAX: Final = 100_000
COMMAND_BYTES_MAX: Final = 32 << 20
INLINE_BYTES_MAX: Final = 16 << 10
ARGUMENT_OVERHEAD_BYTES: Final = 48
"""Each argument counts as this much memory, besides its content."""
SMALL_COMMAND_BYTES: Final = 4 << 10

_SMALL_ARRAY_HEADER_PATTERN: Final = re.compile(rb"\*([1-9]\d?)\r\n")
_get_length_line: Final = [b"$%d" % size for size in range(SMALL_COMMAND_BYTES)].__getitem__
_LENGTH_LINE_BYTES_MAX: Final = 24
_LENGTH_LINE: Final = re.compile(rb".(0|-?[1-9]\d{0,18})\r\n")
_INLINE_WORD: Final = re.compile(
    rb"""([^\s"']*+)(?:"((?>\\.|[^"\\])*+)"|'((?>\\'|[^'])*+)')?(?:\s++|\Z)"""
)
_ESCAPE: Final = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))")
_UNESCAPE_TABLE: Final = bytes.maketrans(b"nrtba", b"\n\r\t\b\a")


class RedisError(MessagingProtocolError):
    """An error reply. Its text begins with one of Redis's codes, such as ERR or WRONGTYPE."""

    def __init__(self, text: str, reason: Reason = Reason.INVALID_REQUEST) -> None:
        super().__init__(text)
        self.code = reason

    @classmethod
    def from_error(cls, error: StreamlogError | RedisError) -> RedisError:
        """Convert an error to a new RedisError, with the prefix ERR, NOPERM or NOAUTH."""
        if isinstance(error, RedisError):
            return cls(str(error), Reason[error.code.name])  # The copy has no traceback.
        code = "NOPERM" if error.reason is Reason.PERMISSION_DENIED else "ERR"
        code = "NOAUTH" if error.reason.info.code == UNAUTHENTICATED else code
        return cls(f"{code} {error.message}", error.reason)


@dataclass(frozen=True, slots=True)
class EncodedReply:
    """A reply as ready-made bytes in RESP2. `resp3` is set only if the RESP3 encoding differs."""

    resp2: bytes
    resp3: bytes = b""


Reply: TypeAlias = (
    "bytes | str | int | EncodedReply | RedisError | Sequence[Reply] | Mapping[Any, Reply] | None"
)
"""The type of any Redis reply.

Bytes and text are bulk strings. A mapping is a map in RESP3, and a flat array in RESP2.
"""


def status_reply(text: str) -> EncodedReply:
    """Return a reply of RESP's "simple string" type, such as +OK."""
    return EncodedReply(b"+%b\r\n" % text.encode())


def verbatim_reply(text: str) -> EncodedReply:
    """Return a verbatim string reply, which redis-cli prints without quotes."""
    data = text.encode()
    return EncodedReply(encode(data, 2), b"=%d\r\ntxt:%b\r\n" % (len(data) + 4, data))


OK: Final = status_reply("OK")
NULL_ARRAY: Final = EncodedReply(b"*-1\r\n", b"_\r\n")
NO_REPLY: Final = EncodedReply(b"")


def encode(reply: Reply, resp_version: int) -> bytes:
    """Encode a reply in RESP2 or RESP3, depending on `resp_version`."""
    if isinstance(reply, str):
        reply = reply.encode(errors="surrogateescape")
    if isinstance(reply, bytes):
        return b"$%d\r\n%b\r\n" % (len(reply), reply)
    if isinstance(reply, int):
        return b":%d\r\n" % reply
    if reply is None:
        reply = EncodedReply(b"$-1\r\n", b"_\r\n")
    if isinstance(reply, EncodedReply):
        return (resp_version == 3 and reply.resp3) or reply.resp2
    if isinstance(reply, RedisError):
        return b"-%b\r\n" % re.sub(rb"[\r\n]", b" ", str(reply).encode(errors="replace"))
    if isinstance(reply, Mapping):
        aggregate_header = (
            b"%%%d\r\n" % len(reply) if resp_version == 3 else b"*%d\r\n" % (2 * len(reply))
        )
        reply = [element for map_entry in reply.items() for element in map_entry]
    else:
        aggregate_header = b"*%d\r\n" % len(reply)
    return b"".join([aggregate_header, *[encode(element, resp_version) for element in reply]])


class RedisCommandLimits(NamedTuple):
    """The limits on a command's argument count and size, which are lower before the login.

    `error_adjective` begins Redis's error for an exceeded limit, as in "invalid bulk length".
    """

    arguments: int
    argument_bytes: int
    command_bytes: int
    error_adjective: str


LIMITS_BEFORE_LOGIN: Final = RedisCommandLimits(10, 16 << 10, 32 << 10, "unauthenticated")
LIMITS_AFTER_LOGIN: Final = RedisCommandLimits(
    ARGUMENTS_MAX, BODY_BYTES_MAX, COMMAND_BYTES_MAX, "invalid"
)


def peek_small_command(buffer: bytearray) -> tuple[list[bytes], int] | None:
    """Parse a small Redis command at the start of the buffer by a fast path, without removing it.

    Return its words (name and arguments) and its size in bytes, or None if the fast path does not
    apply. The command must be complete, have at most SMALL_COMMAND_BYTES and 99 words, and have no CRLF
    in a word. Such a command is within LIMITS_AFTER_LOGIN, and can be split without a Python loop.
    """
    if (codec := compiled_wire.codec) is not None and (command := codec.resp_command(buffer)):
        return command
    if (count_match := _SMALL_ARRAY_HEADER_PATTERN.match(buffer)) is None:
        return None
    line_count = 2 * int(count_match[1]) + 1
    data = bytes(buffer[:SMALL_COMMAND_BYTES])
    lines = data.split(b"\r\n", line_count)
    words = lines[2::2]
    if len(lines) <= line_count or lines[1:-1:2] != [*map(_get_length_line, map(len, words))]:
        return None
    return words, len(data) - len(lines[-1])


class RespDecoder:
    """Parses Redis commands from the start of a buffer. It cannot be used again after an error."""

    def __init__(self) -> None:
        self._words: list[bytes] = []
        self._expected_argument_count = self._searched_bytes = 0
        self.held_bytes = 0
        """The memory of the arguments that were parsed so far for an incomplete command."""

    @property
    def is_between_commands(self) -> bool:
        """Whether the decoder holds no partly parsed command, so other code may parse the buffer's next one."""
        return not (self._expected_argument_count or self._searched_bytes)

    def take_command(self, buffer: bytearray, limits: RedisCommandLimits) -> list[bytes] | None:
        """Remove the next command from the buffer, and return its name and arguments as a list.

        The list is empty for a blank command. Return None if the command has not arrived completely.
        Raises RedisError.
        """
        if not self._expected_argument_count:
            if not buffer.startswith(b"*"):
                return self._take_inline_command(buffer)
            if (length_match := _match_length_line(buffer, "multibulk")) is None:
                return None
            if (argument_count := int(length_match[1])) > limits.arguments:
                error_message = (
                    f"{argument_count:,} arguments exceed the limit of {limits.arguments:,}"
                )
                raise _protocol_error(f"{limits.error_adjective} multibulk length: {error_message}")
            self._expected_argument_count = max(0, argument_count)
            del buffer[: length_match.end()]
        words = self._words
        while len(words) < self._expected_argument_count:
            if buffer and not buffer.startswith(b"$"):
                raise _protocol_error(f"expected '$', got {chr(buffer[0])!a}")
            if (length_match := _match_length_line(buffer, "bulk")) is None:
                return None
            available_bytes = min(limits.argument_bytes, limits.command_bytes - self.held_bytes)
            if not 0 <= (size := int(length_match[1])) <= available_bytes:
                raise _protocol_error(
                    f"{limits.error_adjective} bulk length {size}: an argument may have"
                    f" {limits.argument_bytes:,} bytes, and a command {limits.command_bytes:,}"
                )
            if len(buffer) < (argument_end := length_match.end() + size) + 2:
                return None
            if not buffer.startswith(b"\r\n", argument_end):
                raise _protocol_error(
                    f"an argument does not end after its length of {size:,} bytes"
                )
            words.append(bytes(buffer[length_match.end() : argument_end]))
            self.held_bytes += ARGUMENT_OVERHEAD_BYTES + size
            del buffer[: argument_end + 2]
        self._words = []
        self._expected_argument_count = 0
        self.held_bytes = 0
        return words

    def _take_inline_command(self, buffer: bytearray) -> list[bytes] | None:
        if (line_end := buffer.find(b"\n", self._searched_bytes, INLINE_BYTES_MAX)) < 0:
            self._searched_bytes = len(buffer)
            if len(buffer) >= INLINE_BYTES_MAX:
                raise _protocol_error(
                    f"too big inline request: the limit is {INLINE_BYTES_MAX:,} bytes"
                )
            return None
        line = bytes(buffer[:line_end]).strip()
        words = []
        position = 0
        self._searched_bytes = 0
        del buffer[: line_end + 1]
        while position < len(line):
            if (word_match := _INLINE_WORD.match(line, position)) is None:
                raise _protocol_error("unbalanced quotes in request")
            (unquoted_text, double_quoted_text, single_quoted_text), position = (
                word_match.groups(b""),
                word_match.end(),
            )
            words.append(
                unquoted_text
                + _ESCAPE.sub(_unescape, double_quoted_text)
                + single_quoted_text.replace(b"\\'", b"'")
            )
        return words


def _match_length_line(buffer: bytearray, resp_type_name: str) -> re.Match[bytes] | None:
    length_match = _LENGTH_LINE.match(buffer)
    if length_match is None and (len(buffer) >= _LENGTH_LINE_BYTES_MAX or b"\n" in buffer):
        raise _protocol_error(f"invalid {resp_type_name} length")
    return length_match


def _unescape(escape: re.Match[bytes]) -> bytes:
    return bytes([int(escape[1], 16)]) if escape[1] else escape[2].translate(_UNESCAPE_TABLE)


def _protocol_error(message: str) -> RedisError:
    return RedisError(f"ERR Protocol error: {message}")
