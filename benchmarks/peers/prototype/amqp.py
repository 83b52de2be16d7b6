"""This module stores PerfTest's messages, and then confirms them and gives them to the latest consumer."""

from __future__ import annotations

from functools import partial
from typing import Any

from benchmarks.peers.prototype.log import Connection, ReplicatedLog
from streamlog.protocols.amqp import common_frames
from streamlog.protocols.amqp.methods import (
    FRAME_BYTES_MAX,
    FRAME_OVERHEAD,
    FRAME_START,
    METHOD,
    METHODS,
    PROTOCOL_HEADER,
    decode_method,
    encode_method_frame,
)

_DELIVER_START = METHODS["basic.deliver"].id.to_bytes(4) + b"\1c"
_REPLY_ARGUMENTS: dict[str, tuple[Any, ...]] = {
    "basic.consume": ("c",),
    "basic.cancel": ("c",),
    "queue.delete": (0,),
}

Consumers = list[tuple["AmqpConnection", int]]


class AmqpConnection(Connection):
    """This connection agrees to every declaration, and ignores acks."""

    def __init__(self, log: ReplicatedLog, consumers: Consumers) -> None:
        self._log, self._consumers = log, consumers
        self._published = self.delivered = 0

    def data_received(self, data: bytes) -> None:
        if data == PROTOCOL_HEADER:
            self.write(encode_method_frame(0, "connection.start", 0, 9, {}, b"PLAIN", b"en_US"))
            return
        buffer = self.buffer
        buffer += data
        while len(buffer) >= FRAME_OVERHEAD:
            if message := common_frames.peek_message(buffer, FRAME_BYTES_MAX):
                channel, method, properties, body, size = message
                self._published += 1
                self._log.append(
                    body,
                    partial(
                        self._deliver, channel, self._published, method[6:-1], properties, body
                    ),
                )
            else:
                kind, channel, size = FRAME_START.unpack_from(buffer)
                if len(buffer) < (size := size + FRAME_OVERHEAD) or buffer.startswith(
                    common_frames.PUBLISH_METHOD_ID, FRAME_START.size
                ):
                    return
                if kind == METHOD:
                    self._answer(
                        channel, *decode_method(bytes(buffer[FRAME_START.size : size - 1]))
                    )
            del buffer[:size]

    def _deliver(
        self, channel: int, number: int, routing: bytes, properties: bytes, body: bytes
    ) -> None:
        consumer, its_channel = self._consumers[-1]
        consumer.delivered += 1
        start = its_channel, _DELIVER_START, consumer.delivered, False
        consumer.write(
            common_frames.encode_delivery(*start, routing, properties, body, FRAME_BYTES_MAX)
        )
        self.write(encode_method_frame(channel, "basic.ack", number, 0))

    def _answer(self, channel: int, method: str, fields: dict[str, Any]) -> None:
        if method == "connection.start-ok":
            self.write(encode_method_frame(0, "connection.tune", 0, FRAME_BYTES_MAX, 0))
        elif method == "queue.declare":
            self.write(encode_method_frame(channel, "queue.declare-ok", fields["queue"], 0, 0))
        elif f"{method}-ok" in METHODS:
            self.write(
                encode_method_frame(channel, f"{method}-ok", *_REPLY_ARGUMENTS.get(method, ()))
            )
        if method == "basic.consume":
            self._consumers[:] = [(self, channel)]
