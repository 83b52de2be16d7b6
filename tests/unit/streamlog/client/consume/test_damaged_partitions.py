"""A reader at stored bytes that are damaged, and not repaired for long."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from replication.errors import LogCorrupt
from replication.types import GroupId, Position
from streamlog.client import DataCorrupt
from streamlog.partitions.partition import LocalPartition
from tests.support.simulated.group_consumers import ConsumerWorld, Reader, new_consumer_world


@pytest.fixture
def world() -> Iterator[ConsumerWorld]:
    with new_consumer_world() as made:
        yield made


@pytest.mark.long
def test_a_reader_is_told_of_damage_that_lasts(
    world: ConsumerWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Again and again, not at once; and it reads on when the damage is repaired."""
    world.fill("orders", {0: [b"a"]})
    reader = Reader(world, "r1", no_position="earliest")
    assert reader.get(1)[0].value == b"a"

    def damaged(partition: LocalPartition, offset: Position, max_bytes: int) -> bytes:
        raise LogCorrupt(GroupId(1), "a segment", "CRC32C is wrong")

    with monkeypatch.context() as patch:
        patch.setattr(LocalPartition, "read_nowait", damaged)
        world.fill("orders", {0: [b"b"]})
        before = world.scheduler.now
        for _ in range(2):
            with pytest.raises(DataCorrupt, match=r"orders/0 cannot be read from offset \d+ on:"):
                reader.get(1)
        assert 60 <= world.scheduler.now - before <= 70
    assert reader.get(1)[0].value == b"b"
    reader.close()
