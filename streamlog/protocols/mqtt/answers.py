"""Encodes the responses to one MQTT client for its version and limits, and keeps them in order."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from replication.wakeup import Wakeup
from streamlog.protocols.messaging.output import ConnectionOutput
from streamlog.protocols.mqtt import packets
from streamlog.protocols.mqtt.errors import MqttError, MqttReasonCode
from streamlog.protocols.mqtt.packets import (
    Properties,
    encode_packet,
    encode_properties,
    with_size_prefix,
)

_V3_CONNACK_CODES: Final = {
    MqttReasonCode.UNSUPPORTED_PROTOCOL_VERSION: 1,
    MqttReasonCode.CLIENT_IDENTIFIER_NOT_VALID: 2,
    MqttReasonCode.BAD_USER_NAME_OR_PASSWORD: 4,
    MqttReasonCode.NOT_AUTHORIZED: 5,
}
_V3_SERVER_UNAVAILABLE: Final = 3
_CONNACK_SUBSTITUTE_CODES: Final = {
    MqttReasonCode.PAYLOAD_FORMAT_INVALID: MqttReasonCode.UNSPECIFIED_ERROR,
    MqttReasonCode.MAXIMUM_CONNECT_TIME: MqttReasonCode.BAD_USER_NAME_OR_PASSWORD,
    MqttReasonCode.SESSION_TAKEN_OVER: MqttReasonCode.SERVER_UNAVAILABLE,
    MqttReasonCode.ADMINISTRATIVE_ACTION: MqttReasonCode.SERVER_UNAVAILABLE,
    MqttReasonCode.SERVER_SHUTTING_DOWN: MqttReasonCode.SERVER_UNAVAILABLE,
}
_DISCONNECT_SUBSTITUTE_CODES: Final = {
    MqttReasonCode.BAD_USER_NAME_OR_PASSWORD: MqttReasonCode.NOT_AUTHORIZED,
    MqttReasonCode.SERVER_UNAVAILABLE: MqttReasonCode.SERVER_BUSY,
}
"""Maps the MQTT 5 reason codes that a DISCONNECT may not carry to the codes that are sent instead."""
_SUBACK_CODES: Final = b"\x00\x01\x02\x11\x83\x87\x8f\x97"


@dataclass(slots=True)
class MqttResponseEncoder:
    """Encodes response packets for one client's MQTT version and maximum packet size.

    A method returns b"" if the packet is too large for the client, or does not exist in its version.
    """

    version: int = 0
    """The client's MQTT protocol level: 3 for MQTT 3.1, 4 for 3.1.1, 5 for MQTT 5, or 0 if unknown."""
    packet_bytes_max: int = 1 << 32
    wants_reason_strings: bool = True

    def encode_connack(self, properties: Properties, *, is_resumed: bool) -> bytes:
        """Encode the CONNACK that accepts a client. MQTT 3.1 has no flag for a resumed session."""
        encoded_properties = (
            with_size_prefix(encode_properties(properties)) if self.version == 5 else b""
        )
        return self._encode_if_fits(
            packets.CONNACK, bytes([is_resumed and self.version > 3, 0]) + encoded_properties
        )

    def encode_connack_error(self, error: MqttError) -> bytes:
        """Encode the CONNACK that refuses a client."""
        code = _CONNACK_SUBSTITUTE_CODES.get(error.code, error.code)
        if self.version == 5:
            return self._encode_with_reason(packets.CONNACK, bytes([0, code]), str(error))
        if code in (
            MqttReasonCode.MALFORMED_PACKET,
            MqttReasonCode.PROTOCOL_ERROR,
            MqttReasonCode.PACKET_TOO_LARGE,
        ):
            return b""
        if not self.version and code != MqttReasonCode.UNSUPPORTED_PROTOCOL_VERSION:
            return b""
        return encode_packet(
            packets.CONNACK, bytes([0, _V3_CONNACK_CODES.get(code, _V3_SERVER_UNAVAILABLE)])
        )

    def encode_disconnect(self, error: MqttError) -> bytes:
        """Encode a DISCONNECT with the error. Return b"" before MQTT 5, where servers cannot send one."""
        code = _DISCONNECT_SUBSTITUTE_CODES.get(error.code, error.code).to_bytes()
        return (
            self._encode_with_reason(packets.DISCONNECT, code, str(error))
            if self.version == 5
            else b""
        )

    def encode_ack(
        self, packet_type: int, packet_id: int, code: int, reason_string: str = ""
    ) -> bytes:
        """Encode a PUBACK, PUBREC, PUBREL or PUBCOMP. The reason code is sent only in MQTT 5."""
        first_byte = 0x62 if packet_type == packets.PUBREL else packet_type << 4
        if not code or self.version < 5:
            return bytes((first_byte, 2, packet_id >> 8, packet_id & 0xFF))
        fields = (packet_id << 8 | code).to_bytes(3)
        if reason_string and self.wants_reason_strings:
            return self._encode_with_reason(packet_type, fields, reason_string)
        return bytes((first_byte, 3)) + fields

    def encode_subscription_ack(
        self, packet_type: int, packet_id: int, results: Sequence[int | MqttError]
    ) -> bytes:
        """Return a SUBACK or an UNSUBACK, given the code or the error of each filter."""
        packet_id_field = packet_id.to_bytes(2)
        codes = [result if isinstance(result, int) else result.code for result in results]
        allowed_codes = _SUBACK_CODES if self.version == 5 else b"\0\1\2"
        payload = bytes(
            code if code in allowed_codes else MqttReasonCode.UNSPECIFIED_ERROR for code in codes
        )
        if self.version < 5:
            return encode_packet(
                packet_type,
                packet_id_field + payload if packet_type == packets.SUBACK else packet_id_field,
            )
        reason_string = next(
            (str(result) for result in results if isinstance(result, MqttError)), ""
        )
        return self._encode_with_reason(
            packet_type,
            packet_id_field,
            reason_string if self.wants_reason_strings else "",
            payload,
        )

    def _encode_with_reason(
        self, packet_type: int, fields: bytes, reason_string: str, payload: bytes = b""
    ) -> bytes:
        """Encode an MQTT 5 packet with `reason_string` as its Reason String, or without it if that is too large."""
        printable_reason = "".join(
            character if character.isprintable() else "?" for character in reason_string
        )
        reason_property = with_size_prefix(
            encode_properties({"reason_string": printable_reason} if reason_string else {})
        )
        packet_with_reason = self._encode_if_fits(packet_type, fields + reason_property + payload)
        return packet_with_reason or self._encode_if_fits(packet_type, fields + b"\0" + payload)

    def _encode_if_fits(self, packet_type: int, fields: bytes) -> bytes:
        return (
            data
            if len(data := encode_packet(packet_type, fields)) <= self.packet_bytes_max
            else b""
        )


