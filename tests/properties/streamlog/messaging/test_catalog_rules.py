"""The catalog's indexes and changes agree with simpler ways to compute them."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from replication.types import Position
from streamlog.messaging.catalog import decisions
from streamlog.messaging.catalog.decisions import CatalogDraft
from streamlog.messaging.catalog.matchers import TopicMatcher
from streamlog.messaging.catalog.router import route_message
from streamlog.messaging.catalog.state import CatalogMachine, CatalogState, decode_entry
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.v1.catalog_pb2 import ACTION_DECLARE, ACTION_DELETE
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import (
    CatalogBinding,
    CatalogExchange,
    CatalogMember,
    CatalogQueue,
    CatalogVirtualHost,
    DeletedQueueStorage,
)
from streamlog.model.messaging.envelope import Envelope

keys = st.lists(st.sampled_from(["a", "b", "", "*", "#", "a*"]), max_size=5).map(".".join)


def matches(pattern, words):
    if not pattern:
        return not words
    if pattern[0] == "#":
        return any(matches(pattern[1:], words[skip:]) for skip in range(len(words) + 1))
    return bool(words) and pattern[0] in ("*", words[0]) and matches(pattern[1:], words[1:])


def split(key):
    return key.split(".") if key else []


@given(st.lists(keys, unique=True), st.lists(keys))
def test_the_trie_matches_like_a_search(patterns, routing_keys):
    trie, bindings = (
        TopicMatcher(),
        [CatalogBinding("/", "x", "queue", "q", each) for each in patterns],
    )
    for each in bindings:
        trie.add(each)
    while bindings:
        for key in routing_keys:
            expected = [each for each in bindings if matches(split(each.key), split(key))]
            assert sorted(trie.match(key, {})) == sorted(expected)
        trie.remove(bindings.pop(0))
    assert not trie.children


def test_many_wildcards_do_not_explode():
    trie = TopicMatcher()
    trie.add(CatalogBinding("/", "x", "queue", "q", "#.a." * 60 + "b"))
    assert not trie.match("a." * 126 + "a", {})


ENTRIES = [
    CatalogVirtualHost("v"),
    CatalogMember(7),
    CatalogExchange("v", "x", "fanout", auto_delete=True),
    CatalogExchange("v", "x", "direct"),
    CatalogExchange("v", "y", "topic", auto_delete=True, arguments='{"alternate-exchange":"x"}'),
    CatalogQueue("v", "q", 1),
    CatalogQueue("v", "t", 2, node=1, member=7),
    DeletedQueueStorage("mq.v.q", 1),
    *(CatalogBinding("v", source, "queue", queue, "k") for source in "xy" for queue in "qt"),
    *(CatalogBinding("v", source, "exchange", to, "k") for source in "xy" for to in "xy"),
]
commands = st.tuples(st.sampled_from([ACTION_DECLARE, ACTION_DELETE]), st.sampled_from(ENTRIES))


@given(st.lists(st.lists(commands, max_size=8), max_size=6))
def test_a_copy_that_follows_the_changes_equals_one_from_a_snapshot(batches):
    machine, stored, draft, copy = (
        CatalogMachine(),
        CatalogState(),
        CatalogDraft(CatalogState()),
        Topology(),
    )
    for batch in [
        [(ACTION_DECLARE, each) for each in ENTRIES if not isinstance(each, DeletedQueueStorage)],
        *batches,
    ]:
        for command in batch:
            with suppress(StreamlogError):
                draft.apply_command(*command)
        change = draft.take_change(0)
        stored = machine.replay(stored, change, Position(0))
        for removed in change.removed:
            copy.remove(removed)
        for each in change.put:
            copy.put(decode_entry(each))
        fresh = Topology(machine.restore(machine.snapshot(stored)).entries())
        assert copy.entries == fresh.entries == draft.topology.entries
        for start, key in ("xk", "xo", "yk", "yo"):
            found, expected = (
                sorted(
                    to.destination for to in route_message(each, "v", Envelope(start, key), start)
                )
                for each in (copy, fresh)
            )
            assert found == expected == [name for name in "qt" if name in found]
            assert all(("v", name) in copy.queues for name in found)


@pytest.mark.parametrize(
    ("limit", "kind"), [("ENTRIES_MAX", CatalogExchange), ("STORED_QUEUES_MAX", CatalogQueue)]
)
def test_a_user_who_fills_the_catalog_leaves_room_for_others(monkeypatch, limit, kind):
    monkeypatch.setattr(decisions, limit, 20)
    draft = CatalogDraft(CatalogState())
    for number in range(20):
        draft.apply_command(ACTION_DECLARE, kind("/", str(number), owner="greedy"))
    with pytest.raises(StreamlogError, match=r"CATALOG_FULL.*limit of 20"):
        draft.apply_command(ACTION_DECLARE, kind("/", "more", owner="greedy"))
    assert draft.apply_command(ACTION_DECLARE, kind("/", "more", owner="modest"))
