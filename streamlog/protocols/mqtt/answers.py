"""Encodes the responses to one MQTT client for its version and limits, and keeps them in order."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from replication.wakeup import Wakeup
from streamlog.protocols.messaging.output import Output
from streamlog.protocols.mqtt import packets
from streamlog.protocols.mqtt.errors import Code, MqttError
from streamlog.protocols.mqtt.packets import Properties, encode_properties, packet, sized

_OLD_CONNACK: Final = {
    Code.UNSUPPORTED_PROTOCOL_VERSION: 1,
    Code.CLIENT_IDENTIFIER_NOT_VALID: 2,
    Code.BAD_USER_NAME_OR_PASSWORD: 4,
    Code.NOT_AUTHORIZED: 5,
}
_OLD_UNAVAILABLE: Final = 3
_IN_CONNACK: Final = {
    Code.PAYLOAD_FORMAT_INVALID: Code.UNSPECIFIED_ERROR,
    Code.MAXIMUM_CONNECT_TIME: Code.BAD_USER_NAME_OR_PASSWORD,
    Code.SESSION_TAKEN_OVER: Code.SERVER_UNAVAILABLE,
    Code.ADMINISTRATIVE_ACTION: Code.SERVER_UNAVAILABLE,
    Code.SERVER_SHUTTING_DOWN: Code.SERVER_UNAVAILABLE,
}
_IN_DISCONNECT: Final = {
    Code.BAD_USER_NAME_OR_PASSWORD: Code.NOT_AUTHORIZED,
    Code.SERVER_UNAVAILABLE: Code.SERVER_BUSY,
}
"""Substitutes for the reason codes that a DISCONNECT may not carry. `_IN_CONNACK` does so for CONNACK."""
_IN_SUBACK: Final = b"\x00\x01\x02\x11\x83\x87\x8f\x97"


@dataclass(slots=True)
class Answers:
    """Encodes response packets for one client's MQTT version and maximum packet size.

    A method returns b"" if nothing may be sent.
    """

    version: int = 0
    """The protocol level, or 0 while it is unknown."""
    packet_bytes_max: int = 1 << 32
    wants_reasons: bool = True

    def accepted(self, properties: Properties, *, is_resumed: bool) -> bytes:
        """Encode the CONNACK that accepts a client. MQTT 3.1 has no flag for a resumed session."""
        rest = sized(encode_properties(properties)) if self.version == 5 else b""
        return self._fit(packets.CONNACK, bytes([is_resumed and self.version > 3, 0]) + rest)

    def refused(self, error: MqttError) -> bytes:
        """Encode the CONNACK that refuses a client."""
        code = _IN_CONNACK.get(error.code, error.code)
        if self.version == 5:
            return self._explained(packets.CONNACK, bytes([0, code]), str(error))
        if code in (Code.MALFORMED_PACKET, Code.PROTOCOL_ERROR, Code.PACKET_TOO_LARGE):
            return b""
        if not self.version and code != Code.UNSUPPORTED_PROTOCOL_VERSION:
            return b""
        return packet(packets.CONNACK, bytes([0, _OLD_CONNACK.get(code, _OLD_UNAVAILABLE)]))

    def disconnect(self, error: MqttError) -> bytes:
        """Return a DISCONNECT, which a server can send only in MQTT 5."""
        code = _IN_DISCONNECT.get(error.code, error.code).to_bytes()
        return self._explained(packets.DISCONNECT, code, str(error)) if self.version == 5 else b""

    def receipt(self, packet_type: int, packet_id: int, code: int, why: str = "") -> bytes:
        """Return a PUBACK, PUBREC, PUBREL or PUBCOMP. Before MQTT 5, it always means success."""
        first = 0x62 if packet_type == packets.PUBREL else packet_type << 4
        if not code or self.version < 5:
            return bytes((first, 2, packet_id >> 8, packet_id & 0xFF))
        fields = (packet_id << 8 | code).to_bytes(3)
        if why and self.wants_reasons:
            return self._explained(packet_type, fields, why)
        return bytes((first, 3)) + fields

    def outcomes(self, packet_type: int, packet_id: int, got: Sequence[int | MqttError]) -> bytes:
        """Return a SUBACK or an UNSUBACK, given the code or the error of each filter."""
        start, codes = packet_id.to_bytes(2), [n if isinstance(n, int) else n.code for n in got]
        allowed = _IN_SUBACK if self.version == 5 else b"\0\1\2"
        rest = bytes(each if each in allowed else Code.UNSPECIFIED_ERROR for each in codes)
        if self.version < 5:
            return packet(packet_type, start + rest if packet_type == packets.SUBACK else start)
        why = next((str(each) for each in got if isinstance(each, MqttError)), "")
        return self._explained(packet_type, start, why if self.wants_reasons else "", rest)

    def _explained(self, packet_type: int, start: bytes, why: str, rest: bytes = b"") -> bytes:
        """Return a packet with a reason string, which is left out if it does not fit."""
        printable = "".join(each if each.isprintable() else "?" for each in why)
        reason = sized(encode_properties({"reason_string": printable} if why else {}))
        whole = self._fit(packet_type, start + reason + rest)
        return whole or self._fit(packet_type, start + b"\0" + rest)

    def _fit(self, packet_type: int, fields: bytes) -> bytes:
        return data if len(data := packet(packet_type, fields)) <= self.packet_bytes_max else b""


class InOrder:
    """Sends responses in the order of their requests, even if they become ready in another order.

    Section 4.6 of the specification requires this.
    """

    __slots__ = ("_output", "_progress", "_ready", "asked", "sent")

    def __init__(self, output: Output) -> None:
        self._output, self._ready = output, dict[int, bytes]()
        self._progress: Wakeup | None = None
        self.asked = self.sent = 0
        """`asked` counts the requests, and `sent` the responses.

        The connection increments `asked` for each request, which gives the request its position.
        """

    def answer(self, place: int, data: bytes) -> None:
        """Send the response to the request at this position, once all earlier responses are sent."""
        self._ready[place] = data
        while self.sent + 1 in self._ready:
            self.sent += 1
            self._output.add(self._ready.pop(self.sent))
        if self._progress is not None:
            self._progress.notify()

    async def until_at_most(self, count: int) -> None:
        """Wait until no more than this many requests are unanswered."""
        while self.asked - self.sent > count:
            self._progress = Wakeup()
            await self._progress.wait()
        self._progress = None
