"""This target fuzzes the codec of AMQP's methods and message properties.

Each must survive a round trip. Mutated bytes must either be refused with a reply code, or decode to
something that survives a round trip too. Properties also pass through the record that stores them.
Whatever the fast path takes for a whole message must encode to the same bytes again.
"""

from __future__ import annotations

from random import Random
from typing import Any, Final

from jepsen_like.fuzz.mutations import mutate_bytes, mutate_number
from jepsen_like.fuzz.runner import Check
from streamlog.model.messaging.envelope import NUMBER_PROPERTIES, TEXT_PROPERTIES, Envelope
from streamlog.model.messaging.values import INTEGER_RANGES, Scalar, Value
from streamlog.protocols.amqp.common_frames import peek_message
from streamlog.protocols.amqp.content import (
    decode_envelope,
    encode_content_frames,
    encode_properties,
)
from streamlog.protocols.amqp.errors import AmqpError
from streamlog.protocols.amqp.methods import (
    FRAME_BYTES_MAX,
    METHOD,
    METHODS,
    decode_method,
    encode_frame,
    encode_method_frame,
)
from streamlog.v1.record_pb2 import Record

_TEXTS: Final = ("", "q", "q", "q", "amq.topic", "direct", "#", "10", "é" * 127, "\udcff")
_NAMES: Final = ("", "a", "\udcff", "priority", "CC", "x-death", "x-match", "x-max-length")
_BITS: Final = {"B": 8, "H": 16, "I": 32, "Q": 64}


def prepare() -> Check:
    """Return the check of one input."""
    return lambda rng: rng.choice((_check_method, _check_properties, _check_message))(rng)


def sample_arguments(rng: Random, method: str) -> dict[str, Any]:
    """Return random arguments for a method."""
    return {name: _field(rng, kind) for name, kind in METHODS[method].fields if name != "_"}


def sample_envelope(rng: Random) -> Envelope:
    """Return random properties and headers."""
    values: dict[str, Any] = {
        name: rng.choice(_TEXTS) for name in TEXT_PROPERTIES if not name.startswith("sb_")
    }
    values |= {name: mutate_number(rng, 1, 0, end) for name, end in NUMBER_PROPERTIES.items()}
    for name in ("client_id", "qos", "retain", "group_id", "created_at_ms", "delay_ms"):
        del values[name]  # AMQP 0-9-1 does not have these.
    properties = dict(rng.sample(list(values.items()), rng.randrange(4)))
    return Envelope("", "", properties, rng.choice((None, _field(rng, "F"))))


def _field(rng: Random, kind: str, depth: int = 0) -> Any:
    match kind:
        case "":
            return rng.random() < 0.25
        case "s":
            return rng.choice(_TEXTS)
        case "S":
            return rng.randbytes(rng.randrange(40))
        case "F":
            return {rng.choice(_NAMES): _value(rng, depth + 1) for _ in range(rng.randrange(4))}
    return rng.choice((0, 1, mutate_number(rng, 1, 0, 1 << _BITS[kind])))


def _value(rng: Random, depth: int) -> Value:
    if depth < 4 and rng.random() < 0.3:
        table: dict[str, Value] = _field(rng, "F", depth)
        return table if rng.random() < 0.5 else list(table.values())
    kind, bounds = rng.choice(list(INTEGER_RANGES.items()))
    number = mutate_number(rng, 1, bounds.start, bounds.stop)
    values: list[Value] = [None, rng.random(), Scalar("float32", 1.5), Scalar("decimal", (2, 314))]
    values += [number if kind == "int64" else Scalar(kind, number)] * 3
    values += [_field(rng, each) for each in ("", "s", "S")]
    return rng.choice(values)


def _payload(name: str, arguments: dict[str, Any]) -> bytes:
    return encode_method_frame(1, name, *arguments.values())[7:-1]


def _check_method(rng: Random) -> str:
    name = rng.choice(list(METHODS))
    method = name, sample_arguments(rng, name)
    data = _payload(*method)
    assert decode_method(data) == method
    try:
        method = decode_method(mutate_bytes(rng, data))
    except AmqpError:
        return "refused"
    assert repr(decode_method(_payload(*method))) == repr(method)  # NaN does not equal itself.
    return "accepted"


def _check_properties(rng: Random) -> str:
    envelope = sample_envelope(rng)
    data = encode_properties(envelope)
    assert _stored(decode_envelope("", "", data)) == envelope
    try:
        envelope = decode_envelope("", "", mutate_bytes(rng, data))
    except AmqpError:
        return "refused"
    again = decode_envelope("", "", encode_properties(_stored(envelope)))
    assert again == envelope or "nan" in repr(envelope)
    return "accepted"


def _check_message(rng: Random) -> str:
    def frames(channel: int, method: bytes, properties: bytes, body: bytes) -> bytes:
        content = encode_content_frames(channel, properties, body, FRAME_BYTES_MAX)
        return encode_frame(METHOD, channel, method) + content

    method = _payload("basic.publish", sample_arguments(rng, "basic.publish"))
    data = frames(1, method, encode_properties(sample_envelope(rng)), _field(rng, "S"))
    buffer = bytearray(mutate_bytes(rng, data))
    if (message := peek_message(buffer, FRAME_BYTES_MAX)) is None:
        return "refused"
    weight_start = len(message[1]) + 17
    buffer[weight_start : weight_start + 2] = bytes(2)  # Receivers ignore this field.
    assert frames(*message[:4]) == buffer[: message[4]]
    return "accepted"


def _stored(envelope: Envelope) -> Envelope:
    return Envelope.from_record(Record.FromString(envelope.serialize_record(b"")))
