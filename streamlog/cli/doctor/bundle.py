"""The `streamlog debug bundle` command, which writes diagnostics to a ZIP file."""

from __future__ import annotations

import os
import time
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from streamlog.cli.doctor.report import WIDTH_MAX, format_findings
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    format_count,
    format_size,
    format_utc_time,
    print_result,
)
from streamlog.cli.progress import StatusLine
from streamlog.cli.remote import run_command
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed


def write_debug_bundle(
    target: TargetCluster,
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
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Collect diagnostics in a ZIP file, without secrets.

    The file contains the doctor's findings, the nodes, replicas, topics, consumer groups and
    queues, and the last hour's traffic. It includes names and addresses, but no passwords, tokens,
    keys or records. If the cluster cannot answer some requests, the file lists them and contains
    the rest.
    """
    from streamlog.tools import debug_bundle
    from streamlog.tools.certs import files

    now_text = format_utc_time(time.time_ns() // 1_000_000)
    to = to or Path(f"streamlog-debug-{now_text.replace(':', '').replace('-', '')}.zip")
    if os.path.lexists(to):
        raise CommandFailed(f"{to} exists; name another file with --to", EXIT_USAGE)
    contents_by_file_name: dict[str, Any] = {}
    for number, path in enumerate(logs or (), 1):
        contents_by_file_name[f"logs/{number}-{path.name}"] = debug_bundle.log_tail(path)
    for number, path in enumerate(configs or (), 1):
        contents_by_file_name[f"settings/{number}-{path.stem}.json"] = (
            debug_bundle.read_redacted_settings(path)
        )

    async def collect() -> dict[str, Any]:
        render_findings = partial(
            format_findings, where=target.bootstrap, width=WIDTH_MAX, colored=False
        )
        return await debug_bundle.collect_bundle(
            target.client_arguments(), now_text, render_findings
        )

    with StatusLine() as status:
        status.show(f"looking at {target.bootstrap} ...")
        contents_by_file_name = run_command(collect(), target, reach=False) | contents_by_file_name
    content = debug_bundle.zip_bundle(contents_by_file_name)
    files.write_atomically(to, content, files.PRIVATE_MODE)
    failed_requests = contents_by_file_name["manifest.json"]["not_collected"]
    lines = [f"wrote {to} ({format_size(len(content))}); look through it before you send it"]
    if failed_requests:
        lines.append(
            f"{format_count(len(failed_requests), 'question')} got no answer; the first, about {failed_requests[0]['subject']}:"
            f" {failed_requests[0]['detail']}"
        )
    if not logs:
        lines.append("it has no logs of nodes; --log FILE adds one")
    summary = {
        "file": str(to),
        "size_bytes": len(content),
        "parts": list(contents_by_file_name),
        "not_collected": failed_requests,
    }
    print_result("\n".join(lines), summary, output)
