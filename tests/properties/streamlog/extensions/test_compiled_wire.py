"""The compiled code for the brokers' protocols gives the results of its Python reference, or declines."""

import gc
import sys
import tracemalloc
from typing import Any

import pytest
from google.protobuf.message import DecodeError
from hypothesis import example, given
from hypothesis import strategies as st

from streamlog.extensions import compiled_wire
from streamlog.model.messaging.envelope import Envelope, decode_message
from streamlog.protocols.amqp import common_frames
from streamlog.protocols.amqp.content import encode_content_frames
from streamlog.protocols.amqp.methods import encode_method_frame
from streamlog.protocols.mqtt import requests
from streamlog.protocols.mqtt.packets import with_size_prefix
from streamlog.protocols.nats import wire
from streamlog.protocols.redis import resp
from tests.support.codecs import using

CODEC: Any = compiled_wire.codec
pytestmark = pytest.mark.skipif(CODEC is None, reason=compiled_wire.why_not)

PIECES = st.sampled_from(
    [b"\r\n", b"\r", b"\n", b" ", b"\t", b"$1", b"*1", b"0", b"1", b"a", b"\xff"]
)
TEXTS = st.lists(PIECES, max_size=4).map(b"".join)
EDITS = st.lists(st.tuples(st.integers(0, 50), st.integers(0, 2), TEXTS), max_size=2)
SUBJECTS = st.sampled_from([b"a", b"12", b"a.\xff.*"])


def edited(data, edits, size):
    buffer = bytearray(data)
    for position, length, replacement in edits:
        buffer[position : position + length] = replacement
    return bytearray(bytes(buffer[:size]))  # An exact allocation lets the sanitizer see its end.


def reference(peek, buffer):
    with using(None):
        return peek(buffer)


def nats_publish(subject, reply, headers, body):
    if headers is None:
        return b"PUB %b %b %d\r\n%b\r\n" % (subject, reply, len(body), body)
    sizes = len(headers), len(headers + body)
    return b"HPUB %b %b %d %d\r\n%b\r\n" % (subject, reply, *sizes, headers + body)


@given(st.lists(TEXTS, max_size=4), EDITS, st.integers(0, 99))
@example([b"a" * (resp.SMALL_COMMAND_BYTES - 13)], [], 9_999)
@example([b"a" * (resp.SMALL_COMMAND_BYTES - 12)], [], 9_999)
@example([b""] * 99, [], 9_999)
@example([b""] * 100, [], 9_999)
@example([b"a"], [(5, 0, b"0")], 99)
@example([b"a"], [(5, 0, b"1844674407370955161")], 99)
def test_a_compiled_redis_command_is_the_references(words, edits, size):
    buffer = edited(resp.encode(words, 2) * 2, edits, size)
    assert CODEC.resp_command(buffer) == reference(resp.peek_small_command, buffer)


@given(SUBJECTS, SUBJECTS | st.just(b""), st.none() | TEXTS, TEXTS, EDITS, st.integers(0, 99))
@example(b"a" * wire.LINE_BYTES_MAX, b"", None, b"", [], 1 << 30)
@example(b"a" * (wire.LINE_BYTES_MAX - 8), b"", None, b"", [], 1 << 30)
@example(b"a", b"", None, bytes(wire.PAYLOAD_BYTES_MAX + 1), [], 1 << 30)
@example(b"a", b"b c", None, b"", [], 99)
@example(b"a", b"b c d e", b"", b"", [], 99)
@example(b"a", b"", b"", b"", [(8, 1, b"1")], 99)
def test_a_compiled_nats_message_is_the_references(subject, reply, headers, body, edits, size):
    buffer = edited(nats_publish(subject, reply, headers, body) * 2, edits, size)
    assert (publish := CODEC.nats_publish(buffer)) is None or publish == reference(
        wire.peek_publish, buffer
    )


@given(SUBJECTS, SUBJECTS | st.just(b""), st.none() | TEXTS, TEXTS)
def test_the_compiled_code_takes_ordinary_nats_messages(subject, reply, headers, body):
    data = nats_publish(subject, reply, headers, body)
    expected = headers is not None, subject, reply, headers or b"", body, len(data)
    assert CODEC.nats_publish(bytearray(data)) == expected


def mqtt_publish(qos, version, properties, body):
    fields = b"\0\1t" + b"\1\2" * bool(qos) + with_size_prefix(properties) * (version == 5) + body
    return bytes([0x30 | qos << 1]) + with_size_prefix(fields)


VERSIONS = st.sampled_from([4, 5])
SIZED = st.sampled_from([0, 1, 120, 130]).map(bytes)
BYTE_EDITS = st.lists(st.tuples(st.integers(0, 9), st.just(1), st.binary(max_size=2)), max_size=2)


@given(st.integers(0, 3), VERSIONS, SIZED, SIZED, BYTE_EDITS, st.integers(0, 600))
@example(1, 5, b"", b"", [(0, 4, b"\x40\2\0\7")], 99)
@example(1, 5, b"", b"", [(0, 4, b"\x62\2\0\0")], 99)
@example(1, 5, b"", b"", [(0, 4, b"\x70\3\0\7")], 99)
@example(0, 4, b"", b"", [(1, 1, b"\x83\0")], 99)
@example(0, 4, b"", bytes(1 << 14), [], 1 << 30)
def test_a_compiled_mqtt_packet_is_the_references(qos, version, properties, body, edits, size):
    buffer = edited(mqtt_publish(qos, version, properties, body) * 2, edits, size)
    expected = reference(lambda data: requests.peek_common_packet(data, version), buffer)
    packet = CODEC.mqtt_packet(buffer, version == 5)
    assert packet == expected or (packet is None and edits)


