"""A group as people and programs see it: once, and while they watch."""

from __future__ import annotations

import csv
import io
import json
from typing import Any

import pytest

from streamlog.cli.groups.offsets_file import parse_offsets
from streamlog.cli.groups.rows import format_total_lag, group_as_csv, group_as_json, group_as_text
from streamlog.cli.groups.screens import GroupWatchRenderer, make_list_renderer
from streamlog.cli.output import OutputFormat, format_partition_list, json_line
from streamlog.cli.watching import watch
from streamlog.client import (
    ClientError,
    GroupDescription,
    GroupFinding,
    GroupRebalance,
    TopicPartition,
)
from tests.support.fakes.described_group import COMMITTED_AT_MS, described, member, partition

AT_S = COMMITTED_AT_MS / 1_000


def full() -> GroupDescription:
    owned = TopicPartition("orders", 0), TopicPartition("orders", 1)
    return described(
        partition("orders", 0, offset=5, lag=(4, 12.34), member="m1"),
        partition("orders", 1, offset=10, lag=(0, 0.0), member="m1"),
        partition("orders", 2, offset=None),
        members=(member("m1", *owned),),
        findings=(
            GroupFinding(
                "no_progress", 61_000, "m1", None, "owns 2 partitions and handles nothing"
            ),
        ),
        rebalances=(
            GroupRebalance(3, "member_joined", COMMITTED_AT_MS, "m1", ""),
            GroupRebalance(4, "offsets_reset", COMMITTED_AT_MS + 1_000, "", "2 partitions"),
        ),
    )


def test_for_people() -> None:
    """What they should look at comes before the tables; the newest rebalance first."""
    assert group_as_text(full()) == (
        "billing: stable, 1 member, assignor sticky, epoch 4, coordinated by node 2\n"
        "lag: 4 records, the oldest unread for 12.3 s, 1 partition not known\n"
        "\n"
        "! no_progress: m1 owns 2 partitions and handles nothing for 1.0 min\n"
        "! stuck: it is not known which record, if any, is the cause\n"
        "\n"
        "member  instance  client  host      phase   connected  silent  idle     assigned    revoking\n"
        "m1      -         till    10.0.0.7  stable  yes        850 ms  1.0 min  orders:0,1  -\n"
        "\n"
        "topic   partition  member  offset  start  end  lag  lag time  committed\n"
        "orders  0          m1      5       0      10   4    12.3 s    2026-01-31T00:00:00Z\n"
        "orders  1          m1      10      0      10   0    0         2026-01-31T00:00:00Z\n"
        "orders  2          -       -       0      10   -    -         -\n"
        "\n"
        "at                    epoch  cause          member  detail\n"
        "2026-01-31T00:00:01Z  4      offsets_reset  -       2 partitions\n"
        "2026-01-31T00:00:00Z  3      member_joined  m1      -"
    )


def test_a_group_of_nobody() -> None:
    """Without members, positions or answers there is less to say, and nothing breaks."""
    assert group_as_text(described()) == (
        "billing: empty, 0 members, epoch 4, coordinated by node 2, empty since"
        " 2026-01-31T00:00:00Z\n"
        "lag: it has read nothing"
    )
    assert format_total_lag(described(partition("t", 0, end=None))) == "lag: not known"
    assert format_total_lag(described(partition("t", 0, lag=(0, 0.0)))) == "lag: none"
    beyond = described(partition("t", 0, offset=500, end=10, lag=(0, 0.0)))
    assert format_total_lag(beyond) == "lag: none, 1 committed offset beyond the end of the log"
    assert "! beyond_end: t/0 is read from 500 on, and its log ends at 10;" in group_as_text(beyond)


def test_what_is_written_is_what_reset_reads() -> None:
    """JSON and CSV of a description name the same positions; unknown ones are left out."""
    wanted = {("orders", 0): 5, ("orders", 1): 10}
    assert parse_offsets(json_line(group_as_json(full())), "f") == wanted
    assert parse_offsets(group_as_csv(full()), "f") == wanted
    rows = list(csv.DictReader(io.StringIO(group_as_csv(full()))))
    assert rows[0] == {
        "topic": "orders",
        "partition": "0",
        "offset": "5",
        "start": "0",
        "end": "10",
        "lag_records": "4",
        "lag_seconds": "12.34",
        "member": "m1",
    }
    told = json.loads(json_line(group_as_json(full())))
    assert told["lag_records"] == 4
    assert told["members"][0]["assigned"] == ["orders/0", "orders/1"]
    assert told["findings"][0]["kind"] == "no_progress"


