"""CONNECT and its answer, client ids, logins, permissions and the keep-alive."""

import string
import time

import pytest

from tests.mqtt.brokers import LOGIN
from tests.mqtt.packets import (
    CONNACK,
    PINGREQ,
    PUBACK,
    PUBCOMP,
    PUBREC,
    PUBREL,
    SUBACK,
    V3,
    packet,
)
from tests.mqtt.statements import checks
from tests.mqtt.wire import text, unique, will


@checks(v3="3.1.4-4 3.2.0-1 3.12.4-1", v5="3.1.4-5 3.2.0-1 3.2.2-1 3.12.4-1")
def test_connack_precedes_the_answers_to_packets_that_were_sent_early(dial, topic):
    client = dial()
    packets = client.packets
    client.send(
        packets.connect(unique()),
        packets.subscribe((topic, 1)),
        packets.publish(topic, packet_id=2),
    )
    client.ping()
    assert client.next(CONNACK).code == 0
    assert client.next(SUBACK, 1).codes == [1]
    client.next(PUBACK, 2)
    assert client.only().body == b"a"


@checks(v3="7.0.0-2 7.1.1-1", v5="4.2-1")
def test_packets_may_arrive_byte_by_byte(dial, subscriber, topic):
    client = dial()
    for byte in client.packets.connect(unique()) + client.packets.publish(topic, "a" * 130):
        client.send(bytes([byte]))
        time.sleep(0.0002)
    assert subscriber.only().body == b"a" * 130


@checks(v3="3.1.2-1", v5="3.1.2-1")
def test_unknown_protocol_name(dial):
    client = dial()
    client.send(client.packets.connect().replace(b"MQTT", b"MQTX"))
    assert client.closing_code() in {None, 0x01, 0x84}


@checks(v3="3.1.2-2", v5="3.1.2-2")
def test_unknown_protocol_level(dial, version):
    """The server cannot know this client's format, so it answers in that of 3.1.1."""
    client = dial()
    client.version = V3
    client.send(client.packets.connect().replace(b"MQTT%c" % version, b"MQTT\x06"))
    assert client.closing_code() == 0x01


@checks(v3="3.1.3-5", v5="3.1.3-5")
def test_portable_client_ids(connect):
    letters = string.digits + string.ascii_letters
    for client in [
        connect(each) for each in ("a", "A", letters[:23], letters[23:46], letters[46:])
    ]:
        client.ping()


@checks(v3="3.1.3-6", v5="3.1.3-6")
def test_clients_without_ids_have_separate_sessions(connect, topic):
    first, second = connect("").subscribe(topic), connect("")
    second.publish(topic)
    assert (text(first.drain()), text(second.drain())) == ("a", "")


@checks(v5="3.1.3-7 3.2.2-16")
def test_assigned_id_names_the_session(connect, resume):
    clients = [connect("", session_expiry=600) for _ in range(4)]
    ids = [each.connack.properties["assigned_id"] for each in clients]
    assert len(set(ids)) == 4
    clients[0].disconnect()
    assert resume(ids[0]).connack.is_resumed


@checks(v3="3.1.3-7..9 3.2.2-5")
def test_persistent_session_needs_an_id(dial):
    client = dial()
    client.send(client.packets.connect("", clean=False))
    assert client.closing_code() == 0x02


@checks(v5="3.1.2-28 4.12.0-6")
def test_connack_denies_no_feature_and_has_nothing_unrequested(connect):
    for client in connect(), connect(wants_response_information=0):
        properties = client.connack.properties
        assert not {"qos_max", "response_information", "authentication_method"} & set(properties)
        assert all(value for name, value in properties.items() if name.startswith("has_"))


@checks(v5="4.12.0-1")
def test_enhanced_authentication_is_refused(dial):
    client = dial()
    client.send(client.packets.connect(authentication_method="SCRAM-SHA-1"))
    assert client.closing_code() == 0x8C


@pytest.mark.exhaustive
@checks(v3="3.1.2-24", v5="3.1.2-22 3.2.2-22")
def test_only_a_silent_client_is_closed_after_its_keep_alive(connect, subscriber, topic):
    begin = time.monotonic()
    silent, patient = connect(keep_alive=2, will=will(topic)), connect(keep_alive=600)
    assert "server_keep_alive" not in silent.connack.properties
    assert silent.closing_code() in {None, 0x8D}
    assert time.monotonic() - begin >= 3
    assert subscriber.only().body == b"w"
    patient.ping()


@pytest.mark.exhaustive
@checks(v5="3.1.2-22")
def test_any_packet_renews_the_keep_alive(connect, topic):
    client = connect(keep_alive=5)
    for _ in range(50):
        client.publish(topic, qos=0)
        time.sleep(0.2)
    client.ping()


@checks(v3="3.1.3-1", v5="3.1.3-1")
def test_connect_with_all_fields(log_in, topic):
    subscriber = log_in().subscribe(topic)
    log_in(will=will(topic, "gone")).close()
    assert subscriber.only().body == b"gone"


@checks(v3="3.1.4-5 3.2.2-4..5", v5="3.1.4-2 3.1.4-6 3.2.2-6..8 4.13.2-1")
def test_refused_login_has_no_effect(dial, secured, log_in, topic):
    owner, client = log_in(clean=False).subscribe(topic), dial(secured)
    hello = client.packets.connect(owner.id, clean=False, will=will(topic), login=(LOGIN[0], "no"))
    client.send(hello, client.packets.publish(topic), packet(PINGREQ))
    assert client.closing_code() in {0x04, 0x05, 0x86, 0x87}
    assert owner.drain() == []


@checks(v5="3.4.2-1 3.5.2-1 4.3.3-9")
@pytest.mark.parametrize("qos", [1, 2])
def test_forbidden_message_frees_its_packet_id(log_in, topic, qos):
    client = log_in().subscribe("read-only/a").subscribe(topic)
    assert client.publish("read-only/a", "a", qos, packet_id=7).code == 0x87
    assert client.publish(topic, "b", qos, packet_id=7).code == 0
    assert client.only().body == b"b"


def provoke_errors(client):
    """Return one acknowledgement of each kind, for requests that a server may want to explain."""
    return [
        client.publish("read-only/a", qos=1),
        client.publish("read-only/a", qos=2),
        client.answer(PUBREC, 7).next(PUBREL, 7),
        client.answer(PUBREL, 8).next(PUBCOMP, 8),
        client.try_subscribe(("forbidden/a", 1)),
        client.unsubscribe("unknown"),
    ]


@checks(v5="3.1.2-29 3.6.2-1 3.7.2-1")
def test_client_can_decline_explanations(log_in):
    assert [each.properties for each in provoke_errors(log_in(wants_problems=0))] == [{}] * 6


@checks(v5="3.4.2-2..3 3.5.2-2..3 3.6.2-2..3 3.7.2-2..3 3.9.2-1..2 3.11.2-1..2 3.14.2-3..4")
def test_explanations_are_left_out_if_they_do_not_fit(log_in):
    """The client checks the size of every packet. The limit leaves room only for CONNACK."""
    provoke_errors(client := log_in(size_max=24))
    client.send(client.packets.publish("t", qos=3))
    assert client.closing_code() == 0x81


@checks(v5="3.2.2-19..20")
def test_refusal_fits_a_small_client(dial, secured):
    assert dial(secured).connect(login=(LOGIN[0], "no"), size_max=16).code in {0x86, 0x87}
