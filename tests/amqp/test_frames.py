"""The handshake, the order of frames, field types, heartbeats, and errors that close a connection."""

import struct
import time
from contextlib import closing, suppress

import pytest
from pika.spec import Basic, Channel, Confirm, Connection, Exchange, Queue, Tx

from tests.amqp.client import unique
from tests.amqp.wire import (
    BODY,
    FRAME_MAX,
    HEARTBEAT,
    METHOD,
    Wire,
    encoded,
    framed,
    header,
    message,
)

PUBLISH = encoded(Basic.Publish(routing_key="missing"))
DECLARE = encoded(Queue.Declare(queue="", exclusive=True))
CONNECTION_ERRORS = {
    "wrong end of frame": (501, PUBLISH[:-1] + b"\0"),
    "unknown type of frame": (501, framed(9)),
    "oversized frame": (501, PUBLISH + header(2 * FRAME_MAX) + framed(BODY, bytes(2 * FRAME_MAX))),
    "truncated method": (501, framed(METHOD, b"\0\x32\0\x0a\0")),
    "channel is not open": (504, encoded(Basic.Qos(), 2)),
    "channel opened twice": (504, encoded(Channel.Open())),
    "header without method": (505, header(1)),
    "body without header": (505, PUBLISH + framed(BODY, b"a")),
    "method inside a message": (505, PUBLISH + header(1) + PUBLISH),
    "heartbeat on a channel": (505, framed(HEARTBEAT)),
    "consumer tag in use": (530, DECLARE + 2 * encoded(Basic.Consume(consumer_tag="same"))),
    "too many channels": (530, b"".join(encoded(Channel.Open(), n) for n in range(2, 12))),
    "immediate": (540, message("missing", immediate=True)),
    "prefetch size": (540, encoded(Basic.Qos(prefetch_size=1))),
    "recover without requeue": (540, encoded(Basic.Recover(requeue=False))),
    "flow off": (540, encoded(Channel.Flow(active=False))),
}


def sized(data):
    return struct.pack(">I", len(data)) + data


FIELDS = [
    b"t\1",
    *(b"b\xff", b"B\xff", b"s\xff\xfe", b"u\xff\xfe"),
    *(b"I\xff\0\0\1", b"i\xff\0\0\1", b"l" + struct.pack(">q", 1), b"T" + struct.pack(">Q", 9)),
    *(b"f" + struct.pack(">f", 0.1), b"d" + struct.pack(">d", 0.1), b"D\2\0\0\0\x64", b"V"),
    *(b"S" + sized(b"\xff\0"), b"x" + sized(b"text")),
    *(b"A" + sized(b"b\1s\0\1V"), b"F" + sized(b"\1ku\0\1")),
]


@pytest.fixture
def unopened(broker, time_limit):
    with closing(Wire(broker.addresses[-1])) as wire:
        yield wire


@pytest.fixture
def wire(unopened):
    unopened.open()
    return unopened


def test_capabilities_and_limits(wire):
    offered = {name for name, on in wire.start.server_properties["capabilities"].items() if on}
    assert offered >= {
        *("publisher_confirms", "exchange_exchange_bindings", "basic.nack", "direct_reply_to"),
        *("consumer_cancel_notify", "connection.blocked", "consumer_priorities"),
        *("authentication_failure_close", "per_consumer_qos"),
    }
    assert (wire.tune.channel_max, wire.tune.frame_max, wire.tune.heartbeat) == (2047, 131_072, 60)


def test_amqplain_login(unopened):
    guest = b"S" + sized(b"guest")
    unopened.open(mechanism="AMQPLAIN", response=b"\5LOGIN" + guest + b"\10PASSWORD" + guest)


def test_other_protocol_gets_a_protocol_header(unopened):
    unopened.send(b"GET / HT")
    answer = unopened.input.read(8)
    assert (answer[:4], len(answer)) == (b"AMQP", 8)


def test_unknown_virtual_host(unopened):
    unopened.log_in()
    assert unopened.call(Connection.Open("missing"), 0).reply_code == 530


@pytest.mark.parametrize("case", CONNECTION_ERRORS)
def test_error_closes_the_connection(wire, case):
    code, frames = CONNECTION_ERRORS[case]
    wire.send(frames)
    while (answer := wire.method()).NAME.endswith("Ok"):
        pass
    assert (answer.NAME, answer.reply_code) == ("Connection.Close", code)


def test_closing_channel_ignores_frames_and_can_be_opened_again(wire):
    closed = wire.call(Basic.Get(queue="missing"))
    assert (closed.reply_code, closed.class_id, closed.method_id) == (404, 60, 70)
    wire.send(message("missing", mandatory=True) + DECLARE + encoded(Channel.CloseOk()))
    assert wire.call(Channel.Open()).NAME == "Channel.OpenOk"


