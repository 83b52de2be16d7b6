"""Messages pass between MQTT and AMQP clients, and are acknowledged truthfully."""

import asyncio

import pytest

from streamlog.messaging.messaging import MessagingRuntime
from streamlog.protocols.mqtt import packets
from tests.support.simulated.amqp_world import message
from tests.support.simulated.devices import hub_state
from tests.support.simulated.mqtt_world import (
    GOODBYE,
    connect,
    publish,
    subscribe,
)


def bound(world, key="t", **arguments):
    """Return an AMQP client whose queue q gets the messages with this routing key."""
    (amqp := world.amqp()).ok("queue.declare", queue="q", durable=True, arguments=arguments)
    amqp.ok("queue.bind", queue="q", exchange="amq.topic", routing_key=key)
    return amqp


def test_acknowledgements_keep_the_order_of_the_messages(world):
    bound(world)
    client, topics = world.mqtt(), ("t", "nowhere", "$SYS/a", "x" * 256, "t")
    for qos in (1, 2):
        client.send(
            b"".join(publish(each, qos=qos, packet_id=n) for n, each in enumerate(topics, 1))
        )
        got = [client.next() for _ in topics]
        assert [(n.id, n.code) for n in got] == [(1, 0), (2, 0x10), (3, 0x87), (4, 0x90), (5, 0)]


def test_a_message_that_a_queue_refuses_is_not_acknowledged_as_a_success(world, caplog):
    bound(world, **{"x-max-length": 1, "x-overflow": "reject-publish"})
    client = world.mqtt(request_problem_information=0)
    assert client.ask(publish()).code == 0
    assert ((got := client.ask(publish())).code, got.why) == (0x97, "")
    assert world.mqtt(version=4).ask(publish(version=4) + publish("other", version=4)) is None
    (closed,) = (each for each in caplog.records if each.msg == "mqtt_connection_closed")
    assert "a QoS 1 message was refused" in closed.reason


@pytest.mark.parametrize(("version", "delivered"), [(4, []), (5, [b"later"])])
def test_only_an_old_client_has_the_messages_behind_a_refused_one_refused(
    world, version, delivered
):
    assert world.mqtt().ask(publish("other", retain=True)).code == 0
    hub_state(world).retained.memory.limit = 1
    subscriber = world.mqtt("t")
    world.mqtt(version=version).send(
        publish(retain=True, version=version) + publish(body=b"later", packet_id=2, version=version)
    )
    world.run(1)
    assert [each.body for each in subscriber.received] == delivered


def test_user_properties_survive_and_do_not_route(world):
    watcher, pairs = world.mqtt("#"), [("b", "1"), ("CC", "u"), ("BCC", "u"), ("b", "2")]
    assert world.mqtt().ask(publish(user=pairs, payload_format=1)).code == 0
    assert watcher.next().properties == {"UserProperty": pairs, "PayloadFormatIndicator": 1}


@pytest.mark.parametrize("data", [b"7", b"\xff" * 186, b"base64:/w==", b"base64:?"], ids=len)
def test_an_amqp_client_answers_an_mqtt_request(world, data):
    (amqp := bound(world)).ok("basic.consume", queue="q", no_ack=True)
    (client := world.mqtt("re/v1.5")).ask(publish(response_topic="re/v1.5", correlation_data=data))
    asked = amqp.next().properties
    amqp.send(message(asked["reply_to"], b"yes", correlation_id=asked["correlation_id"]))
    assert ((got := client.next()).body, got.properties) == (
        b"yes",
        {"CorrelationData": data.hex()},
    )


@pytest.mark.parametrize("queue", ["amq.rabbitmq.reply-to", "a/#"])
def test_an_mqtt_client_answers_an_amqp_request(world, queue):
    amqp, client = world.amqp(), world.mqtt("t")
    amqp.ok("queue.declare", queue="a/#", exclusive=True)
    amqp.ok("basic.consume", queue=queue, no_ack=True)
    amqp.send(message("t", exchange="amq.topic", reply_to=queue))
    topic = client.next().properties["ResponseTopic"]
    for qos in range(3):
        client.send(publish(topic, qos=qos, correlation_data=b"%d" % qos))
        assert amqp.next().properties["correlation_id"] == str(qos)


