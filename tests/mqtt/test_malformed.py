"""A packet that breaks a rule closes its connection, and no other."""

import pytest

from tests.mqtt.packets import (
    AUTH,
    DISCONNECT,
    NO_LOCAL,
    PINGREQ,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    SUBACK,
    V3,
    V5,
    packet,
    string,
)
from tests.mqtt.statements import cases, checks
from tests.mqtt.wire import will

NOT_UTF8, SURROGATE, OVERLONG = b"a\xff", b"\xed\xa0\x80", b"\xc0\xaf"


def table(*rows):
    """Run a test for rows of a name, the statements of 3.1.1 and of 5.0, and a packet's builder."""
    found = [case for name, v3, v5, build in rows for case in cases(name, build, v3=v3, v5=v5)]
    return pytest.mark.parametrize(("version", "build"), found)


def flipped(data, bits):
    return bytes([data[0] ^ bits]) + data[1:]


@table(
    ("ping first", "3.1.0-1", "3.1.0-1", lambda _: packet(PINGREQ)),
    ("publish first", "3.1.0-1", "3.1.0-1", lambda p: p.publish("t")),
    ("header flags", "2.2.2-1..2", "2.1.3-1", lambda p: flipped(p.connect(), 1)),
    ("reserved flag", "3.1.2-3 3.2.2-6", "3.1.2-3 3.14.0-1", lambda p: p.connect(flags=0x01)),
    ("missing will", "3.1.2-9", "3.1.2-9", lambda p: p.connect(flags=0x04)),
    ("surplus will", "3.1.2-11", "", lambda p: p.connect(tail=string("t") + string("w"))),
    ("QoS without will", "3.1.2-13", "3.1.2-11", lambda p: p.connect(flags=0x08)),
    ("retain without will", "3.1.2-15", "3.1.2-13", lambda p: p.connect(flags=0x20)),
    ("will at QoS 3", "3.1.2-14", "3.1.2-12", lambda p: p.connect(will=will("t", qos=3))),
    ("surplus user", "3.1.2-18", "3.1.2-16", lambda p: p.connect(tail=string("u"))),
    ("missing user", "3.1.2-19", "3.1.2-17", lambda p: p.connect(flags=0x80)),
    ("surplus password", "3.1.2-20", "3.1.2-18", lambda p: p.connect(login=["u"], tail=b"\0\1p")),
    ("missing password", "3.1.2-21", "3.1.2-19", lambda p: p.connect(login=["u"], flags=0x40)),
    ("only a password", "3.1.2-22", None, lambda p: p.connect(flags=0x40, tail=string("p"))),
    ("missing id", "3.1.3-3 3.1.4-1", "3.1.3-3 3.1.4-1", lambda p: p.connect(None)),
    ("binary id", "3.1.3-4", "3.1.3-4 3.1.3-8", lambda p: p.connect(NOT_UTF8)),
    ("binary will topic", "3.1.3-10", "3.1.3-11", lambda p: p.connect(will=will(NOT_UTF8))),
    ("wildcard in will", "4.7.1-1", "4.7.0-1", lambda p: p.connect(will=will("t/#"))),
    ("empty will topic", "4.7.3-1", "4.7.3-1", lambda p: p.connect(will=will(""))),
    ("binary user", "3.1.3-11", "3.1.3-12", lambda p: p.connect(login=[NOT_UTF8])),
    ("receive maximum 0", None, "4.13.1-1", lambda p: p.connect(receive_max=0)),
    ("packet size 0", None, "4.13.1-1", lambda p: p.connect(size_max=0)),
    ("repeated property", None, "4.13.1-1", lambda p: p.connect(session_expiry=[1, 1])),
)
def test_first_packet(dial, version, build):
    client = dial()
    client.send(build(client.packets))
    assert client.closing_code() is None or version == V5


