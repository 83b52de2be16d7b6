"""How a message is stored, and what the clients of other protocols see of it."""

from types import SimpleNamespace

import pytest

from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.values import Scalar
from streamlog.protocols.amqp1.errors import Amqp1Error
from streamlog.protocols.amqp1.messages import encode_message, to_envelope_and_body
from streamlog.protocols.amqp1.sections import APPLICATION_PROPERTIES, MessageSections
from streamlog.protocols.amqp1.values import NUMBER_CLASSES, Amqp1ValueReader
from tests.support.simulated import amqp_world, mqtt_world
from tests.support.simulated.amqp1_world import message


def stored(data):
    return to_envelope_and_body(data, MessageSections(data), Address("", "q"), 0)


def test_the_stored_format():
    original = b"text:amqp1:" + bytes.fromhex("c01303 a005005377a102 810000000000000002 a000")
    envelope, body = stored(message("hi"))
    assert (envelope.protocol_details, body) == (original, b"hi")
    assert stored(message(b"a") + message(b"b"))[1] == b"ab"


def test_only_valid_text_becomes_a_text_message():
    text = Envelope(properties={"content_type": "text/plain"})
    for envelope, body, expected in (
        (text, b"a", "a"),
        (text, b"\xff", b"\xff"),
        (Envelope(), b"a", b"a"),
    ):
        assert encode_message(envelope, body, 0)[0].endswith(message(expected))


@pytest.mark.parametrize(
    "data",
    [
        "f000000005ffffffff40",
        "e00b03e0" + "02ff40" * 3,
        "0040" * 40 + "40",
        "c0030140",
        "c1020140",
        "a101ff",
        "57ff",
    ],
)
def test_bad_values_are_refused(data):
    with pytest.raises(Amqp1Error):
        Amqp1ValueReader(bytes.fromhex(data)).read_value()


def test_properties_map_but_do_not_act_as_those_of_amqp_0_9_1(world):
    own = {"CC": "p", "BCC": ["p"], "priority": "high", "n": NUMBER_CLASSES["int32"](7)}
    peer = world.amqp1().fill("x", "p").fill("ab", own=own, subject="s", user_id=b"admin")
    got = world.connect().get().envelope
    assert (got.headers["x-amqp1-CC"], got.headers["n"]) == ("p", Scalar("int32", 7))
    assert got.properties == {"type": "s", "user_id": "admin", "priority": 4, "delivery_mode": 1}
    peer.receiver()
    assert (peer.take()[0].parts.map_sections[APPLICATION_PROPERTIES], world.left("p")) == (
        own,
        "x",
    )


def test_requests_and_replies_cross_protocols_in_both_directions(world):
    peer, script = world.amqp1(), world.stomp().ok("SUBSCRIBE", "/topic/out")
    device = world.mqtt("out", "back", user="admin", secret=world.admin, options=0)
    opener = SimpleNamespace(socket=lambda node: amqp_world.AmqpWorld.socket(world, node))
    rabbit = amqp_world.AmqpWorld.amqp(opener, "admin", world.admin)  # type: ignore[arg-type]
    queue, direct = rabbit.ok("queue.declare", exclusive=True).queue, "amq.rabbitmq.reply-to"
    rabbit.ok("queue.bind", queue=queue, exchange="amq.topic", routing_key="out")
    for each in queue, direct:
        rabbit.ok("basic.consume", queue=each, no_ack=True)

    peer.receiver(None, dynamic=True)
    peer.fill("?", "/topic/out", reply_to=peer.terminus.address, correlation_id=b"\xff").receiver(
        "/topic/in"
    )
    (got,) = script.take()
    assert "content-length" not in got
    script.ok("SEND", got["reply-to"].replace("\\c", ":"), b"s", correlation_id="base64:/w==")
    got = device.next().properties
    data = bytes.fromhex(got["CorrelationData"])
    device.send(mqtt_world.publish(got["ResponseTopic"], b"m", 0, correlation_data=data))
    got = rabbit.next().properties
    rabbit.send(amqp_world.message(got["reply_to"], b"r", correlation_id=got["correlation_id"]))
    replies = {each.body: each.parts.properties.correlation_id for each in peer.take()}
    assert replies == dict.fromkeys(("s", b"m", b"r"), b"\xff")

    script.ok("SEND", "/topic/in", b"s", reply_to="/temp-queue/r")
    device.send(mqtt_world.publish("in", b"m", 0, response_topic="back"))
    rabbit.send(amqp_world.message("in", b"r", exchange="amq.topic", reply_to=direct))
    for each in peer.take():
        peer.fill([each.body], each.parts.properties.reply_to)
    assert (script.texts(), device.next().body, rabbit.next().body) == ("s", b"m", b"r")
