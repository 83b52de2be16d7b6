"""Tests ACLs on prefixes of MQTT topics, and the warnings about names that are probably mistakes."""

from itertools import product

import pytest

from streamlog.client import AccessChange
from streamlog.model.access.checks import check_entry
from streamlog.model.access.entries import Acl, Operation, ResourceType
from streamlog.model.access.policy import AccessPolicy
from streamlog.model.errors import StreamlogError

READ, KIND = Operation.READ, ResourceType.MQTT_TOPIC
TOPICS = ["".join(each) for n in range(1, 6) for each in product("ab/", repeat=n)]
SCOPES = [
    *((each, True) for each in ("a", "ab", "a/", "a/b", "b")),
    *((each, False) for each in ("#", "+", "a", "ab", "a/#", "a/+", "+/#", "+/b", "a/+/#")),
]


def acl(name, prefixed=False, deny=False):
    return Acl("User:ann", READ, KIND, name, prefixed, deny)


def allows(acls, name, prefixed=False):
    return AccessPolicy(acls).decide(["User:ann"], READ, KIND, name, prefixed=prefixed).allowed


def topics_of(name, prefixed):
    if prefixed:
        return {each for each in TOPICS if each.startswith(name)}
    return {each for each in TOPICS if allows([acl(name)], each)}


def test_an_allowance_needs_all_topics_of_a_request_and_a_denial_only_one():
    topics = {each: topics_of(*each) for each in SCOPES}
    for rule, asked in product(SCOPES, repeat=2):
        if rule[1] or asked[1]:
            covers = topics[asked] <= topics[rule]
            assert allows([acl(*rule)], *asked) is covers, (rule, asked)
            is_apart = topics[asked].isdisjoint(topics[rule])
            assert allows([acl("#"), acl(*rule, deny=True)], *asked) is is_apart, (rule, asked)


@pytest.mark.parametrize("name", ["news:", "a/#", "a/+", "a/{user}", "a*", ""])
def test_a_prefix_must_end_with_plain_text(name):
    with pytest.raises(StreamlogError, match="default:news:"):
        check_entry(acl(name, prefixed=True))


def test_a_change_warns_of_a_nats_subject():
    (warning,) = AccessChange((acl("orders.>"), acl("orders/#"), acl("a/", True)), (), ()).warnings
    assert warning.endswith("write 'orders/#'")
