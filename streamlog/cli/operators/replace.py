"""The `streamlog node replace` command."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.confirm import confirm
from streamlog.cli.operators.waiting import advised, wait_until
from streamlog.cli.options import ID_MAX, DryRun, Timeout, Yes, number_argument, number_option
from streamlog.cli.output import Output, OutputOption, note, say
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.operations.replacement import AGAIN, carried_out, planned
from streamlog.tools.operations.trackers import DrainTracker, VoterTracker

if TYPE_CHECKING:
    from streamlog.client import Admin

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

    async def wait(tracker: VoterTracker | DrainTracker, advice: str) -> None:
        await wait_until(tracker.look, timeout_s=timeout, afterwards=advice)

    with advised(**_ADVICE):
        steps = await planned(admin, old, new)
        if not dry_run:
            question = f"permanently replace node {old} of {target.bootstrap} with node {new}?"
            await confirm(question, yes=yes)
            steps = []
            async for step in carried_out(admin, old, new, wait, note):
                steps.append(step)
                if output is Output.TABLE:
                    typer.echo(step)
    if dry_run or output is Output.JSON:
        content = {"node": old, "replacement": new, "steps": steps, "dry_run": dry_run}
        say("\n".join(steps), content, output)
