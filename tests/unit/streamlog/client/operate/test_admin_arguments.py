"""What an Admin is given is checked before anything is asked, and named when it is wrong."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from streamlog.client import Admin
from streamlog.client.arguments import checked_settings, checked_string_list
from tests.support.fakes.fake_nodes import FakeCluster


@pytest.mark.parametrize(
    ("call", "kind", "words"),
    [
        (lambda a: a.create_topic(None), TypeError, "name is None, of type NoneType; give a str"),
        (lambda a: a.create_topic("t", partitions="3"), TypeError, "partitions is '3'"),
        (lambda a: a.create_topic("t", partitions=-1), ValueError, "partitions is -1"),
        (lambda a: a.create_topic("t", replication_factor=1.5), ValueError, "give a whole number"),
        (lambda a: a.create_topic("t", config="retention.ms"), TypeError, "give a dict"),
        (
            lambda a: a.create_topic("t", config={"retention.ms": None}),
            TypeError,
            "setting retention.ms is None",
        ),
        (lambda a: a.alter_topic("t", unset=5), TypeError, "unset are 5"),
        (lambda a: a.alter_topic("t", config={5: "x"}), TypeError, "a setting's name is 5"),
        (lambda a: a.add_partitions("t", None), TypeError, "partitions is None"),
        (lambda a: a.delete_topic(b"t"), TypeError, "name is b't'"),
        (lambda a: a.describe_topic(["t"]), TypeError, "name is"),
        (lambda a: a.list_offsets(["t"], "latest"), TypeError, "give a pair"),
        (lambda a: a.list_offsets([("t", 0)], 1.5), TypeError, "position is 1.5"),
        (lambda a: a.trim([("t", 0)]), TypeError, "give a dict"),
        (lambda a: a.trim({("t", 0): "5"}), TypeError, "offset is '5'"),
        (lambda a: a.describe_node(1), TypeError, "address is 1"),
        (lambda a: a.describe_damage("node-1"), ValueError, "'node-1' is not host:port"),
        (lambda a: a.force_recover(None, "t", 0), TypeError, "address is None"),
        (lambda a: a.drain_node("1"), TypeError, "node_id is '1'"),
        (lambda a: a.set_node_condition(1, "ill"), ValueError, "allowed are active, maintenance"),
        (lambda a: a.remove_node(None), TypeError, "node_id is None"),
        (lambda a: a.set_controllers(1), TypeError, "node_ids are 1; give a list"),
        (lambda a: a.set_replication_factor("t", "3"), TypeError, "replication_factor is '3'"),
        (lambda a: a.rebalance(moves_max="all"), TypeError, "moves_max is 'all'"),
        (lambda a: a.describe_group(None), TypeError, "name is None"),
        (lambda a: a.group_offsets(5), TypeError, "name is 5"),
        (lambda a: a.delete_group(None), TypeError, "name is None"),
        (lambda a: a.reset_group_offsets("g", {"t": 5}), TypeError, "give a pair"),
        (lambda a: a.delete_group_offsets("g", "t"), TypeError, "give pairs"),
    ],
)
async def test_a_wrong_argument_is_named(
    call: Callable[[Any], Awaitable[object]], kind: type[Exception], words: str
) -> None:
    """With its value and what is allowed; the node hears nothing of it."""
    cluster = FakeCluster("one:1")
    async with Admin("one:1", environment=cluster.environment()) as admin:
        with pytest.raises(kind) as caught:
            await call(admin)
    assert words in str(caught.value)
    assert cluster.nodes["one:1"].asked == []


def test_settings_may_be_numbers() -> None:
    """`config={"retention.ms": 5}` was refused as a "bad argument type for built-in operation"."""
    given = {"retention.ms": 5, "a": True, "b": "7d"}
    assert (
        checked_settings(given)
        == checked_settings(list(given.items()))
        == {"retention.ms": "5", "a": "true", "b": "7d"}
    )
    assert checked_settings(None) == {}
    assert checked_string_list("unset", "retention.ms") == ["retention.ms"]
