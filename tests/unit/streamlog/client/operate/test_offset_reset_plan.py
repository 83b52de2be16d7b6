"""`plan_offset_reset` accepts any iterable of a consumer group's partitions."""

from streamlog.client.operate.places import plan_offset_reset
from tests.support.fakes.described_group import partition


def test_an_iterator_gives_both_the_offsets_and_the_members():
    partitions = iter([partition("t", 0, offset=2, member="m1")])
    (row,) = plan_offset_reset(partitions, {("t", 0): (0, 7)}, {("t", 0): 5})
    assert (row["offset"], row["member"]) == (2, "m1")
