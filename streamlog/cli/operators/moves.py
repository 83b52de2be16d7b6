"""The `partition move`, `partition moves` and `cluster rebalance` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.operators.assignments import (
    ASSIGNMENT_SYNTAX,
    assignments_to_json,
    fetch_move_rows,
    parse_assignment,
    read_assignments,
)
from streamlog.cli.operators.waiting import wait_for_moves, with_error_advice
from streamlog.cli.options import DryRunFlag, ForceFlag, TimeoutOption, WaitFlag, number_option
from streamlog.cli.output import (
    Cell,
    OutputFormat,
    OutputOption,
    format_count,
    format_table,
    json_line,
    print_result,
    print_rows,
)
from streamlog.cli.watching import watch
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.operations.trackers import move_progress_text

if TYPE_CHECKING:
    from streamlog.client import Admin, PartitionMove

WATCH_INTERVAL_S: Final = 2.0
MOVES_MAX: Final = 1_000


async def move_partitions(
    admin: Admin,
    assignments: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[TOPIC/PARTITION:NODE,...]...",
            help="A partition and all the nodes that should hold it, with the preferred "
            "leader first.",
        ),
    ] = None,
    file: Annotated[
        str | None,
        typer.Option(
            "--file",
            metavar="FILE",
            help="Read the assignments from a JSON list of "
            '{"topic": ..., "partition": ..., "nodes": [...]}. \'-\' reads standard '
            "input.",
        ),
    ] = None,
    force: ForceFlag = False,
    wait: WaitFlag = True,
    timeout: TimeoutOption = None,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Move partitions to other nodes.

    If one move is refused, none is made. The new replicas are copied first, at the rate of
    move.bytes.per.second. Then the membership changes, and the nodes that leave delete their
    replicas. Clients are not interrupted. To undo a move, move the partition back.
    """
    if (not assignments) == (file is None):
        raise CommandFailed(f"give {ASSIGNMENT_SYNTAX}, or --file", EXIT_USAGE)
    if file is not None:
        new_assignments = read_assignments(file)
    else:
        new_assignments = [parse_assignment(text) for text in assignments or ()]
    if not new_assignments:
        raise CommandFailed("there is nothing to move", EXIT_USAGE)
    rows = await fetch_move_rows(admin, new_assignments)
    with with_error_advice(
        MAJORITY_AT_RISK="bring nodes back, or add --force after a forced recovery"
    ):
        await admin.move_partitions(new_assignments, force=force, validate_only=dry_run)
    partitions_text = format_count(len(new_assignments), "partition")
    summary = f"{partitions_text} on the way; watch: streamlog partition moves"
    if dry_run:
        summary = f"would move {partitions_text}"
    elif wait:
        await wait_for_moves(admin, new_assignments, timeout)
        summary = f"moved {partitions_text}"
    print_result(
        f"{format_table(rows)}\n{summary}",
        {"assignments": assignments_to_json(new_assignments), "moves": rows, "dry_run": dry_run},
        output,
    )


async def list_moves(
    admin: Admin,
    watched: Annotated[
        bool,
        typer.Option(
            "--watch",
            help="Refresh every two seconds until all moves are done. JSON output has one "
            "line per refresh.",
        ),
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the partitions that are moving, with their progress.

    Progress is measured in offsets of the leader's log.
    """

    async def fetch_rows() -> list[dict[str, Any]]:
        return [_move_row(move) for move in await admin.list_moves()]

    def draw(rows: list[dict[str, Any]], _: float, __: int | None) -> str:
        if output is OutputFormat.JSON:
            return json_line(rows)
        return f"{format_table(rows, _COLUMNS)}\n" if rows else "nothing moves"

    if watched:
        await watch(fetch_rows, draw, WATCH_INTERVAL_S, output, is_last=lambda rows: not rows)
    else:
        print_rows(await fetch_rows(), output, columns=_COLUMNS, none="nothing moves")


_COLUMNS: Final = ["topic", "partition", "nodes", "leaving", "leader", "copies"]


def _move_row(move: PartitionMove) -> dict[str, Any]:
    is_progress_known = move.progress_known
    replica_copy_progress = [{"node": copy.node_id, "end": copy.end_offset} for copy in move.copies]
    return {
        "topic": move.topic,
        "partition": move.partition,
        "nodes": list(move.node_ids),
        "leaving": list(move.leaving_node_ids),
        "leader": move.leader_node_id or None,
        "start": move.start_offset if is_progress_known else None,
        "end": move.end_offset if is_progress_known else None,
        "copies": Cell(
            replica_copy_progress if is_progress_known else None, move_progress_text(move)
        ),
    }


async def rebalance(
    admin: Admin,
    yes: Annotated[
        bool,
        typer.Option("--yes", "-y", help="Apply the plan. Without this option it is only shown."),
    ] = False,
    dry_run: DryRunFlag = False,
    number: Annotated[
        int,
        number_option(
            "--moves", high=MOVES_MAX, meaning="Move at most this many partitions, 1 to 1,000."
        ),
    ] = 100,
    wait: WaitFlag = True,
    timeout: TimeoutOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Spread replicas evenly over the nodes.

    The command shows the planned moves, and --yes applies them. Replicas move one by one from the
    fullest node to the emptiest, and a partition never ends up in fewer racks. Nodes that are down,
    drained or in maintenance receive no replicas. Partitions that are already moving are left
    alone.
    """
    yes = yes and not dry_run
    planned_moves = await admin.rebalance(moves_max=number, validate_only=True)
    partitions_text = format_count(len(planned_moves), "partition")
    if not planned_moves:
        summary = "the spread is even: nothing to move"
    else:
        rows = await fetch_move_rows(admin, planned_moves)
        summary = f"would move {partitions_text}; --yes carries it out"
        if yes:
            # Apply the plan that is shown. Another node might compute a different one.
            with with_error_advice(MAJORITY_AT_RISK="bring nodes back first"):
                await admin.move_partitions(planned_moves)
            summary = f"{'moved' if wait else 'on their way:'} {partitions_text}"
        if output is OutputFormat.TABLE:
            typer.echo(format_table(rows))
        if yes and wait:
            await wait_for_moves(admin, planned_moves, timeout)
    print_result(
        summary, {"assignments": assignments_to_json(planned_moves), "carried_out": yes}, output
    )
