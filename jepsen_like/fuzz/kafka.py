"""This target fuzzes the codec of Kafka's messages, in all their versions.

Each message must survive a round trip. Mutated bytes must either be refused as malformed, or decode
to a message that survives a round trip too.
"""

from __future__ import annotations

from dataclasses import fields
from functools import partial
from random import Random
from typing import Any

from contract.pages.kafka_apis import message_classes
from jepsen_like.fuzz.mutations import mutate_bytes, mutate_number
from jepsen_like.fuzz.runner import Check
from jepsen_like.kafka_wire import request_frame
from streamlog.protocols.kafka.codec import Malformed, Message, decode, encode
from streamlog.protocols.kafka.frames import KafkaRequestFrame


def prepare() -> Check:
    """Return the check of the messages that nodes decode.

    Each version's codec is built now, because it is cached and would otherwise look like a leak.
    """
    kinds = [each for each in message_classes() if not each.__name__.endswith("Response")]
    forms = [(kind, version) for kind in kinds for version in kind.VERSIONS]
    for kind, version in forms:
        encode(kind(), version)
    return partial(_check, forms)


def sample(rng: Random, kind: Any, version: int) -> Any:
    """Return a random value for a field type or a message class."""
    if isinstance(kind, type):
        value = kind()
        for each in fields(kind):
            if version in (spec := each.metadata)["versions"]:
                is_null = version >= spec["null_since"] and rng.random() < 0.2
                setattr(value, each.name, None if is_null else sample(rng, spec["kind"], version))
        return value
    match kind:
        case [item]:
            return [sample(rng, item, version) for _ in range(rng.randrange(4))]
        case "string":
            return rng.choice(("", "orders", "é" * 100))
        case "bytes" | "uuid":
            return rng.randbytes(16 if kind == "uuid" else rng.randrange(200))
        case "uint16":
            return rng.randrange(1 << 16)
        case "float64":
            return rng.random()
        case "bool":
            return rng.random() < 0.5
    end = 1 << int(kind.removeprefix("int")) - 1
    return mutate_number(rng, 1, -end, end)


def _check(forms: list[tuple[type[Message], int]], rng: Random) -> str:
    kind, version = rng.choice(forms)
    message = sample(rng, kind, version)
    assert decode(kind, version, data := encode(message, version)) == message
    try:
        if hasattr(kind, "KEY"):
            data = request_frame(message, version, 1, b"fuzz")
            frame = KafkaRequestFrame.decode(kind, mutate_bytes(rng, data))
            message, version = frame.body, frame.version
        else:
            message = decode(kind, version, mutate_bytes(rng, data))
    except Malformed:
        return "refused"
    assert (
        version not in kind.VERSIONS or decode(kind, version, encode(message, version)) == message
    )
    return "accepted"