def test_both_sides_may_close_a_channel_at_once(wire):
    assert wire.call(Basic.Get(queue="missing")).NAME == "Channel.Close"
    assert wire.call(Channel.Close(200, "", 0, 0)).NAME == "Channel.CloseOk"
    wire.send(encoded(Channel.CloseOk()))
    assert wire.call(Channel.Open()).NAME == "Channel.OpenOk"


def test_methods_without_answers_take_effect_in_order(wire):
    name = unique()
    wire.send(
        encoded(Exchange.Declare(exchange=name, nowait=True))
        + encoded(Queue.Declare(queue=name, durable=True, nowait=True))
        + encoded(Queue.Bind(queue=name, exchange=name, routing_key="key", nowait=True))
        + message("key", exchange=name)
    )
    started = wire.call(Basic.Consume(queue=name))
    assert (started.NAME, started.consumer_tag[:9]) == ("Basic.ConsumeOk", "amq.ctag-")
    assert wire.names(1) == ["Basic.Deliver"]
    assert wire.call(Basic.Cancel("unknown")).NAME == "Basic.CancelOk"


def test_each_publish_is_confirmed_once(wire, client):
    keys = [client.queue(), client.queue("exclusive"), "missing"] * 100
    wire.send(message("missing"))
    wire.call(Confirm.Select())
    wire.send(b"".join(map(message, keys)))
    waiting = set(range(1, len(keys) + 1))
    while waiting:
        answer = wire.method()
        assert answer.NAME == "Basic.Ack"
        waiting.remove(answer.delivery_tag)
        waiting -= set(range(answer.delivery_tag if answer.multiple else 0))
    assert [client.count(key) for key in keys[:2]] == [100, 100]


def test_transaction_returns_messages_at_its_commit(wire):
    wire.call(Tx.Select())
    wire.send(message("missing", mandatory=True) + encoded(Basic.Qos()) + encoded(Tx.Commit()))
    assert wire.names(3) == ["Basic.QosOk", "Basic.Return", "Tx.CommitOk"]


def test_fields_keep_their_types_and_widths(wire, client):
    table = b"".join(b"\1" + field[:1] + field for field in sorted(FIELDS))
    properties = b"\x20\0" + sized(table)
    wire.send(message(queue := client.queue(), properties=properties))
    assert wire.call(Basic.Get(queue=queue)).NAME == "Basic.GetOk"
    assert wire.frame()[1][12:] == properties


def test_width_of_an_integer_matters_neither_to_declarations_nor_to_routing(wire, client):
    queue, exchange = client.queue(max_length=5), client.exchange("headers")
    client.channel.queue_bind(queue, exchange, arguments={"n": 1})
    declare = encoded(Queue.Declare(queue=queue, durable=True))[7:-5]  # It lacks the arguments.
    wire.send(framed(METHOD, declare + sized(b"\x0cx-max-lengthb\5")))
    assert wire.names(1) == ["Queue.DeclareOk"]
    wire.send(message("", properties=b"\x20\0" + sized(b"\1nb\1"), exchange=exchange))
    client.take(queue)


def test_body_is_split_to_fit_the_frames_of_the_reader(wire, client):
    client.publish(queue := client.queue("auto_delete"), [body := b"0123456789" * 2_000])
    wire.call(Basic.Get(queue=queue))
    wire.frame()
    assert b"".join(wire.frame()[1] for _ in range(3)) == body


def test_nothing_remains_of_a_broken_connection(wire, client):
    client.publish(queue := client.queue())
    own = wire.call(Queue.Declare(queue="", exclusive=True)).queue
    wire.call(Basic.Consume(queue=queue))
    assert wire.names(1) == ["Basic.Deliver"]
    wire.close()
    assert client.take(queue).method.redelivered
    client.until(lambda: client.is_missing(own) and client.describe(queue).consumer_count == 0)


@pytest.mark.exhaustive
def test_heartbeats_keep_a_connection_and_silence_ends_it(unopened):
    unopened.open(heartbeat=2)
    until = time.monotonic() + 7
    while time.monotonic() < until:
        assert unopened.frame()[0] == HEARTBEAT
        unopened.send(framed(HEARTBEAT, channel=0))
    with suppress(ConnectionError):
        while True:
            assert unopened.frame()[0] == HEARTBEAT
    assert time.monotonic() > until + 2


@pytest.mark.parametrize("flag", ["durable", "exclusive"])
def test_deletion_is_answered_before_the_consumer_of_that_channel_is_cancelled(wire, flag):
    wire.call(Queue.Declare(queue=unique(), durable=flag == "durable", exclusive=flag != "durable"))
    wire.call(Basic.Consume())
    wire.send(encoded(Queue.Delete()))
    assert wire.names(2) == ["Queue.DeleteOk", "Basic.Cancel"]
