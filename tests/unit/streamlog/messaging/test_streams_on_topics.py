"""Streams on topics that use other features, and the forms in which keys and fields are stored."""

import re
from functools import partial

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from jepsen_like.sim.ports.scheduler import silence
from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.messaging.connection.streams.names import stream_topic_name
from streamlog.messaging.transport.stream import TopicStream
from streamlog.messaging.transport.stream_entries import (
    FIELDS_HEADER,
    fields_to_record,
    record_to_fields,
)
from streamlog.storage.segments.segment_index import NO_TIMESTAMP
from streamlog.storage.segments.segment_log import TRIM_SEGMENTS_MAX
from streamlog.v1.record_pb2 import Record
from tests.support.simulated.compacted_world import CompactedWorld
from tests.support.simulated.redis_world import RedisWorld
from tests.support.simulated.tiered_world import TOPIC, TieredWorld
from tests.support.simulated.transaction_world import PLAIN, TransactionWorld

WORDS = st.sampled_from([b"key", b"value", b'"\\\n', "é".encode()]) | st.binary(max_size=8)


class Compacted(CompactedWorld, RedisWorld):
    pass


class Transactional(TransactionWorld, RedisWorld):  # type: ignore[misc]
    protocol = "kafka-tls"

    def configured(self, number, config):
        return super().configured(number, RedisWorld.configured(self, number, config))


@pytest.fixture
def keep(request):
    """Return a function that disposes of a world after the test."""
    with silence():
        yield lambda world: request.addfinalizer(world.dispose) or world


def key_of(vhost, topic):
    """Undo `stream_topic_name`, which shows that no two keys share a topic."""
    text = topic.removeprefix(stream_topic_name(vhost, b":")[:-1])
    if text != topic:
        plain = {".": ":", "__": "_"}
        text = re.sub(
            r"\.|__|_[0-9a-f]{2}", lambda m: plain.get(m[0]) or chr(int(m[0][1:], 16)), text
        )
    key = text.encode("latin-1")
    return key if stream_topic_name(vhost, key) == topic else None


def values(entries):
    return [fields[-1] for _, fields in entries]


@given(st.sampled_from(["/", "default", "a.b"]), st.binary(max_size=20))
@example("/", b"redis.default.a.b")
@example("/", b"__queues")
@example("/", b"mq.default.q")
@example("/", b"..")
@example("/", b"a:_3a")
def test_a_key_has_a_topic_of_its_own(vhost, key):
    check_topic_name(topic := stream_topic_name(vhost, key))
    assert not topic.startswith(("__", "mq."))
    assert (key_of(vhost, topic), key_of("other", topic)) == (key, None)


@given(st.lists(st.tuples(WORDS, WORDS), min_size=1, max_size=4))
def test_fields_come_back_exactly(pairs):
    fields = [word for pair in pairs for word in pair]
    assert record_to_fields(fields_to_record(fields)) == fields


def test_the_stored_forms_are_the_documented_ones():
    assert stream_topic_name("/", b"orders:eu_1/") == "redis.default.orders.eu__1_2f"
    assert fields_to_record([b"key", b"k", b"value", b"\xff"]) == Record(key=b"k", value=b"\xff")
    assert fields_to_record([b"a", b"1", b"a", b"2"]).value == b'{"a":"1","a":"2"}'
    assert fields_to_record([b"a", b"\xff"]).value == b'{"YQ==":"/w=="}'


def test_a_record_with_a_wrong_header_still_reads():
    for value in (b"\xff", b"{}", b'{"a":1}', b'["ab"]', b'{"a":"\\ud800"}', b"[" * 100_000):
        record = Record(value=value, headers=[{"name": FIELDS_HEADER, "value": b"json"}])
        assert record_to_fields(record)[:2] == [b"value", value]


@pytest.mark.parametrize("slot_bits", [0, 12])
def test_compaction_keeps_ids_and_its_gaps_are_not_counted(keep, slot_bits):
    world = keep(Compacted({"message.timestamp.type": "append"}, slot_bits=slot_bits))
    client = world.redis()
    assert "without the field 'key'" in client.ask("XADD c * a b")
    added = [client.ask(f"XADD c * key {key} value {n}") for n, key in enumerate("abbccd")]
    world.run(6)
    assert [at for at, _ in client.ask("XRANGE c - +")] == [added[n] for n in (0, 2, 4, 5)]
    assert values(client.ask(f"XREVRANGE c {added[3]} -")) == ["2", "0"]
    assert client.pipeline("XLEN c", "XTRIM c MAXLEN 3", "XLEN c") == [4, 1, 3]


def test_readers_see_only_committed_transactions(keep):
    world = keep(Transactional())
    producer, client = world.producer(), world.redis()
    producer.write(b"aborted")
    assert client.ask("XLEN c") == 0
    client.send("XREAD BLOCK 0 STREAMS c $")
    producer.abort()
    producer.write(b"committed")
    assert client.take() == []
    producer.commit()
    assert values(client.next()[0][1]) == values(client.ask("XREVRANGE c + -")) == ["committed"]
    assert client.ask("XLEN c") == 1


