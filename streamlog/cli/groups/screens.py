"""Draws consumer groups for `--watch`, as a terminal screen, log lines or JSON lines."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from streamlog.cli.groups.rows import (
    PARTITION_COLUMNS,
    format_group_problems,
    format_group_summary,
    group_as_json,
    partition_lag_row,
)
from streamlog.cli.output import (
    OutputFormat,
    format_log_fields,
    format_table,
    format_utc_time,
    json_line,
)

if TYPE_CHECKING:
    from streamlog.client import GroupDescription

LINES_MIN: Final = 5
"""The number of rows that are shown even on the smallest terminal."""

Rows = list[dict[str, Any]]


def _truncated_table(rows: Rows, room: int, columns: list[str] | None = None) -> str:
    room = max(LINES_MIN, room)
    more = f"\nand {len(rows) - room} more" if len(rows) > room else ""
    return format_table(rows[:room], columns) + more


def make_list_renderer(
    output: OutputFormat, kind: str = "group"
) -> Callable[[Rows, float, int | None], str]:
    """Return the function that formats each refresh of a list for `--watch`.

    `kind` names what is listed. The default is consumer groups.
    """

    def draw(rows: Rows, at_s: float, height: int | None) -> str:
        stamp = format_utc_time(int(at_s * 1_000))
        if output is OutputFormat.JSON:
            return json_line({"at": stamp, f"{kind}s": rows})
        if height is None:
            lines = [
                f"{stamp} {row[kind]} {format_log_fields({k: row[k] for k in row if k != kind})}"
                for row in rows
            ]
            return "\n".join(lines or [f"{stamp} no {kind}s"])
        shown = _truncated_table(rows, height - 4) if rows else f"no {kind}s"
        return f"{stamp}  Ctrl-C ends\n\n{shown}"

    return draw


class GroupWatchRenderer:
    """Formats one consumer group for `--watch`, with the partitions that lag most first.

    It remembers the lags of the previous refresh, to show how fast they change.
    """

    def __init__(self, output: OutputFormat) -> None:
        self._output = output
        self._previous_lags: tuple[float, dict[tuple[str, int], int]] = (0.0, {})

    def draw(self, group: GroupDescription, at_s: float, height: int | None) -> str:
        """Return the text for one refresh of `--watch`: a full screen, log lines or a line of JSON."""
        stamp = format_utc_time(int(at_s * 1_000))
        if self._output is OutputFormat.JSON:
            return json_line({"at": stamp, **group_as_json(group)})
        rates = self._update_lag_rates(group, at_s)
        if height is None:
            return "\n".join(_format_lag_log_lines(group, stamp, rates))
        findings = format_group_problems(group)
        head = [
            f"{stamp}  Ctrl-C ends",
            *format_group_summary(group).splitlines(),
            *findings[:LINES_MIN],
        ]
        if len(findings) > LINES_MIN:
            head.append(f"! and {len(findings) - LINES_MIN} more")
        worst_first = sorted(
            group.partitions,
            key=lambda each: (-(each.lag_records or 0), each.topic, each.partition),
        )
        rows = [
            {
                **partition_lag_row(each),
                "change": _format_lag_rate(rates.get((each.topic, each.partition))),
            }
            for each in worst_first
        ]
        shown = "\n".join(head)
        if rows:
            columns = [*PARTITION_COLUMNS, "change"]
            shown += f"\n\n{_truncated_table(rows, height - len(head) - 3, columns)}"
        return shown

    def _update_lag_rates(
        self, group: GroupDescription, at_s: float
    ) -> dict[tuple[str, int], float]:
        """Return each partition's change of lag in offsets per second. Falling lag is negative."""
        lags = {
            (each.topic, each.partition): each.lag_records
            for each in group.partitions
            if each.lag_records is not None
        }
        (before_s, before), self._previous_lags = self._previous_lags, (at_s, lags)
        return {
            pair: (lag - before[pair]) / (at_s - before_s)
            for pair, lag in lags.items()
            if pair in before and at_s > before_s
        }


def _format_lag_log_lines(
    group: GroupDescription, stamp: str, rates: dict[tuple[str, int], float]
) -> list[str]:
    """Return a log line for the consumer group, and one for each partition that lags."""
    about = {
        "members": len(group.members),
        "lag_records": group.lag_records,
        "lag_seconds": group.lag_seconds,
        "change": _format_lag_rate(sum(rates.values())) if rates else None,
        "findings": len(group.findings),
    }
    lines = [f"{stamp} {group.name} {group.phase.value} {format_log_fields(about)}"]
    for row in map(partition_lag_row, group.partitions):
        if row["lag_records"]:
            words = format_log_fields(
                {key: row[key] for key in ("lag_records", "lag_seconds", "member")}
            )
            lines.append(f"{stamp} {group.name} {row['topic']}/{row['partition']} {words}")
    return lines


def _format_lag_rate(rate: float | None) -> str | None:
    return None if rate is None else f"{rate:+,.0f}/s" if rate else "0/s"
