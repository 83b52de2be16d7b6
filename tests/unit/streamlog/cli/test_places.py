"""Where a group is to be moved: what people write, and what becomes of it."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, cast

import pytest

from streamlog.cli.groups.reset import check_offsets_in_range, parse_shift, shifted_offsets
from streamlog.cli.places import (
    PartitionKey,
    fetch_log_bounds,
    parse_topic_selections,
    resolve_position_to_offsets,
)
from streamlog.cli.records.positions import parse_position_option
from streamlog.cli.target import TargetCluster
from streamlog.client import Admin, OffsetAtTime, TopicPartition
from streamlog.client.operate.places import plan_offset_reset
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import OFFSET_MAX, PartitionSelection, PositionSpec
from streamlog.tools.records.selection import selected_partitions
from tests.support.fakes.described_group import partition

NOW_MS = 1_800_000_000_000


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ("earliest", PositionSpec("start")),
        ("start", PositionSpec("start")),
        ("latest", PositionSpec("end")),
        ("end", PositionSpec("end")),
        ("0", PositionSpec("offset", 0)),
        ("120000", PositionSpec("offset", 120_000)),
        (str(OFFSET_MAX), PositionSpec("offset", OFFSET_MAX)),
        ("@1700000000000", PositionSpec("time", 1_700_000_000_000)),
        ("@2026-01-31T00:00:00Z", PositionSpec("time", 1_769_817_600_000)),
        ("@-1h", PositionSpec("time", NOW_MS - 3_600_000)),
        ("-2h", PositionSpec("time", NOW_MS - 7_200_000)),
        ("-5", PositionSpec("last", 5)),
        ("-1d12h30m5s7ms", PositionSpec("time", NOW_MS - 131_405_007)),
    ],
)
def test_places(text: str, place: PositionSpec) -> None:
    """Every form of --to."""
    assert parse_position_option("--to", text, NOW_MS) == place


@pytest.mark.parametrize(
    "text",
    [
        "",
        "-",
        "+5",
        "2h",
        "first",
        "1.5",
        "-2x",
        "-h",
        "@",
        "@yesterday",
        "-99999w",
        "0x10",
        str(OFFSET_MAX + 1),
        "@" + "9" * 19,
        "1_000",
        " 5",
    ],
)
def test_no_places(text: str) -> None:
    """What is none is a wrong command line."""
    with pytest.raises(CommandFailed, match="--to") as caught:
        parse_position_option("--to", text, NOW_MS)
    assert caught.value.exit_code == EXIT_USAGE


def test_shifts() -> None:
    """A number with its sign; without one it might be meant as an offset."""
    assert (parse_shift("+10"), parse_shift("-1000"), parse_shift("+0")) == (10, -1_000, 0)
    for text in ("10", "", "-", "+", "--1", "+1.0", "-1h", "+" + "9" * 20):
        with pytest.raises(CommandFailed, match=r"\+100 or -100"):
            parse_shift(text)


def test_choices_of_topics() -> None:
    """All partitions, some, a range; in order and each once."""
    assert parse_topic_selections(["a", "b:3,0,3", "c:2-4,7"]) == [
        PartitionSelection("a", None),
        PartitionSelection("b", (0, 3)),
        PartitionSelection("c", (2, 3, 4, 7)),
    ]
    for bad in ("", ":1", "a:", "a:x", "a:1,", "a:-1", "a:3-1", "a:1-9999999999", "a:0-9999999"):
        with pytest.raises(CommandFailed) as caught:
            parse_topic_selections([bad])
        assert caught.value.exit_code == EXIT_USAGE
    with pytest.raises(CommandFailed, match="a is given twice"):
        parse_topic_selections(["a:1", "a:2"])


class Offsets:
    """An Admin that knows logs: (start, end) by partition, and the time of each offset is its
    number."""

    def __init__(self, logs: dict[PartitionKey, tuple[int, int]]) -> None:
        self._logs = logs

    async def list_offsets(
        self, pairs: Sequence[PartitionKey], position: str | int
    ) -> dict[TopicPartition, OffsetAtTime]:
        found = {}
        for topic_partition in pairs:
            start, end = self._logs[topic_partition]
            at = {"earliest": start, "latest": end}.get(str(position), position)
            found[TopicPartition(*topic_partition)] = OffsetAtTime(int(at), None)
        return found

    async def describe_topic(self, name: str) -> Any:
        numbers = [number for topic, number in self._logs if topic == name]
        return type("Topic", (), {"partitions": [type("P", (), {"partition": n}) for n in numbers]})


LOGS = {("a", 0): (10, 100), ("a", 1): (0, 0), ("b", 0): (50, 60)}
ADMIN = cast("Admin", Offsets(LOGS))
TARGET = TargetCluster(("127.0.0.1:1",), "nowhere")
KNOWN = (
    partition("a", 0, offset=20, member="m1"),
    partition("a", 1, offset=None, member="m2"),
    partition("b", 0, offset=55),
)


def test_the_place_is_looked_up_in_each_log() -> None:
    """Its start, its end, an offset as it is, a time within what the log holds."""

    async def main() -> None:
        assert await fetch_log_bounds(ADMIN, list(LOGS)) == LOGS
        starts = {topic_partition: start for topic_partition, (start, _) in LOGS.items()}
        assert (
            await resolve_position_to_offsets(ADMIN, TARGET, PositionSpec("start"), LOGS) == starts
        )
        ends = {topic_partition: end for topic_partition, (_, end) in LOGS.items()}
        assert await resolve_position_to_offsets(ADMIN, TARGET, PositionSpec("end"), LOGS) == ends
        same = await resolve_position_to_offsets(ADMIN, TARGET, PositionSpec("offset", 57), LOGS)
        assert same == dict.fromkeys(LOGS, 57)
        by_time = await resolve_position_to_offsets(ADMIN, TARGET, PositionSpec("time", 57), LOGS)
        assert by_time == {("a", 0): 57, ("a", 1): 0, ("b", 0): 57}
        pairs = await selected_partitions(ADMIN, parse_topic_selections(["b", "a:1"]))
        assert pairs == [("b", 0), ("a", 1)]
        with pytest.raises(CommandFailed, match="a has partitions 0 to 1, not 7"):
            await selected_partitions(ADMIN, parse_topic_selections(["a:1,7"]))

    asyncio.run(main())


def test_a_plan_tells_what_changes() -> None:
    """Old and new offset, by how much, whose it is."""
    rows = plan_offset_reset(KNOWN, LOGS, {("a", 0): 10, ("a", 1): 0, ("b", 0): 55})
    assert [(row["offset"], row["new_offset"], row["change"]) for row in rows] == [
        (20, 10, -10),
        (None, 0, None),
        (55, 55, 0),
    ]
    assert [row["member"] for row in rows] == ["m1", "m2", None]
    (new,) = plan_offset_reset((), {("t", 0): (0, 7)}, {("t", 0): 5})
    assert (new["offset"], new["new_offset"]) == (None, 5)


def test_an_offset_that_a_log_does_not_have_is_refused() -> None:
    """By name and range, for the first few; exit code as for other failures."""
    with pytest.raises(CommandFailed) as caught:
        check_offsets_in_range({("a", 0): 9, ("a", 1): 1, ("b", 0): 55}, LOGS)
    assert caught.value.exit_code == 1
    assert "9 of a/0 (it has 10 to 100), 1 of a/1 (it has 0 to 0)" in caught.value.message
    many = {("t", number): (0, 0) for number in range(8)}
    with pytest.raises(CommandFailed, match="and 3 more"):
        check_offsets_in_range(dict.fromkeys(many, 5), many)
    check_offsets_in_range(dict.fromkeys(many, 0), many)


@pytest.mark.parametrize(
    ("by", "wanted"),
    [
        (5, {"a": 25, "b": 60}),
        (-5, {"a": 15, "b": 50}),
        (-30, {"a": 10, "b": 50}),
        (OFFSET_MAX, {"a": 100, "b": 60}),
        (6, {"a": 26, "b": 60}),
    ],
)
def test_a_shift_stays_within_the_log(
    by: int, wanted: dict[str, int], capsys: pytest.CaptureFixture[str]
) -> None:
    """Where nothing was committed there is nothing to shift, which is told."""
    rows = plan_offset_reset(KNOWN, LOGS, shifted_offsets(KNOWN, LOGS, by))
    assert {row["topic"]: row["new_offset"] for row in rows} == wanted
    assert "1 partition without a committed offset, such as a/1" in capsys.readouterr().err
