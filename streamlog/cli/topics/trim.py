"""The `streamlog topic trim` command, which deletes old records ahead of retention."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.completion import TopicName
from streamlog.cli.confirm import confirm
from streamlog.cli.operators.replicas import answer_of
from streamlog.cli.options import DryRun, Partitions, Yes
from streamlog.cli.output import Output, OutputOption, note, say, table
from streamlog.cli.places import Bounds, Offsets, bounds_of, offsets_at
from streamlog.cli.records.positions import parse_place
from streamlog.cli.target import Target
from streamlog.cli.topics.change import policy_of
from streamlog.model.command_failure import CommandFailed
from streamlog.model.places import PLACES, Place, TopicChoice, clipped
from streamlog.model.text import first_of, records_text
from streamlog.tools.doctor.replicas import counts_records
from streamlog.tools.records.selection import pairs_of

if TYPE_CHECKING:
    from streamlog.client import Admin


async def trim(
    admin: Admin,
    target: Target,
    topic: TopicName,
    before: Annotated[
        str,
        typer.Option(
            metavar="PLACE",
            help=f"Delete the records before this position: {PLACES}.",
        ),
    ],
    partitions: Partitions = None,
    dry_run: DryRun = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Delete the oldest records of a topic.

    The records are deleted permanently, and readers that were among them continue at the new start.
    Their bytes may stay in the nodes' files for a while, so a trim is not an erasure.
    Below cluster version 9, the batch that contains the position is kept whole.
    The amount is an upper bound if the offsets may have gaps, as in a compacted topic.
    """
    place = parse_place("--before", before)
    chosen = TopicChoice(topic, tuple(dict.fromkeys(partitions or ())) or None)
    bounds = await bounds_of(admin, await pairs_of(admin, [chosen]))
    starts = await new_starts(admin, target, bounds, place)
    doomed = {pair: start for pair, start in starts.items() if start > bounds[pair][0]}
    if doomed and "compact" in await policy_of(admin, topic):
        note(f"{topic} is compacted, so a trim also deletes the latest records of keys")
    # Ask before the trim, which may delete the only records that have holes between them.
    replicas = await answer_of(admin.describe_replicas(topic)) if doomed else None
    is_bound = not counts_records(replicas or ())
    if doomed and not dry_run:
        rows, offsets = _rows(bounds, doomed)
        if not yes:
            typer.echo(table(rows), err=True)
        await confirm(
            f"permanently delete {records_text(offsets, is_bound)} of {topic} at "
            f"{target.bootstrap}?",
            yes=yes,
        )
        for pair, start in (await admin.trim(doomed)).items():
            starts[pair] = start
    rows, offsets = _rows(bounds, starts)
    summary = f"{'would delete' if dry_run else 'deleted'} {records_text(offsets, is_bound)}"
    if not offsets:
        summary = "nothing is before that"
    say(
        f"{table(rows)}\n{summary}",
        {"topic": topic, "dry_run": dry_run, "let_go": offsets, "partitions": rows},
        output,
    )


def _rows(bounds: Bounds, starts: Offsets) -> tuple[list[dict[str, Any]], int]:
    """Return one row per partition, and the total number of deleted offsets."""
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


async def new_starts(admin: Admin, target: Target, bounds: Bounds, place: Place) -> Offsets:
    """Return the new start offset of each partition. Raises CommandFailed or ClientError.

    An offset beyond the end of a partition is refused, because it is probably a mistake. The
    position `end` deletes everything.
    """
    wanted = await offsets_at(admin, target, place, bounds)
    beyond = [
        f"{topic}/{partition} has {start} to {end}"
        for (topic, partition), (start, end) in bounds.items()
        if wanted[topic, partition] > end
    ]
    if beyond:
        raise CommandFailed(
            f"offset {place.number} is out of range: {first_of(beyond)}; use --before end "
            "to delete everything, or --partition to select partitions"
        )
    return {pair: clipped(offset, bounds[pair]) for pair, offset in wanted.items()}
