"""The `streamlog node restart-check` command, for scripts that do rolling restarts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.operators.waiting import poll_until_done
from streamlog.cli.options import NodeOrHostArgument, timeout_option
from streamlog.cli.output import OutputFormat, OutputOption, print_result
from streamlog.model.command_failure import EXIT_FAILED
from streamlog.tools.operations.restart_safety import find_stop_risks
from streamlog.tools.operations.selection import select_nodes

if TYPE_CHECKING:
    from streamlog.client import Admin


async def restart_check(
    admin: Admin,
    node: NodeOrHostArgument,
    timeout: Annotated[
        int,
        timeout_option("Keep checking for this long until the node can be stopped. 0 checks once."),
    ] = 0,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Check whether a node or a host can be stopped safely now.

    The exit code is 0 if every partition and the metadata would keep a majority that is running and
    caught up. Otherwise it is 1, and the command prints the reasons. The command changes nothing.
    """
    node_selection = await select_nodes(admin, node)
    risks: list[str] = []

    async def poll_risks() -> str | None:
        risks[:] = await find_stop_risks(admin, node_selection)
        return risks[0] if risks else None

    if timeout == 0:
        await poll_risks()
    else:
        await poll_until_done(
            poll_risks, timeout_s=timeout, afterwards=f"{node_selection} must not stop now"
        )
    print_result(
        "\n  ".join([f"{node_selection} must not stop now:", *risks])
        if risks
        else f"{node_selection} may stop: every partition with a replica there keeps a majority",
        {**node_selection.fields, "may_stop": not risks, "risks": risks},
        output,
    )
    if risks:
        raise typer.Exit(EXIT_FAILED)
