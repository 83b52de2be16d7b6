"""The `streamlog debug bundle` command, which writes diagnostics to a ZIP file."""

from __future__ import annotations

import os
import time
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from streamlog.cli.doctor.report import WIDTH_MAX, report
from streamlog.cli.output import Output, OutputOption, counted, say, size_text, time_text
from streamlog.cli.progress import StatusLine
from streamlog.cli.remote import run
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed


def bundle(
    target: Target,
    to: Annotated[
        Path | None,
        typer.Option(
            "--to", metavar="FILE", help="The file to write. Default: streamlog-debug-TIME.zip."
        ),
    ] = None,
    logs: Annotated[
        list[Path] | None,
        typer.Option(
            "--log", metavar="FILE", help="Include the end of this node log; may be repeated."
        ),
    ] = None,
    configs: Annotated[
        list[Path] | None,
        typer.Option(
            "--config",
            metavar="FILE",
            help="Include the settings in this node configuration file; may be repeated.",
        ),
    ] = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Collect diagnostics in a ZIP file, without secrets.

    The file contains the doctor's findings, the nodes, replicas, topics, consumer groups and
    queues, and the last hour's traffic. It includes names and addresses, but no passwords, tokens,
    keys or records. If the cluster cannot answer some requests, the file lists them and contains
    the rest.
    """
    from streamlog.tools import debug_bundle
    from streamlog.tools.certs import files

    now = time_text(time.time_ns() // 1_000_000)
    to = to or Path(f"streamlog-debug-{now.replace(':', '').replace('-', '')}.zip")
    if os.path.lexists(to):
        raise CommandFailed(f"{to} exists; name another file with --to", EXIT_USAGE)
    parts: dict[str, Any] = {}
    for number, path in enumerate(logs or (), 1):
        parts[f"logs/{number}-{path.name}"] = debug_bundle.log_tail(path)
    for number, path in enumerate(configs or (), 1):
        parts[f"settings/{number}-{path.stem}.json"] = debug_bundle.settings_in(path)

    async def collect() -> dict[str, Any]:
        text = partial(report, where=target.bootstrap, width=WIDTH_MAX, colored=False)
        return await debug_bundle.collect(target.connection(), now, text)

    with StatusLine() as status:
        status.show(f"looking at {target.bootstrap} ...")
        parts = run(collect(), target, reach=False) | parts
    content = debug_bundle.zipped(parts)
    files.write(to, content, files.PRIVATE)
    gaps = parts["manifest.json"]["not_collected"]
    lines = [f"wrote {to} ({size_text(len(content))}); look through it before you send it"]
    if gaps:
        lines.append(
            f"{counted(len(gaps), 'question')} got no answer; the first, about {gaps[0]['subject']}:"
            f" {gaps[0]['detail']}"
        )
    if not logs:
        lines.append("it has no logs of nodes; --log FILE adds one")
    summary = {
        "file": str(to),
        "size_bytes": len(content),
        "parts": list(parts),
        "not_collected": gaps,
    }
    say("\n".join(lines), summary, output)
