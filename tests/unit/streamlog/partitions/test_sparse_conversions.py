"""Conversions and other readers of single batches keep the offsets of a sparse batch."""

from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from replication.types import Offset
from streamlog.client.arrow.batches import to_record_batch
from streamlog.client.scan import BatchSlice
from streamlog.model.batch import RECORDS_PER_BATCH_MAX, read_header
from streamlog.model.errors import StreamlogError
from streamlog.model.kafka_records import deltas_of, records_of
from streamlog.partitions.conversion import convert
from streamlog.partitions.record_ids import _read_stored_ids
from streamlog.v1.batch_pb2 import BatchSet
from tests.support.codecs import each_codec  # noqa: F401 (a fixture)
from tests.support.sparse_batches import FIRST_MS, sparse_draft

BASE = 100


def opened(frame):
    header = read_header(frame)
    return header, header.payload(frame, 0)


def check_conversion(deltas, span, *, kafka):
    stored = opened(sparse_draft(deltas, span, kafka=kafka).frame(BASE, 1))
    assert list(deltas_of(*stored)) == [(each, each) for each in deltas]
    pieces = [opened(frame) for frame in convert(*stored)]
    found = [
        (h.base_offset + r.offset_delta, h.first_timestamp_ms + r.timestamp_delta_ms, int(r.value))
        for h, payload in pieces
        for r in records_of(h, payload)
    ]
    assert found == [(BASE + each, FIRST_MS + each, each) for each in deltas]
    headers = [header for header, _ in pieces]
    assert sum(each.record_count for each in headers) == len(deltas)
    assert (headers[0].base_offset, headers[-1].end_offset) == (BASE, BASE + span)
    assert all(a.end_offset == b.base_offset for a, b in pairwise(headers))
    return headers


@settings(max_examples=60, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.sets(st.integers(0, 200), max_size=20), st.sampled_from([0, 1, 2**30]), st.booleans())
@example(set(), 5, True)
@example(set(), 5, False)
def test_a_conversion_keeps_offsets_timestamps_count_and_span(deltas, last_holes, kafka):
    check_conversion(sorted(deltas), max(deltas, default=0) + 1 + last_holes, kafka=kafka)


def test_the_pieces_of_a_large_batch_cover_its_holes():
    deltas = range(3, 2 * RECORDS_PER_BATCH_MAX + 9, 2)
    assert len(check_conversion(deltas, 50_000, kafka=True)) == 2


def test_an_empty_kafka_batch_has_no_first_timestamp():
    (header,) = check_conversion([], 4, kafka=False)
    assert (header.first_timestamp_ms, header.max_timestamp_ms) == (-1, FIRST_MS)


def test_a_full_batch_is_numbered_by_place_whatever_its_deltas_say():
    stored = opened(sparse_draft([0, 7, 2], 3).frame(BASE, 1))
    for each in (stored, opened(*convert(*stored))):
        assert [delta for delta, _ in deltas_of(*each)] == [0, 1, 2]


@pytest.mark.parametrize("kafka", [False, True])
@pytest.mark.parametrize(("deltas", "count"), [([5, 2], 2), ([2, 10], 2), ([2, 5], 3)])
def test_records_that_contradict_the_header_are_corrupt(deltas, count, kafka):
    draft = replace(sparse_draft(deltas, 10, kafka=kafka), record_count=count)
    with pytest.raises(StreamlogError, match="the batch at offset 100"):
        convert(*opened(draft.frame(BASE, 1)))


def test_record_ids_keep_their_offsets():
    frame = sparse_draft([2, 3, 7], 10).frame(BASE, 1, FIRST_MS)
    batches, end = _read_stored_ids(frame, Offset(0), "holder")
    found = [pair for each in batches for pair in enumerate(each.ids, each.base_offset)]
    assert (found, end) == ([(102, b"2"), (103, b"3"), (107, b"7")], 110)


@pytest.mark.parametrize("deltas", [[], [2, 7], range(1, 900, 3)])
@pytest.mark.parametrize("start", [BASE, BASE + 3])
def test_arrow_has_the_stored_offsets(deltas, start):
    (batch,) = BatchSet.FromString(sparse_draft(deltas, 1_000).frame(BASE, 1)).batches
    found = to_record_batch([BatchSlice("t", batch, start, BASE + 1_000)])["offset"].to_pylist()
    assert found == [BASE + each for each in deltas if BASE + each >= start]
