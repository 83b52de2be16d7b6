"""The three levels of QoS, order, flow control, and the properties of messages."""

import time

import pytest

from tests.mqtt.packets import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL
from tests.mqtt.statements import checks
from tests.mqtt.wire import text


@checks(
    v3="2.3.1-5..6 3.3.1-2..3 3.3.4-1 3.8.4-6 4.3.1-1",
    v5="2.2.1-2 2.2.1-5 2.2.2-1 3.3.1-2..3 3.3.4-1 3.8.4-8 4.3.1-1 4.3.2-2 4.3.3-2",
)
def test_delivery_has_the_lower_qos_and_its_own_dup_flag(client, connect, topic):
    subscribers = [connect().subscribe(topic, qos) for qos in range(3)]
    for qos in range(3):
        client.publish(topic, "a", qos, dup=qos > 0)
        for granted, subscriber in enumerate(subscribers):
            got = subscriber.only()
            assert (got.body, got.qos, got.dup, got.properties) == (
                b"a",
                min(qos, granted),
                False,
                {},
            )
    assert client.drain() == []


@checks(v3="", v5="1.5.5-1")
def test_bodies_around_each_size_of_the_length_field(client, subscriber, topic):
    header = len(client.packets.publish(topic, "")) - 2
    for size in header, 127, 128, 16_383, 16_384, 500_000:
        client.publish(topic, body := (bytes(range(256)) * 2_000)[: size - header])
        assert subscriber.receive().body == body


@checks(v3="4.3.2-2 4.3.3-2", v5="4.3.2-4..5 4.3.3-8 4.3.3-11..12")
@pytest.mark.parametrize("qos", [1, 2])
def test_finished_packet_id_names_a_new_message(client, subscriber, topic, qos):
    for dup in False, True, False:
        client.publish(topic, "a", qos, packet_id=65_535, dup=dup)
    assert text(subscriber.drain()) == "aaa"


@checks(v3="4.3.3-2", v5="4.3.3-10..11")
@pytest.mark.parametrize("reconnects", [False, True])
def test_repeated_qos_2_message_is_delivered_once(resume, subscriber, topic, reconnects):
    client = resume()
    for dup in False, True:
        client.send(client.packets.publish(topic, "a", 2, packet_id=7, dup=dup))
        assert client.next(PUBREC, 7).code == 0
        client = resume(client.id) if reconnects else client
    assert client.answer(PUBREL, 7).next(PUBCOMP, 7).code == 0
    client.answer(PUBREL, 7).next(PUBCOMP, 7)
    assert subscriber.only().body == b"a"


@checks(
    v3="2.3.1-1 2.3.1-4 3.3.1-1 4.3.2-1 4.3.3-1 4.4.0-1 4.6.0-1",
    v5="2.2.1-4 3.3.1-1 4.3.2-1 4.3.2-3 4.3.3-1 4.3.3-3 4.4.0-1 4.6.0-1",
)
@pytest.mark.parametrize("qos", [1, 2])
def test_unacknowledged_messages_are_repeated_after_a_reconnect(client, resume, topic, qos):
    subscriber = resume().subscribe(topic, qos)
    for body in "abcd":
        client.publish(topic, body, qos)
    sent = [subscriber.next(PUBLISH) for _ in range(4)]
    assert len({each.id for each in sent}) == 4
    subscriber.acknowledge(sent.pop(0))
    assert subscriber.drain() == []
    subscriber.disconnect()
    client.publish(topic, "e", qos)
    *again, new = resume(subscriber.id).drain(4)
    assert [(m.id, m.body, m.dup) for m in again] == [(m.id, m.body, True) for m in sent]
    assert (new.body, new.dup) == (b"e", False)
    assert new.id not in {each.id for each in sent}


