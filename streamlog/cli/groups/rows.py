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


def _partitions_cell(partitions: Iterable[TopicPartition]) -> Cell:
    """Return a table cell that lists the partitions. JSON shows a list of strings like "orders/0"."""
    return Cell(
        [f"{topic}/{partition}" for topic, partition in partitions],
        format_partition_list(partitions),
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
        "partitions": [partition_lag_row(partition) for partition in group.partitions],
        "unowned": _partitions_cell(group.unowned),
        "findings": [
            {
                "kind": finding.kind,
                "member": finding.member_id or None,
                "partition": "/".join(map(str, finding.partition)) if finding.partition else None,
                "for_ms": finding.for_ms,
                "detail": finding.detail,
            }
            for finding in group.findings
        ],
        "rebalances": [
            {
                "epoch": rebalance.epoch,
                "cause": rebalance.cause,
                "at_ms": Cell(rebalance.at_ms, format_utc_time(rebalance.at_ms)),
                "member": rebalance.member_id or None,
                "detail": Cell(rebalance.detail, rebalance.detail or None),
            }
            for rebalance in group.rebalances
        ],
    }


def _member_row(member: GroupMember) -> dict[str, Any]:
    idle_text = format_duration(member.idle_ms) if member.assigned else None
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
        "idle_ms": Cell(member.idle_ms, idle_text),
        "topics": list(member.topics),
        "pattern": member.pattern or None,
        "missing_topics": list(member.missing_topics),
        "assigned": _partitions_cell(member.assigned),
        "revoking": _partitions_cell(member.revoking),
        "target": _partitions_cell(member.target),
        "held": [asdict(held_records) for held_records in member.held],
        "session_timeout_ms": member.session_timeout_ms,
        "rebalance_timeout_ms": member.rebalance_timeout_ms,
    }


def partition_lag_row(partition: GroupPartitionLag) -> dict[str, Any]:
    """Return the row that shows a consumer group's progress in one partition."""
    committed_offset = partition.committed
    return {
        "topic": partition.topic,
        "partition": partition.partition,
        "member": partition.member_id or None,
        "offset": None if committed_offset is None else committed_offset.offset,
        "start": partition.start_offset,
        "end": partition.end_offset,
        "lag_records": partition.lag_records,
        "lag_seconds": partition.lag_seconds,
        "committed_at_ms": None if committed_offset is None else committed_offset.committed_at_ms,
        "metadata": "" if committed_offset is None else committed_offset.metadata,
    }


def group_as_csv(group: GroupDescription) -> str:
    """Return CSV with a header and one line per partition, for `group reset --from-file`."""
    csv_buffer = io.StringIO()
    writer = csv.DictWriter(csv_buffer, CSV_COLUMNS, extrasaction="ignore", lineterminator="\n")
    writer.writeheader()
    for row in map(partition_lag_row, group.partitions):
        writer.writerow({name: escape_csv_cell(value) for name, value in row.items()})
    return csv_buffer.getvalue()


def format_group_summary(group: GroupDescription) -> str:
    """Return two lines that summarize the consumer group's state and lag."""
    first_line = f"{group.name}: {group.phase.value}, {format_count(len(group.members), 'member')}"
    if group.protocol_type:
        first_line += f", Kafka's classic protocol ({group.protocol_type})"
    if group.assignor:
        first_line += f", assignor {group.assignor}"
    first_line += f", epoch {group.epoch}, coordinated by node {group.coordinator_node_id}"
    if group.empty_since_ms:
        first_line += f", empty since {format_utc_time(group.empty_since_ms)}"
    return f"{printable(first_line)}\n{format_total_lag(group)}"


def format_total_lag(group: GroupDescription) -> str:
    """Return the line that shows the consumer group's total lag."""
    if group.lag_records is None:
        return "lag: not known" if group.partitions else "lag: it has read nothing"
    line = "lag: none"
    if group.lag_records:
        line = f"lag: {format_record_count(group.lag_records, group.lag_is_upper_bound)}, the oldest unread for"
        line += f" {format_duration((group.lag_seconds or 0) * 1_000)}"
    if unknown_lag_count := sum(partition.lag_records is None for partition in group.partitions):
        line += f", {format_count(unknown_lag_count, 'partition')} not known"
    if beyond_end_count := sum(map(_is_beyond_log_end, group.partitions)):
        line += f", {format_count(beyond_end_count, 'committed offset')} beyond the end of the log"
    return line


def _is_beyond_log_end(partition: GroupPartitionLag) -> bool:
    """Return whether the committed offset is beyond the log's end, as after recreating a topic."""
    return (
        partition.committed is not None
        and partition.end_offset is not None
        and partition.committed.offset > partition.end_offset
    )


def format_group_problems(
    group: GroupDescription, blocking_transactions: Sequence[BlockingTransaction] = ()
) -> list[str]:
    """Return one line for each problem of the consumer group."""
    lines = []
    for finding in group.findings:
        member_prefix = f"{finding.member_id} " if finding.member_id else ""
        duration_suffix = f" for {format_duration(finding.for_ms)}" if finding.for_ms else ""
        lines.append(
            f"! {finding.kind}: {member_prefix}{printable(finding.detail)}{duration_suffix}"
        )
    stall = find_stall(group, time.time_ns() // 1_000_000)
    lines += [
        f"! {'stuck' if unfinished_records.is_cause else 'slow'}: {unfinished_records.text}"
        for unfinished_records in stall.holdings
    ]
    if stall.is_stuck and stall.cause is None:
        lines.append(f"! stuck: {UNKNOWN_CAUSE_TEXT}")
    lines += [transaction.warning_line for transaction in blocking_transactions]
    if remark := describe_transaction_wait(
        group, {name for transaction in blocking_transactions for name in transaction.partitions}
    ):
        lines.append(f"! held: {remark}; see 'streamlog transaction list'")
    return lines + [
        f"! beyond_end: {partition.topic}/{partition.partition} is read from {partition.committed.offset} on, and its"
        f" log ends at {partition.end_offset}; 'streamlog group reset' moves the group"
        for partition in group.partitions
        if partition.committed is not None and _is_beyond_log_end(partition)
    ]


def group_as_text(
    group: GroupDescription, blocking_transactions: Sequence[BlockingTransaction] = ()
) -> str:
    """Return the full description of a consumer group as text."""
    group_json = group_as_json(group)
    sections = [
        format_group_summary(group),
        "\n".join(format_group_problems(group, blocking_transactions)),
    ]
    if group_json["members"]:
        sections.append(format_table(group_json["members"], MEMBER_COLUMNS))
    if group_json["partitions"]:
        sections.append(format_table(group_json["partitions"], PARTITION_COLUMNS))
    if group_json["rebalances"]:
        columns = ["at_ms", "epoch", "cause", "member", "detail"]
        sections.append(format_table(group_json["rebalances"][::-1], columns))
    return "\n\n".join(filter(None, sections))
