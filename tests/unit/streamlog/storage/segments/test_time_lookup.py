"""Look-ups among records that their producer made wrong."""

from __future__ import annotations

import pytest

from replication.types import Position
from streamlog.storage.segments.time_lookup import find_record
from tests.support.simulated.segment_harness import Batch, SegmentHarness


@pytest.mark.parametrize(("first_ms", "told_ms"), [(1, 2**63 - 1), (-1, -(2**63))])
def test_a_timestamp_beyond_64_bits_is_told_as_the_nearest(first_ms: int, told_ms: int) -> None:
    """The leader does not look at each record's delta, and ListOffsets has an int64."""
    harness = SegmentHarness()

    async def look_up() -> tuple[int, int] | None:
        await harness.create()
        harness.append(Batch((first_ms, first_ms + told_ms)))
        return await find_record(harness.log, Position(1), Position(2))

    assert harness.run(look_up()) == (1, told_ms)
    harness.close()
