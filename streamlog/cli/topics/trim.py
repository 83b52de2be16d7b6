"""The `streamlog topic trim` command, which deletes old records ahead of retention."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.completion import TopicArgument
from streamlog.cli.confirm import confirm
from streamlog.cli.operators.replicas import result_or_none
from streamlog.cli.options import DryRunFlag, PartitionsOption, YesFlag
from streamlog.cli.output import OutputFormat, OutputOption, format_table, print_note, print_result
from streamlog.cli.places import (
    BoundsByPartition,
    OffsetsByPartition,
    fetch_log_bounds,
    resolve_position_to_offsets,
)
from streamlog.cli.records.positions import parse_position_option
from streamlog.cli.target import TargetCluster
from streamlog.cli.topics.change import fetch_cleanup_policy
from streamlog.model.command_failure import CommandFailed
from streamlog.model.position_specs import (
    POSITION_FORMS_HELP,
    PartitionSelection,
    PositionSpec,
    clamp_offset,
)
from streamlog.model.text import format_record_count, join_first_few
from streamlog.tools.doctor.replicas import has_exact_record_counts
from streamlog.tools.records.selection import selected_partitions

if TYPE_CHECKING:
    from streamlog.client import Admin


async def trim_topic(
    admin: Admin,
    target: TargetCluster,
    topic: TopicArgument,
    before: Annotated[
        str,
        typer.Option(
            metavar="PLACE",
            help=f"Delete the records before this position: {POSITION_FORMS_HELP}.",
        ),
    ],
    partitions: PartitionsOption = None,
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete the oldest records of a topic.

    The records are deleted permanently, and readers that were among them continue at the new start.
    Their bytes may stay in the nodes' files for a while, so a trim is not an erasure.
    Below cluster version 9, the batch that contains the position is kept whole.
    The amount is an upper bound if the offsets may have gaps, as in a compacted topic.
    """
    position = parse_position_option("--before", before)
    selection = PartitionSelection(topic, tuple(dict.fromkeys(partitions or ())) or None)
    bounds = await fetch_log_bounds(admin, await selected_partitions(admin, [selection]))
    new_starts = await resolve_new_start_offsets(admin, target, bounds, position)
    starts_to_trim = {
        partition_key: start
        for partition_key, start in new_starts.items()
        if start > bounds[partition_key][0]
    }
    if starts_to_trim and "compact" in await fetch_cleanup_policy(admin, topic):
        print_note(f"{topic} is compacted, so a trim also deletes the latest records of keys")
    # Ask before the trim, which may delete the only records that have holes between them.
    replicas = await result_or_none(admin.describe_replicas(topic)) if starts_to_trim else None
    is_upper_bound = not has_exact_record_counts(replicas or ())
    if starts_to_trim and not dry_run:
        rows, offset_count = _rows_and_trimmed_offset_count(bounds, starts_to_trim)
        if not yes:
            typer.echo(format_table(rows), err=True)
        await confirm(
            f"permanently delete {format_record_count(offset_count, is_upper_bound)} of {topic} at "
            f"{target.bootstrap}?",
            yes=yes,
        )
        for partition_key, start in (await admin.trim(starts_to_trim)).items():
            new_starts[partition_key] = start
    rows, offset_count = _rows_and_trimmed_offset_count(bounds, new_starts)
    summary = f"{'would delete' if dry_run else 'deleted'} {format_record_count(offset_count, is_upper_bound)}"
    if not offset_count:
        summary = "nothing is before that"
    print_result(
        f"{format_table(rows)}\n{summary}",
        {"topic": topic, "dry_run": dry_run, "let_go": offset_count, "partitions": rows},
        output,
    )


def _rows_and_trimmed_offset_count(
    bounds: BoundsByPartition, new_starts: OffsetsByPartition
) -> tuple[list[dict[str, Any]], int]:
    """Return a row with each partition's old and new start offset, and the number of offsets trimmed."""
    rows = []
    for partition_key, new_start in new_starts.items():
        start = bounds[partition_key][0]
        # A node that is behind may report an older start.
        new_start = max(start, new_start)
        rows.append(
            {
                "partition": partition_key[1],
                "start": start,
                "new_start": new_start,
                "let_go": new_start - start,
            }
        )
    return rows, sum(row["let_go"] for row in rows)


async def resolve_new_start_offsets(
    admin: Admin, target: TargetCluster, bounds: BoundsByPartition, position: PositionSpec
) -> OffsetsByPartition:
    """Return the new start offset of each partition. Raises CommandFailed or ClientError.

    An offset beyond the end of a partition is refused, because it is probably a mistake. The
    position `end` deletes everything.
    """
    requested_offsets = await resolve_position_to_offsets(admin, target, position, bounds)
    out_of_range_texts = [
        f"{topic}/{partition} has {start} to {end}"
        for (topic, partition), (start, end) in bounds.items()
        if requested_offsets[topic, partition] > end
    ]
    if out_of_range_texts:
        raise CommandFailed(
            f"offset {position.number} is out of range: {join_first_few(out_of_range_texts)}; use --before end "
            "to delete everything, or --partition to select partitions"
        )
    return {
        partition_key: clamp_offset(offset, bounds[partition_key])
        for partition_key, offset in requested_offsets.items()
    }
