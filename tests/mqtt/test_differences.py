"""The scenarios in which Mosquitto and streamlog differ by choice, with the behaviour of both.

deviations.py lists those in which Mosquitto departs from the specification.
"""

import pytest

from streamlog.client.sync import Client
from tests.mqtt.brokers import USER
from tests.mqtt.packets import PUBACK, PUBREC, V3, Packet
from tests.mqtt.statements import checks
from tests.mqtt.wire import text, unique
from tests.support.brokers import STREAMLOG
from tests.support.patience import PATIENT


@pytest.fixture
def ours(broker):
    return broker.name == STREAMLOG


def test_topics_and_filters_have_at_most_255_bytes(client, ours):
    client.subscribe("a" * 255).publish("a" * 255)
    assert client.only().topic == "a" * 255
    assert client.try_subscribe(("a" * 256, 1)).code == (0x8F if ours else 1)
    assert client.publish("a" * 256).code == (0x90 if ours else 0)


def test_overlapping_subscriptions_get_one_copy(client, topic, ours):
    client.subscribe(topic).subscribe(f"{topic}/#").publish(topic)
    assert text(client.drain()) == ("a" if ours else "aa")


def test_qos_2_message_is_delivered_before_pubrel(client, subscriber, topic, ours):
    client.send(client.packets.publish(topic, qos=2))
    client.next(PUBREC)
    assert text(subscriber.drain()) == ("a" if ours else "")


@checks(v3="3.9.3-1..2", v5="3.9.3-1..2")
def test_forbidden_filter_is_refused(log_in, topic, version, ours):
    refusal = 0x80 if version == V3 else 0x87
    codes = log_in().try_subscribe(("forbidden/a", 1), (topic, 2)).codes
    assert codes == [refusal if ours else 1, 2]


@checks(v3="3.3.5-2")
def test_forbidden_message_closes_the_connection(log_in, ours):
    subscriber, client = log_in().subscribe("read-only/a"), log_in()
    client.send(client.packets.publish("read-only/a"))
    assert client.read() == (None if ours else Packet(PUBACK, 1))
    assert subscriber.drain() == []


@checks(v3="", v5="3.2.2-8")
def test_wrong_password_has_its_own_code(dial, secured, version, ours):
    wrong_password, not_authorized = (4, 5) if version == V3 else (0x86, 0x87)
    assert dial(secured).connect(login=(USER, "no")).code == (
        wrong_password if ours else not_authorized
    )


@checks(v3="3.1.3-9", v5="3.1.3-8")
def test_client_ids_have_at_most_255_bytes(connect, dial, version, ours):
    connect("a" * 255)
    client, refusal = dial(), 0x02 if version == V3 else 0x85
    assert client.connect("a" * 256).code == (refusal if ours else 0)
    assert not ours or client.read() is None


def test_there_are_no_statistics_under_sys(client, ours):
    client.try_subscribe(("$SYS/broker/version", 1))
    assert len(client.drain()) == (0 if ours else 1)


@checks(v3="4.8.0-2", v5="3.4.2-1")
def test_full_queue_refuses_a_message(broker, client, version, ours):
    """Mosquitto has no queues to bind, so nothing can refuse its message."""
    name, full = unique(), {"x-max-length": 1, "x-overflow": "reject-publish"}
    if ours:
        with Client(broker.cluster.bootstrap, policy=PATIENT) as native:
            native.admin().declare_messaging_queue(name, arguments=full)
            native.admin().declare_binding("amq.topic", name, key=name)
    assert client.publish(name).code < 0x80
    if ours and version == V3:
        client.send(client.packets.publish(name))
        client.closing_code()
    else:
        assert (client.publish(name).code >= 0x80) == ours
