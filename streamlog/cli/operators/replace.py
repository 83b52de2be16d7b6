"""The `streamlog node replace` command."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.confirm import confirm
from streamlog.cli.operators.waiting import poll_until_done, with_error_advice
from streamlog.cli.options import (
    ID_MAX,
    DryRunFlag,
    TimeoutOption,
    YesFlag,
    number_argument,
    number_option,
)
from streamlog.cli.output import OutputFormat, OutputOption, print_note, print_result
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.operations.replacement import RESUME_HINT, plan_replacement, run_replacement
from streamlog.tools.operations.trackers import DrainTracker, VoterTracker

if TYPE_CHECKING:
    from streamlog.client import Admin

_ADVICE_BY_REASON: Final = {
    "MAJORITY_AT_RISK": "recover partitions that are lost for good ('streamlog partition force-recover') and "
    "move them ('streamlog partition move --force'), or delete them; then run the "
    "command again",
    "NODE_IN_USE": RESUME_HINT,
}


async def replace_node(
    admin: Admin,
    target: TargetCluster,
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
    yes: YesFlag = False,
    timeout: TimeoutOption = None,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Replace a node with another one.

    Start the new node first, with an unused id. It becomes a controller if the old node is one, and
    takes over all replicas. The old node is then removed permanently. If the command is
    interrupted, run it again to resume.
    """
    if old == new:
        raise CommandFailed(f"node {old} cannot replace itself", EXIT_USAGE)

    async def wait(tracker: VoterTracker | DrainTracker, advice: str) -> None:
        await poll_until_done(tracker.poll_progress, timeout_s=timeout, afterwards=advice)

    with with_error_advice(**_ADVICE_BY_REASON):
        steps = await plan_replacement(admin, old, new)
        if not dry_run:
            question = f"permanently replace node {old} of {target.bootstrap} with node {new}?"
            await confirm(question, yes=yes)
            steps = []
            async for step in run_replacement(admin, old, new, wait, print_note):
                steps.append(step)
                if output is OutputFormat.TABLE:
                    typer.echo(step)
    if dry_run or output is OutputFormat.JSON:
        json_result = {"node": old, "replacement": new, "steps": steps, "dry_run": dry_run}
        print_result("\n".join(steps), json_result, output)
