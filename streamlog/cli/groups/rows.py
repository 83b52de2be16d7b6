"""Formats consumer groups as table rows, JSON, CSV and text."""

from __future__ import annotations

import csv
import io
import time
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Any, Final

from streamlog.cli.escaping import printable
from streamlog.cli.output import (
    Cell,
    format_count,
    format_duration,
    format_partition_list,
    format_table,
    format_utc_time,
)
from streamlog.cli.transactions.holds import BlockingTransaction
from streamlog.model.csv_escaping import escape_csv_cell
from streamlog.model.text import format_record_count
from streamlog.tools.doctor.stalls import UNKNOWN_CAUSE_TEXT, describe_transaction_wait, find_stall

if TYPE_CHECKING:
    from streamlog.client import GroupDescription, GroupMember, GroupPartitionLag, TopicPartition

CSV_COLUMNS: Final = (
    *("topic", "partition", "offset", "start", "end", "lag_records", "lag_seconds", "member"),
)
MEMBER_COLUMNS: Final = (
    *("member", "instance", "client", "host", "phase", "connected", "silent_ms", "idle_ms"),
    *("assigned", "revoking"),
)
PARTITION_COLUMNS: Final = (
    *("topic", "partition", "member", "offset", "start", "end", "lag_records", "lag_seconds"),
    "committed_at_ms",
)


def _partitions_cell(pairs: Iterable[TopicPartition]) -> Cell:
    """Return a table cell that lists the partitions. JSON shows a list of strings like "orders/0"."""
    return Cell(
        [f"{topic}/{partition}" for topic, partition in pairs], format_partition_list(pairs)
    )


def group_as_json(group: GroupDescription) -> dict[str, Any]:
    """Return a consumer group's description for JSON output, which `group reset --from-file` can read."""
    return {
        "group": group.name,
        "phase": group.phase.value,
        "epoch": group.epoch,
        "assignor": group.assignor,
        "protocol_type": group.protocol_type or None,
        "coordinator": group.coordinator_node_id,
        "lag_records": group.lag_records,
        "lag_seconds": group.lag_seconds,
        "empty_since_ms": group.empty_since_ms,
        "members": [_member_row(member) for member in group.members],
        "partitions": [partition_lag_row(each) for each in group.partitions],
        "unowned": _partitions_cell(group.unowned),
        "findings": [
            {
                "kind": each.kind,
                "member": each.member_id or None,
                "partition": "/".join(map(str, each.partition)) if each.partition else None,
                "for_ms": each.for_ms,
                "detail": each.detail,
            }
            for each in group.findings
        ],
        "rebalances": [
            {
                "epoch": each.epoch,
                "cause": each.cause,
                "at_ms": Cell(each.at_ms, format_utc_time(each.at_ms)),
                "member": each.member_id or None,
                "detail": Cell(each.detail, each.detail or None),
            }
            for each in group.rebalances
        ],
    }


def _member_row(member: GroupMember) -> dict[str, Any]:
    idle = format_duration(member.idle_ms) if member.assigned else None
    return {
        "member": member.member_id,
        "instance": member.instance_id or None,
        "client": member.client_id or None,
        "host": member.client_host or None,
        "phase": member.phase.value,
        "epoch": member.epoch,
        "connected": member.connected,
        "joined_at_ms": member.joined_at_ms,
        "silent_ms": member.silent_ms,
        "idle_ms": Cell(member.idle_ms, idle),
        "topics": list(member.topics),
        "pattern": member.pattern or None,
        "missing_topics": list(member.missing_topics),
        "assigned": _partitions_cell(member.assigned),
        "revoking": _partitions_cell(member.revoking),
        "target": _partitions_cell(member.target),
        "held": [asdict(each) for each in member.held],
        "session_timeout_ms": member.session_timeout_ms,
        "rebalance_timeout_ms": member.rebalance_timeout_ms,
    }


def partition_lag_row(partition: GroupPartitionLag) -> dict[str, Any]:
    """Return the row that shows a consumer group's progress in one partition."""
    committed = partition.committed
    return {
        "topic": partition.topic,
        "partition": partition.partition,
        "member": partition.member_id or None,
        "offset": None if committed is None else committed.offset,
        "start": partition.start_offset,
        "end": partition.end_offset,
        "lag_records": partition.lag_records,
        "lag_seconds": partition.lag_seconds,
        "committed_at_ms": None if committed is None else committed.committed_at_ms,
        "metadata": "" if committed is None else committed.metadata,
    }