@checks(v3="4.3.3-1 4.4.0-1 4.6.0-4", v5="4.3.3-4..6 4.4.0-1 4.6.0-4")
def test_pubrel_is_repeated_instead_of_its_message(client, resume, topic):
    subscriber = resume().subscribe(topic, 2)
    for body in "abc":
        client.publish(topic, body, 2)
    ids = [subscriber.next(PUBLISH).id for _ in range(3)]
    for each in ids:
        subscriber.answer(PUBREC, each)
    assert [subscriber.next(PUBREL).id for _ in ids] == ids
    subscriber = resume(subscriber.id)
    for each in ids:
        subscriber.next(PUBREL, each)
        subscriber.answer(PUBCOMP, each)
    assert subscriber.drain() == []
    subscriber.disconnect()
    assert resume(subscriber.id).drain() == []


@checks(v5="4.4.0-2 4.3.3-4")
@pytest.mark.parametrize(("qos", "kind"), [(1, PUBACK), (2, PUBREC)], ids=["1", "2"])
def test_rejected_message_is_finished(client, resume, topic, qos, kind):
    subscriber = resume(receive_max=1).subscribe(topic, qos)
    client.publish(topic, "a", qos)
    assert subscriber.answer(kind, subscriber.next(PUBLISH).id, 0x80).drain() == []
    subscriber.disconnect()
    assert resume(subscriber.id).drain() == []


@checks(v3="4.6.0-2..3 4.6.0-5..6", v5="4.6.0-2..3 4.6.0-5..6")
@pytest.mark.parametrize("qos", [0, 1, 2])
def test_messages_and_acknowledgements_keep_their_order(client, subscriber, topic, qos):
    """Every other message has no subscriber, so a server could acknowledge it sooner."""
    ids = range(20, 0, -1)
    client.send(*(client.packets.publish(topic + "x" * (n % 2), str(n), qos, n) for n in ids))
    for each in ids if qos else ():
        client.next(PUBACK if qos == 1 else PUBREC, each)
    for each in ids if qos == 2 else ():
        client.answer(PUBREL, each)
    assert [int(each.body) for each in subscriber.drain(10)] == list(ids[::2])


@checks(v5="3.3.4-9..10 4.9.0-1..3")
@pytest.mark.parametrize("qos", [1, 2])
def test_receive_maximum_holds_back_only_messages(client, connect, topic, qos):
    subscriber = connect(receive_max=2).subscribe(topic, qos)
    for body in "abcd":
        client.publish(topic, body, qos)
    held = [subscriber.next(PUBLISH)]
    for _ in range(3):
        held.append(subscriber.next(PUBLISH))
        if qos == 2:
            subscriber.answer(PUBREC, held[-2].id).next(PUBREL)
        subscriber.subscribe(f"{topic}/other").publish(f"{topic}/nobody")
        assert subscriber.ping().backlog == []
        subscriber.answer(PUBACK if qos == 1 else PUBCOMP, held[-2].id)
    assert text(held) == "abcd"


@checks(v5="3.3.4-9 4.9.0-1")
def test_lower_receive_maximum_applies_to_repeated_messages(client, resume, topic):
    subscriber = resume().subscribe(topic)
    for body in "abc":
        client.publish(topic, body)
        subscriber.next(PUBLISH)
    subscriber = resume(subscriber.id, receive_max=1)
    first = subscriber.next(PUBLISH)
    assert subscriber.subscribe(topic).ping().backlog == []
    assert text([subscriber.acknowledge(first), *subscriber.drain()]) == "abc"


@checks(v5="3.1.2-24..25")
@pytest.mark.parametrize("qos", [0, 1, 2])
def test_message_over_the_clients_limit_is_skipped(client, resume, subscriber, topic, qos):
    size = len(client.packets.publish(topic, "a" * 50, qos))
    small = resume(size_max=size, receive_max=1).subscribe(topic, qos)
    for count in 52, 51, 50:
        client.publish(topic, "a" * count, qos)
    assert len(subscriber.drain(3)) == 3
    assert len(small.only().body) == 50
    small.disconnect()
    assert resume(small.id).drain() == []


