"""This module encodes a client's packets of MQTT 3.1.1 and 5, without using the nodes' codec."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from jepsen_like.sim.mqtt.evidence import WILLS, Message, Terms

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = range(1, 8)
SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK, PINGREQ, PINGRESP, DISCONNECT = range(8, 15)
FIRST_ERROR: Final = 0x80
"""Reason codes from this one on report a failure."""
_SESSION_EXPIRY, _WILL_DELAY, _RECEIVE_MAXIMUM = b"\x11", b"\x18", b"\x21"


def packet(kind: int, body: bytes = b"", flags: int = 0) -> bytes:
    """Put the fixed header before a body."""
    flags |= 2 * (kind in (PUBREL, SUBSCRIBE, UNSUBSCRIBE))
    header, size = [kind << 4 | flags], len(body)
    while size >> 7:
        header.append(size & 0x7F | 0x80)
        size >>= 7
    return bytes([*header, size]) + body


def connect(client_id: str, terms: Terms, will: int, login: tuple[str, ...]) -> bytes:
    """Return a CONNECT without a keep-alive. `login` is empty, or a user and a password."""
    flags, payload = terms.clean_start << 1 | 0xC0 * bool(login), _text(client_id)
    if terms.will_qos:
        flags |= 4 | terms.will_qos << 3
        payload += _properties(terms, _WILL_DELAY + terms.will_delay_s.to_bytes(4))
        payload += _text(WILLS) + _text(str(will))
    limits = _SESSION_EXPIRY + terms.expiry_s.to_bytes(4)
    limits += _RECEIVE_MAXIMUM + terms.receive_max.to_bytes(2)
    header = _text("MQTT") + bytes([4 + terms.is_v5, flags, 0, 0]) + _properties(terms, limits)
    return packet(CONNECT, header + payload + b"".join(map(_text, login)))


def publish(terms: Terms, packet_id: int, message: Message) -> bytes:
    """Return a PUBLISH, which has the DUP flag if the message was sent before."""
    header = _text(message.topic) + packet_id.to_bytes(2) * bool(message.qos) + _properties(terms)
    flags = bool(message.sends) << 3 | message.qos << 1 | message.retain
    return packet(PUBLISH, header + (b"" if message.is_empty else b"%d" % message.number), flags)


def change(terms: Terms, packet_id: int, topic_filter: str, qos: int | None) -> bytes:
    """Return a SUBSCRIBE, or an UNSUBSCRIBE if `qos` is None."""
    body = packet_id.to_bytes(2) + _properties(terms) + _text(topic_filter)
    return packet(UNSUBSCRIBE, body) if qos is None else packet(SUBSCRIBE, body + bytes([qos]))


def take_packets(buffer: bytearray) -> Iterator[tuple[int, int, bytes]]:
    """Remove each complete packet from the buffer, and yield its kind, flags and body."""
    while (body := _sized(buffer, 1)).stop <= len(buffer):
        found = buffer[0] >> 4, buffer[0] & 15, bytes(buffer[body])
        del buffer[: body.stop]
        yield found


def read_publish(terms: Terms, qos: int, body: bytes) -> tuple[str, int, bytes]:
    """Return the topic, the packet id and the payload of a PUBLISH."""
    topic_end = 2 + int.from_bytes(body[:2])
    id_end = topic_end + 2 * bool(qos)
    payload = body[_sized(body, id_end).stop if terms.is_v5 else id_end :]
    return body[2:topic_end].decode(), int.from_bytes(body[topic_end:id_end]), payload


def _sized(data: bytes | bytearray, start: int) -> slice:
    """Locate the bytes after a variable-length size. If some are missing, they end beyond `data`."""
    size = 0
    for index, byte in enumerate(data[start : start + 4]):
        size |= (byte & 0x7F) << 7 * index
        if not byte >> 7:
            return slice(start + index + 1, start + index + 1 + size)
    return slice(len(data) + 1)


def _text(text: str) -> bytes:
    return len(encoded := text.encode()).to_bytes(2) + encoded


def _properties(terms: Terms, encoded: bytes = b"") -> bytes:
    return bytes([len(encoded)]) + encoded if terms.is_v5 else b""
