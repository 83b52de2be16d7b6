"""This target fuzzes the decoder of STOMP's frames, and the mapping of their headers.

Valid frames must decode unchanged, and mutated ones must either decode or be refused, however the
bytes are split. An accepted message must come out of its record as exactly one frame.
"""

from __future__ import annotations

from contextlib import suppress
from random import Random
from typing import Final

from jepsen_like.fuzz.mutations import mutate_bytes
from jepsen_like.fuzz.runner import Check
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.envelope import Envelope
from streamlog.protocols.stomp.frames import VERSIONS, StompDecoder, StompFrame, encode
from streamlog.protocols.stomp.messages import to_envelope, to_stomp_headers
from streamlog.v1.record_pb2 import Record

_COMMANDS: Final = ("UNSUBSCRIBE", "ACK", "NACK", "BEGIN", "COMMIT", "ABORT", "DISCONNECT")
_DESTINATIONS: Final = ("q", "/topic/a", "/topic/>", "/temp-queue/t", "/exchange/amq.fanout")
_ODD: Final = ("", "-1", "²", "٣", "9" * 30, "a:b\\n\n\r", "é" * 200)
_HEADERS: Final = {
    "ack": ("client", "client-individual"),
    "reply-to": _DESTINATIONS,
    "selector": ("own = 't'",),
    **dict.fromkeys(("own", "a:\n", "streamlog.types", "JMSXGroupID"), _ODD),
    **dict.fromkeys(("receipt", "transaction", "activemq.subscriptionName"), ("t",)),
    **dict.fromkeys(("durable", "auto-delete", "persistent", "no-local"), ("true", "false")),
    **dict.fromkeys(("priority", "expires", "expiration", "timestamp"), ("0", "9")),
    **dict.fromkeys(("prefetch-count", "x-max-length", "AMQ_SCHEDULED_DELAY"), ("1",)),
}


def prepare() -> Check:
    """Return the check of one input."""
    return _check


def sample_frame(rng: Random) -> StompFrame:
    """Return a well-formed frame of a connected client. A few of its headers have odd values."""
    headers = {"destination": rng.choice(_DESTINATIONS), "id": str(rng.randrange(6))}
    for name in rng.sample(list(_HEADERS), 4):
        headers[name] = rng.choice(_ODD if rng.random() < 0.03 else _HEADERS[name])
    if 0 in (body := bytes(rng.choices(b"a\n\0\xff", k=rng.randrange(5)))):
        headers["content-length"] = str(len(body))
    return StompFrame(rng.choice(_COMMANDS + ("SEND", "SEND", "SUBSCRIBE") * 9), headers, body)


def _check(rng: Random) -> str:
    frame, version = sample_frame(rng), rng.choice(VERSIONS)
    data = b"\r\n" + encode("1.2", frame.command, frame.headers, frame.body)
    assert _decode("1.2", data * 2, rng.randint(1, 50)) == [frame, frame]
    frames = _decode(version, data := mutate_bytes(rng, data), 1 << 20)
    assert frames == _decode(version, data, rng.randint(1, 9))
    for each in frames or ():
        with suppress(StreamlogError):
            record = Record.FromString(
                to_envelope(each, Address("", "q"), 0).serialize_record(each.body)
            )
            stored, body = Envelope.from_record(record), record.value
            sent = encode(version, "SEND", to_stomp_headers(stored, body), body)
            assert [got.body for got in _decode(version, sent, 99) or ()] == [each.body]
    return "refused" if frames is None else "accepted"


def _decode(version: str, data: bytes, step: int) -> list[StompFrame] | None:
    decoder, buffer, frames = StompDecoder(), bytearray(), []
    decoder.version = version
    try:
        for at in range(0, len(data), step):
            buffer += data[at : at + step]
            while frame := decoder.take_frame(buffer):
                frames.append(frame)
    except StreamlogError:
        return None
    return frames