@checks(v5="3.3.2-4 3.3.2-15..18 3.3.2-20")
@pytest.mark.parametrize(
    "properties",
    [
        {"is_text": 1, "content_type": "text/ü", "response_topic": "a.b/*", "correlation": b"7"},
        {"is_text": 0, "correlation": bytes(range(256)) * 2, "content_type": "é" * 300},
        {"response_topic": "r" * 300},
        {"pairs": [("b", "1"), ("a", "2"), ("b", "1"), ("", ""), ("n" * 300, "v")]},
        {
            "pairs": [
                ("priority", "x"),
                ("z", "1"),
                ("streamlog.qos", "0"),
                ("BCC", "a"),
                ("CC", ""),
            ]
        },
        {"pairs": [(str(number), "v") for number in range(300, 0, -1)]},
    ],
    ids=["usual", "long", "long topic", "repeated names", "special names", "many names"],
)
def test_properties_arrive_unchanged(client, connect, subscriber, topic, properties):
    client.publish(topic, retain=True, **properties)
    assert subscriber.receive().properties == properties
    assert connect().subscribe(topic).receive().properties == properties


@checks(v5="3.3.2-5..6")
def test_waiting_and_retained_messages_expire(client, connect, resume, topic):
    (absent := resume()).subscribe(f"{topic}/#").disconnect()
    begin = time.monotonic()
    client.publish(f"{topic}/a", "a", retain=True, expiry=1)
    client.publish(f"{topic}/b", "b", retain=True, expiry=600)
    time.sleep(2.1)
    for subscriber in resume(absent.id), connect().subscribe(f"{topic}/#"):
        assert 599 - (time.monotonic() - begin) <= subscriber.only().properties["expiry"] <= 598


@pytest.mark.exhaustive
@checks(v5="4.3.3-7 4.3.3-13")
def test_expiry_does_not_interrupt_qos_2(client, resume, topic):
    subscriber = resume().subscribe(topic, 2)
    client.publish(topic, "a", 2, expiry=5)
    sent = subscriber.next(PUBLISH)
    client.send(client.packets.publish(f"{topic}/nobody", "b", 2, packet_id=7, expiry=1))
    client.next(PUBREC, 7)
    subscriber.drop()
    time.sleep(6.1)
    assert client.answer(PUBREL, 7).next(PUBCOMP, 7).code == 0
    assert [each.id for each in resume(subscriber.id).drain()] == [sent.id]


@checks(v5="3.2.2-17 3.3.2-9 3.3.2-12")
def test_each_alias_up_to_the_servers_maximum_works(client, connect, topic):
    subscriber = connect().subscribe(f"{topic}/#")
    aliases = range(1, client.connack.properties["alias_max"] + 1)
    topics = [f"{topic}/{alias}" for alias in aliases]
    for names in topics[::-1], topics, [""] * len(topics):
        for alias, name in zip(aliases, names, strict=True):
            client.publish(name, qos=0, alias=alias)
    assert [each.topic for each in subscriber.drain(3 * len(topics))] == topics[::-1] + 2 * topics
    client.publish(topic, qos=0, alias=aliases.stop)
    assert client.closing_code()


@checks(v5="3.3.2-7")
def test_aliases_end_with_their_connection(resume, topic):
    (client := resume(node=1)).publish(topic, alias=1)
    (client := resume(client.id, node=1)).publish("", qos=0, alias=1)
    assert client.closing_code()


@checks(v5="3.1.2-26..27 3.3.2-8 3.3.2-11")
def test_server_uses_only_the_aliases_that_a_client_allows(client, connect, topic):
    subscribers = {connect(): 0, connect(alias_max=0): 0, connect(alias_max=1): 1}
    for each in subscribers:
        each.subscribe(f"{topic}/#")
    for alias in 1, 2, 1, 2:
        client.publish(f"{topic}/{alias}", alias=alias)
    for each, limit in subscribers.items():
        allowed = {None, *range(1, limit + 1)}
        assert {message.properties.get("alias") for message in each.drain(4)} <= allowed
