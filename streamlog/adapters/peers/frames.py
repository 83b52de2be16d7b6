"""Encodes and decodes the bytes of a connection between two nodes, which carries one call.

docs/internals/peer-streams.md specifies the whole protocol, including its limits.

Integers are little-endian. Each side sends a preface, followed by frames.

| preface | bytes | what |
|---|---|---|
| both | 8 | magic `0x89 "SLPEER" 0x0A` |
| both | 1 | version (2) |
| client only | 8 | listener id, as `PeerEndpoint` reported it |
| client only | 1 + n | length of the method, 1 to 255; the method, ASCII, "/package.Service/Method" |

| frame | bytes | what |
|---|---|---|
| length | 4 | of the payload |
| type | 1 | 1 MESSAGE, 2 HALF_CLOSE, 3 END |
| payload | n | |

| type | from | payload |
|---|---|---|
| MESSAGE | both | the message, at most the largest one plus a slack |
| HALF_CLOSE | client | empty: no more messages come |
| END | server | u8 google.rpc.Code, u16 length of the message, the message in UTF-8, details |

The server answers the client's preface with its own. A client cancels a call by closing the
connection without HALF_CLOSE. A connection that closes without END is broken. Frames have no
checksum, because TCP has one and log entries carry their own from end to end. The protocol keeps
no durable state.

Invariant: a reader buffers at most one incomplete frame, which is within the size limit.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from enum import IntEnum
from typing import NamedTuple

from replication.ports import CallFailed, StatusCode

VERSION = 2
_MAGIC = b"\x89SLPEER\n"
SERVER_PREFACE = _MAGIC + bytes([VERSION])
METHOD_BYTES_MAX = 255
MESSAGE_CHARACTERS_MAX = 2_000
"""The most characters of a failed call's error message in an END frame. A longer one is truncated."""
DETAILS_BYTES_MAX = 6_000
"""The size above which status details are omitted, as they are over gRPC."""
_LISTENER_ID = struct.Struct("<Q")
_FRAME_HEADER = struct.Struct("<IB")
_STATUS_HEADER = struct.Struct("<BH")
_END_FRAME_PAYLOAD_BYTES_MAX = _STATUS_HEADER.size + 4 * MESSAGE_CHARACTERS_MAX + DETAILS_BYTES_MAX
_MERGE_BELOW_BYTES = 4 << 10
"""The size below which received chunks of an incomplete frame are merged into one buffer.

Otherwise a frame that arrives slowly could cost one Python object per byte.
"""


class FrameType(IntEnum):
    MESSAGE = 1
    HALF_CLOSE = 2
    END = 3


class MalformedStream(Exception):
    """The received bytes violate the protocol."""


class MessageTooLarge(MalformedStream):
    """A well-formed frame announces a message over the limit."""

    def __init__(self, length: int, limit: int) -> None:
        self.length = length
        self.limit = limit
        super().__init__(f"a message of {length} bytes is larger than max ({limit} bytes)")


class ClientPreface(NamedTuple):
    """The first bytes from a calling node, decoded. They name the listener and the method to call."""

    listener_id: int
    method: str
    size_bytes: int


def encode_client_preface(listener_id: int, method: str) -> bytes:
    """Encode the bytes with which the calling node opens a connection.

    `method` must have 1 to 255 ASCII characters.
    """
    encoded_method = method.encode("ascii")
    if not 1 <= len(encoded_method) <= METHOD_BYTES_MAX:
        raise ValueError(
            f"method of {len(encoded_method)} bytes: 1 to {METHOD_BYTES_MAX} are allowed"
        )
    return (
        SERVER_PREFACE
        + _LISTENER_ID.pack(listener_id)
        + bytes([len(encoded_method)])
        + encoded_method
    )


def read_client_preface(data: bytes) -> ClientPreface | None:
    """Return the preface at the start of `data`, or None if it is incomplete.

    Raises MalformedStream.
    """
    byte_index = read_server_preface(data)
    if byte_index is None or len(data) <= byte_index + _LISTENER_ID.size:
        return None
    (listener_id,) = _LISTENER_ID.unpack_from(data, byte_index)
    byte_index += _LISTENER_ID.size
    method_size_bytes = data[byte_index]
    encoded_method = data[byte_index + 1 : byte_index + 1 + method_size_bytes]
    if method_size_bytes == 0 or not encoded_method.isascii():
        raise MalformedStream(
            f"method {encoded_method!r} is not 1 to {METHOD_BYTES_MAX} ASCII characters"
        )
    if len(encoded_method) < method_size_bytes:
        return None
    return ClientPreface(
        listener_id, encoded_method.decode("ascii"), byte_index + 1 + method_size_bytes
    )


def read_server_preface(data: bytes) -> int | None:
    """Check the first bytes that the called node sends, and return the length of that preface.

    Return None if more bytes are needed. Raises MalformedStream.
    """
    if not data.startswith(_MAGIC[: len(data)]):
        raise MalformedStream(f"it begins with {data[: len(_MAGIC)]!r}, not with {_MAGIC!r}")
    if len(data) < len(SERVER_PREFACE):
        return None
    if data[len(_MAGIC)] != VERSION:
        raise MalformedStream(f"version {data[len(_MAGIC)]} is not known: {VERSION} is")
    return len(SERVER_PREFACE)


