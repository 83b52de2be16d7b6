"""The offsets of a stream's micro-batches."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.client import Split
from streamlog.client.micro_batches import describe_data_loss, plan_next_micro_batch, splits_between


def split(start, end, partition=0, topic_id=1, cluster_id="c"):
    return Split("t", partition, start, end, topic_id, cluster_id)


def offsets(splits):
    return [(each.partition, n) for each in splits for n in range(each.start, each.end)]


@given(st.lists(st.integers(0, 20), max_size=5), st.integers(1, 30))
def test_each_offset_is_in_one_micro_batch_and_each_is_as_full_as_allowed(sizes, limit):
    logs = [split(7, 7 + size, partition) for partition, size in enumerate(sizes)]
    position, read = [], []
    while (following := plan_next_micro_batch(position, logs, limit)) != position:
        batch = offsets(splits_between(position, following))
        assert len(batch) == min(limit, sum(sizes) - len(read))
        position, read = following, read + batch
    assert sorted(read) == offsets(logs) == offsets(splits_between([], position))


def test_a_busy_partition_does_not_starve_others():
    logs = [split(0, 10**9), split(0, 50, 1), split(0, 2, 2)]
    assert [each.end for each in plan_next_micro_batch([], logs, 22)] == [10, 10, 2]


@pytest.mark.parametrize(
    ("logs", "text"),
    [
        ([split(6, 9)], "offsets 5 to 6 of t/0 were deleted unread"),
        ([split(0, 9), split(3, 9, partition=1)], "offsets 0 to 3 of t/1"),
        ([split(0, 4)], "ends at 4 now"),
        ([split(0, 9, topic_id=2)], "t/0 was deleted"),
        ([split(0, 9, cluster_id="d")], "another cluster"),
    ],
)
def test_losses_are_found(logs, text):
    [loss] = describe_data_loss([split(0, 5)], logs)
    assert text in loss


def test_what_was_read_may_go_and_a_further_topic_may_be_old():
    assert describe_data_loss([split(0, 5)], [split(5, 5), split(70, 90, topic_id=2)]) == []
