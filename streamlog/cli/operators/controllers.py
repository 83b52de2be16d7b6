"""The `streamlog cluster controllers` command, which sets who votes on the metadata."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.operators.arrivals import STALE_POLLS_MAX, listed
from streamlog.cli.operators.waiting import advised, wait_until
from streamlog.cli.options import ID_MAX, DryRun, Timeout, Wait, number_argument
from streamlog.cli.output import Cell, Output, OutputOption, note, say, show
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Admin, ClusterDescription


class VoterTracker:
    """Tracks a change of controllers until the desired nodes are the metadata's voters."""

    def __init__(self, admin: Admin, wanted: list[int]) -> None:
        """Track the node ids in `wanted`, which must be in ascending order."""
        self._admin, self._wanted = admin, wanted
        self._others = 0

    async def look(self) -> str | None:
        """Describe the remaining work, or return None if exactly the desired nodes vote.

        Raises ClientError, or CommandFailed if somebody else changed the controllers.
        """
        cluster = await self._admin.describe_cluster()
        named, voters = controllers_of(cluster), list(cluster.metadata_voter_node_ids)
        if self._wanted == named == voters:
            return None
        self._others = self._others + 1 if self._wanted != named else 0
        if self._others >= STALE_POLLS_MAX:
            raise CommandFailed(
                f"the controllers are now set to {listed(named)} and not "
                f"{listed(self._wanted)}: somebody else changed them in the meantime"
            )
        return f"the metadata's voters are {listed(voters)}, and should be {listed(self._wanted)}"


def controllers_of(cluster: ClusterDescription) -> list[int]:
    """Return the ids of the desired controllers, which may not all be voters yet."""
    return [node.node_id for node in cluster.nodes if node.controller]


def setting_of(cluster: ClusterDescription, wanted: list[int]) -> str:
    """Return the value of the `controllers` setting for these nodes, ordered by id."""
    addresses = {node.node_id: node.address for node in cluster.nodes}
    return ",".join(f"{n}@{addresses[n]}" for n in sorted(wanted) if n in addresses)


def configure(setting: str) -> str:
    """Return the instructions that the operator must follow after changing the controllers."""
    return (
        f"set controllers = {setting} in the configuration of every node, and turn new.cluster off"
        " where it is on: a node that lists itself alone may form another cluster when its disk is"
        " lost"
    )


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
