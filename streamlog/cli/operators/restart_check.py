"""The `streamlog node restart-check` command, for scripts that do rolling restarts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.operators.waiting import wait_until
from streamlog.cli.options import NodeId, timeout_option
from streamlog.cli.output import Output, OutputOption, say
from streamlog.model.command_failure import EXIT_FAILED
from streamlog.tools.operations.restart_safety import risks

if TYPE_CHECKING:
    from streamlog.client import Admin


async def restart_check(
    admin: Admin,
    node: NodeId,
    timeout: Annotated[
        int,
        timeout_option("Keep checking for this long until the node can be stopped. 0 checks once."),
    ] = 0,
    output: OutputOption = Output.TABLE,
) -> None:
    """Check whether a node can be stopped safely now.

    The exit code is 0 if every partition and the metadata would keep a majority that is running and
    caught up. Otherwise it is 1, and the command prints the reasons. The command changes nothing.
    """
    found: list[str] = []

    async def look() -> str | None:
        found[:] = await risks(admin, node)
        return found[0] if found else None

    if timeout == 0:
        await look()
    else:
        await wait_until(look, timeout_s=timeout, afterwards=f"node {node} must not stop now")
    say(
        "\n  ".join([f"node {node} must not stop now:", *found])
        if found
        else f"node {node} may stop: all that it holds keeps a majority",
        {"node": node, "may_stop": not found, "risks": found},
        output,
    )
    if found:
        raise typer.Exit(EXIT_FAILED)
