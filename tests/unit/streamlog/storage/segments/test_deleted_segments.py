"""A power cut may undo the removal of some segments below the start, and not of others."""

from itertools import product

import pytest

from streamlog.storage.segments.segment_file import file_name
from tests.support.simulated.segment_harness import DIRECTORY, Batch, SegmentHarness


@pytest.mark.parametrize("has_later_records", [False, True])
@pytest.mark.parametrize("come_back", list(product([False, True], repeat=3)))
def test_a_log_opens_whichever_deleted_segments_come_back(come_back, has_later_records):
    harness = SegmentHarness()
    paths = [f"{DIRECTORY}/{file_name(base, 'segment')}" for base in range(3)]

    async def delete_and_open():
        for _ in paths:
            harness.append(Batch())
            harness.log.roll()
        harness.append(*[Batch()] * has_later_records)
        checkpoint = await harness.log.checkpoint()
        contents = [harness.disk.content(path) for path in paths]
        await harness.move_start(3)
        for path, content, comes_back in zip(paths, contents, come_back, strict=True):
            if comes_back:
                await (await harness.disk.open(path, create=True)).write(0, [content])
        await harness.open(checkpoint, harness.model)
        harness.append(Batch())
        await harness.log.checkpoint()

    harness.run(delete_and_open())
    assert (harness.log.start.end, harness.log.end.end) == (3, 4 + has_later_records)
    assert not set(paths) & set(harness.disk.files())
    harness.close()