def encode_frame_header(frame_type: FrameType, payload_size_bytes: int) -> bytes:
    """Return the header for a payload of `payload_size_bytes` bytes."""
    return _FRAME_HEADER.pack(payload_size_bytes, frame_type)


def encode_end_payload(failure: CallFailed | None) -> bytes:
    """Encode a call's final status as the payload of an END frame. A `failure` of None means success."""
    if failure is None:
        return _STATUS_HEADER.pack(StatusCode.OK, 0)
    encoded_error_message = failure.message[:MESSAGE_CHARACTERS_MAX].encode("utf-8", "replace")
    details = failure.details if len(failure.details) <= DETAILS_BYTES_MAX else b""
    return (
        _STATUS_HEADER.pack(failure.code, len(encoded_error_message))
        + encoded_error_message
        + details
    )


def encode_end_frame(failure: CallFailed | None) -> bytes:
    """Encode the END frame that finishes a call with its status. A `failure` of None means success."""
    payload = encode_end_payload(failure)
    return encode_frame_header(FrameType.END, len(payload)) + payload


def parse_end_payload(payload: bytes) -> CallFailed | None:
    """Return the failure in an END frame, or None for success. Raises MalformedStream."""
    try:
        status_code_number, message_size_bytes = _STATUS_HEADER.unpack_from(payload)
        code = StatusCode(status_code_number)
        encoded_error_message = payload[
            _STATUS_HEADER.size : _STATUS_HEADER.size + message_size_bytes
        ]
        if len(encoded_error_message) < message_size_bytes:
            raise ValueError(
                f"{message_size_bytes} bytes of text are announced, {len(encoded_error_message)} are there"
            )
        failure = CallFailed(
            code,
            encoded_error_message.decode("utf-8"),
            payload[_STATUS_HEADER.size + message_size_bytes :],
        )
    except (struct.error, ValueError) as error:
        raise MalformedStream(f"status: {error}") from error
    return None if code is StatusCode.OK else failure


class FrameReader:
    """Splits incoming chunks of any size into frames, and copies each payload once."""

    def __init__(self, message_bytes_max: int) -> None:
        """Accept MESSAGE frames of up to `message_bytes_max` bytes."""
        self._message_bytes_max = message_bytes_max
        self._partial_header = b""
        """The received part of an incomplete header."""
        self._kind = FrameType.MESSAGE
        self._payload_chunks: list[bytes | bytearray | memoryview] = []
        """The received parts of an incomplete payload."""
        self._missing_bytes = 0
        """The number of bytes that the incomplete payload lacks, or 0 if there is none."""

    def feed(self, data: bytes) -> Iterator[tuple[FrameType, bytes]]:
        """Yield the frames that this data completes. The caller must exhaust the iterator.

        After an exception, the reader must not be used again.

        Raises:
            MessageTooLarge: The next message exceeds the limit.
            MalformedStream: The next frame is invalid.
        """
        byte_index = 0
        data_size_bytes = len(data)
        if self._missing_bytes:
            if data_size_bytes < self._missing_bytes:
                self._buffer_chunk(data)
                return
            byte_index = self._missing_bytes
            self._payload_chunks.append(memoryview(data)[:byte_index])
            payload = b"".join(self._payload_chunks)
            self._payload_chunks = []
            self._missing_bytes = 0
            yield self._kind, payload
        elif self._partial_header:
            data = self._partial_header + data
            data_size_bytes = len(data)
            self._partial_header = b""
        while data_size_bytes - byte_index >= _FRAME_HEADER.size:
            payload_size_bytes, frame_type_code = _FRAME_HEADER.unpack_from(data, byte_index)
            frame_type = self._validate_frame_header(frame_type_code, payload_size_bytes)
            byte_index += _FRAME_HEADER.size
            if data_size_bytes - byte_index < payload_size_bytes:
                self._kind = frame_type
                self._missing_bytes = payload_size_bytes
                self._buffer_chunk(memoryview(data)[byte_index:])
                return
            yield frame_type, data[byte_index : byte_index + payload_size_bytes]
            byte_index += payload_size_bytes
        self._partial_header = data[byte_index:]

    def _buffer_chunk(self, data: bytes | memoryview) -> None:
        self._missing_bytes -= len(data)
        if len(data) >= _MERGE_BELOW_BYTES:
            self._payload_chunks.append(data)
        elif self._payload_chunks and isinstance(self._payload_chunks[-1], bytearray):
            self._payload_chunks[-1] += data
        else:
            self._payload_chunks.append(bytearray(data))

    def _validate_frame_header(self, frame_type_code: int, payload_size_bytes: int) -> FrameType:
        match frame_type_code:
            case FrameType.MESSAGE:
                if payload_size_bytes > self._message_bytes_max:
                    raise MessageTooLarge(payload_size_bytes, self._message_bytes_max)
                return FrameType.MESSAGE
            case FrameType.HALF_CLOSE if payload_size_bytes == 0:
                return FrameType.HALF_CLOSE
            case FrameType.END if payload_size_bytes <= _END_FRAME_PAYLOAD_BYTES_MAX:
                return FrameType.END
        raise MalformedStream(
            f"a frame of type {frame_type_code} with {payload_size_bytes} bytes is not known"
        )
