"""The order and the framing of what a channel sends, which client libraries hide."""

from streamlog.protocols.amqp.methods import BODY, encode_frame
from tests.support.simulated.amqp_world import message, method


def drained(client):
    bodies = []
    while (got := client.ask("basic.get", queue="q", no_ack=True)).name == "basic.get-ok":
        bodies.append(got.body)
    return bodies


def test_frames_may_be_split_anywhere_and_channels_may_interleave(client):
    client.ok("channel.open", 2)
    data = message(body=b"ab")[:-10] + encode_frame(BODY, 1, b"a") + message(body=b"", channel=2)
    client.send(*(bytes([byte]) for byte in data + encode_frame(BODY, 1, b"b")))
    assert drained(client) == [b"", b"ab"]


def test_confirms_are_coalesced_and_follow_their_returns(client):
    client.ok("confirm.select")
    client.send(message() * 50 + message("nowhere", mandatory=True))
    answers = [client.next()]
    while getattr(answers[-1], "delivery_tag", 0) != 51:
        answers.append(client.next())
    assert len(answers) < 6
    assert [each.reply_code for each in answers if each.name != "basic.ack"] == [312]


def test_a_multiple_confirm_never_covers_a_refused_message(client):
    full = {"x-max-length": 0, "x-overflow": "reject-publish"}
    client.ok("queue.declare", queue="full", exclusive=True, arguments=full)
    client.ok("confirm.select")
    client.send(message() * 2 + message("full") + message() * 2)
    outcomes = {}
    while len(outcomes) < 5:
        got = client.next()
        for tag in range(1 if got.multiple else got.delivery_tag, got.delivery_tag + 1):
            outcomes.setdefault(tag, got.name)
    assert [tag for tag, name in outcomes.items() if name == "basic.nack"] == [3]


def test_only_a_reject_is_a_failure_in_a_queue_with_delayed_retries(client):
    retries = {"x-delayed-retry-type": "failed", "x-delayed-retry-min": 60_000}
    client.ok("queue.declare", queue="r", durable=True, arguments=retries)
    client.send(message("r"))
    for tag, name in enumerate(["basic.nack", "basic.reject"], 1):
        client.ok("basic.get", queue="r")
        client.send(method(name, delivery_tag=tag, requeue=True))
    assert client.ask("basic.get", queue="r").name == "basic.get-empty"


def test_the_cores_mark_for_an_expired_message_is_no_valid_expiration(client):
    client.send(message(expiration="expired"))
    assert client.ask("basic.qos").reply_code == 406


def test_publishes_are_stored_before_close_ok(world, client):
    (other := world.amqp()).send(message() * 3 + method("connection.close", 0))
    assert other.next().name == "connection.close-ok"
    assert len(drained(client)) == 3


def test_the_client_may_be_the_first_to_close_its_socket(world, client):
    client.ok("connection.close", 0)
    world.run(1)
    assert not client.reader.done()
    assert client.next() is None


def test_a_transaction_holds_publishes_and_acknowledgements(world, client):
    client.send(message(body=b"old"))
    client.ok("tx.select")
    client.ok("basic.get", queue="q")
    for body, end in ((b"dropped", "tx.rollback"), (b"new", "tx.commit")):
        client.send(message(body=body) + method("basic.ack", delivery_tag=1))
        client.ok(end)
    client.ok("channel.close")
    assert drained(world.amqp()) == [b"new"]


def test_a_lost_connection_returns_its_deliveries(world, client):
    client.ok("basic.consume", queue="q")
    client.send(message())
    assert not client.next().redelivered
    client.drop()
    (other := world.amqp()).ok("basic.consume", queue="q")
    assert other.next().redelivered


def test_a_channel_that_deletes_its_own_queue_gets_the_answer_before_the_cancel(client):
    client.ok("basic.consume", queue="q")
    client.ok("queue.delete", queue="q")
    assert client.next().name == "basic.cancel"
