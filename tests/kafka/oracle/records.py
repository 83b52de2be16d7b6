"""Conversations on records."""

from tests.support.kafka_batches import BASE_MS, COMPRESSIONS, Event, batch

KEPT = [("retention.ms", "-1")]
UNKNOWN_ID = b"?" * 16


def id_of(c, topic):
    return next((value for value, name in c.names.items() if name == topic), UNKNOWN_ID)


def produce(c, step, records, topic="~t", partition=0, **given):
    data = [{"name": topic, "topic_id": id_of(c, topic), "partition_data": [(partition, records)]}]
    answer = c.ask(step, **{"acks": -1, "timeout_ms": 60_000, "topic_data": data} | given)
    return answer and answer.responses[0].partition_responses[0]


def fetch(c, step, offset, topic="~t", partitions=(0,), limit=1 << 20, **given):
    topic_id = id_of(c, topic)
    place = {"fetch_offset": offset + c.first_offset, "partition_max_bytes": limit}
    wanted = [{"partition": each, **place} for each in partitions]
    c.ask(step, topics=[{"topic": topic, "topic_id": topic_id, "partitions": wanted}], **given)


def list_offsets(c, step, timestamp, topic="~t", partitions=(0,), **given):
    c.ask(step, replica_id=-1, topics=[(topic, [(p, -1, timestamp) for p in partitions])], **given)


def delete_records(c, step, offset, topic="~t", partition=0):
    c.ask(step, topics=[(topic, [(partition, offset)])], timeout_ms=60_000)


def filled(c):
    """Partition 0 with the batches ab, cd and e; d is the newest. Partition 1 is empty."""
    c.topic(configs=KEPT)
    times = {"a": 10, "b": 20, "c": 30, "d": 90, "e": 40}
    events = [Event(value.encode(), timestamp_ms=BASE_MS + ms) for value, ms in times.items()]
    places = [produce(c, "Produce", batch(events[at : at + 2])) for at in (0, 2, 4)]
    c.first_offset = places[0].base_offset


def producing(c):
    limits = [("max.message.bytes", "2000"), ("message.timestamp.after.max.ms", str(BASE_MS))]
    c.topic(configs=KEPT + limits)
    c.first_offset = produce(c, "Produce: the first record", batch()).base_offset
    for name in COMPRESSIONS:
        produce(c, f"Produce: {name}", batch([Event()] * 2, name), since=7 * (name == "zstd"))
    produce(c, "Produce: acks 1", batch(), acks=1)
    produce(c, "Produce: acks 2", batch(), acks=2)
    produce(c, "Produce: acks 0 fails", batch(), "~none", acks=0)
    produce(c, "Produce: unknown topic", batch(), "~none")
    produce(c, "Produce: unknown partition", batch(), partition=2)
    produce(c, "Produce: negative partition", batch(), partition=-1)
    produce(c, "Produce: wrong newest time", batch(max_ms=BASE_MS + 5))
    for what, records in {
        "no batch": b"",
        "two batches": batch() * 2,
        "cut off": batch()[:-1],
        "wrong checksum": batch()[:-2] + b"x\0",
        "magic 1": batch(magic=1),
        "no records": batch(payload=b"", count=0, last_offset_delta=-1),
        "too few records": batch(count=2, last_offset_delta=1),
        "wrong last offset": batch(last_offset_delta=3),
        "control batch": batch(attributes=32),
        "too large": batch([Event(bytes(3_000))]),
        "far in the future": batch([Event(timestamp_ms=10 * BASE_MS)]),
    }.items():
        produce(c, f"Produce: {what}", records)
    odd = (
        ("", b""),
        ("n" * 300, None),
        (b"\xff", b""),
        *[("many", b"")] * 200,
        *[("", None)] * 100,
    )
    produce(c, "Produce: odd headers", batch([Event(headers=odd)], "gzip"))
    produce(c, "Produce: a header without a name", batch([Event(headers=((None, b""),))]))
    c.topic("~stamped", 1, [("message.timestamp.type", "LogAppendTime")])
    produce(c, "Produce: time of the append", batch(), "~stamped")