class ResponseSequencer:
    """Sends responses in the order of their requests, even if they become ready in another order.

    Section 4.6 of the specification requires this.
    """

    __slots__ = (
        "_output",
        "_response_sent_wakeup",
        "_unsent_responses_by_position",
        "request_count",
        "response_count",
    )

    def __init__(self, output: ConnectionOutput) -> None:
        self._output = output
        self._unsent_responses_by_position = dict[int, bytes]()
        self._response_sent_wakeup: Wakeup | None = None
        self.request_count = self.response_count = 0
        """How many packets that need a response have arrived, and how many responses have been sent.

        The connection increments `request_count` for each such packet. The new value is the `position` that
        it later passes to `send_in_order` with the response.
        """

    def send_in_order(self, request_number: int, encoded_response: bytes) -> None:
        """Send the response to request number `request_number`, once all earlier responses have been sent."""
        self._unsent_responses_by_position[request_number] = encoded_response
        while self.response_count + 1 in self._unsent_responses_by_position:
            self.response_count += 1
            self._output.add(self._unsent_responses_by_position.pop(self.response_count))
        if self._response_sent_wakeup is not None:
            self._response_sent_wakeup.notify()

    async def wait_for_unanswered_at_most(self, unanswered_count_max: int) -> None:
        """Wait until no more than this many requests are unanswered."""
        while self.request_count - self.response_count > unanswered_count_max:
            self._response_sent_wakeup = Wakeup()
            await self._response_sent_wakeup.wait()
        self._response_sent_wakeup = None