def group_as_csv(group: GroupDescription) -> str:
    """Return CSV with a header and one line per partition, for `group reset --from-file`."""
    text = io.StringIO()
    writer = csv.DictWriter(text, CSV_COLUMNS, extrasaction="ignore", lineterminator="\n")
    writer.writeheader()
    for row in map(partition_lag_row, group.partitions):
        writer.writerow({name: escape_csv_cell(value) for name, value in row.items()})
    return text.getvalue()


def format_group_summary(group: GroupDescription) -> str:
    """Return two lines that summarize the consumer group's state and lag."""
    first = f"{group.name}: {group.phase.value}, {format_count(len(group.members), 'member')}"
    if group.protocol_type:
        first += f", Kafka's classic protocol ({group.protocol_type})"
    if group.assignor:
        first += f", assignor {group.assignor}"
    first += f", epoch {group.epoch}, coordinated by node {group.coordinator_node_id}"
    if group.empty_since_ms:
        first += f", empty since {format_utc_time(group.empty_since_ms)}"
    return f"{printable(first)}\n{format_total_lag(group)}"


def format_total_lag(group: GroupDescription) -> str:
    """Return the line that shows the consumer group's total lag."""
    if group.lag_records is None:
        return "lag: not known" if group.partitions else "lag: it has read nothing"
    line = "lag: none"
    if group.lag_records:
        line = f"lag: {format_record_count(group.lag_records, group.lag_is_upper_bound)}, the oldest unread for"
        line += f" {format_duration((group.lag_seconds or 0) * 1_000)}"
    if unknown := sum(each.lag_records is None for each in group.partitions):
        line += f", {format_count(unknown, 'partition')} not known"
    if beyond := sum(map(_is_beyond_log_end, group.partitions)):
        line += f", {format_count(beyond, 'committed offset')} beyond the end of the log"
    return line


def _is_beyond_log_end(partition: GroupPartitionLag) -> bool:
    """Return whether the committed offset is beyond the log's end, as after recreating a topic."""
    return (
        partition.committed is not None
        and partition.end_offset is not None
        and partition.committed.offset > partition.end_offset
    )


def format_group_problems(
    group: GroupDescription, holds: Sequence[BlockingTransaction] = ()
) -> list[str]:
    """Return one line for each problem of the consumer group."""
    lines = []
    for each in group.findings:
        whom = f"{each.member_id} " if each.member_id else ""
        lasting = f" for {format_duration(each.for_ms)}" if each.for_ms else ""
        lines.append(f"! {each.kind}: {whom}{printable(each.detail)}{lasting}")
    stall = find_stall(group, time.time_ns() // 1_000_000)
    lines += [f"! {'stuck' if each.is_cause else 'slow'}: {each.text}" for each in stall.holdings]
    if stall.is_stuck and stall.cause is None:
        lines.append(f"! stuck: {UNKNOWN_CAUSE_TEXT}")
    lines += [each.warning_line for each in holds]
    if remark := describe_transaction_wait(
        group, {name for each in holds for name in each.partitions}
    ):
        lines.append(f"! held: {remark}; see 'streamlog transaction list'")
    return lines + [
        f"! beyond_end: {each.topic}/{each.partition} is read from {each.committed.offset} on, and its"
        f" log ends at {each.end_offset}; 'streamlog group reset' moves the group"
        for each in group.partitions
        if each.committed is not None and _is_beyond_log_end(each)
    ]


def group_as_text(group: GroupDescription, holds: Sequence[BlockingTransaction] = ()) -> str:
    """Return the full description of a consumer group as text."""
    row = group_as_json(group)
    parts = [format_group_summary(group), "\n".join(format_group_problems(group, holds))]
    if row["members"]:
        parts.append(format_table(row["members"], MEMBER_COLUMNS))
    if row["partitions"]:
        parts.append(format_table(row["partitions"], PARTITION_COLUMNS))
    if row["rebalances"]:
        columns = ["at_ms", "epoch", "cause", "member", "detail"]
        parts.append(format_table(row["rebalances"][::-1], columns))
    return "\n\n".join(filter(None, parts))
