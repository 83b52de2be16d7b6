"""Routing and the search for retained messages agree with a plain reading of MQTT's filters."""

from itertools import product

from hypothesis import given
from hypothesis import strategies as st

from streamlog.messaging.catalog.matchers import TopicMatcher
from streamlog.messaging.catalog.state import CatalogState
from streamlog.messaging.hub.retained import RetainedMessages
from streamlog.messaging.hub.rows import HubMessage, HubRetainedMessage, HubRows
from streamlog.model.messaging.entries import CatalogBinding
from streamlog.model.messaging.mqtt_topics import key_of_topic, pattern_of_filter, topic_of_key

LEVELS = ["", "a", "a.", "a-", "a0", ".", "*"]


def topics(depth, at_least):
    names = ["/".join(levels) for levels in product(LEVELS, repeat=depth)]
    return st.sets(st.sampled_from([name for name in names if name]), min_size=at_least)


topic_sets = st.builds(set.union, topics(1, 2), topics(2, 8), topics(3, 10))
filters = st.builds(
    lambda levels, end: "/".join(levels + end),
    st.lists(st.sampled_from(LEVELS) | st.just("+"), max_size=3),
    st.sampled_from([[], ["#"]]),
).filter(bool)


def matches(wanted, levels):
    if wanted == ["#"] or not (wanted and levels):
        return wanted in (["#"], levels)
    return wanted[0] in ("+", levels[0]) and matches(wanted[1:], levels[1:])


@given(topic_sets, filters)
def test_a_filter_finds_exactly_its_topics(names, text):
    retained, trie, pattern = (
        RetainedMessages(HubRows(CatalogState())),
        TopicMatcher(),
        pattern_of_filter(text),
    )
    trie.add(CatalogBinding("/", "", "", "", pattern))
    for each in names:
        retained.put(HubRetainedMessage("/", key_of_topic(each), "", HubMessage(b""), 0))
    expected = sorted(each for each in names if matches(text.split("/"), each.split("/")))
    assert sorted(topic_of_key(r.key) for r in retained.matching("/", pattern) if r) == expected
    assert sorted(each for each in names if trie.match(key_of_topic(each), {})) == expected
    found = [r.key for r in retained.matching("/", pattern) if r]
    for count, key in enumerate(found, 1):
        assert [r.key for r in retained.matching("/", pattern, f".{key}.") if r] == found[count:]
