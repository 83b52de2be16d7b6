"""This target fuzzes the decoders of AMQP 1.0, and the way in which its messages are stored.

Valid values must decode unchanged, and mutated bytes must either decode or be refused. An accepted
message must return from its record with the same bytes, and any record must become a valid message.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from random import Random
from typing import Any, Final
from uuid import UUID

from jepsen_like.fuzz.mutations import mutate_bytes
from jepsen_like.fuzz.runner import Check
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.envelope import decode_message
from streamlog.protocols.amqp1 import sections
from streamlog.protocols.amqp1.errors import REFUSAL_ERRORS, Amqp1Error
from streamlog.protocols.amqp1.frames import build_composite, decode_frame, encode_frame
from streamlog.protocols.amqp1.messages import encode_message, to_envelope_and_body
from streamlog.protocols.amqp1.sections import MessageSections
from streamlog.protocols.amqp1.values import (
    NUMBER_CLASSES,
    Amqp1ValueReader,
    DescribedValue,
    OpaqueAmqpValue,
    Symbol,
    encode,
    symbol_array,
)

_SIMPLE: Final = (
    None, True, False, "", "é" * 200, Symbol("s"), b"\xff", b"b" * 253, UUID(int=7), -(1 << 63),
    NUMBER_CLASSES["uint64"]((1 << 64) - 1), NUMBER_CLASSES["timestamp"](-1), OpaqueAmqpValue(b"\x73\0\0\0a"),
    symbol_array(["a", "b"]), *(kind(100) for kind in NUMBER_CLASSES.values()),
)  # fmt: skip
_NAMES: Final = ("a", "", "CC", "priority", "streamlog.original", "n" * 300, "x-opt-jms-reply-to")
_ADDRESSES: Final = ("q", "q", "q", "/topic/a", "/queues/missing", None)


def prepare() -> Check:
    """Return the check of one input."""
    return _check


def sample_value(rng: Random, depth: int = 0) -> Any:
    """Return a value of any type."""
    if depth > 2 or rng.random() < 0.7:
        return rng.choice(_SIMPLE)
    pairs = _sample_map(rng, depth + 1)
    return rng.choice((pairs, list(pairs.values()), DescribedValue(Symbol("d"), pairs)))


def _sample_map(rng: Random, depth: int = 0) -> dict[str, Any]:
    return {name: sample_value(rng, depth) for name in rng.sample(_NAMES, rng.randrange(4))}


def sample_message(rng: Random) -> bytes:
    """Return a well-formed message with any kind of body."""
    fields = {name: rng.choice(_SIMPLE) for name in ("message_id", "correlation_id")}
    fields |= {name: rng.choice(_ADDRESSES) for name in ("to", "reply_to", "group_id")}
    bodies = (
        [DescribedValue(sections.VALUE, sample_value(rng))],
        [DescribedValue(sections.DATA, rng.randbytes(rng.randrange(300)))] * 2,
        [DescribedValue(sections.SEQUENCE, [sample_value(rng)])] * 2,
    )
    parts = (
        build_composite(
            "header", durable=True, priority=rng.randrange(256), ttl=rng.choice((None, 9_000))
        ),
        DescribedValue(sections.DELIVERY_ANNOTATIONS, {}),
        DescribedValue(sections.ANNOTATIONS, _sample_map(rng)),
        build_composite("properties", creation_time=rng.getrandbits(63), **fields),
        DescribedValue(sections.APPLICATION_PROPERTIES, _sample_map(rng)),
        *rng.choice(bodies),
        DescribedValue(sections.FOOTER, _sample_map(rng)),
    )
    return b"".join(encode(each) for each in parts if rng.random() < 0.7)


def sample_frames(rng: Random) -> bytes:
    """Return frames for a session in which link 0 sends, link 1 receives and link 2 coordinates."""
    handle, flag, txn_id = rng.randrange(3), rng.random() < 0.5, rng.choice((b"1", b"1", b"2"))
    outcome = build_composite(
        rng.choice(("accepted", "rejected", "released", "modified", "received"))
    )
    state = rng.choice(
        (None, outcome, build_composite("transactional-state", txn_id=txn_id, outcome=outcome))
    )
    fields: dict[str, Any] = {"handle": handle}
    match rng.randrange(8):
        case 0:
            role = ("target", "source", "coordinator")[handle]
            terminus = {"address": rng.choice(_ADDRESSES), "durable": flag, "dynamic": not state}
            fields["source" if handle == 1 else "target"] = build_composite(
                role, **terminus if handle < 2 else {}
            )
            attach = encode_frame(0, "attach", name="n", is_receiver=handle == 1, **fields)
            return encode_frame(0, "detach", handle=handle, closed=flag) + attach
        case 1 | 2:
            fields |= {name: rng.randrange(9) for name in ("incoming_window", "link_credit")}
            return encode_frame(
                0, "flow", next_outgoing_id=0, outgoing_window=0, drain=flag, **fields
            )
        case 3 | 4:
            fields = {"first": handle, "last": rng.choice((None, 9, 1 << 30)), "state": state}
            return encode_frame(0, "disposition", is_receiver=True, settled=flag, **fields)
        case 5:
            command = rng.choice(
                (build_composite("declare"), build_composite("discharge", txn_id=txn_id, fail=flag))
            )
            payload, fields = encode(DescribedValue(sections.VALUE, command)), {"handle": 2}
        case _:
            payload = sample_message(rng)
            fields = {"handle": 0, "settled": flag, "state": state, "more": rng.random() < 0.1}
    return encode_frame(0, "transfer", payload, delivery_id=0, **fields)


def _check(rng: Random) -> str:
    decoded = Amqp1ValueReader(data := encode(value := sample_value(rng))).read_value()
    assert (decoded, encode(decoded)) == (value, data)
    with suppress(Amqp1Error):
        data = mutate_bytes(rng, sample_frames(rng)).ljust(8)
        if frame := decode_frame(len(data).to_bytes(4) + data[4:])[1]:
            encode_frame(0, frame.kind, **vars(frame))  # The node repeats a client's termini.
    _store_and_deliver(rng, data := sample_message(rng))
    try:
        to_envelope_and_body(
            data := mutate_bytes(rng, data), MessageSections(data), Address("", "q"), 0
        )
    except REFUSAL_ERRORS:
        return "refused"
    _store_and_deliver(rng, data)
    return "accepted"


def _store_and_deliver(rng: Random, data: bytes) -> None:
    envelope, body = to_envelope_and_body(data, sent := MessageSections(data), Address("", "q"), 0)
    envelope, body = decode_message(envelope.serialize_record(body))
    got = encode_message(envelope, body, 0)[0]
    assert (
        got[MessageSections(got).consumer_sections_start :] == data[sent.consumer_sections_start :]
    )
    damaged = replace(
        envelope, protocol_details=mutate_bytes(rng, envelope.protocol_details), is_dead_letter=True
    )
    MessageSections(encode_message(damaged, body, 0)[0])
