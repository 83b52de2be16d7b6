"""The compiled codec does with Kafka's records what Python does, or declines."""

from itertools import product
from types import SimpleNamespace
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from streamlog.client import compiled
from streamlog.client.records import ConsumerRecord
from streamlog.model import kafka_records as python
from streamlog.model.record_set import MalformedPayload
from streamlog.partitions.keys import ALL_HAVE_KEYS, reference_first_without_key
from streamlog.v1.record_pb2 import Record, RecordSet
from tests.support.codecs import needs_codec
from tests.support.kafka_batches import Event, record

pytestmark = needs_codec

contents = st.none() | st.binary(max_size=8) | st.just(bytes(130))
headers = st.lists(st.tuples(st.sampled_from(["a", "name"]), contents), max_size=2)
times = st.integers(-(2**63), 2**63 - 1)


@given(st.lists(st.builds(Event, contents, contents, headers, times), min_size=1, max_size=3))
def test_both_agree_on_sound_and_on_damaged_records(events):
    codec, count = compiled.codec, len(events)
    assert codec is not None
    plain = b"".join(record(each, number, 0) for number, each in enumerate(events))
    assert codec.check_kafka_records(plain, count) == python.check_kafka_records(plain, count)
    native = python.kafka_to_native(plain, 0)
    assert codec.kafka_to_native(plain, 0) == native
    assert codec.native_to_kafka(native[0]) == python.native_to_kafka(native[0]) == plain
    for other in damaged(plain):
        converted = codec.kafka_to_native(other, 0)
        if deltas := codec.check_kafka_records(other, count):
            assert deltas == python.check_kafka_records(other, count)
            assert converted == python.kafka_to_native(other, 0)
    for other in damaged(native[0]):
        codec.native_to_kafka(other)  # For the sanitizers: nodes convert only what protobuf took.


@given(st.lists(st.builds(Event, contents, contents, headers, times), min_size=1, max_size=3))
def test_both_find_the_first_record_without_a_key(events):
    assert compiled.codec is not None
    expected = next((index for index, each in enumerate(events) if each.key is None), ALL_HAVE_KEYS)
    plain = b"".join(record(each, number, 0) for number, each in enumerate(events))
    for payload, is_kafka in ((plain, True), (python.kafka_to_native(plain, 0)[0], False)):
        assert compiled.codec.first_without_key(payload, is_kafka) == expected
        assert reference_first_without_key(payload, is_kafka) == expected
        for other in damaged(payload):
            compiled.codec.first_without_key(other, is_kafka)  # For the sanitizers.


offset_deltas = st.integers(0, 9) | st.just(2**30 - 1)


@given(
    st.lists(offset_deltas, max_size=4) | st.sets(offset_deltas).map(sorted),
    st.integers(0, 1),
    offset_deltas,
)
def test_a_sparse_batch_keeps_its_offsets_or_is_declined_as_malformed(numbers, missing, last):
    assert compiled.codec is not None
    count = len(numbers) + missing
    header: Any = SimpleNamespace(record_count=count, last_offset_delta=last)
    serialized = numbered(numbers)
    try:
        expected = python.native_to_kafka(serialized, header)
    except MalformedPayload:
        expected = None
    assert compiled.codec.native_to_kafka(serialized, count, last + 1) == expected


def test_the_client_decodes_a_sparse_batch_in_c():
    assert compiled.codec is not None
    serialized, base = numbered([3, 4, 2**30 - 1]), (100, 0, False)
    records = compiled.codec.decode_records(serialized, base, ConsumerRecord, "topic", 0)
    columns = compiled.codec.decode_columns(serialized, base)
    assert records is not None
    assert columns is not None
    offsets = [each.offset for each in records]
    assert offsets == list(memoryview(columns[1]).cast("q")) == [103, 104, 2**30 + 99]


def numbered(numbers):
    records = [Record(key=b"key", offset_delta=number) for number in numbers]
    return RecordSet(records=records).SerializeToString()


def test_header_names_are_converted_only_if_they_are_utf8():
    assert compiled.codec is not None
    edges = (0x00, 0x7F, 0x80, 0x8F, 0x90, 0x9F, 0xA0, 0xBF, 0xC0)
    for first, second, rest in product(
        range(0x7F, 0x100), edges, (b"", b"\x80", b"\xbf\xbf", b"a")
    ):
        name = bytes([first, second]) + rest
        plain = record(Event(headers=((name, None),)), 0, 0)
        is_text = name.decode(errors="ignore").encode() == name
        expected = python.kafka_to_native(plain, 0) if is_text else None
        assert compiled.codec.kafka_to_native(plain, 0) == expected, name


def damaged(data):
    for at in range(min(len(data), 40)):
        yield data[:at]
        for bit in (1, 2, 0x80):
            yield data[:at] + bytes([data[at] ^ bit]) + data[at + 1 :]
