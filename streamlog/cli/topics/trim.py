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
    place = parse_position_option("--before", before)
    chosen = PartitionSelection(topic, tuple(dict.fromkeys(partitions or ())) or None)
    bounds = await fetch_log_bounds(admin, await selected_partitions(admin, [chosen]))
    starts = await resolve_new_start_offsets(admin, target, bounds, place)
    doomed = {pair: start for pair, start in starts.items() if start > bounds[pair][0]}
    if doomed and "compact" in await fetch_cleanup_policy(admin, topic):
        print_note(f"{topic} is compacted, so a trim also deletes the latest records of keys")
    # Ask before the trim, which may delete the only records that have holes between them.
    replicas = await result_or_none(admin.describe_replicas(topic)) if doomed else None
    is_bound = not has_exact_record_counts(replicas or ())
    if doomed and not dry_run:
        rows, offsets = _rows_and_trimmed_offset_count(bounds, doomed)
        if not yes:
            typer.echo(format_table(rows), err=True)
        await confirm(
            f"permanently delete {format_record_count(offsets, is_bound)} of {topic} at "
            f"{target.bootstrap}?",
            yes=yes,
        )
        for pair, start in (await admin.trim(doomed)).items():
            starts[pair] = start
    rows, offsets = _rows_and_trimmed_offset_count(bounds, starts)
    summary = f"{'would delete' if dry_run else 'deleted'} {format_record_count(offsets, is_bound)}"
    if not offsets:
        summary = "nothing is before that"
    print_result(
        f"{format_table(rows)}\n{summary}",
        {"topic": topic, "dry_run": dry_run, "let_go": offsets, "partitions": rows},
        output,
    )


def _rows_and_trimmed_offset_count(
    bounds: BoundsByPartition, starts: OffsetsByPartition
) -> tuple[list[dict[str, Any]], int]:
    """Return a row with each partition's old and new start offset, and the number of offsets trimmed."""
    rows = []
    for pair, new_start in starts.items():
        start = bounds[pair][0]
        # A node that is behind may report an older start.
        new_start = max(start, new_start)
        rows.append(
            {
                "partition": pair[1],
                "start": start,
                "new_start": new_start,
                "let_go": new_start - start,
            }
        )
    return rows, sum(row["let_go"] for row in rows)


async def resolve_new_start_offsets(
    admin: Admin, target: TargetCluster, bounds: BoundsByPartition, place: PositionSpec
) -> OffsetsByPartition:
    """Return the new start offset of each partition. Raises CommandFailed or ClientError.

    An offset beyond the end of a partition is refused, because it is probably a mistake. The
    position `end` deletes everything.
    """
    wanted = await resolve_position_to_offsets(admin, target, place, bounds)
    beyond = [
        f"{topic}/{partition} has {start} to {end}"
        for (topic, partition), (start, end) in bounds.items()
        if wanted[topic, partition] > end
    ]
    if beyond:
        raise CommandFailed(
            f"offset {place.number} is out of range: {join_first_few(beyond)}; use --before end "
            "to delete everything, or --partition to select partitions"
        )
    return {pair: clamp_offset(offset, bounds[pair]) for pair, offset in wanted.items()}
