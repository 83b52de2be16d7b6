"""Opens a connection: it checks the protocol's version, logs the client in, and agrees on limits."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from replication.ports import ByteStream
from streamlog.model.messaging.values import Table
from streamlog.model.version import VERSION
from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode
from streamlog.protocols.amqp.login import log_in, offered_mechanisms
from streamlog.protocols.amqp.methods import (
    FRAME_BYTES_MAX,
    FRAME_END,
    FRAME_OVERHEAD,
    FRAME_START,
    HEARTBEAT,
    METHOD,
    PROTOCOL_HEADER,
    decode_method,
    encode_method_frame,
)
from streamlog.protocols.messaging.errors import HangUp
from streamlog.protocols.messaging.login import MessagingLogin

CHANNELS_MAX: Final = 2_047
FRAME_BYTES_MIN: Final = 4 << 10
HANDSHAKE_BYTES_MAX: Final = 32 << 10
"""The most that a client may send before its connection is open. It has room for a large JWT."""
HEARTBEAT_S: Final = 60
_CAPABILITIES: Final = (
    "publisher_confirms",
    "exchange_exchange_bindings",
    "basic.nack",
    "consumer_cancel_notify",
    "connection.blocked",
    "consumer_priorities",
    "authentication_failure_close",
    "per_consumer_qos",
    "direct_reply_to",
)
_SERVER_PROPERTIES: Final[Table] = {
    "product": "streamlog",
    "version": VERSION,
    "platform": "Python",
    "capabilities": dict.fromkeys(_CAPABILITIES, True),
}
_OTHER_PROTOCOLS: Final = {
    b"AM": "another version of AMQP",
    b"\x16\x03": "TLS",
    b"PR": "gRPC",
    b"GE": "HTTP",
}


@dataclass(frozen=True, slots=True)
class NegotiatedSettings:
    """The result of the handshake: the negotiated limits, and the client's name and capabilities."""

    channels_max: int
    frame_bytes_max: int
    heartbeat_s: int
    """The heartbeat timeout in seconds, or 0 if heartbeats are off.

    The client and the node each send at least two frames within this time.
    """
    virtual_host: str
    connection_name: str
    client_software: str
    supports_cancel_notify: bool
    """Whether the client has the capability `consumer_cancel_notify`."""
    supports_blocked_notify: bool
    """Whether the client has the capability `connection.blocked`."""


async def run_handshake(stream: ByteStream, login: MessagingLogin) -> NegotiatedSettings:
    """Log a new client in, and negotiate the connection's limits. Raises AmqpError and HangUp.

    This returns after the client's `connection.open`. The caller must send `connection.open-ok`.
    """
    await _wait_for_bytes_or_hang_up(stream, len(PROTOCOL_HEADER))
    if not stream.buffer.startswith(PROTOCOL_HEADER):
        stream.write(PROTOCOL_HEADER)
        other_protocol = _OTHER_PROTOCOLS.get(bytes(stream.buffer[:2]), "another protocol")
        raise HangUp(
            f"the client speaks {other_protocol}, and this listener speaks AMQP 0-9-1 and 1.0"
        )
    del stream.buffer[: len(PROTOCOL_HEADER)]
    mechanisms = " ".join(offered_mechanisms(stream.call)).encode()
    stream.write(
        encode_method_frame(0, "connection.start", 0, 9, _SERVER_PROPERTIES, mechanisms, b"en_US")
    )
    start_ok = await _read_expected_method(stream, "connection.start-ok")
    await log_in(login, stream.call, start_ok["mechanism"], start_ok["response"])
    stream.write(
        encode_method_frame(0, "connection.tune", CHANNELS_MAX, FRAME_BYTES_MAX, HEARTBEAT_S)
    )
    tune_ok = await _read_expected_method(stream, "connection.tune-ok")
    client_properties = start_ok["client_properties"]
    capabilities = (
        raw_capabilities
        if isinstance(raw_capabilities := client_properties.get("capabilities"), dict)
        else {}
    )
    return NegotiatedSettings(
        _negotiated_limit(tune_ok, "channel_max", 1, CHANNELS_MAX),
        _negotiated_limit(tune_ok, "frame_max", FRAME_BYTES_MIN, FRAME_BYTES_MAX),
        tune_ok["heartbeat"],
        (await _read_expected_method(stream, "connection.open"))["virtual_host"],
        _client_property_text(client_properties, "connection_name"),
        f"{_client_property_text(client_properties, 'product')} {_client_property_text(client_properties, 'version')}".strip(),
        capabilities.get("consumer_cancel_notify") is True,
        capabilities.get("connection.blocked") is True,
    )


def _client_property_text(client_properties: Table, key: str) -> str:
    property_value = client_properties.get(key)
    return (
        property_value[:200].encode(errors="replace").decode()
        if isinstance(property_value, str)
        else ""
    )


def _negotiated_limit(
    tune_ok_arguments: dict[str, int], limit_name: str, minimum: int, maximum: int
) -> int:
    """Return the value that the client chose for a limit in `connection.tune-ok`.

    The value 0 stands for `maximum`. Raises AmqpError if the value is not between `minimum` and `maximum`.
    """
    if not minimum <= (value := tune_ok_arguments[limit_name] or maximum) <= maximum:
        raise AmqpError(
            AmqpReplyCode.NOT_ALLOWED,
            f"{limit_name} is {value}, and must be from {minimum} to {maximum}",
        )
    return value


async def _read_expected_method(stream: ByteStream, expected_method: str) -> dict[str, Any]:
    buffer = stream.buffer
    frame_type = HEARTBEAT
    while frame_type == HEARTBEAT:
        await _wait_for_bytes_or_hang_up(stream, FRAME_START.size)
        frame_type, channel, size = FRAME_START.unpack_from(buffer)
        if stream.received_bytes - len(buffer) + size > HANDSHAKE_BYTES_MAX:
            error_message = f"the handshake is larger than {HANDSHAKE_BYTES_MAX} bytes"
            raise AmqpError(AmqpReplyCode.FRAME_ERROR, error_message)
        await _wait_for_bytes_or_hang_up(stream, frame_size := size + FRAME_OVERHEAD)
        if buffer[frame_size - 1] != FRAME_END:
            raise AmqpError(AmqpReplyCode.FRAME_ERROR, "a frame does not end with 0xCE")
        payload = bytes(buffer[FRAME_START.size : frame_size - 1])
        del buffer[:frame_size]
    if frame_type != METHOD or channel:
        raise AmqpError(AmqpReplyCode.UNEXPECTED_FRAME, f"expected {expected_method} on channel 0")
    name, arguments = decode_method(payload)
    if name == "connection.close":
        stream.write(encode_method_frame(0, "connection.close-ok"))
        raise HangUp
    if name != expected_method:
        raise AmqpError(
            AmqpReplyCode.COMMAND_INVALID, f"expected {expected_method}, but got {name}"
        )
    return arguments


async def _wait_for_bytes_or_hang_up(stream: ByteStream, size: int) -> None:
    if not await stream.fill(size):
        raise HangUp
