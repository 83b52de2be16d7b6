"""Decodes the operations of NATS clients, and defines the errors that they get.

An operation is a line of words. After PUB and HPUB, a payload and another line end follow.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, TypeAlias

from streamlog.extensions import compiled_wire
from streamlog.model.errors import Reason
from streamlog.protocols.messaging.errors import MessagingProtocolError

LINE_BYTES_MAX: Final = 4 << 10
CONNECT_BYTES_MAX: Final = 16 << 10
"""CONNECT may be longer than other lines, because it can hold a JWT."""
PAYLOAD_BYTES_MAX: Final = 1 << 20
UNKNOWN_OPERATION: Final = "Unknown Protocol Operation"

_WORD = rb"[ \t]++([^ \t\r]++)"
_NUMBER = rb"[ \t]++([0-9]{1,18})"
_OPERATION_NAME: Final = re.compile(rb"[A-Za-z+]*")
_ARGUMENT_PATTERNS: Final = {
    name: re.compile(pattern + rb"[ \t]*+\r?")
    for name, pattern in {
        b"PUB": b"%b(?:%b)?()%b" % (_WORD, _WORD, _NUMBER),
        b"HPUB": b"%b(?:%b)?%b%b" % (_WORD, _WORD, _NUMBER, _NUMBER),
        b"SUB": b"%b(?:%b)?%b" % (_WORD, _WORD, _WORD),
        b"UNSUB": b"%b(?:%b|[ \t]++-[0-9]+)?" % (_WORD, _NUMBER),
        **dict.fromkeys((b"CONNECT", b"PING", b"PONG", b"+OK"), b"(.*)"),
    }.items()
}


class NatsError(MessagingProtocolError):
    """An error for a NATS client. `text` is sent in an -ERR line, and `detail` is only logged.

    Clients compare the text with the errors that they know, and most never reconnect after an unknown
    one. So an error after which they should reconnect has an empty `text`, and nothing is sent for it.
    """

    def __init__(self, text: str, detail: str = "", code: Reason = Reason.INVALID_REQUEST) -> None:
        super().__init__(": ".join(filter(None, (text, detail))))
        self.code = code
        self.line = f"-ERR '{' '.join(text.split())}'\r\n".encode(errors="replace") if text else b""


NatsPublish: TypeAlias = tuple[bool, bytes, bytes, bytes, bytes, int]
"""The parts of a PUB or HPUB: whether it is an HPUB, its subject, reply subject, headers, body and size."""


class NatsOperation(NamedTuple):
    """One parsed NATS operation, such as PUB or SUB. Its payload may not have arrived yet."""

    name: bytes
    arguments: tuple[bytes, ...]
    """The operation's arguments. An optional argument that was left out is empty."""
    headers_at: int
    body_at: int
    end: int

    def to_publish(self, buffer: bytearray) -> NatsPublish:
        """Return all parts of a PUB or HPUB. Raises NatsError.

        The whole operation must be in the buffer, which means at least `end` bytes.
        """
        if not buffer.startswith(b"\r\n", body_end := self.end - 2):
            raise NatsError(
                UNKNOWN_OPERATION, "a payload does not have the size that was announced"
            )
        subject, reply_subject = self.arguments
        headers = bytes(buffer[self.headers_at : self.body_at])
        body = bytes(buffer[self.body_at : body_end])
        return self.name == b"HPUB", subject, reply_subject, headers, body, self.end


def peek_operation(buffer: bytearray) -> NatsOperation | None:
    """Parse the first operation in the buffer without removing it. Raises NatsError.

    Return None if its first line has not arrived completely.
    """
    limit_bytes = CONNECT_BYTES_MAX if buffer.startswith((b"C", b"c")) else LINE_BYTES_MAX
    if not (line_end := buffer.find(b"\n", 0, limit_bytes) + 1):
        if len(buffer) >= limit_bytes:
            raise NatsError("maximum control line exceeded", f"the limit is {limit_bytes:,} bytes")
        return None
    line = bytes(buffer[: line_end - 1])
    name = name_match[0].upper() if (name_match := _OPERATION_NAME.match(line)) else b""
    if name not in _ARGUMENT_PATTERNS:
        raise NatsError(UNKNOWN_OPERATION, f"a line begins with {name[:10].decode()!r}")
    if (arguments_match := _ARGUMENT_PATTERNS[name].fullmatch(line, len(name))) is None:
        raise NatsError(UNKNOWN_OPERATION, f"the arguments of {name.decode()} are malformed")
    arguments = arguments_match.groups(b"")
    if not name.endswith(b"PUB"):
        return NatsOperation(name, arguments, line_end, line_end, line_end)
    header_bytes = int(arguments[2] or 0)
    payload_bytes = int(arguments[3])
    if payload_bytes > PAYLOAD_BYTES_MAX:
        error_message = (
            f"the message has {payload_bytes:,} bytes, and the limit is {PAYLOAD_BYTES_MAX:,}"
        )
        raise NatsError("Maximum Payload Violation", error_message)
    if header_bytes > payload_bytes:
        raise NatsError(UNKNOWN_OPERATION, "the headers are larger than the whole message")
    return NatsOperation(
        name, arguments[:2], line_end, line_end + header_bytes, line_end + payload_bytes + 2
    )


def peek_publish(buffer: bytearray) -> NatsPublish | None:
    """Parse the PUB or HPUB at the start of the buffer without removing it. Raises NatsError.

    Return None if the buffer begins with another operation, or with one that is incomplete.
    """
    if (codec := compiled_wire.codec) is not None and (publish := codec.nats_publish(buffer)):
        return publish
    operation = peek_operation(buffer)
    if operation is None or not operation.name.endswith(b"PUB") or operation.end > len(buffer):
        return None
    return operation.to_publish(buffer)


@dataclass(frozen=True, slots=True)
class NatsConnectOptions:
    """The options in a NATS client's CONNECT. A client that sends no CONNECT gets the defaults."""

    verbose: bool = True
    pedantic: bool = True
    echo: bool = True
    headers: bool = False
    no_responders: bool = False
    protocol: int = 0
    name: str = ""
    lang: str = ""
    version: str = ""
    user: str = ""
    password: str = field(default="", repr=False)
    auth_token: str = field(default="", repr=False)

    @classmethod
    def from_json(cls, data: bytes) -> NatsConnectOptions:
        """Decode the argument of CONNECT, and ignore unknown options. Raises NatsError."""
        try:
            fields = {**json.loads(data)}
        except (ValueError, TypeError, RecursionError):
            raise NatsError(UNKNOWN_OPERATION, "CONNECT needs a JSON object") from None
        option_values: dict[str, Any] = {}
        for name, option in cls.__dataclass_fields__.items():
            if (value := fields.get("pass" if name == "password" else name)) is None:
                continue
            if type(value) is not type(option.default):
                raise NatsError(
                    UNKNOWN_OPERATION, f"the option {name} must have the type {option.type}"
                )
            option_values[name] = (
                value.encode(errors="replace").decode() if type(value) is str else value
            )
        if (options := cls(**option_values)).protocol not in (0, 1):
            raise NatsError("invalid client protocol")
        if options.no_responders and not options.headers:
            raise NatsError("no responders requires headers support")
        return options
