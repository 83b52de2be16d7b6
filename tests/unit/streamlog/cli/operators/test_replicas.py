"""What is told of how partitions are replicated."""

from __future__ import annotations

from dataclasses import replace

import pytest

from streamlog.cli.operators.replicas import compute_cluster_totals
from streamlog.client import ReplicaDescription, TopicListing
from streamlog.tools.doctor.replicas import IN_SYNC_LAG_MAX, in_sync_node_ids


def replica(
    node: int, start: int, end: int, committed: int, topic: str = "t"
) -> ReplicaDescription:
    return ReplicaDescription(node, topic, 0, "follower", start, end, committed, 100, 1)


def test_who_is_in_sync() -> None:
    """Who has what is committed, but for the newest; a blank replica has nothing, however little
    there is."""
    far = IN_SYNC_LAG_MAX + 10
    assert in_sync_node_ids(
        [replica(1, 0, far, far), replica(2, 0, 10, 10), replica(3, 0, 9, 9)]
    ) == [1, 2]
    assert in_sync_node_ids([replica(1, 0, 5, 5), replica(2, 0, 0, 0)]) == [1]
    assert in_sync_node_ids([replica(1, 0, 0, 0), replica(2, 0, 0, 0)]) == [1, 2]
    assert in_sync_node_ids([]) == []


def test_a_blank_replica_of_an_empty_partition_with_dense_offsets_is_not_in_sync() -> None:
    """All logs end at offset 0, and only the term shows which of them have the leader's entry."""
    begun = replace(replica(1, 0, 0, 0), end_term=1)
    assert in_sync_node_ids([begun, replica(2, 0, 0, 0)]) == [1]
    assert in_sync_node_ids([begun, replace(replica(2, 0, 5, 5), end_term=1)]) == [1, 2]


@pytest.mark.parametrize(
    ("change", "partitions", "is_exact"),
    [
        ({}, 1, True),
        ({"has_holes": True}, 1, False),
        ({"role": "follower"}, 1, False),
        ({}, 2, False),
    ],
)
def test_a_sum_is_exact_if_leaders_without_holes_report_all_partitions(
    change, partitions, is_exact
):
    leader = replace(replica(1, 10, 30, 30), **{"role": "leader", "dense_offsets": True, **change})
    assert (
        compute_cluster_totals([TopicListing("t", 1, partitions, 1)], [leader]).is_exact == is_exact
    )


def test_a_lost_replica_is_no_help() -> None:
    """However much of the log it has."""
    sound, lost = replica(1, 0, 9, 9), replace(replica(3, 0, 9, 9), lost=True)
    assert in_sync_node_ids([sound, lost]) == [1]


def test_sums() -> None:
    """Records of the cluster's own topics are not the user's; a partition that nobody tells of is
    under-replicated."""
    stored = [replica(n, 10, 30, 30) for n in (1, 2)]
    stored += [replica(1, 0, 500, 500, "__consumer_offsets")]
    listed = [TopicListing("t", 1, 2, 2), TopicListing("__consumer_offsets", 2, 1, 1)]
    totals = compute_cluster_totals(listed, stored)
    assert str(totals) == "up to 20 records, 300 B on disk, 1 partition under-replicated"
