"""Loads the compiled code for the brokers' protocols, `_wire.c`, and describes its functions.

Callers read `compiled_wire.codec` at each use. Each function has a reference in Python, which its
docstring names. A function that returns None has declined its input. The caller then runs the
reference, which gives the result or the error.
"""

from __future__ import annotations

from pathlib import Path
from typing import Protocol

from streamlog.extensions.loading import load_extension


class WireCodec(Protocol):
    """The functions of the C extension that splits and builds clients' frames. None changes its buffer."""

    def resp_command(self, buffer: bytearray, /) -> tuple[list[bytes], int] | None:
        """Split the Redis command at the start of the buffer, like `resp.peek_small_command`."""

    def nats_publish(
        self, buffer: bytearray, /
    ) -> tuple[bool, bytes, bytes, bytes, bytes, int] | None:
        """Split the PUB or HPUB at the start of the buffer, like `nats.wire.peek_publish`."""

    def mqtt_packet(
        self, buffer: bytearray, has_properties: bool, /
    ) -> tuple[int, bytes, int, bytes, bytes, int] | None:
        """Split the packet at the start of the buffer, like `mqtt.requests.peek_common_packet`."""

    def amqp_message(
        self, buffer: bytearray, payload_bytes_max: int, /
    ) -> tuple[int, bytes, bytes, bytes, int] | None:
        """Split the message at the start of the buffer, like `amqp.common_frames.peek_message`."""

    def amqp_acks(self, buffer: bytearray, count_max: int, /) -> tuple[int, int, int] | None:
        """Count the acks at the start of the buffer, like `amqp.common_frames.peek_acks`."""

    def amqp_delivery(self, *arguments: int | bytes) -> bytes | None:
        """Build a delivery whose body has one frame, like `amqp.common_frames.encode_delivery`."""

    def record_value(self, record: bytes, rest_bytes_max: int, /) -> tuple[bytes, bytes] | None:
        """Split a serialized Record into the rest and its value, for `envelope.decode_message`.

        The value must be the last field, as `Envelope.serialize_record` writes it, and the others must
        have at most `rest_bytes_max` bytes.
        """


codec: WireCodec | None
codec, why_not = load_extension("streamlog.extensions._wire", Path(__file__).parent)
