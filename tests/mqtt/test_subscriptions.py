"""Filters, subscription options, retained messages and shared subscriptions."""

import pytest

from tests.mqtt.packets import (
    NO_LOCAL,
    NO_RETAINED,
    PUBACK,
    PUBLISH,
    PUBREC,
    RETAIN_AS_PUBLISHED,
    RETAINED_IF_NEW,
    V5,
)
from tests.mqtt.statements import checks
from tests.mqtt.wire import text, unique

LITERALS = [
    "T/a",
    "T/A",
    "T/a.b",
    "T/*",
    "T/ a",
    "T/%61",
    "T/\xe9",
    "T/e\u0301",
    "T/\ufeffa",
    "T/🚲",
]
TOPICS = ["T", "/T", "\ufeffT", "T/", "T//b", "T/a/", "T/a/b", *LITERALS]
MATCHES = {topic: [topic] for topic in TOPICS} | {
    "T/#": ["T", *TOPICS[3:]],
    "T/+": ["T/", *LITERALS],
    "T/+/b": ["T//b", "T/a/b"],
    "T/a/#": ["T/a/", "T/a/b", "T/a"],
    "T/+/+/#": ["T//b", "T/a/", "T/a/b"],
    "+/T": ["/T"],
}
"""The topics that each filter matches. T stands for an unused name."""


@checks(v3="1.5.3-3 3.3.1-6 3.3.2-3 4.7.1-2..3 4.7.3-4", v5="1.5.4-3 3.3.2-3 4.7.1-1..2 4.7.3-4")
def test_filters_match_new_and_retained_messages(client, connect):
    name = unique()
    subscribers = {each: connect().subscribe(each.replace("T", name)) for each in MATCHES}
    for topic in TOPICS:
        client.publish(topic.replace("T", name), retain=True)
    for each, subscriber in subscribers.items():
        messages = subscriber.subscribe(each.replace("T", name)).drain()
        found = sorted((message.topic.replace(name, "T"), message.retain) for message in messages)
        assert found == sorted((topic, flag) for topic in MATCHES[each] for flag in (False, True))


@checks(v3="4.7.2-1", v5="4.7.2-1")
@pytest.mark.parametrize(("pattern", "count"), [("#", 0), ("+/T", 0), ("$T/+", 2)])
def test_leading_wildcard_does_not_match_a_dollar(client, connect, pattern, count):
    name = unique()
    subscriber = connect().subscribe(pattern := pattern.replace("T", name))
    client.publish(topic := f"${name}/{name}", retain=True)
    subscriber.subscribe(pattern)
    if pattern == "#":
        subscriber.unsubscribe(pattern)  # It would match the marker, too.
    assert [each.topic for each in subscriber.drain()].count(topic) == count


@checks(
    v3="2.3.1-7 3.8.4-1..2 3.8.4-4..5 3.9.3-1..2", v5="2.2.1-6 3.8.4-1..2 3.8.4-5..7 3.9.3-1..2"
)
def test_one_suback_answers_several_filters(client, topic):
    filters = [(f"{topic}/a", 2), (f"{topic}/b", 0), (f"{topic}/c", 2), (f"{topic}/a", 1)]
    assert client.try_subscribe(*filters).codes == [2, 0, 2, 1]
    for name, qos in dict(filters).items():
        client.publish(name, qos=2)
        assert client.only().qos == qos


@checks(v3="3.8.4-3", v5="3.8.4-3..4")
def test_replaced_subscription_misses_nothing(client, subscriber, topic):
    client.publish(topic, "r", retain=True)
    subscriber.receive()
    for number in range(10):
        client.send(client.packets.publish(topic, str(number), packet_id=number + 1))
        subscriber.subscribe(topic, 1)
    messages = subscriber.drain(20)
    assert text(each for each in messages if not each.retain) == "0123456789"
    assert text(each for each in messages if each.retain) == "r" * 10
    client.publish(topic, qos=2)
    assert subscriber.only().qos == 1


@checks(v3="3.3.5-1", v5="3.3.4-2..5")
def test_overlapping_subscriptions_give_the_highest_qos_and_all_ids(client, topic, version):
    client.subscribe(f"{topic}/a", 0, subscription_ids=1).subscribe(f"{topic}/a/#", 1)
    client.subscribe(f"{topic}/+", 2, subscription_ids=268_435_455)
    client.subscribe(f"{topic}/b", 2, subscription_ids=3).publish(f"{topic}/a", qos=2)
    copies = client.drain(1)
    assert max(each.qos for each in copies) == 2
    ids = [number for each in copies for number in each.properties.get("subscription_ids", [])]
    assert sorted(ids) == ([1, 268_435_455] if version == V5 else [])


@checks(v5="3.8.3-3")
@pytest.mark.parametrize("qos", [0, 1, 2])
def test_no_local_hides_only_the_clients_own_messages(client, subscriber, topic, qos):
    client.subscribe(topic, qos | NO_LOCAL).publish(topic, "a", qos)
    assert subscriber.receive().body == b"a"
    subscriber.publish(topic, "b", qos)
    assert client.only().body == b"b"


