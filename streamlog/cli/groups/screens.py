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


def _truncated_table(rows: Rows, rows_max: int, columns: list[str] | None = None) -> str:
    rows_max = max(LINES_MIN, rows_max)
    overflow_note = f"\nand {len(rows) - rows_max} more" if len(rows) > rows_max else ""
    return format_table(rows[:rows_max], columns) + overflow_note


def make_list_renderer(
    output: OutputFormat, item_noun: str = "group"
) -> Callable[[Rows, float, int | None], str]:
    """Return the function that formats each refresh of a list for `--watch`.

    `item_noun` names what is listed. The default is consumer groups.
    """

    def draw(rows: Rows, at_s: float, height: int | None) -> str:
        timestamp = format_utc_time(int(at_s * 1_000))
        if output is OutputFormat.JSON:
            return json_line({"at": timestamp, f"{item_noun}s": rows})
        if height is None:
            lines = [
                f"{timestamp} {row[item_noun]} {format_log_fields({column: row[column] for column in row if column != item_noun})}"
                for row in rows
            ]
            return "\n".join(lines or [f"{timestamp} no {item_noun}s"])
        table_text = _truncated_table(rows, height - 4) if rows else f"no {item_noun}s"
        return f"{timestamp}  Ctrl-C ends\n\n{table_text}"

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
        timestamp = format_utc_time(int(at_s * 1_000))
        if self._output is OutputFormat.JSON:
            return json_line({"at": timestamp, **group_as_json(group)})
        lag_rates_by_partition = self._update_lag_rates(group, at_s)
        if height is None:
            return "\n".join(_format_lag_log_lines(group, timestamp, lag_rates_by_partition))
        problem_lines = format_group_problems(group)
        header_lines = [
            f"{timestamp}  Ctrl-C ends",
            *format_group_summary(group).splitlines(),
            *problem_lines[:LINES_MIN],
        ]
        if len(problem_lines) > LINES_MIN:
            header_lines.append(f"! and {len(problem_lines) - LINES_MIN} more")
        partitions_by_lag = sorted(
            group.partitions,
            key=lambda partition: (
                -(partition.lag_records or 0),
                partition.topic,
                partition.partition,
            ),
        )
        rows = [
            {
                **partition_lag_row(partition),
                "change": _format_lag_rate(
                    lag_rates_by_partition.get((partition.topic, partition.partition))
                ),
            }
            for partition in partitions_by_lag
        ]
        screen_text = "\n".join(header_lines)
        if rows:
            columns = [*PARTITION_COLUMNS, "change"]
            screen_text += f"\n\n{_truncated_table(rows, height - len(header_lines) - 3, columns)}"
        return screen_text

    def _update_lag_rates(
        self, group: GroupDescription, at_s: float
    ) -> dict[tuple[str, int], float]:
        """Return each partition's change of lag in offsets per second. Falling lag is negative."""
        lags_by_partition = {
            (partition.topic, partition.partition): partition.lag_records
            for partition in group.partitions
            if partition.lag_records is not None
        }
        (previous_at_s, previous_lags), self._previous_lags = (
            self._previous_lags,
            (at_s, lags_by_partition),
        )
        return {
            partition_key: (lag - previous_lags[partition_key]) / (at_s - previous_at_s)
            for partition_key, lag in lags_by_partition.items()
            if partition_key in previous_lags and at_s > previous_at_s
        }


def _format_lag_log_lines(
    group: GroupDescription, timestamp: str, lag_rates_by_partition: dict[tuple[str, int], float]
) -> list[str]:
    """Return a log line for the consumer group, and one for each partition that lags."""
    group_fields = {
        "members": len(group.members),
        "lag_records": group.lag_records,
        "lag_seconds": group.lag_seconds,
        "change": _format_lag_rate(sum(lag_rates_by_partition.values()))
        if lag_rates_by_partition
        else None,
        "findings": len(group.findings),
    }
    lines = [f"{timestamp} {group.name} {group.phase.value} {format_log_fields(group_fields)}"]
    for row in map(partition_lag_row, group.partitions):
        if row["lag_records"]:
            fields_text = format_log_fields(
                {key: row[key] for key in ("lag_records", "lag_seconds", "member")}
            )
            lines.append(
                f"{timestamp} {group.name} {row['topic']}/{row['partition']} {fields_text}"
            )
    return lines


def _format_lag_rate(rate: float | None) -> str | None:
    return None if rate is None else f"{rate:+,.0f}/s" if rate else "0/s"
