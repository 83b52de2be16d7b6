"""Scenarios with stomp.py give the same results on both brokers, apart from named differences."""

import pytest

from tests.stomp.client import KINDS, Refused
from tests.support.brokers import STREAMLOG

DURABLE = {"durable": "true", "auto_delete": "false"}


@pytest.mark.parametrize("kind", KINDS)
def test_a_message_keeps_its_body_and_headers(broker, connect, topic, kind):
    headers = {"content-type": "a/b", "correlation-id": "7", "priority": "3", "persistent": "true"}
    headers |= {"type": "t", "timestamp": "9", "amqp-message-id": "m", "expiration": "600000"}
    headers |= {"reply-to": "/queue/r", "own": "°C" if kind == "1.0" else "a:b\nc\\d °C"}
    receiver = connect().subscribe(topic)
    connect().send(topic, body := bytes(range(256)) * 9, **headers)
    message = receiver.receive()
    assert message.headers.pop("message-id")
    if broker.name != STREAMLOG:
        del message.headers["receipt"]  # RabbitMQ passes the sender's header on.
    added = {"destination": topic, "subscription": "s", "redelivered": "false"}
    assert (message.headers, message.body) == (headers | added | {"content-length": "2304"}, body)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("mode", "left"), [("auto", ""), ("client", "c"), ("client-individual", "ac")]
)
def test_unacknowledged_messages_come_again(connect, queue, mode, left):
    first = connect().send(queue, *"abc").subscribe(queue, ack=mode)
    messages = [first.receive() for _ in "abc"]
    if mode != "auto":
        first.settle(messages[1])
    first.do("disconnect")
    second = connect().subscribe(queue)
    assert second.texts(len(left)) == left
    assert second.send(queue, "z").texts(1) == "z"


def test_nack_requeues_or_dead_letters(connect, queue, topic):
    dead = {"x_dead_letter_exchange": "amq.topic", "x_dead_letter_routing_key": topic[7:]}
    watcher, worker = connect().subscribe(topic), connect().subscribe(queue, ack="client", **dead)
    worker.send(f"/amq{queue}", "a").settle(worker.receive(), "nack")
    again = worker.receive()
    assert again.headers["redelivered"] == "true"
    worker.settle(again, "nack", requeue="false")
    assert watcher.texts(1) == "a"


def test_prefetch_and_priorities(connect, queue):
    client = connect()
    for priority in "132":
        client.send(queue, priority, priority=priority, x_max_priority="5")
    assert client.subscribe(f"/amq{queue}", ack="client", prefetch_count="1").texts(1) == "3"
    assert connect().subscribe(f"/amq{queue}").texts(2) == "21"


def test_topics_and_exchanges(connect, topic):
    direct = f"/exchange/amq.direct/{topic[7:]}"
    one, many, exact = (connect().subscribe(each) for each in (f"{topic}.*", f"{topic}.#", direct))
    connect().send(f"{topic}.a.b", "1").send(f"{topic}.a", "2").send(direct, "3")
    assert many.texts(2) == "12"
    assert [each.receive().headers["destination"] for each in (one, exact)] == [
        f"{topic}.a",
        direct,
    ]


def test_a_durable_subscription_lasts_until_it_is_removed(connect, topic):
    connect().subscribe(topic, **DURABLE).do("unsubscribe", "s").do("disconnect")
    client = connect().send(topic, "a").subscribe(topic, **DURABLE)
    assert client.texts(1) == "a"
    client.do("unsubscribe", "s", **DURABLE).send(topic, "b")
    assert client.subscribe(topic, **DURABLE).send(topic, "c").texts(1) == "c"


def test_a_reply_reaches_a_temporary_queue(connect, topic):
    server, client = (
        connect().subscribe(topic),
        connect().send(topic, "?", reply_to="/temp-queue/r"),
    )
    server.send(server.receive().headers["reply-to"], "!")
    assert client.receive().headers["subscription"] == "/temp-queue/r"


@pytest.mark.parametrize(("end", "left"), [("commit", ["", "c"]), ("abort", ["ab", ""])])
def test_a_transaction_covers_messages_and_acknowledgements(connect, queue, end, left):
    client = connect().send(queue, *"ab").subscribe(queue, ack="client").do("begin", "t")
    client.receive()
    client.connection.ack(client.receive().headers["ack"], "t")
    # With a delivery under way, RabbitMQ sometimes closes a WebSocket without the last receipt.
    client.connection.send(results := f"{queue}-results", "c", transaction="t")
    client.do(end, "t").do("disconnect")
    for name, expected in zip((queue, results), left, strict=True):
        other = connect().subscribe(name)
        assert other.texts(len(expected)) == expected
        assert other.send(name, "z").texts(1) == "z"


@pytest.mark.parametrize("kind", ["1.2"])
def test_mistakes_are_errors(connect, topic):
    for call in (
        ("send", "/qeue/a", ""),
        ("send", "/exchange/missing/a", ""),
        ("subscribe", "/amq/queue/missing", "t"),
        ("subscribe", topic, "s"),
        ("unsubscribe", "unknown"),
        ("commit", "unknown"),
        ("ack", "unknown"),
    ):
        client = connect().subscribe(topic)
        with pytest.raises(Refused):
            client.do(*call)


DIFFERENCES = {
    "unknown-host": (lambda connect: connect(host="example"), True),
    "browser": (lambda connect: connect().subscribe("/queue/a", browser="true"), False),
    "message-id": (lambda connect: connect().send("/topic/a", "", message_id="1"), True),
    "missing-queue": (lambda connect: connect().send("/amq/queue/missing", ""), False),
    "queue-selector": (lambda connect: connect().subscribe("/queue/a", selector="a=1"), False),
}
"""Each entry has an action that only one broker accepts, and whether that is streamlog."""


@pytest.mark.parametrize("kind", ["1.2"])
@pytest.mark.parametrize("name", DIFFERENCES)
def test_differences(broker, connect, name):
    action, is_ours = DIFFERENCES[name]
    if is_ours == (broker.name == STREAMLOG):
        action(connect)
    else:
        with pytest.raises(Refused):
            action(connect)