def idempotence(c):
    filled(c)
    c.until(lambda: c.ask("InitProducerId").producer_id > 0)
    producer = c.ask("InitProducerId: new").producer_id
    c.names[producer] = "the first"
    c.ask("InitProducerId: again", since=3, producer_id=producer, producer_epoch=0)
    c.ask("InitProducerId: empty transactional id", transactional_id="")
    for step, epoch, sequence in [
        ("Produce: first", 0, 0),
        ("Produce: next", 0, 1),
        ("Produce: repeated", 0, 0),
        ("Produce: gap", 0, 3),
        *(("Produce", 0, sequence) for sequence in range(2, 7)),
        ("Produce: fifth last repeated", 0, 2),
        ("Produce: new epoch, not from 0", 1, 7),
        ("Produce: new epoch", 1, 0),
        ("Produce: old epoch", 0, 7),
        ("Produce: no sequence", 1, -1),
    ]:
        produce(c, step, batch(producer=producer, epoch=epoch, sequence=sequence))
    other = c.ask("InitProducerId").producer_id
    produce(c, "Produce: unknown producer, not from 0", batch(producer=other, sequence=5))


def fetching(c):
    filled(c)
    for what, offset in {"all": 0, "within a batch": 3, "end": 5, "beyond": 6, "below": -9}.items():
        fetch(c, f"Fetch: {what}", offset)
    fetch(c, "Fetch: empty", -c.first_offset, partitions=[1])
    fetch(c, "Fetch: committed only", 4, isolation_level=1)
    fetch(c, "Fetch: one byte of the partition", 0, limit=1)
    fetch(c, "Fetch: one byte in all", 0, max_bytes=1)
    fetch(c, "Fetch: waits in vain", 4, min_bytes=1_000, max_wait_ms=20)
    fetch(c, "Fetch: unknown topic", 0, "~none")
    fetch(c, "Fetch: with an unknown partition", 4, partitions=[0, 2])
    fetch(c, "Fetch: unknown session", 0, since=7, session_id=5, session_epoch=1)
    fetch(c, "Fetch: unknown rack", 4, since=11, rack_id="far")
    c.ask("Fetch: nothing")


def offsets(c):
    filled(c)
    for what, time in {"end": -1, "start": -2, "time": BASE_MS + 35, "late": BASE_MS + 91}.items():
        list_offsets(c, f"ListOffsets: {what}", time, partitions=[0, 1, 2])
    list_offsets(c, "ListOffsets: newest", -3, partitions=[0, 1], since=7)
    list_offsets(c, "ListOffsets: local start", -4, since=8)
    list_offsets(c, "ListOffsets: tiered end", -5, since=9)
    list_offsets(c, "ListOffsets: committed end", -1, since=2, isolation_level=1)
    list_offsets(c, "ListOffsets: unknown kind", -9)
    list_offsets(c, "ListOffsets: unknown topic", -1, "~none")
    delete_records(c, "DeleteRecords: beyond", 99)
    delete_records(c, "DeleteRecords: negative", -2)
    delete_records(c, "DeleteRecords: unknown topic", 0, "~none")
    delete_records(c, "DeleteRecords: unknown partition", 0, partition=2)
    delete_records(c, "DeleteRecords: a batch", c.first_offset + 2)
    delete_records(c, "DeleteRecords: less", c.first_offset + 1)
    list_offsets(c, "ListOffsets: new start", -2)
    fetch(c, "Fetch: deleted", 1)
    fetch(c, "Fetch: the rest", 2)
    delete_records(c, "DeleteRecords: within a batch", c.first_offset + 3)
    delete_records(c, "DeleteRecords: all", -1)
    list_offsets(c, "ListOffsets: start of nothing", -2)
    list_offsets(c, "ListOffsets: end of nothing", -1)
    fetch(c, "Fetch: nothing is left", 5)


CONVERSATIONS = [producing, idempotence, fetching, offsets]
