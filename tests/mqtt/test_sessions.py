"""Sessions, takeovers and wills. On streamlog, each new connection goes to the next node."""

import time

import pytest

from tests.mqtt.packets import DISCONNECT, PUBLISH, packet
from tests.mqtt.statements import checks
from tests.mqtt.wire import text, will

LONG_S = 600


@checks(
    v3="3.1.2-4..5 3.1.3-2 3.2.2-2..3 4.1.0-1 4.5.0-1",
    v5="3.1.2-5..6 3.1.2-23 3.1.3-2 3.2.2-3 4.5.0-1",
)
@pytest.mark.parametrize("ending", ["disconnect", "drop"])
def test_session_keeps_subscriptions_and_collects_messages(client, resume, topic, ending):
    first = resume().subscribe(topic, 2)
    assert not first.connack.is_resumed
    getattr(first, ending)()
    client.publish(topic, "a", 1)
    client.publish(topic, "b", 2)
    second, stranger = resume(first.id), resume()
    client.publish(topic, "c")
    assert (second.connack.is_resumed, text(second.drain())) == (True, "abc")
    assert (stranger.connack.is_resumed, text(stranger.drain())) == (False, "")


@checks(v3="3.1.2-6 3.1.4-3 3.2.2-1", v5="3.1.2-4 3.1.4-4 3.2.2-2")
def test_clean_start_discards_the_session_and_leaves_none(client, connect, resume, topic):
    last = resume()
    for start in connect, resume:
        last.subscribe(topic).disconnect()
        client.publish(topic)
        last = start(last.id)
        client.publish(topic)
        assert (last.connack.is_resumed, last.drain()) == (False, [])


@checks(v3="3.1.2-6")
def test_clean_session_is_not_resumed_by_a_takeover(subscriber, resume, topic):
    client = resume(subscriber.id)
    client.publish(topic)
    assert (client.connack.is_resumed, client.drain()) == (False, [])


@checks(v3="3.1.4-2", v5="3.1.4-3")
def test_takeover_closes_the_old_connection_and_moves_its_messages(client, resume, topic):
    old = resume().subscribe(topic)
    client.publish(topic)
    sent = old.next(PUBLISH)
    again = resume(old.id).only()
    assert (again.id, again.dup) == (sent.id, True)
    old.closing_code()


@checks(v5="3.1.4-3")
def test_takeover_is_explained(client, connect):
    connect(client.id)
    assert client.closing_code() == 0x8E


@pytest.mark.exhaustive
@checks(v3="4.1.0-2", v5="4.1.0-1")
def test_session_does_not_expire_while_it_is_connected(connect, topic):
    client = connect(session_expiry=1).subscribe(topic)
    time.sleep(2)
    client.publish(topic)
    assert client.only().body == b"a"


@checks(v5="3.1.2-8 4.1.0-2")
def test_session_expires_and_sends_its_delayed_will(connect, resume, subscriber, topic):
    client = connect(session_expiry=1, will=will(topic, will_delay=LONG_S))
    client.drop()
    assert subscriber.only().body == b"w"
    assert not resume(client.id).connack.is_resumed


@checks(v5="4.1.0-2")
def test_disconnect_can_end_the_session(resume):
    (client := resume()).disconnect(session_expiry=0)
    assert not resume(client.id).connack.is_resumed


@checks(v5="4.13.1-1")
def test_disconnect_cannot_make_a_session_persistent(client):
    client.send(packet(DISCONNECT, b"\0", client.packets.properties(session_expiry=LONG_S)))
    assert client.closing_code() == 0x82


@checks(v3="3.1.2-8..9 3.1.2-14 3.1.2-16..17", v5="3.1.2-7..8 3.1.2-12 3.1.2-14..15")
@pytest.mark.parametrize(("qos", "retain"), [(0, False), (1, True), (2, False)])
def test_will_has_its_qos_and_retain_flag(connect, subscriber, topic, qos, retain):
    client = connect(will=will(topic, b"\0\xff", qos, retain))
    assert subscriber.drain() == []
    client.close()
    message = subscriber.only()
    assert (message.topic, message.body, message.qos) == (topic, b"\0\xff", qos)
    assert [each.retain for each in connect().subscribe(topic).drain()] == [True] * retain


@checks(v3="3.1.2-10 3.1.2-12 3.14.4-3", v5="3.1.2-10 3.14.4-3")
@pytest.mark.parametrize(("ending", "expected"), [("disconnect", ""), ("drop", "w")])
def test_will_belongs_to_one_connection(connect, resume, subscriber, topic, ending, expected):
    getattr(client := resume(will=will(topic)), ending)()
    resume(client.id).drop()
    connect(client.id)
    assert text(subscriber.drain(len(expected))) == expected


@checks(v3="3.14.4-3", v5="3.14.4-3")
@pytest.mark.parametrize("qos", [0, 1])
def test_last_packets_count_although_the_client_closes_at_once(connect, subscriber, topic, qos):
    client = connect(will=will(topic))
    client.send(client.packets.publish(topic, "a", qos), packet(DISCONNECT))
    client.drop()
    connect(client.id)
    assert subscriber.only().body == b"a"


@checks(v3="3.1.2-8", v5="3.1.2-8")
@pytest.mark.parametrize("clean", [True, False], ids=["clean", "resumed"])
def test_takeover_sends_the_will(resume, subscriber, topic, clean):
    resume(resume(will=will(topic)).id, clean=clean)
    assert subscriber.only().body == b"w"


@checks(v5="3.1.2-8 3.1.3-10")
def test_disconnect_can_ask_for_the_will_with_its_properties(connect, subscriber, topic):
    pairs = [("b", "1"), ("a", "2"), ("b", "0")]
    properties = {"pairs": pairs, "content_type": "a/b", "correlation": b"\xff", "is_text": 1}
    connect(will=will(topic, **properties)).disconnect(0x04)
    assert subscriber.only().properties == properties


@pytest.mark.exhaustive
@checks(v5="3.1.2-8")
def test_will_waits_for_its_delay_and_then_begins_to_expire(resume, subscriber, topic):
    client, begin = resume(will=will(topic, will_delay=6, expiry=5)), time.monotonic()
    client.close()
    assert subscriber.receive().body == b"w"
    assert time.monotonic() - begin >= 5  # Mosquitto counts whole seconds.


@checks(v5="3.1.2-8 3.1.3-9")
@pytest.mark.parametrize("returns", [True, False])
def test_delayed_will_is_cancelled_only_by_resuming(connect, resume, subscriber, topic, returns):
    (client := resume(will=will(topic, will_delay=LONG_S))).drop()
    assert subscriber.drain() == []
    if returns:
        resume(client.id).drop()
    connect(client.id)  # This ends the session, which sends a will that is still waiting.
    assert text(subscriber.drain(not returns)) == ("" if returns else "w")
