"""When the benchmark says that everybody reads again."""

from __future__ import annotations

from benchmarks.groups.reading import Reading


def settled() -> Reading:
    """Two members with two partitions each, that have read."""
    reading = Reading(4)
    reading.assigned("a", [0, 1])
    reading.assigned("b", [2, 3])
    assert reading.all_read
    return reading


def test_an_arrival_is_over_when_what_moved_has_delivered() -> None:
    """Not before the arrived one has its part, not with a record that is older than the change,
    and not with one that the owner before got."""
    reading = settled()
    change = reading.begin(10.0, joined="c", part=1)
    assert not reading.all_read
    reading.read("a", 0, 10.1, 10.3)
    reading.revoked("a", [1])
    assert not reading.all_read
    assert reading.assigned("c", [1]) == [1]
    assert not reading.all_read
    reading.read("c", 1, 9.9, 10.4)
    reading.read("a", 1, 10.1, 10.4)
    assert not reading.all_read
    reading.read("c", 1, 10.2, 10.5)
    assert reading.all_read
    reading.read("c", 1, 10.3, 10.9)
    assert (change.moved, change.read_again_s) == (1, 10.5)
    assert round(change.stayed_worst_s, 6) == 0.2


def test_lines_of_two_processes_may_cross() -> None:
    """The next owner tells before the one that gave up."""
    reading = settled()
    reading.begin(10.0, joined="c", part=1)
    reading.assigned("c", [1])
    reading.revoked("a", [1])
    assert reading.owner[1] == "c"
    reading.read("c", 1, 10.2, 10.5)
    assert reading.all_read


def test_a_member_that_is_gone() -> None:
    """All of its partitions are read by others; one that is taken and given back counts too."""
    reading = settled()
    change = reading.begin(10.0)
    reading.gone("b")
    assert not reading.all_read
    assert reading.missing().startswith("2 partitions without an owner ([2, 3]")
    reading.revoked("a", [0])
    reading.assigned("a", [0, 2, 3])
    for partition, at_s in ((2, 10.6), (3, 10.8), (0, 10.7)):
        assert not reading.all_read
        reading.read("a", partition, 10.5, at_s)
    assert reading.all_read
    assert (change.moved, change.read_again_s) == (3, 10.8)


def test_a_group_is_balanced_when_each_member_has_its_share():
    reading = Reading(4)
    reading.assigned("a", [0, 1, 2, 3])
    assert not reading.is_balanced(2)
    reading.assigned("b", [0])
    assert not reading.is_balanced(2)
    reading.assigned("b", [1])
    assert reading.is_balanced(2)
