"""A message returns from its record as it was sent, and any record can be read as a message."""

import json

from hypothesis import example, given
from hypothesis import strategies as st

from streamlog.model.messaging import envelope as module
from streamlog.model.messaging.envelope import Envelope, expiration_ms
from streamlog.model.messaging.names import stored_name
from streamlog.model.messaging.values import INTEGER_RANGES, Scalar, to_text
from streamlog.queues.core.definition import check_queue_name
from streamlog.v1.record_pb2 import Record

TAKEN = ["", "priority", "streamlog.types", "streamlog.headers", "streamlog.died", "streamlog.type"]
texts = st.text(max_size=8) | st.binary(max_size=8).map(to_text)
names = texts | st.sampled_from(TAKEN)
scalars = st.one_of(
    *(st.none(), st.booleans(), texts, st.binary(), st.floats(allow_nan=False)),
    st.integers(-(2**63), 2**63 - 1),
    st.builds(Scalar, st.just("float32"), st.floats(width=32, allow_nan=False)),
    st.builds(
        Scalar, st.just("decimal"), st.tuples(st.integers(0, 255), st.integers(0, 2**32 - 1))
    ),
    *(
        st.builds(Scalar, st.just(kind), st.integers(each.start, each.stop - 1))
        for kind, each in INTEGER_RANGES.items()
        if kind != "int64"
    ),
)
values = st.recursive(scalars, lambda v: st.lists(v) | st.dictionaries(names, v), max_leaves=5)
properties = st.fixed_dictionaries(
    {},
    optional=dict.fromkeys(module.TEXT_PROPERTIES, texts)
    | {name: st.integers(0, end - 1) for name, end in module.NUMBER_PROPERTIES.items()},
)
headers = st.none() | st.dictionaries(names, values, max_size=4)


@given(st.builds(Envelope, texts, texts, properties, headers, st.booleans()), st.binary())
@example(Envelope(headers={str(number): number for number in range(300)}), b"")
def test_a_message_returns_as_it_was_sent(sent, body):
    record = Record.FromString(sent.serialize_record(body))
    read = Envelope.from_record(record)
    assert (read, record.value) == (sent, body)
    assert all(repr(v) == repr(sent.headers[name]) for name, v in (read.headers or {}).items())
    assert len(record.headers) <= 255
    assert all(0 < len(each.name.encode()) <= 255 for each in record.headers)


kinds = st.sampled_from(["text", "bytes", "int8", "float32", "decimal", ["int8"], {"a": "text"}, 7])
foreign = st.sampled_from(
    [b"300", b"1e99", b'"\\ud800"', b"[-1,2]", b"[[1]]", b'{"a":1}', b"[" * 5_000]
)


@given(kinds, foreign, st.sampled_from(["h", *TAKEN[1:]]))
def test_a_producers_record_cannot_break_a_consumer(kind, value, name):
    types = {"name": "streamlog.types", "value": json.dumps({name: kind}).encode()}
    read = Envelope.from_record(
        Record(key=b"k" * 300, headers=[types, {"name": name, "value": value}])
    )
    assert Envelope.from_record(Record.FromString(read.serialize_record(b""))) == read


def test_kafkas_clients_see_plain_headers():
    sent = Envelope("orders", "eu.paid", {"expiration": "5"}, {"tenant": "acme", "tries": 3})
    record = Record.FromString(sent.serialize_record(b"body"))
    assert (record.key, expiration_ms(record)) == (b"eu.paid", 5)
    assert {each.name: each.value for each in record.headers} == {
        "streamlog.expiration": b"5",
        "streamlog.exchange": b"orders",
        "tenant": b"acme",
        "tries": b"3",
        "streamlog.types": b'{"tries":"int64"}',
    }


def test_no_two_queues_share_a_stored_name():
    hashed = stored_name("/", "a@b").removeprefix("mq.default.")
    vhosts = ["/", "default", "a", "a.b", "a_b", "é" * 127]
    queues = ["c", "b.c", "a@b", "a_b", hashed, "x" * 254, "x" * 255]
    stored = [stored_name(vhost, queue) for vhost in vhosts for queue in queues]
    assert (stored[0], len(set(stored))) == ("mq.default.c", len(stored))
    for each in stored:
        check_queue_name(each)
