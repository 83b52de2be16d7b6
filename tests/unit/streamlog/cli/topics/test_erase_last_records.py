"""`streamlog topic erase` warns before it leaves a compacted partition without its last record."""

import pytest

from jepsen_like.sim.ports.scheduler import silence
from tests.support.simulated.doctor_world import DoctorWorld


@pytest.fixture
def world():
    """Partitions 0 and 2 of `state` end with the key ada, and partition 1 with the key bob."""
    with silence():
        made = DoctorWorld(1)
        made.type("streamlog topic create state -p 3 --set cleanup.policy=compact")
        for partition, key, value in (
            *((0, b"cy", b"1"), (0, b"ada", b"1")),
            *((1, b"ada", b"1"), (1, b"bob", b"1")),
            (2, b"ada", None),
        ):
            made.write(1, "state", value, key=key, partition=partition)
        yield made
        made.dispose()


def test_the_partitions_are_named(world):
    text = world.type("streamlog topic erase state --key ada --dry-run")
    assert "removes the last record of partitions 0, 2." in text
    assert "streamlog produce state --partition 0 " in text


def test_a_later_record_ends_the_warning(world):
    world.write(1, "state", None, key=b"unused", partition=0)
    text = world.type("streamlog topic erase state --key ada --dry-run")
    assert "removes the last record of partition 2." in text
    assert "last record" not in world.type("streamlog topic erase state --key cy --dry-run")


def test_without_counting_the_warning_is_conditional(world):
    text = world.type("streamlog topic erase state --key cy --dry-run --no-count")
    assert "may remove the last record of a partition." in text


@pytest.mark.parametrize("mode", ["--count", "--no-count"])
def test_a_topic_that_is_not_compacted_gets_no_warning(world, mode):
    world.write(key=b"ada")
    assert "last record" not in world.type(f"streamlog topic erase orders -k ada --dry-run {mode}")
