"""The `streamlog cluster controllers` command, which chooses the voters of the metadata Raft group."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.operators.waiting import advised, wait_until
from streamlog.cli.options import ID_MAX, DryRun, Timeout, Wait, number_argument
from streamlog.cli.output import Cell, Output, OutputOption, note, say, show
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.operations.trackers import VoterTracker, configure, listed, setting_of

if TYPE_CHECKING:
    from streamlog.client import Admin, ClusterDescription


async def controllers(
    admin: Admin,
    nodes: Annotated[
        list[int] | None,
        number_argument(
            "[NODE]...",
            high=ID_MAX,
            meaning="The complete new set of controllers: 1 to 7 nodes, preferably 1, 3 or 5.",
        ),
    ] = None,
    wait: Wait = True,
    timeout: Timeout = None,
    dry_run: DryRun = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """List or change the controllers.

    Controllers store the cluster's metadata, which can change only while a majority of them is
    running. A new controller copies the metadata before it votes. A controller that you leave out
    stops voting, and must keep running until the command ends.
    """
    if not nodes:
        show(_rows(await admin.describe_cluster()), output, none="no controllers")
        return
    if len(dict.fromkeys(nodes)) != len(nodes):
        raise CommandFailed("a node is named twice", EXIT_USAGE)
    wanted = sorted(nodes)
    with advised(
        UNKNOWN_NODE="start the node with the cluster's 'controllers' setting first",
        MAJORITY_AT_RISK="bring controllers back first",
    ):
        await admin.set_controllers(wanted, validate_only=dry_run)
    if wait and not dry_run:
        look = VoterTracker(admin, wanted).look
        await wait_until(look, timeout_s=timeout, afterwards="the cluster continues the change")
    if len(wanted) % 2 == 0:
        fewer = "one" if len(wanted) == 2 else str(len(wanted) - 1)
        note(f"{len(wanted)} controllers tolerate no more failures than {fewer}")
    if not dry_run:
        setting = setting_of(await admin.describe_cluster(), wanted)
        typer.echo(f"note: {configure(setting)}", err=True)
    verb = "would be" if dry_run else "are" if wait else "shall be"
    say(
        f"the controllers {verb} {listed(wanted)}",
        {"controllers": wanted, "dry_run": dry_run},
        output,
    )


def _rows(cluster: ClusterDescription) -> list[dict[str, Any]]:
    voters, leader = cluster.metadata_voter_node_ids, cluster.metadata_leader_node_id
    return [
        {
            "node": node.node_id,
            "address": node.address,
            "live": node.live,
            "wanted": node.controller,
            "votes": node.node_id in voters,
            "leads": Cell(node.node_id == leader, "yes" if node.node_id == leader else ""),
        }
        for node in cluster.nodes
        if node.controller or node.node_id in voters
    ]
