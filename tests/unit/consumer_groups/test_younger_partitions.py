"""Partitions that are made after a group began are read from their start: nothing says that the
group did not want what was written before somebody noticed them."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consumer_groups.commands import DeleteGroup
from consumer_groups.coordinator import queries
from consumer_groups.coordinator.codec import decode_record, encode_record
from consumer_groups.coordinator.replay import replay
from consumer_groups.coordinator.state import CoordinatorState
from consumer_groups.records import GroupCreated
from consumer_groups.responses import MemberAssignment
from consumer_groups.types import (
    NO_SERIAL,
    Epoch,
    PartitionSerial,
    TopicCatalog,
    TopicId,
    TopicPartition,
    TopicView,
)
from tests.unit.consumer_groups.group_bench import NAME, A, B, GroupBench, clicks, orders, positions

NAMES = {TopicId(1): "orders", TopicId(2): "clicks"}


class Cluster:
    """Makes partitions, one after the other."""

    def __init__(self) -> None:
        self.serials: dict[TopicId, list[PartitionSerial]] = {}
        self.made = 0

    def add(self, *partitions: TopicPartition) -> TopicCatalog:
        """The catalog with these."""
        for partition in partitions:
            self.made += 1
            serials = self.serials.setdefault(partition.topic_id, [])
            assert len(serials) == partition.partition
            serials.append(PartitionSerial(self.made))
        return TopicCatalog.of(
            1 + self.made,
            [TopicView(key, NAMES[key], len(serials)) for key, serials in self.serials.items()],
            {key: tuple(serials) for key, serials in self.serials.items()},
            PartitionSerial(1 + self.made),
        )


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


@pytest.fixture
def bench(cluster: Cluster) -> GroupBench:
    """A group whose only member reads `orders`, which had two partitions when the group began."""
    bench = GroupBench()
    bench.catalog = cluster.add(*orders(0, 1))
    bench.join(A)
    return bench


def from_start(assignment: MemberAssignment) -> list[TopicPartition]:
    return [grant.partition for grant in assignment.assigned if grant.from_start]


def test_added_partitions_are_read_from_their_start(bench: GroupBench, cluster: Cluster) -> None:
    """Until a position is committed; those that were there are the policy's business."""
    assert from_start(queries.current_assignment(bench.log.state, NAME, A)) == []
    (push,) = bench.topics(cluster.add(*orders(2, 3))).pushes
    assert from_start(push) == list(orders(2, 3))
    bench.commit(A, positions(orders(2)))
    assert from_start(queries.current_assignment(bench.log.state, NAME, A)) == list(orders(3))


def test_partitions_that_were_added_while_nobody_read(bench: GroupBench, cluster: Cluster) -> None:
    """The group remembers when it began, also through a snapshot, and whoever is the next member."""
    bench.commit(A, positions(orders(0)))
    bench.leave(A)
    bench.log.take_snapshot()
    bench.log.restart()
    bench.catalog = cluster.add(*orders(2))
    assert from_start(bench.join(B).assignment) == list(orders(2))


def test_a_new_topic_of_a_pattern(cluster: Cluster) -> None:
    """It is all younger than the group."""
    bench = GroupBench()
    bench.catalog = cluster.add(*orders(0, 1))
    bench.join(A, pattern=".*")
    (push,) = bench.topics(cluster.add(*clicks(0, 1))).pushes
    assert from_start(push) == list(clicks(0, 1))


def test_an_old_topic_is_not_younger_because_it_is_new_to_the_group(cluster: Cluster) -> None:
    """Who subscribes to it later begins where the policy says."""
    bench = GroupBench()
    bench.catalog = cluster.add(*clicks(0, 1), *orders(0))
    bench.join(A)
    cluster.add(*orders(1))
    bench.catalog = cluster.add(*clicks(2))
    joined = bench.join(A, "clicks", "orders", epoch=Epoch(1))
    assert from_start(joined.assignment) == [*orders(1), *clicks(2)]


def test_a_group_that_is_made_anew_is_a_new_one(bench: GroupBench, cluster: Cluster) -> None:
    """What was younger than the one before is older than this one."""
    bench.leave(A)
    bench.catalog = cluster.add(*orders(2))
    bench.log.execute(DeleteGroup(NAME))
    assert from_start(bench.join(B).assignment) == []


def test_a_group_begins_with_its_first_commit(cluster: Cluster) -> None:
    """Of somebody who is no member, and asks for positions."""
    bench = GroupBench()
    bench.catalog = cluster.add(*orders(0, 1))
    bench.store(positions(orders(0)))
    catalog = cluster.add(*orders(2))
    asked = orders(0, 1, 2, 3)
    due = queries.partitions_to_read_from_start(bench.log.state, NAME, asked, catalog)
    assert due == orders(2, 3), "3 is newer than what this node knows"
    bench.catalog = catalog
    assert from_start(bench.join(A).assignment) == list(orders(2))


@pytest.mark.parametrize("grown", [(), (2,)])
def test_a_group_of_an_older_version_begins_when_it_is_first_looked_at(
    cluster: Cluster, grown: tuple[int, ...]
) -> None:
    """What is there then is as old to it as it was, but for what its topics got since it knew them;
    what is made afterwards is younger. It is looked at once."""
    bench = GroupBench()
    bench.catalog = replace(cluster.add(*orders(0, 1), *clicks(0)), next_serial=NO_SERIAL)
    bench.join(A)
    catalog = cluster.add(*clicks(1)) if not grown else cluster.add(*clicks(1), *orders(2))
    assert queries.groups_to_refresh(bench.log.state, catalog, catalog) == (NAME,)
    bench.topics(catalog)
    assert queries.groups_to_refresh(bench.log.state, catalog, catalog) == ()
    bench.catalog = cluster.add(*clicks(2))
    joined = bench.join(A, "clicks", "orders", epoch=Epoch(1))
    assert from_start(joined.assignment) == [*orders(*grown), *clicks(2)]


def test_the_record_that_says_it_later_says_nothing_else() -> None:
    """An older version takes a second GroupCreated for nothing, too; the first word counts."""
    first = GroupCreated(NAME, Epoch(3), 5)
    state = replay(CoordinatorState(), first)
    for serial in (7, 9):
        again = GroupCreated(NAME, Epoch(0), 0, PartitionSerial(serial))
        state = replay(state, decode_record(encode_record(again)))
    group = state.groups[NAME]
    assert (group.epoch, group.empty_since_ms, group.younger_from) == (3, 5, 7)
