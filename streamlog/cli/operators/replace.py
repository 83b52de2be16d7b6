"""The `streamlog node replace` command.

It runs three steps. A step that is already done is skipped, so running the command again resumes
it.

1. If the old node is a controller, the new node takes its place as a voter.
2. The old node is drained, and the new node takes over all its replicas.
3. The old node is removed.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.confirm import confirm
from streamlog.cli.operators.arrivals import WATCH, DrainTracker, node_of
from streamlog.cli.operators.controllers import VoterTracker, configure, controllers_of, setting_of
from streamlog.cli.operators.waiting import advised, wait_until
from streamlog.cli.options import ID_MAX, DryRun, Timeout, Yes, number_argument, number_option
from streamlog.cli.output import Output, OutputOption, counted, say
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Admin, ClusterDescription

AGAIN: Final = "run the command again to resume"
_ADVICE: Final = {
    "MAJORITY_AT_RISK": "recover partitions that are lost for good ('streamlog partition force-recover') and "
    "move them ('streamlog partition move --force'), or delete them; then run the "
    "command again",
    "NODE_IN_USE": AGAIN,
}


async def replace(
    admin: Admin,
    target: Target,
    old: Annotated[
        int,
        number_argument("OLD", high=ID_MAX, meaning="The node to replace. It may be up or down."),
    ],
    new: Annotated[
        int,
        number_option(
            "--with",
            high=ID_MAX,
            metavar="NEW",
            meaning="The node that takes over all of its replicas.",
        ),
    ],
    yes: Yes = False,
    timeout: Timeout = None,
    dry_run: DryRun = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Replace a node with another one.

    Start the new node first, with an unused id. It becomes a controller if the old node is one, and
    takes over all replicas. The old node is then removed permanently. If the command is
    interrupted, run it again to resume.
    """
    if old == new:
        raise CommandFailed(f"node {old} cannot replace itself", EXIT_USAGE)
    with advised(**_ADVICE):
        steps = await planned(admin, old, new)
        if not dry_run:
            question = f"permanently replace node {old} of {target.bootstrap} with node {new}?"
            await confirm(question, yes=yes)
            steps = []
            async for step in carried_out(admin, old, new, timeout):
                steps.append(step)
                if output is Output.TABLE:
                    typer.echo(step)
    if dry_run or output is Output.JSON:
        content = {"node": old, "replacement": new, "steps": steps, "dry_run": dry_run}
        say("\n".join(steps), content, output)


async def planned(admin: Admin, old: int, new: int) -> list[str]:
    """Describe the steps that remain to be done. Raises ClientError or CommandFailed."""
    cluster = await admin.describe_cluster()
    if node_of(cluster, old) is None:
        await admin.remove_node(old, validate_only=True)
        return [f"node {old} is removed already"]
    if node_of(cluster, new) is None:
        controllers = setting_of(cluster, controllers_of(cluster))
        raise CommandFailed(
            f"node {new} is not registered; start it with an empty data directory: streamlog"
            f" server --node-id {new} --controllers {controllers}"
        )
    steps = []
    if wanted := _controllers_after(cluster, old, new):
        await admin.set_controllers(wanted, validate_only=True)
        steps.append(f"would make node {new} a controller in the place of node {old}")
    held = await admin.drain_node(old, replacement_node_id=new, validate_only=True)
    return [
        *steps,
        f"would let node {new} take over {counted(held, 'replica')}",
        f"would remove node {old}",
    ]


async def carried_out(
    admin: Admin, old: int, new: int, timeout_s: float | None
) -> AsyncIterator[str]:
    """Run the remaining steps and yield a line for each. Raises ClientError or CommandFailed."""
    cluster = await admin.describe_cluster()
    if node_of(cluster, old) is None:
        yield f"node {old} is removed already"
        return
    wanted = _controllers_after(cluster, old, new)
    if wanted:
        await admin.set_controllers(wanted)
        yield f"node {new} is a controller in the place of node {old}"
        typer.echo(f"note: {configure(setting_of(cluster, wanted))}", err=True)
    # Wait even if an interrupted run made the change. The old node may be needed until it is
    # complete.
    voting = VoterTracker(admin, wanted or controllers_of(cluster))
    await wait_until(voting.look, timeout_s=timeout_s, afterwards=AGAIN)
    held = await admin.drain_node(old, replacement_node_id=new)
    await wait_until(
        DrainTracker(admin, old).look, timeout_s=timeout_s, afterwards=f"{WATCH}; then {AGAIN}"
    )
    yield f"node {new} took over {counted(held, 'replica')}"
    await admin.remove_node(old)
    yield f"node {old} is removed; if its process runs, stop it"


def _controllers_after(cluster: ClusterDescription, old: int, new: int) -> list[int]:
    """Return the controllers with `new` in place of `old`, or [] if `old` is not a controller."""
    present = controllers_of(cluster)
    return sorted({new, *present} - {old}) if old in present else []