def test_aliases_work_in_both_directions_within_the_maximum_packet_size(world):
    size, client = len(publish("a", bytes(100))), world.mqtt()
    watcher = world.mqtt("#", topic_alias_maximum=1, maximum_packet_size=size, receive_maximum=4)
    for topic, length in (("a", 101), ("", 100), ("b", 1), ("", 1), ("c", 1)):
        client.ask(publish(topic, bytes(length), topic_alias=3))
    got = [((each := watcher.next()).topic, each.properties.get("TopicAlias")) for _ in range(4)]
    assert got == [("a", None), ("b", 1), ("", 1), ("c", None)]


def test_packets_count_although_their_client_has_gone(world):
    watcher = world.mqtt("#")
    for end, topics in ((GOODBYE, ["t"]), (b"", ["t", "will"]), (b"\xe0\1\4", ["t", "will"])):
        (hasty := world.mqtt_socket()).send(connect(will="will") + publish() + end)
        hasty.hang_up()
        assert [watcher.next().topic for _ in topics] == topics
        assert watcher.is_quiet()


def test_a_connect_is_given_up_when_its_client_has_gone(world, monkeypatch):
    client, may_open, open_session = (
        world.mqtt(name="lamp"),
        asyncio.Event(),
        MessagingRuntime.open_session,
    )

    async def open_later(*arguments):
        await may_open.wait()
        return await open_session(*arguments)

    monkeypatch.setattr(MessagingRuntime, "open_session", open_later)
    (stale := world.mqtt_socket()).send(connect("lamp"))
    world.run(1)
    stale.hang_up()
    assert stale.next() is None
    may_open.set()
    assert client.is_quiet()


@pytest.mark.parametrize("version", [3, 4])
def test_a_bridge_reports_its_state_and_gets_retain_flags_but_no_echo(world, version):
    state, bridge = "$SYS/broker/connection/edge.up/state", world.mqtt_socket(version)
    watcher = world.mqtt("$SYS/#")
    assert bridge.ask(connect("edge.up", 0x80 | version, will=state)).code == 0
    assert bridge.ask(subscribe("#", "$share/g/other", version=version)).body == b"\1\1"
    assert bridge.ask(publish(version=version)).type == packets.PUBACK
    assert bridge.is_quiet()
    world.mqtt().ask(publish(retain=True))
    assert bridge.next().retain
    bridge.hang_up()
    assert watcher.next().topic == state
    for topic in (f"{state}/more", "$SYS/broker/connection/a/b/state", "$SYS/broker/uptime"):
        assert world.mqtt().ask(publish(topic)).code == 0x87


def test_the_attempts_to_repeat_a_refused_message_do_not_fill_its_other_queues(world):
    amqp = bound(world, **{"x-max-length": 0, "x-overflow": "reject-publish"})
    amqp.ok("queue.declare", queue="other", durable=True)
    amqp.ok("queue.bind", queue="other", exchange="amq.topic", routing_key="t")
    first = publish(version=4)
    again = bytes([first[0] | 8]) + first[1:]
    for attempt in (first, again, again, again):
        assert world.mqtt(version=4).ask(attempt) is None
    assert amqp.ok("queue.declare", queue="other", passive=True).message_count == 1
    amqp.ok("queue.delete", queue="q")
    bound(world)
    (client := world.mqtt(version=4)).send(again + publish(body=b"next", packet_id=2, version=4))
    assert [client.next().id, client.next().id] == [1, 2]
    counts = [amqp.ok("queue.declare", queue=q, passive=True).message_count for q in ("q", "other")]
    assert counts == [2, 3]
