"""This target fuzzes the decoder of the operations of NATS clients, and the mapping of headers.

Mutated operations must either decode or be refused, however the bytes are split. Headers must come
back from a record unchanged, and no message of another protocol may break the framing.
"""

from __future__ import annotations

from contextlib import suppress
from random import Random

from jepsen_like.fuzz.mutations import mutate_bytes
from jepsen_like.fuzz.runner import Check
from streamlog.extensions import compiled_wire
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.envelope import Envelope, decode_message
from streamlog.model.messaging.values import to_text
from streamlog.protocols.nats import messages, wire

_NAMES = b"a", b"A", b"CC", b"", b"priority", b"content-type", b"Correlation-Id", b"streamlog.types"
_OTHERS = b'CONNECT {"pass":"x","protocol":1,"echo":false}\r\nsub a.> q 1\nUNSUB 1 2\r\nPING\r\n'


def prepare() -> Check:
    """Return the check of one input."""
    return _check


def _check(rng: Random) -> str:
    def noise() -> bytes:
        return bytes(rng.choices(b"aaa1.:#*> \t\r\n\0\xff", k=rng.randrange(8)))

    lines = [rng.choice((*_NAMES, noise())) + b": " + noise() for _ in range(rng.randrange(4))]
    headers, body = b"\r\n".join((b"NATS/1.0", *lines, b"\r\n")), noise()
    data = b"HPUB a.# r %d %d\r\n%b\r\n" % (len(headers), len(headers + body), headers + body)
    published = [(b"a.#", b"r", headers, body)]
    assert _decode(_OTHERS + data, rng.randint(1, 50)) == (published, b"")
    mutated, refusal = _decode(data := mutate_bytes(rng, _OTHERS + data), 1 << 20)
    assert (mutated, refusal) == _decode(data, rng.randint(1, 9))
    for subject, reply, block, _ in (*published, *mutated):
        with suppress(StreamlogError):
            envelope, _ = decode_message(
                messages.to_envelope(subject, reply, block).serialize_record(body)
            )
            assert messages.encode_headers(envelope) == block

    key, address, name, value = (to_text(noise()) for _ in range(4))
    foreign = Envelope("", key, {"reply_to": address}, {name: value})
    headers = messages.encode_headers(foreign)
    assert len(headers.splitlines()) == 3
    [again], _ = _decode(
        b"HPUB" + b"".join(messages.encode_msg_parts(foreign, headers, body))[4:], 1 << 20
    )
    assert (bool(again[1]), *again[2:]) == (bool(address), headers, body)
    return "refused" if refusal else "accepted"


def _check_compiled_code(buffer: bytearray) -> None:
    """Whatever the compiled code accepts must be a complete PUB or HPUB for the Python code too."""
    if compiled_wire.codec and (publish := compiled_wire.codec.nats_publish(buffer)):
        try:
            operation = wire.peek_operation(buffer)
            assert operation
            assert operation.to_publish(buffer) == publish
        except wire.NatsError as error:
            raise AssertionError(publish) from error


def _decode(data: bytes, step: int) -> tuple[list[tuple[bytes, ...]], bytes]:
    buffer, published = bytearray(), list[tuple[bytes, ...]]()
    try:
        for at in range(0, len(data), step):
            buffer += data[at : at + step]
            _check_compiled_code(buffer)
            while (operation := wire.peek_operation(buffer)) and len(buffer) >= operation.end:
                if operation.name == b"CONNECT":
                    wire.NatsConnectOptions.from_json(*operation.arguments)
                elif operation.name.endswith(b"PUB"):
                    publish = operation.to_publish(buffer)
                    assert wire.peek_publish(buffer) == publish
                    published.append(publish[1:5])
                del buffer[: operation.end]
                _check_compiled_code(buffer)
    except wire.NatsError as error:
        return published, error.line
    return published, b""
