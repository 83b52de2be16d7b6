"""A hub's cached recipients are those that matching the message again would find."""

from types import SimpleNamespace

import pytest

from streamlog.messaging.catalog.matchers import TopicMatcher
from streamlog.messaging.hub import recipients
from streamlog.messaging.hub.recipients import RecipientFinder
from streamlog.messaging.hub.rows import HubSession, HubSubscription
from streamlog.messaging.transport.hub_directory import subscribers_binding
from tests.support.simulated.devices import envelope


@pytest.fixture
def finder():
    """Ann's device "d" subscribes to "a" with QoS 2, No Local and Retain As Published."""
    (matcher := TopicMatcher()).add(subscribers_binding(0, "/")._replace(key="a"))
    topology = SimpleNamespace(matchers={("/", "amq.topic"): matcher})
    subscription = HubSubscription(HubSession("/", "ann", client_id="d"), "a", "", 2, True, True, 0)
    subscription.retained_position = 5
    node = SimpleNamespace(topology=topology, may_receive=lambda _: True)
    return RecipientFinder(0, {("/", "a"): {subscription: None}}, node)


def test_each_difference_between_messages_has_its_own_answer(finder):
    messages = [
        (vhost, user, envelope(key, qos, client_id=client_id, retain=retain))
        for vhost in ("/", "other")
        for user in ("ann", "bob")
        for key in "ab"
        for qos in (0, 1)
        for client_id in "de"
        for retain in (0, 1)
    ]
    found = [finder.find_at_once(*message, 9) for message in messages]
    assert sum(map(len, found)) == 12
    assert [finder.cached(*message) for message in messages] == found


def test_an_answer_that_may_be_outdated_or_partial_is_not_cached(finder):
    message = "/", "bob", envelope("a")
    next(steps := finder.find(*message))
    finder.forget()
    list(steps)
    list(finder.find(*message, central_position=5))
    assert finder.cached(*message) is None


def test_the_cache_is_bounded(finder, monkeypatch):
    monkeypatch.setattr(recipients, "CACHED_RECIPIENTS_MAX", 6)
    messages = [("/", "bob", envelope("a", client_id=str(number))) for number in range(9)]
    for message in messages:
        finder.find_at_once(*message, 9)
    assert 0 < sum(finder.cached(*message) is not None for message in messages) <= 3
