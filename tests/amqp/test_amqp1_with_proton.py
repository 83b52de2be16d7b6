"""Qpid Proton's C library is the oracle for the codec of AMQP 1.0."""

from importlib import import_module
from random import Random
from uuid import UUID

import pytest

from jepsen_like.fuzz.amqp1 import sample_value
from streamlog.protocols.amqp1.sections import MessageSections
from streamlog.protocols.amqp1.values import (
    NUMBER_CLASSES,
    Amqp1ValueReader,
    Array,
    DescribedValue,
    encode,
)

pytestmark = pytest.mark.exhaustive


@pytest.fixture
def proton():
    return import_module("proton")


def typed(value):
    """Return a value with all its types, apart from the encoding of its arrays."""
    if isinstance(value, (list, dict, DescribedValue)):
        return type(value), [
            typed(e) for e in ([*value, *value.values()] if isinstance(value, dict) else value)
        ]
    return type(value), value.elements if isinstance(value, Array) else value


def test_random_values_survive_proton(proton):
    for seed in range(5_000):
        value, theirs = sample_value(Random(seed)), proton.Data()
        assert theirs.decode(data := encode(value)) == len(data), seed
        assert typed(Amqp1ValueReader(bytes(theirs.encode())).read_value()) == typed(value), seed


def test_numbers_and_arrays_have_the_same_meaning(proton):
    names = "ubyte ushort uint ulong byte short int long float double timestamp"
    for name, kind in zip(names.split(), NUMBER_CLASSES.values(), strict=True):
        for number in 0, 1, 200 if name[0] == "u" else -100:
            getattr(theirs := proton.Data(), f"put_{name}")(number)
            assert typed(Amqp1ValueReader(bytes(theirs.encode())).read_value()) == (kind, number)
    for name, items in ("INT", [1, -9]), ("BOOL", [True, False]), ("LIST", [[1]]), ("STRING", []):
        for descriptor in proton.UNDESCRIBED, proton.symbol("d"):
            (theirs := proton.Data()).put_object(
                proton.Array(descriptor, getattr(proton.Data, name), *items)
            )
            assert Amqp1ValueReader(bytes(theirs.encode())).read_value().elements == items


def test_the_fields_of_a_message_have_the_same_meaning(proton):
    texts = "subject reply_to content_type content_encoding group_id reply_to_group_id"
    same = {name: name for name in texts.split()} | {"correlation_id": UUID(int=1), "user_id": b"u"}
    theirs = proton.Message("m", id=7, address="q", creation_time=2, expiry_time=3, **same)
    theirs.durable, theirs.priority, theirs.ttl, theirs.group_sequence = True, 9, 4, 5
    ours = MessageSections(bytes(theirs.encode()))
    others = {"creation_time": 2_000, "absolute_expiry_time": 3_000, "group_sequence": 5}
    assert vars(ours.properties) == same | others | {"message_id": 7, "to": "q"}
    assert vars(ours.header) == {"durable": True, "priority": 9, "ttl": 4_000}
