"""Decodes and encodes STOMP's frames: a command, headers, a blank line, a body and a null byte.

Line ends between frames are heart-beats. Headers are escaped from version 1.1 on, except in CONNECT
and CONNECTED. If a header is repeated, its first value counts.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import BODY_BYTES_MAX

VERSIONS: Final = ("1.0", "1.1", "1.2")
COMMAND_AND_HEADERS_BYTES_MAX: Final = 64 << 10
HEADERS_MAX: Final = 1_000
ID_LENGTH_MAX: Final = 1_024

_HEART_BEATS: Final = re.compile(rb"[\r\n]+")
_END_OF_HEADERS: Final = re.compile(rb"\n\r?\n|\0")
_ESCAPE: Final = re.compile(r"\\.?")
_CHARACTER_BY_ESCAPE: Final = {r"\n": "\n", r"\r": "\r", r"\c": ":", r"\\": "\\"}
_ESCAPES: Final = {
    version: {0: "?"}
    | {ord(raw): code for code, raw in _CHARACTER_BY_ESCAPE.items() if raw in escaped}
    for version, escaped in zip(VERSIONS, ("\n", "\n:\\", "\n:\\\r"), strict=True)
}
"""The table that escapes header text, for each STOMP version.

No version can express a null, and 1.0 cannot express a line end. They are replaced anyway, so that they
cannot break the frame.
"""


def invalid_frame_error(message: str) -> StreamlogError:
    """Return the error for a frame that is malformed or not allowed."""
    return StreamlogError(Reason.INVALID_REQUEST, message)


@dataclass(slots=True)
class StompFrame:
    """A STOMP frame from a client.

    The methods that read a header take several synonymous names, and use the first one that is present.
    """

    command: str
    headers: dict[str, str]
    body: bytes = b""

    def text_header(self, *names: str, default: str | None = None) -> str:
        """Return the value of the first of these headers that is present, or else `default`.

        Raises StreamlogError if the value exceeds ID_LENGTH_MAX, or if it is missing without a default.
        """
        for name in names:
            if (value := self.headers.get(name)) is not None:
                if len(value) > ID_LENGTH_MAX:
                    raise invalid_frame_error(
                        f"the header {name} has more than {ID_LENGTH_MAX:,} characters"
                    )
                return value
        if default is None:
            raise invalid_frame_error(f"{self.command} needs the header {names[0]}")
        return default

    def int_header(self, *names: str, end: int = 1 << 62, unit: str = "") -> int:
        """Parse a header as an integer from 0 to `end` - 1. Return 0 if the header is absent."""
        value = self.text_header(*names, default="0").strip()
        if not (value.isdecimal() and int(value) < end):
            raise invalid_frame_error(
                f"{' or '.join(names)} is {value[:40]!a}, but must be 0 to {end - 1:,}{unit}"
            )
        return int(value)

    def bool_header(self, *names: str, default: bool = False) -> bool:
        """Parse a header whose value must be "true" or "false". Return `default` if it is absent."""
        if (value := self.text_header(*names, default=str(default)).lower()) not in (
            "true",
            "false",
        ):
            raise invalid_frame_error(
                f"{' or '.join(names)} is {value[:40]!a}, but must be true or false"
            )
        return value == "true"


class StompDecoder:
    """Parses STOMP frames from a connection's buffer, without searching the same bytes twice."""

    def __init__(self) -> None:
        self.version = ""
        """The negotiated version, which is empty until CONNECT has been read."""
        self.partial_frame: StompFrame | None = None
        """The frame whose body is incomplete."""
        self._searched_bytes = 0

    def take_frame(self, buffer: bytearray) -> StompFrame | None:
        """Return the next frame, or None if it is incomplete. Raises StreamlogError."""
        frame = self.partial_frame = self.partial_frame or self._take_command_and_headers(buffer)
        if frame is None:
            return None
        body_bytes_max = (
            BODY_BYTES_MAX if frame.command == "SEND" and self.version else ID_LENGTH_MAX
        )
        if "content-length" in frame.headers:
            body_bytes = frame.int_header("content-length", end=body_bytes_max + 1)
        elif (body_bytes := buffer.find(0, self._searched_bytes, body_bytes_max + 1)) < 0:
            body_bytes = self._searched_bytes = len(buffer)
        if body_bytes > body_bytes_max:
            raise invalid_frame_error(f"the body has more than {body_bytes_max:,} bytes")
        if body_bytes >= len(buffer):
            return None
        if buffer[body_bytes]:
            raise invalid_frame_error(
                f"the body does not end after its content-length of {body_bytes:,} bytes"
            )
        frame.body = bytes(buffer[:body_bytes])
        self.partial_frame = None
        self._searched_bytes = 0
        del buffer[: body_bytes + 1]
        return frame

    def _take_command_and_headers(self, buffer: bytearray) -> StompFrame | None:
        if heartbeats_match := _HEART_BEATS.match(buffer):
            del buffer[: heartbeats_match.end()]
        if buffer and not buffer[:1].isupper():
            raise invalid_frame_error(
                f"expected a STOMP command, but got the byte {buffer[0]:#04x}"
            )
        if (
            headers_end_match := _END_OF_HEADERS.search(
                buffer, max(0, self._searched_bytes - 2), COMMAND_AND_HEADERS_BYTES_MAX
            )
        ) is None:
            if len(buffer) >= COMMAND_AND_HEADERS_BYTES_MAX:
                raise invalid_frame_error(
                    f"the headers have more than {COMMAND_AND_HEADERS_BYTES_MAX:,} bytes"
                )
            self._searched_bytes = len(buffer)
            return None
        if headers_end_match[0] == b"\0":
            raise invalid_frame_error(
                "a frame has a null byte before the blank line that ends its headers"
            )
        try:
            command, *lines = (
                buffer[: headers_end_match.end()].decode().replace("\r\n", "\n").split("\n")[:-2]
            )
        except UnicodeDecodeError:
            raise invalid_frame_error("the headers are not valid UTF-8") from None
        if not (self.version or command in ("CONNECT", "STOMP")):
            raise invalid_frame_error(
                f"expected STOMP's CONNECT, but got {command.split()[0][:20]!a}"
            )
        if len(lines) > HEADERS_MAX:
            raise invalid_frame_error(
                f"a frame has {len(lines):,} headers, and the limit is {HEADERS_MAX:,}"
            )
        del buffer[: headers_end_match.end()]
        frame = StompFrame(command, {})
        self._searched_bytes = 0
        for line in lines:
            frame.headers.setdefault(*self._parse_header(line))
        return frame

    def _parse_header(self, line: str) -> tuple[str, str]:
        name, colon, value = line.partition(":")
        if not (name and colon):  # The line is not quoted, because it may hold a password.
            raise invalid_frame_error("a header does not have the form NAME:VALUE")
        if self.version == "1.0":
            return name, value.strip(" ")
        if self.version and "\\" in line:
            return _ESCAPE.sub(_unescape, name), _ESCAPE.sub(_unescape, value)
        return name, value


def _unescape(match: re.Match[str]) -> str:
    if match[0] not in _CHARACTER_BY_ESCAPE:
        raise invalid_frame_error(
            f"a header has the unknown escape {match[0]!a}; double each backslash"
        )
    return _CHARACTER_BY_ESCAPE[match[0]]


def encode(version: str, command: str, headers: dict[str, str], body: bytes = b"") -> bytes:
    """Encode a STOMP frame, escaping its headers as this STOMP version requires."""
    value_escapes = _ESCAPES[version or "1.0"]
    name_escapes = _ESCAPES[max(version, "1.1")]
    lines = [
        f"{name.translate(name_escapes)}:{value.translate(value_escapes)}"
        for name, value in headers.items()
    ]
    return b"%b\n\n%b\0" % ("\n".join((command, *lines)).encode(errors="replace"), body)
