"""Subscriptions and their rules follow Microsoft's documentation.

The pages are "Topic filters and actions" (topic-filters) and "Subscription Rule SQL Filter Syntax"
(service-bus-messaging-sql-filter).
"""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from azure.servicebus import ServiceBusMessage

from tests.servicebus.client import messages, remaining, send, take, text
from tests.servicebus.entities import correlation, create, entity, sql, topic

SENT: dict[str, Any] = {
    "a": {
        "application_properties": {"colour": "red", "size": 3, "rush": True, "unit price": 1.5},
        "subject": "order",
        "correlation_id": "c-1",
        "to": "north",
    },
    "b": {
        "application_properties": {"colour": "Red", "size": 10, "note": "it's 5%"},
        "subject": "order",
        "content_type": "text/plain",
        "reply_to": "answers",
        "reply_to_session_id": "bob",
    },
    "c": {"message_id": "m-3", "session_id": "ann"},
}
# Each case has the bodies that a subscription must get, followed by its rules.
COMMON = [
    ("abc",),
    ("b", sql("size > 5 AND sys.Label = 'order'")),
    ("a", correlation(Label="order", Properties={"colour": "red"})),
    ("ab", sql("size = 3"), correlation(Label="order")),
]
OPERATORS = [
    ("", sql("1=0")),
    ("b", sql("colour != 'red'")),
    ("b", sql("NOT (size < 5)")),
    ("c", sql("colour IS NULL")),
    ("bc", sql("NOT EXISTS (rush)")),
    ("a", sql("rush = TRUE OR missing = 1")),
    ("a", sql("colour IN ('red', 'blue')")),
    ("b", sql("size NOT IN (1, 3)")),
    ("b", sql("note like 'it''s _!%' escape '!'")),
    ("b", sql("size % 2 = 0")),
]
NAMES = [
    ("a", sql("[unit price] * user.size = 4.5")),
    ("a", sql('"unit price" > 1')),
    ("a", sql("COLOUR = 'red'")),
    ("ac", sql("sys.messageid = 'm-3' OR sys.To = 'north'")),
    ("a", correlation(CorrelationId="c-1", To="north")),
    ("b", correlation(ContentType="text/plain", ReplyTo="answers", ReplyToSessionId="bob")),
    ("c", correlation(MessageId="m-3", SessionId="ann")),
]


@pytest.mark.parametrize(
    "cases",
    [COMMON, *(pytest.param(each, marks=pytest.mark.exhaustive) for each in (OPERATORS, NAMES))],
    ids=["common", "operators", "names"],
)
def test_a_subscription_gets_one_copy_of_each_matching_message(cluster, bus, other, name, cases):
    def observed(subscription):
        with other.get_subscription_receiver(name, subscription) as receiver:
            return remaining(receiver), *rules[subscription]

    rules = {f"Case-{number}": case[1:] for number, case in enumerate(cases)}
    create(cluster, topic(name, *(entity(each, *rules[each]) for each in rules)))
    with bus.get_topic_sender(name) as sender:
        for body, properties in SENT.items():
            sender.send_messages(ServiceBusMessage(body, **properties))
    with ThreadPoolExecutor(len(cases)) as threads:
        assert list(threads.map(observed, rules)) == cases


@pytest.mark.exhaustive
def test_a_subscription_or_a_rule_applies_only_to_later_messages(cluster, bus, name):
    create(cluster, topic(name))
    with bus.get_topic_sender(name) as sender:
        sender.send_messages(messages("a"))
        create(cluster, topic(name, entity("late")))
        sender.send_messages(messages("b"))
        create(cluster, topic(name, entity("late", correlation(Label="wanted"))))
    send(bus, name, messages("c") + messages("d", subject="wanted"))
    assert text(take(bus.get_subscription_receiver(name, "late"), 2)) == "bd"
