"""Exponents, bends, and the files of `python -m benchmarks.growth`."""

import asyncio
from xml.etree import ElementTree as ET

import pytest

from benchmarks.growth.__main__ import measure, save
from benchmarks.growth.curve import Curve, Point, Run, bends_upwards, exponents


@pytest.mark.parametrize(
    ("costs", "expected", "shown", "bends"),
    [
        pytest.param([5, 5, 5, 5], 0, ("0.00", "0.00"), False, id="flat"),
        pytest.param([5, 6, 5, 7], 0, ("0.04", "0.15"), False, id="noise"),
        pytest.param([1, 10, 100, 1e3], 1, ("1.00", "1.00"), False, id="proportional"),
        pytest.param([1, 1, 1, 100], 1, ("0.60", "2.00"), True, id="cliff behind a fixed cost"),
        pytest.param([1, 1.3, 1.69, 2.2], 0, ("0.11", "0.11"), True, id="steady rise"),
        pytest.param([1], 0, ("–", "–"), False, id="one point"),
    ],
)
def test_exponents_and_bends(costs, expected, shown, bends):
    values = [(10**power, cost) for power, cost in enumerate(costs)]
    assert exponents(values) == shown
    assert bends_upwards(values, expected) == bends


async def test_a_point_that_fails_keeps_what_it_measured():
    async def costs(size):
        yield "first", 1.0
        if size == 1:
            raise RuntimeError("no\nleader")
        await asyncio.Event().wait()

    curve = Curve("any", [1, 2], costs, [], point_within_s=0.01)
    assert await measure(curve, 1) == Point(1, {"first": 1}, "failed: no leader")
    assert await measure(curve, 2) == Point(2, {"first": 1}, "timed out")


def test_table_and_picture_show_bends_goals_and_failures(tmp_path):
    points = [
        Point(1_000, {"create": 1, "rest": 0, "failover": 1}),
        Point(10_000, {"create": 100, "rest": 5}, "failed: no leader"),
    ]
    save(tmp_path, "partitions", Run("2 cores", points))
    page = (tmp_path / "growth.md").read_text()
    assert "| 1 | 100 (goal ≤ 60: **missed**) | 2.00 | 2.00 | ≤ 1 | **bends upwards** |" in page
    assert "| 0 | 5 (goal ≤ 5: ok) | – | – | ≤ 0 |  |" in page
    assert "| 1 | failed (goal ≤ 5) |" in page
    assert "At 10,000: failed: no leader" in page
    texts = list(ET.parse(tmp_path / "growth.svg").getroot().itertext())
    assert [t for t in texts if "bends" in t] == ["exponent 2.00, last step 2.00: bends upwards"]
    assert texts.count("failed") == 3


def test_a_curve_replaces_only_its_own_part(tmp_path):
    for name, memory in [("nodes", 111), ("producers", 222), ("nodes", 333)]:
        save(tmp_path, name, Run("2 cores", [Point(3, {"memory": memory}), Point(9)]))
    for file, cell in [("growth.md", "| {} |"), ("growth.svg", ">{}<")]:
        text = (tmp_path / file).read_text()
        assert [memory for memory in (111, 222, 333) if cell.format(memory) in text] == [222, 333]
