"""The generated functions between dataclasses and messages."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from functools import cache
from importlib import import_module
from pathlib import Path
from types import UnionType
from typing import Any, NewType, Union, get_args, get_origin

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consumer_groups.commands import OffsetToCommit
from consumer_groups.coordinator.state import Group
from consumer_groups.types import TopicPartition
from contract import mapping, mapping_table
from contract.mapping_table import MAPPED, ZEROS, Mapped
from replication.types import Replica
from streamlog.cluster.metadata.state import MetadataState
from tests.support.cases import for_each

DERIVED = (Group, MetadataState)
"""Some of their fields follow from the others: tests of snapshots compare them."""
PAIRS = [
    pytest.param(file, pair, id=f"{file} {pair.message or pair.value.__name__}")
    for file, pairs in MAPPED.items()
    for pair in pairs
    if pair.value not in DERIVED and pair.read is None
]
RECORDED = json.loads(Path(__file__).with_name("encoded.json").read_text())
PLAIN = {
    int: st.integers(0, 2**31 - 1),
    str: st.text(),
    bytes: st.binary(),
    bool: st.booleans(),
    type(None): st.none(),
}


def functions(file: str, value: Any) -> tuple[Any, Any]:
    """Both directions for a type."""
    module = import_module(mapping.module_of(file))
    name = mapping.snake(mapping.place_of(value)[1])
    return getattr(module, f"{name}_to_proto"), getattr(module, f"{name}_from_proto")


@cache
def values(of: Any, without: str = "") -> st.SearchStrategy[Any]:
    """Values of an annotation."""
    parts = get_args(of)
    if isinstance(of, NewType):
        return values(of.__supertype__)
    if get_origin(of) in {Union, UnionType}:
        return st.one_of(*map(values, parts))
    if get_origin(of) is Mapping:
        return st.dictionaries(*map(values, parts), max_size=3)
    if get_origin(of) is tuple and parts[-1] is ...:
        ordered = parts[0] in {OffsetToCommit, Replica, TopicPartition}
        several = st.lists(values(parts[0]), max_size=3)
        return several.map(lambda each: tuple(sorted(each) if ordered else each))
    if get_origin(of) is tuple:
        return st.tuples(*map(values, parts))
    if mapping.is_record(of):
        hints = {k: hint for k, hint in mapping.hints_of(of).items() if k not in without.split()}
        zeros = {name: st.integers(zero, 9) for name, zero in ZEROS.items() if name in hints}
        return st.builds(
            of, **{name: values(hint, without) for name, hint in hints.items()} | zeros
        )
    return st.sampled_from(of) if issubclass(of, Enum) else PLAIN[of]


@pytest.mark.parametrize(("file", "pair"), PAIRS)
@settings(max_examples=20, deadline=None)
@given(data=st.data())
def test_values_come_back_from_their_messages(file: str, pair: Mapped, data: st.DataObject) -> None:
    """All that the table has; equal values are equal bytes."""
    to_proto, from_proto = functions(file, pair.value)
    value = data.draw(values(pair.value, pair.without))
    encoded = to_proto(value).SerializeToString()
    again = from_proto(type(to_proto(value)).FromString(encoded))
    assert again == value
    assert to_proto(again).SerializeToString() == encoded


@for_each(RECORDED)
def test_messages_have_the_bytes_that_they_had(text: str) -> None:
    """They are on disks, and other versions send them."""
    file, encoded = RECORDED[text]
    value = eval(text, {**vars(mapping_table), **vars(import_module(mapping.module_of(file)))})
    unions = (pair.value for pair in MAPPED[file] if type(value) in get_args(pair.value))
    to_proto, from_proto = functions(file, next(unions, type(value)))
    message = to_proto(value)
    assert message.SerializeToString(deterministic=True).hex() == encoded
    assert from_proto(type(message).FromString(bytes.fromhex(encoded))) == value


@dataclass
class Position:
    """A dataclass for a message that has other fields."""

    term: int


def test_a_field_that_only_one_side_has_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever adds one to the dataclass or the message is told of the other."""
    file = "replication/v1/peer_service.proto"
    for message, missing in (("LogPosition", "end_offset"), ("InstallChunk", "term")):
        monkeypatch.setitem(MAPPED, file, (Mapped(Position, message),))
        with pytest.raises(mapping.Unmapped, match=missing):
            mapping.Module(file).text()