def test_schemas_and_retention_apply(keep):
    world = keep(Compacted(PLAIN))
    client = world.redis()
    assert len(client.pipeline("XADD c * a b", "XRANGE c - +")[1]) == 1
    world.configure(value_schema_validation="id", retention_ms=1_000)
    assert "schema" in client.ask("XADD c * a b")
    world.run(5)
    assert client.pipeline("XLEN c", "XRANGE c - +") == [0, []]


def test_a_stream_is_read_from_the_object_store(keep):
    world = keep(TieredWorld({"message.timestamp.type": "append"}))
    world.fill()
    assert world.local_start() > 10
    core, found = world.parts(1).messaging.core, []
    stream, do = (
        TopicStream(core.view.topic(TOPIC), core.topic_access),
        partial(RedisWorld.on, world, 1),
    )
    bounds = do(stream.read_bounds)
    do(stream.scan, bounds, lambda at, record: found.append((at, record.value)), backwards=True)
    assert [value for _, value in found] == [value for *_, value in reversed(world.written)]
    assert do(stream.first_offset_from_id, found[-6][0]._replace(offset=0), bounds) == 5


def test_a_stream_that_is_trimmed_all_the_time_frees_its_files(keep):
    """Its start is always beyond the last checkpoint."""
    world = keep(Compacted(PLAIN | {"compression.type": "none"}, checkpoint_interval_ms=50))
    client, log = world.redis(), world.replica(1).log
    client.pipeline(*["XADD c MAXLEN 0 * a " + "x" * 3_000, "PING"] * 100)
    assert log.segment_log.segments[0].base > 0
    last = client.ask("XADD c * a b")
    world.restart()
    assert world.redis().ask("XRANGE c - +") == [[last, ["a", "b"]]]


def test_small_trims_of_a_long_stream_leave_nothing_behind(keep, monkeypatch):
    monkeypatch.setattr("streamlog.storage.segments.log_state.TRIM_ORDERS_MAX", orders_max := 16)
    world = keep(Compacted(PLAIN | {"segment.bytes": None}, checkpoint_interval_ms=10))
    client, log = world.redis(), world.replica(1).log.segment_log
    for _ in range(40):
        client.pipeline(*["XADD c * a b"] * 2)
    for _ in range(30):
        client.pipeline(*["XADD c MAXLEN 79 * a b"] * 2)
        world.run(0.02)
    assert len(log.segments) <= TRIM_SEGMENTS_MAX
    assert len(log.saved_states._saved) <= TRIM_SEGMENTS_MAX + 2
    assert len(log.state.orders) == orders_max
    world.restart()
    assert len(world.redis().ask("XRANGE c - +")) == 79


def test_a_queue_that_was_drained_slowly_frees_its_records(keep):
    world = keep(RedisWorld())
    client, core = world.connect(), world.parts(1).messaging.core
    client.queue()
    for _ in range(TRIM_SEGMENTS_MAX + 4):
        client.publish(b"early")
    for _ in range(TRIM_SEGMENTS_MAX + 2):
        client.publish(b"late")
        client.get(auto_ack=True)
        world.run(6)
    client.drain()
    world.run(20)
    log = world.parts(1).data.partitions.find(core.view.topic("mq.default.q").topic_id, 0).log
    assert {each.max_timestamp_ms for each in log.segment_log.segments} == {NO_TIMESTAMP}


def test_replicas_need_not_agree_on_their_segments_and_old_trims(keep, monkeypatch):
    """One replica misses trims, and catches up with the unlimited rules of an earlier release."""
    world = keep(Compacted(PLAIN, nodes=3, leader_return_ms=0))
    first, late = world.leader(), world.follower()
    client, pair = world.redis(node=first), ["XADD c MAXLEN 41 * a b"] * 2
    monkeypatch.setattr("streamlog.storage.segments.log_state.TRIM_ORDERS_MAX", 4)
    for turn in range(35):
        client.pipeline(*pair)
        if turn == 20:
            world.stop(late)
    entries = client.ask("XRANGE c - +")
    monkeypatch.undo()
    monkeypatch.setattr("streamlog.storage.segments.segment_log.TRIM_SEGMENTS_MAX", 1_000)
    world.start(late)
    world.run(7)
    assert len(world.replica(late).log.orders) > len(world.replica(first).log.orders)
    world.at(first, world.replica(first).group.transfer_leadership(late))
    assert world.redis(node=late).ask("XRANGE c - +") == entries


def test_append_time_continues_after_a_transaction_without_records(keep):
    world = keep(Transactional({"message.timestamp.type": "append"}))
    producer = world.producer(own_epochs=False)
    producer.add("c")
    producer.abort()
    world.restart()
    assert world.redis().ask("XADD c * a b").endswith("-0")