@checks(v3="2.3.1-7 3.10.4-1..2 3.10.4-4..6", v5="2.2.1-6 3.10.4-1..2 3.10.4-4..6 3.11.3-1..2")
def test_unsubscribe_removes_only_equal_filters(client, topic, version):
    client.subscribe(f"{topic}/a").subscribe(f"{topic}/b/#").subscribe(f"{topic}/c")
    client.unsubscribe(f"{topic}/#")
    codes = client.unsubscribe(*(f"{topic}/{each}" for each in ("a", "C", "b/#", "a"))).codes
    assert codes == ([0, 0x11, 0, 0x11] if version == V5 else [])
    for each in "abc":
        client.publish(f"{topic}/{each}", each)
    assert client.only().body == b"c"


@checks(v3="3.10.4-3", v5="3.10.4-3")
def test_deliveries_are_completed_after_unsubscribe(client, resume, topic):
    subscriber = resume().subscribe(topic, 2)
    for qos in 1, 2:
        client.publish(topic, str(qos), qos)
        subscriber.next(PUBLISH)
    subscriber.unsubscribe(topic)
    assert text(resume(subscriber.id).drain(2)) == "12"


@checks(v3="3.1.2-7 3.3.1-5..9 3.3.1-12", v5="3.3.1-5 3.3.1-8..9 3.3.1-12")
@pytest.mark.parametrize("qos", [0, 1, 2])
def test_last_retained_message_outlives_its_publisher(client, connect, subscriber, topic, qos):
    client.publish(topic, "a", retain=True)
    client.publish(topic, "b", qos, retain=True)
    client.publish(topic, "c")
    client.publish(topic, "")
    client.disconnect()
    assert [each.retain for each in subscriber.drain(4)] == [False] * 4
    for granted in 0, 2:
        message = connect().subscribe(topic, granted).only()
        assert (message.body, message.qos, message.retain) == (b"b", min(qos, granted), True)


@checks(v3="3.3.1-10..11", v5="3.3.1-6..7")
def test_empty_message_deletes_the_retained_one(client, connect, subscriber, topic):
    client.publish(topic, "a", retain=True)
    client.publish(topic, "", retain=True)
    assert [each.body for each in subscriber.drain()] == [b"a", b""]
    assert connect().subscribe(topic).drain() == []


@checks(v5="3.3.1-9..11")
def test_retain_handling(client, connect, topic):
    client.publish(topic, retain=True)
    for option, counts in {0: [1, 1], RETAINED_IF_NEW: [1, 0], NO_RETAINED: [0, 0]}.items():
        subscriber = connect()
        assert [len(subscriber.subscribe(topic, 1 | option).drain()) for _ in counts] == counts


@checks(v5="3.3.1-13")
def test_retain_as_published(client, topic):
    client.subscribe(topic, 1 | RETAIN_AS_PUBLISHED)
    for retain in True, False:
        client.publish(topic, retain=retain)
        assert client.receive().retain == retain


@checks(v3="", v5="4.8.2-3")
def test_each_shared_subscription_gets_one_copy_and_nothing_retained(client, connect, topic):
    client.publish(topic, "r", retain=True)
    members = [connect().subscribe(f"$share/a/{topic}", qos) for qos in range(3)]
    alone = connect().subscribe(f"$share/b/{topic}")
    for body in "abcdef":
        client.publish(topic, body, 2)
    shares = [member.drain() for member in members]
    assert [{each.qos for each in share} for share in shares] == [{0}, {1}, {2}]
    assert "".join(sorted("".join(map(text, shares)))) == text(alone.drain()) == "abcdef"


@checks(v5="4.8.2-4..5")
@pytest.mark.parametrize(("clean", "expected"), [(False, "a"), (True, "")])
def test_shared_qos_2_message_stays_with_its_member(
    client, connect, resume, topic, clean, expected
):
    member = resume().subscribe(f"$share/a/{topic}", 2)
    client.publish(topic, "a", 2)
    member.next(PUBLISH)
    client.subscribe(f"$share/a/{topic}", 2)
    member.drop()
    assert text(connect(member.id, clean=clean).drain()) == expected
    assert client.drain() == []


@checks(v5="4.8.2-6")
@pytest.mark.parametrize(("qos", "kind"), [(1, PUBACK), (2, PUBREC)], ids=["1", "2"])
def test_rejected_shared_message_goes_to_nobody_else(client, connect, topic, qos, kind):
    member = connect().subscribe(f"$share/a/{topic}", qos)
    client.publish(topic, "a", qos)
    message = member.next(PUBLISH)
    client.subscribe(f"$share/a/{topic}", qos)
    member.answer(kind, message.id, 0x80).disconnect()
    connect(member.id)
    assert client.drain() == []