@table(
    ("second connect", "3.1.0-2", "3.1.0-2 3.2.0-2", lambda p: p.connect()),
    ("type 0", "4.8.0-1", "4.13.1-1", lambda _: packet(0)),
    ("length of five bytes", "4.8.0-1", "4.13.1-1", lambda _: b"\x30\x80\x80\x80\x80\x01"),
    ("ping flags", "2.2.2-1..2", "2.1.3-1", lambda _: packet(PINGREQ | 1)),
    ("puback flags", "2.2.2-1..2", "2.1.3-1", lambda _: packet(PUBACK | 2, b"\0\1")),
    ("pubrec flags", "2.2.2-1..2", "2.1.3-1", lambda _: packet(PUBREC | 4, b"\0\1")),
    ("pubcomp flags", "2.2.2-1..2", "2.1.3-1", lambda _: packet(PUBCOMP | 8, b"\0\1")),
    ("pubrel flags", "3.6.1-1", "3.6.1-1", lambda _: packet(PUBREL ^ 2, b"\0\1")),
    ("auth flags", None, "3.15.1-1", lambda _: packet(AUTH | 1)),
    ("auth", "4.8.0-1", "4.12.0-7", lambda _: packet(AUTH, b"\x19\0")),
    ("binary topic", "1.5.3-1 3.3.2-1", "1.5.4-1 3.3.2-1", lambda p: p.publish(NOT_UTF8)),
    ("surrogate", "1.5.3-1", "1.5.4-1", lambda p: p.publish(SURROGATE)),
    ("overlong character", "1.5.3-1", "1.5.4-1", lambda p: p.publish(OVERLONG)),
    ("null in topic", "1.5.3-2 4.7.3-2", "1.5.4-2 4.7.3-2", lambda p: p.publish("a\0")),
    ("missing topic", "3.3.2-1", "3.3.2-1", lambda _: packet(PUBLISH)),
    ("empty topic", "4.7.3-1", "4.7.3-1", lambda p: p.publish("")),
    ("plus in topic", "3.3.2-2 4.7.1-1", "3.3.2-2 4.7.0-1", lambda p: p.publish("t/+")),
    ("hash in topic", "3.3.2-2 4.7.1-1", "3.3.2-2 4.7.0-1", lambda p: p.publish("t/#")),
    ("publish at QoS 3", "3.3.1-4", "3.3.1-4", lambda p: p.publish("t", qos=3)),
    ("dup at QoS 0", "3.3.1-2", "3.3.1-2", lambda p: p.publish("t", qos=0, dup=True)),
    ("publish id 0", "2.3.1-1", "2.2.1-3", lambda p: p.publish("t", packet_id=0)),
    ("missing properties", None, "2.2.2-1", lambda _: packet(PUBLISH, string("t"))),
    ("binary name", None, "1.5.7-1", lambda p: p.publish("t", pairs=(NOT_UTF8, "v"))),
    ("null in value", None, "1.5.7-1", lambda p: p.publish("t", pairs=("n", "\0"))),
    ("alias 0", None, "3.3.2-8", lambda p: p.publish("t", alias=0)),
    ("binary response", None, "3.3.2-13", lambda p: p.publish("t", response_topic=NOT_UTF8)),
    ("wildcard response", None, "3.3.2-14", lambda p: p.publish("t", response_topic="#")),
    ("binary type", None, "3.3.2-19", lambda p: p.publish("t", content_type=NOT_UTF8)),
    ("subscription id", None, "3.3.4-6", lambda p: p.publish("t", subscription_ids=1)),
    ("foreign property", None, "4.13.1-1", lambda p: p.publish("t", receive_max=1)),
    ("subscribe flags", "3.8.1-1", "3.8.1-1", lambda p: flipped(p.subscribe(("t", 0)), 2)),
    ("subscribe id 0", "2.3.1-1", "2.2.1-3", lambda p: p.subscribe(("t", 0), packet_id=0)),
    ("binary filter", "3.8.3-1", "3.8.3-1", lambda p: p.subscribe((NOT_UTF8, 0))),
    ("null in filter", "4.7.3-2", "4.7.3-2", lambda p: p.subscribe(("a\0", 0))),
    ("empty subscribe", "3.8.3-3", "3.8.3-2", lambda p: p.subscribe()),
    ("subscribe at QoS 3", "3.8.3-4", "4.13.1-1", lambda p: p.subscribe(("t", 3))),
    ("reserved option", "3.8.3-4", "3.8.3-5", lambda p: p.subscribe(("t", 0x40))),
    ("option of MQTT 5", "3.8.3-4", None, lambda p: p.subscribe(("t", NO_LOCAL))),
    ("retain handling 3", None, "4.13.1-1", lambda p: p.subscribe(("t", 0x30))),
    ("subscription id 0", None, "4.13.1-1", lambda p: p.subscribe(("t", 0), subscription_ids=0)),
    ("shared no local", None, "3.8.3-4", lambda p: p.subscribe(("$share/g/t", NO_LOCAL))),
    ("unsubscribe flags", "3.10.1-1", "3.10.1-1", lambda p: flipped(p.unsubscribe("t"), 1)),
    ("unsubscribe id 0", "2.3.1-1", "2.2.1-3", lambda p: p.unsubscribe("t", packet_id=0)),
    ("binary unsubscribe", "3.10.3-1", "3.10.3-1", lambda p: p.unsubscribe(NOT_UTF8)),
    ("empty unsubscribe", "3.10.3-2", "3.10.3-2", lambda p: p.unsubscribe()),
)
def test_later_packet(connect, build):
    client, bystander = connect(node=1), connect(node=1)
    client.send(build(client.packets))
    client.closing_code()
    bystander.ping()


@table(
    ("empty", "4.7.3-1", "4.7.3-1", lambda p: p.subscribe(("", 0))),
    ("hash in level", "4.7.1-2", "4.7.1-1", lambda p: p.subscribe(("a#", 0))),
    ("hash not last", "4.7.1-2", "4.7.1-1", lambda p: p.subscribe(("a/#/b", 0))),
    ("plus in level", "4.7.1-3", "4.7.1-2", lambda p: p.subscribe(("a+/b", 0))),
    ("empty share name", None, "4.8.2-1", lambda p: p.subscribe(("$share//t", 0))),
    ("plus as share name", None, "4.8.2-2", lambda p: p.subscribe(("$share/+/t", 0))),
    ("hash as share name", None, "4.8.2-2", lambda p: p.subscribe(("$share/#/t", 0))),
    ("only a share name", None, "4.8.2-2", lambda p: p.subscribe(("$share/g", 0))),
    ("empty shared filter", None, "4.8.2-2", lambda p: p.subscribe(("$share/g/", 0))),
)
def test_invalid_filter(client, version, build):
    """MQTT 5 has a reason code for this, so its servers need not close the connection."""
    client.send(build(client.packets))
    if answer := client.read():
        assert version == V5
        assert answer.kind in {SUBACK, DISCONNECT}
        assert answer.code >= 0x80


@checks(v3="3.14.1-1", v5="3.14.1-1 3.14.2-1..2 3.14.4-1..2 4.13.2-1")
def test_disconnect_with_flags_is_an_error(connect, subscriber, topic, version):
    client = connect(will=will(topic))
    client.send(packet(DISCONNECT | 1), packet(PINGREQ))
    assert client.closing_code() == (None if version == V3 else 0x81)
    assert subscriber.only().body == b"w"
