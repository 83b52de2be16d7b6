"""What `streamlog topic trim` is about to do, and what it refuses."""

from __future__ import annotations

from typing import Any

import pytest

from streamlog.cli.target import TargetCluster
from streamlog.cli.topics.trim import resolve_new_start_offsets
from streamlog.model.command_failure import CommandFailed
from streamlog.model.position_specs import PositionSpec


async def planned(place: PositionSpec, partitions: list[int] | None = None) -> list[int]:
    """Where partitions begin that end at 4, 2 and 7."""
    bounds = {("old", number): each for number, each in enumerate([(0, 4), (1, 2), (0, 7)])}
    chosen = {
        topic_partition: bounds[topic_partition]
        for topic_partition in bounds
        if not partitions or topic_partition[1] in partitions
    }
    admin: Any = None
    return list(
        (
            await resolve_new_start_offsets(
                admin, TargetCluster(("127.0.0.1:1",), "nowhere"), chosen, place
            )
        ).values()
    )


@pytest.mark.parametrize(
    ("offset", "partitions", "starts"),
    [(0, None, [0, 1, 0]), (2, None, [2, 2, 2]), (4, [0, 2], [4, 4]), (7, [2], [7])],
)
async def test_an_offset_in_the_log(
    offset: int, partitions: list[int] | None, starts: list[int]
) -> None:
    """Each partition begins there afterwards; one that begins behind it stays as it is."""
    assert await planned(PositionSpec("offset", offset), partitions) == starts


@pytest.mark.parametrize(
    ("offset", "partitions", "ranges"),
    [
        (10_000, None, "old/0 has 0 to 4, old/1 has 1 to 2, old/2 has 0 to 7;"),
        (5, None, "old/0 has 0 to 4, old/1 has 1 to 2;"),
        (3, [1], "old/1 has 1 to 2;"),
    ],
)
async def test_an_offset_beyond_the_end_is_refused(
    offset: int, partitions: list[int] | None, ranges: str
) -> None:
    """Once it let go of everything. Of several partitions, one that ends before it is enough."""
    with pytest.raises(CommandFailed) as caught:
        await planned(PositionSpec("offset", offset), partitions)
    assert f"offset {offset} is out of range: {ranges}" in caught.value.message
    assert "--before end" in caught.value.message


async def test_everything_goes_when_asked_for() -> None:
    """The end of each partition is its own."""
    assert await planned(PositionSpec("end")) == [4, 2, 7]
