"""The `streamlog cluster controllers` command, which chooses the voters of the metadata Raft group."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.operators.waiting import poll_until_done, with_error_advice
from streamlog.cli.options import ID_MAX, DryRunFlag, TimeoutOption, WaitFlag, number_argument
from streamlog.cli.output import (
    Cell,
    OutputFormat,
    OutputOption,
    print_note,
    print_result,
    print_rows,
)
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.operations.trackers import (
    VoterTracker,
    controllers_setting,
    join_node_ids,
    reconfigure_instructions,
)

if TYPE_CHECKING:
    from streamlog.client import Admin, ClusterDescription


async def list_or_set_controllers(
    admin: Admin,
    nodes: Annotated[
        list[int] | None,
        number_argument(
            "[NODE]...",
            high=ID_MAX,
            meaning="The complete new set of controllers: 1 to 7 nodes, preferably 1, 3 or 5.",
        ),
    ] = None,
    wait: WaitFlag = True,
    timeout: TimeoutOption = None,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List or change the controllers.

    Controllers store the cluster's metadata, which can change only while a majority of them is
    running. A new controller copies the metadata before it votes. A controller that you leave out
    stops voting, and must keep running until the command ends.
    """
    if not nodes:
        print_rows(_controller_rows(await admin.describe_cluster()), output, none="no controllers")
        return
    if len(dict.fromkeys(nodes)) != len(nodes):
        raise CommandFailed("a node is named twice", EXIT_USAGE)
    controller_ids = sorted(nodes)
    with with_error_advice(
        UNKNOWN_NODE="start the node with the cluster's 'controllers' setting first",
        MAJORITY_AT_RISK="bring controllers back first",
    ):
        await admin.set_controllers(controller_ids, validate_only=dry_run)
    if wait and not dry_run:
        poll_progress = VoterTracker(admin, controller_ids).poll_progress
        await poll_until_done(
            poll_progress, timeout_s=timeout, afterwards="the cluster continues the change"
        )
    if len(controller_ids) % 2 == 0:
        smaller_count_text = "one" if len(controller_ids) == 2 else str(len(controller_ids) - 1)
        print_note(
            f"{len(controller_ids)} controllers tolerate no more failures than {smaller_count_text}"
        )
    if not dry_run:
        controllers_setting_value = controllers_setting(
            await admin.describe_cluster(), controller_ids
        )
        typer.echo(f"note: {reconfigure_instructions(controllers_setting_value)}", err=True)
    verb = "would be" if dry_run else "are" if wait else "shall be"
    print_result(
        f"the controllers {verb} {join_node_ids(controller_ids)}",
        {"controllers": controller_ids, "dry_run": dry_run},
        output,
    )


def _controller_rows(cluster: ClusterDescription) -> list[dict[str, Any]]:
    voter_node_ids = cluster.metadata_voter_node_ids
    leader_node_id = cluster.metadata_leader_node_id
    return [
        {
            "node": node.node_id,
            "address": node.address,
            "live": node.live,
            "wanted": node.controller,
            "votes": node.node_id in voter_node_ids,
            "leads": Cell(
                node.node_id == leader_node_id, "yes" if node.node_id == leader_node_id else ""
            ),
        }
        for node in cluster.nodes
        if node.controller or node.node_id in voter_node_ids
    ]