def amqp_message(channel, properties, body, frame_bytes_max=4_096):
    method = encode_method_frame(channel, "basic.publish", "x", "k", 0, 0)
    return method + encode_content_frames(channel, properties, body, frame_bytes_max)


def amqp_acks(acks):
    return b"".join(encode_method_frame(channel, "basic.ack", *rest) for channel, *rest in acks)


CHANNELS = st.sampled_from([0, 1, 65_535])
FRAME_EDITS = st.lists(st.tuples(st.integers(0, 60), st.just(1), st.binary(max_size=1)), max_size=2)
TAGS = st.sampled_from([0, 1, 2, 3, (1 << 64) - 1])


@given(CHANNELS, SIZED, SIZED, st.sampled_from([128, 4_096]), FRAME_EDITS, st.integers(0, 600))
def test_a_compiled_amqp_message_is_the_references(channel, properties, body, limit, edits, size):
    data = amqp_message(channel, properties, body, limit)
    buffer = edited(data * 2, edits, size)
    message = CODEC.amqp_message(buffer, limit)
    assert message == reference(lambda each: common_frames.peek_message(each, limit), buffer)
    if not edits and size >= len(data) and limit > 128:
        assert message == (channel, data[7:18], properties, body, len(data))


@given(
    st.lists(st.tuples(CHANNELS, TAGS, st.booleans()), max_size=4), FRAME_EDITS, st.integers(0, 99)
)
@example([(1, (1 << 64) - 1, False), (1, 0, False)], [], 99)
@example([(1, tag, False) for tag in range(4)], [], 99)
@example([(1, 1, False), (2, 2, False)], [], 99)
def test_compiled_amqp_acks_are_the_references(acks, edits, size):
    buffer = edited(amqp_acks(acks), edits, size)
    run = CODEC.amqp_acks(buffer, 3)
    assert run == reference(lambda each: common_frames.peek_acks(each, 3), buffer)
    if run and not edits:
        assert acks[: run[2]] == [(run[0], run[1] + index, False) for index in range(run[2])]


@given(
    CHANNELS, SIZED, TAGS, st.booleans(), SIZED, SIZED, SIZED, st.sampled_from([127, 128, 4_096])
)
def test_a_compiled_amqp_delivery_is_the_references(
    channel, start, tag, again, key, rest, body, limit
):
    arguments = channel, start, tag, again, key, rest, body, limit
    expected = reference(lambda each: common_frames.encode_delivery(*each), arguments)
    assert CODEC.amqp_delivery(*arguments) == (expected if 0 < len(body) <= limit - 8 else None)


@given(st.text(max_size=3), st.none() | SIZED.map(lambda v: {"a": v * 4}), SIZED, BYTE_EDITS, TEXTS)
@example("", None, bytes(1 << 14), [], b"")
@example("a", None, b"", [], b"\x12\1b")
def test_a_compiled_record_has_the_references_message(key, headers, body, edits, more):
    record = Envelope("x", key, {"qos": 1}, headers).serialize_record(body) + more
    record = bytes(edited(record, edits, None))

    def decode(data):
        try:
            return decode_message(data)
        except DecodeError:
            return None

    assert decode(record) == reference(decode, record)
    if not (edits or more or headers or len(body) > 999):
        assert CODEC.record_value(record, 400)[1] == body


def test_the_compiled_code_declines_other_objects_and_leaks_nothing():
    commands = (
        resp.encode([b"XADD", b"key", bytes(99)], 2),
        nats_publish(b"ab", b"cd", b"ef", b"gh"),
        mqtt_publish(1, 5, b"ab", b"cd"),
        amqp_message(1_000, b"ab", b"cd"),
        amqp_acks([(1_000, 1_000, False)]),
    )
    functions = (
        CODEC.resp_command,
        CODEC.nats_publish,
        lambda data: CODEC.mqtt_packet(data, True),
        lambda data: CODEC.amqp_message(data, 99),
        lambda data: CODEC.amqp_acks(data, 99),
    )
    inputs = [None, *commands, *(bytearray(each[:end]) for each in commands for end in (-1, None))]

    def after(rounds):
        for _ in range(rounds):
            results = [[function(each) for function in functions] for each in inputs]
        assert results[:6] == [[None] * 5] * 6
        for _ in range(rounds):
            assert CODEC.record_value(b"\x0a\1k\x12\2ab", 9) == (b"\x0a\1k", b"ab")
            assert CODEC.amqp_delivery(1, *[commands[0], 1, False], *commands[:3], 999)
        gc.collect()
        return [sys.getrefcount(each) for each in inputs[1:]], tracemalloc.get_traced_memory()[0]

    tracemalloc.start()
    try:
        (references, memory), (later_references, later_memory) = after(10), after(1_000)
    finally:
        tracemalloc.stop()
    assert later_references == references
    assert later_memory - memory < 5_000
