"""Payloads cut between their records: nothing is lost, and no piece is larger than it may be."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.model.batch import CODEC_NONE, CODEC_ZSTD, RECORDS_PER_BATCH_MAX
from streamlog.model.record_set import MalformedPayload, new_compressor
from streamlog.protocols.native.records.record_runs import RecordRunReader
from streamlog.v1.record_pb2 import Record, RecordSet


def record_set(*sizes: int) -> bytes:
    """Records with values of these sizes."""
    records = [Record(value=bytes(size), offset_delta=n) for n, size in enumerate(sizes)]
    return RecordSet(records=records).SerializeToString()


async def runs_of(
    payload: bytes, codec: int, content_bytes: int, run_bytes: int, skipped: int = 0
) -> list[bytes]:
    """All runs, after some records."""
    runs = RecordRunReader(payload, codec, content_bytes, run_bytes)
    while runs.records_read < skipped and (run := runs.peek_run(skipped - runs.records_read)):
        async for _ in runs.read_run(run):
            pass
    assert runs.records_read == skipped
    found = []
    while run := runs.peek_run(RECORDS_PER_BATCH_MAX):
        before = runs.records_read
        found.append(b"".join([part async for part in runs.read_run(run)]))
        assert len(found[-1]) == run.size_bytes
        assert runs.records_read == before + run.records
    return found


@pytest.mark.long
@given(
    sizes=st.lists(st.sampled_from([0, 1, 9, 120, 126, 127, 128, 300, 20_000]), min_size=1),
    run_bytes=st.integers(16, 1_000),
    compressed=st.booleans(),
    data=st.data(),
)
async def test_the_records_are_those_of_the_payload(
    sizes: list[int], run_bytes: int, compressed: bool, data: st.DataObject
) -> None:
    """From any of them on; a run is larger than asked only when it is one record, and as large as
    it can be."""
    content = record_set(*sizes)
    payload = new_compressor().compress(content) if compressed else content
    skipped = data.draw(st.integers(0, len(sizes)))
    codec = CODEC_ZSTD if compressed else CODEC_NONE
    runs = await runs_of(payload, codec, len(content), run_bytes, skipped)
    parsed = [RecordSet.FromString(run).records for run in runs]
    assert [record.offset_delta for run in parsed for record in run] == [
        *range(skipped, len(sizes))
    ]
    assert content.endswith(b"".join(runs))
    for run, records in zip(runs, parsed, strict=True):
        assert len(run) <= run_bytes or len(records) == 1
    for run, following in zip(runs, parsed[1:], strict=False):
        first = RecordSet(records=following[:1]).ByteSize()
        assert len(run) + first > run_bytes


@pytest.mark.parametrize(
    ("payload", "codec", "content_bytes"),
    [
        (record_set(10_000)[:-1], CODEC_NONE, 10_005),
        (record_set(10_000)[:-1], CODEC_NONE, 10_004),
        (b"\x12\x00", CODEC_NONE, 2),
        (b"\x0a", CODEC_NONE, 1),
        (b"\x0a\xff", CODEC_NONE, 2),
        (new_compressor().compress(record_set(10_000))[:-4], CODEC_ZSTD, 10_005),
        (b"no zstd frame", CODEC_ZSTD, 10_005),
    ],
)
async def test_what_is_no_record_set(payload: bytes, codec: int, content_bytes: int) -> None:
    """It is told, not sent."""
    with pytest.raises(MalformedPayload):
        await runs_of(payload, codec, content_bytes, 100)


async def test_a_tag_may_be_a_padded_varint() -> None:
    """Protobuf takes it, so the leader has stored it."""
    content = (b"\x8a\x00" + record_set(10)[1:]) * 3
    assert b"".join(await runs_of(content, CODEC_NONE, len(content), 16)) == content