def test_small_cells() -> None:
    """Many partitions are cut."""
    assert format_partition_list([]) is None
    many = [TopicPartition("a", n) for n in range(10)] + [TopicPartition("b", 1)]
    assert format_partition_list(many) == "a:0,1,2,3,4,5,6,7+2 b:1"


def test_a_picture_shows_the_worst_first_and_fits() -> None:
    """On a small terminal the partitions with most lag are there, with the change since the last
    look."""
    screen = GroupWatchRenderer(OutputFormat.TABLE)
    before = described(*(partition("t", n, lag=(n * 10, 1.0)) for n in range(100)))
    after = described(*(partition("t", n, lag=(n * 10 + 20, 1.0)) for n in range(100)))
    first = screen.draw(before, AT_S, 20).splitlines()
    second = screen.draw(after, AT_S + 2, 20).splitlines()
    assert len(second) <= 20
    assert second[0] == "2026-01-31T00:00:02Z  Ctrl-C ends"
    (header,) = (n for n, line in enumerate(second) if line.startswith("topic"))
    assert second[header + 1].split()[:2] == ["t", "99"]
    assert second[header + 1].endswith("+10/s")
    assert not first[header + 1].endswith("/s")
    shown = len(second) - header - 2
    assert second[-1] == f"and {100 - shown} more"


def test_lines_for_logs_and_programs() -> None:
    """Each with its time, only partitions that lag; JSON: one object a look."""
    screen = GroupWatchRenderer(OutputFormat.TABLE)
    assert screen.draw(full(), AT_S, None).splitlines() == [
        "2026-01-31T00:00:00Z billing stable members=1 lag=4 lag_time=12.3s change=- findings=1",
        "2026-01-31T00:00:00Z billing orders/0 lag=4 lag_time=12.3s member=m1",
    ]
    assert "change=0/s" in screen.draw(full(), AT_S + 1, None).splitlines()[0]
    line = GroupWatchRenderer(OutputFormat.JSON).draw(full(), AT_S, None)
    assert "\n" not in line
    assert json.loads(line)["lag_records"] == 4
    rows: list[dict[str, Any]] = [{"group": "g", "phase": "empty", "lag": None}]
    draw = make_list_renderer(OutputFormat.TABLE)
    assert draw(rows, AT_S, None) == "2026-01-31T00:00:00Z g phase=empty lag=-"
    assert json.loads(make_list_renderer(OutputFormat.JSON)(rows, AT_S, None))["groups"] == rows
    assert draw([], AT_S, None) == "2026-01-31T00:00:00Z no groups"
    assert "no groups" in draw([], AT_S, 10)
    assert draw(rows * 50, AT_S, 12).splitlines()[-1] == "and 42 more"


async def test_who_watches_sees_it_come_back(capsys: pytest.CaptureFixture[str]) -> None:
    """A look that nobody answers is a note; what looking again would not help ends it."""
    answers: list[GroupDescription | ClientError] = [
        full(),
        ClientError("nobody is there", retriable=True),
        full(),
        ClientError("no such group", reason="UNKNOWN_GROUP"),
    ]

    async def look() -> GroupDescription:
        answer = answers.pop(0)
        if isinstance(answer, ClientError):
            raise answer
        return answer

    screen = GroupWatchRenderer(OutputFormat.TABLE)
    await watch(look, screen.draw, 0.001, OutputFormat.TABLE, number=2, in_place=False)
    told = capsys.readouterr()
    assert told.out.count("billing stable") == 2
    assert told.err == "note: nobody is there\n"
    with pytest.raises(ClientError, match="no such group"):
        await watch(look, screen.draw, 0.001, OutputFormat.TABLE, in_place=False)


async def test_in_place(capsys: pytest.CaptureFixture[str]) -> None:
    """The picture is drawn; a name that looks like markup stays as it is."""

    async def look() -> GroupDescription:
        return described(partition("[red]t", 0, lag=(3, 1.0)))

    screen = GroupWatchRenderer(OutputFormat.TABLE)
    await watch(look, screen.draw, 0.001, OutputFormat.TABLE, number=1, in_place=True)
    out = capsys.readouterr().out
    assert "[red]t" in out
    assert "Ctrl-C ends" in out
