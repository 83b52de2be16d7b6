"""ActiveMQ's headers, acknowledgements and receipts. tests/stomp has what RabbitMQ can confirm."""

import pytest

from tests.support.simulated.stomp_world import frame

pytestmark = pytest.mark.usefixtures("shared_cluster")

NAMED = {"activemq.subscriptionName": "n"}


def test_a_named_subscription_keeps_selected_messages_until_it_is_removed(world):
    wish = {"id": 1, "selector": "colour = 'red'", **NAMED}
    world.stomp(client_id="c").ok("SUBSCRIBE", "/topic/a.>", **wish).ok("DISCONNECT")
    client = world.stomp(client_id="c")
    client.ok("SEND", "/topic/a.b", b"1", colour="red").ok("SEND", "/topic/a.b", b"2")
    assert client.ok("SUBSCRIBE", "/topic/a.>", **wish).texts() == "1"
    client.ok("UNSUBSCRIBE", id=1).ok("SEND", "/topic/a.b", b"3", colour="red")
    assert client.ok("UNSUBSCRIBE", **NAMED).ok("SUBSCRIBE", "/topic/a.>", **wish).texts() == ""


def test_delay_expiry_groups_and_no_local(world):
    client, now_ms = world.stomp(), world.parts(1).clock.wall_ms()
    client.ok("SEND", "q", b"late", AMQ_SCHEDULED_DELAY=6_000).ok("SEND", "q", b"old", expires=1)
    client.ok("SEND", "q", b"new", expires=now_ms + 9_000).take()
    assert (client.ok("SUBSCRIBE", "q").texts(), client.texts(6)) == ("new", "late")
    other = world.stomp().ok("SUBSCRIBE", "q")
    for _ in range(4):
        client.ok("SEND", "q", b"g", JMSXGroupID="g")
    assert sorted([client.texts(), other.texts()]) == ["", "gggg"]
    client.ok("SUBSCRIBE", "/topic/a", no_local=True).ok("SEND", "/topic/a", b"own")
    other.ok("SEND", "/topic/a", b"other")
    assert client.texts() == "other"


def test_a_temporary_queue_can_be_subscribed_and_ends_with_its_connection(world):
    server, name = world.stomp().ok("SUBSCRIBE", "q"), "/temp-queue/r"
    early = world.stomp().ok("SUBSCRIBE", name, id=1).ok("SEND", "q", b"1", reply_to=name)
    late = world.stomp().ok("SEND", "q", b"2", reply_to=name).ok("SUBSCRIBE", name, id=2)
    for client, request in zip((early, late), server.take(), strict=True):
        server.ok("SEND", request["reply-to"]).ok("SEND", request["reply-to"])
        got = [(each["subscription"], each["destination"]) for each in client.take()]
        assert got == [(request["body"], name)] * 2
        client.ok("SUBSCRIBE", "/queue/brief", auto_delete=True).ok("DISCONNECT")
        server.ok("SEND", request["reply-to"])
    assert list(world.parts(1).messaging.core.mirror.topology.queues) == [("/", "q")]


def test_text_stays_text_and_foreign_headers_cannot_forge_a_frame(world):
    client = world.stomp(accept_version="1.0").ok("SUBSCRIBE", "q")
    client.write(b"\nSEND\r\ndestination: q\r\na:\\t\r\na:2\r\n\r\ntext\0")
    assert [(each["a"], each.get("content-length")) for each in client.take()] == [("\\t", None)]
    world.connect().publish(b"m", headers={"subscription": "x", "a:b": "\n\n\0", "n": [1]})
    expected = {"subscription": "q", "a\\cb": "\\n\\n?", "n": "[1]", "content-length": "1"}
    assert client.take()[0].items() >= expected.items()


def test_a_cumulative_ack_covers_one_subscription_and_can_follow_an_abort(world):
    client = world.stomp()
    for name in "ab":
        client.ok("SUBSCRIBE", name, ack="client").ok("SEND", name, b"1").ok("SEND", name, b"2")
    last = client.take()[-1]["ack"]
    client.ok("BEGIN", transaction=1).ok("NACK", id=last, transaction=1).ok("ABORT", transaction=1)
    client.ok("UNSUBSCRIBE", "b").ok("ACK", id=last).ok("ACK", id=last).ok("DISCONNECT")
    assert [world.stomp().ok("SUBSCRIBE", name).texts() for name in "ab"] == ["12", ""]


def test_only_a_subscription_that_still_exists_can_time_out(world):
    left, stayed = (
        world.stomp().ok("SUBSCRIBE", "/topic/a", ack="client", x_consumer_timeout=3_000)
        for _ in range(2)
    )
    assert left.ok("SEND", "/topic/a").take()
    left.ok("UNSUBSCRIBE", "/topic/a")
    assert "timed out" in stayed.next()["body"]
    left.ok("DISCONNECT")


def test_receipts_keep_their_order_and_stop_at_a_refused_message(world):
    client = world.stomp().ok("SEND", "full", x_max_length=1, x_overflow="reject-publish")
    client.ok("SEND", "q")
    for refused in ("full", "/exchange/missing"):
        targets = enumerate(["q", "/topic/nobody", refused, "q"])
        sender = world.stomp().write(*(frame("SEND", to, receipt=n) for n, to in targets))
        got = [(each["command"], each["receipt-id"]) for each in iter(sender.next, None)]
        assert got == [("RECEIPT", "0"), ("RECEIPT", "1"), ("ERROR", "2")]
    assert client.write(frame("SEND", "full")).ask("DISCONNECT")["reason"] == "QUEUE_FULL"


@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_connection_survives_a_failover_and_gets_no_receipt_without_a_majority(world):
    world.stomp().ok("SEND", "q", b"1")
    node = (host := world.host_of("q")) % 3 + 1
    a, b, c, sender = (world.stomp(node=node) for _ in range(4))
    (held,) = a.ok("SUBSCRIBE", "q", ack="client", prefetch_count=1).take()
    world.kill(host)
    a.ok("SEND", "q", b"2").ok("SEND", "q", b"3").ok("SEND", "q", b"4").ok("ACK", id=held["ack"])
    got = a.take(15)
    for each in (b, c.ok("BEGIN", transaction=1)):
        got += each.ok("SUBSCRIBE", "q", ack="client", prefetch_count=1).take()
    assert [each["body"] for each in got] == ["2", "3", "4"]
    world.kill(node % 3 + 1)
    sender.write(frame("SEND", "q", receipt=1))
    a.write(frame("ACK", id=got[0]["ack"], receipt=1))
    b.write(frame("ACK", id=got[1]["ack"]), frame("DISCONNECT", receipt=1))
    c.write(
        frame("ACK", id=got[2]["ack"], transaction=1), frame("COMMIT", transaction=1, receipt=1)
    )
    world.run(90)
    assert "RECEIPT" not in [got["command"] for each in (a, b, c, sender) for got in each.answers]


def test_a_message_is_not_delivered_after_its_time_even_to_a_waiting_subscriber(world):
    client = world.stomp().ok("SUBSCRIBE", "q")
    now_ms = world.parts(1).clock.wall_ms()
    client.ok("SEND", "q", expires=now_ms - 1)
    client.ok("SEND", "q", expires=now_ms + 1_000, AMQ_SCHEDULED_DELAY=2_000)
    world.run(3)
    client.ok("SEND", "q", expires=now_ms + 9_000)
    assert [each["expires"] for each in client.take()] == [str(now_ms + 9_000)]
