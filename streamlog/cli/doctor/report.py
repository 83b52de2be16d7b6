"""The `streamlog doctor` command, which prints the findings of `streamlog.tools.doctor`."""

from __future__ import annotations

import re
import shlex
import shutil
import sys
import textwrap
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, replace
from typing import Annotated, Any, Final

import typer

from streamlog.cli.escaping import printable
from streamlog.cli.output import OutputFormat, OutputOption, print_json
from streamlog.cli.progress import StatusLine
from streamlog.cli.remote import run_command
from streamlog.cli.target import BOOTSTRAP_VARIABLE, PROFILE_VARIABLE, TargetCluster
from streamlog.model.command_failure import EXIT_FAILED
from streamlog.tools.doctor import Finding, Severity, diagnose

WIDTH_MAX: Final = 110
_COLORS: Final = {Severity.CRITICAL: "red", Severity.WARNING: "yellow", Severity.NOTICE: "cyan"}
_INDENT: Final = " " * 10
_COMMAND_START_PATTERN: Final = re.compile(r"(?<=[ (])(?=streamlog [a-z])")


def run_doctor(
    context: typer.Context,
    target: TargetCluster,
    fail_on: Annotated[
        Severity, typer.Option(help="Exit with code 1 if a finding has at least this severity.")
    ] = Severity.WARNING,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Find problems in a cluster and explain how to fix them.

    The command checks nodes, partitions, certificates, consumer groups and queues, and prints the
    most severe findings first. It changes nothing. An unreachable cluster is also reported as a
    finding.

    By default the exit code is 1 if there is a warning or a critical finding, and 0 otherwise.
    """
    from streamlog.client import Client

    async def collect_findings() -> list[Finding]:
        async with Client(**target.client_arguments()) as client:
            return await diagnose(client)

    with StatusLine() as status:
        status.show(f"looking at {target.bootstrap} ...")
        findings = run_command(collect_findings(), target, reach=False)
    # A command that is copied must go to this cluster, not to the default one.
    environment_prefix = "".join(
        f"{variable}={shlex.quote(context.params[option])} "
        for option, variable in (("bootstrap", BOOTSTRAP_VARIABLE), ("profile", PROFILE_VARIABLE))
        if context.params[option]
    )
    findings = [_with_cluster_variables(finding, environment_prefix) for finding in findings]
    if output is OutputFormat.JSON:
        print_json([asdict(finding) for finding in findings])
    else:
        terminal_width = shutil.get_terminal_size().columns if sys.stdout.isatty() else WIDTH_MAX
        cluster_label = f"{target.bootstrap} (from {target.source})"
        typer.echo(
            format_findings(findings, cluster_label, min(terminal_width, WIDTH_MAX), colored=True)
        )
    if any(finding.severity.is_at_least(fail_on) for finding in findings):
        raise typer.Exit(EXIT_FAILED)


def _with_cluster_variables(finding: Finding, environment_prefix: str) -> Finding:
    """Prefix each command in a finding with the environment variables that select this cluster."""
    return replace(
        finding,
        remedy=_COMMAND_START_PATTERN.sub(lambda _: environment_prefix, finding.remedy),
        command=finding.command and environment_prefix + finding.command,
    )


def format_findings(findings: Sequence[Finding], where: str, width: int, *, colored: bool) -> str:
    """Format the doctor's findings as one paragraph each, followed by a summary.

    Suggested commands stay on one line, so that the user can copy them.
    """
    wrapper = textwrap.TextWrapper(
        max(width - len(_INDENT), 30), break_long_words=False, break_on_hyphens=False
    )

    def line(label: str, lines: list[str], **style: Any) -> str:
        padded_label = label.ljust(len(_INDENT))
        return (
            typer.style(padded_label, **style) if colored else padded_label
        ) + f"\n{_INDENT}".join(lines)

    paragraphs = []
    for finding in findings:
        problem_lines = wrapper.wrap(printable(f"{finding.problem} [{finding.check}]"))
        lines = [
            line(finding.severity.upper(), problem_lines, fg=_COLORS[finding.severity], bold=True),
            line("  why", wrapper.wrap(finding.impact), dim=True),
            line("  do", wrapper.wrap(printable(finding.remedy)), dim=True),
        ]
        if finding.command:
            lines.append(line("  run", [printable(finding.command)], dim=True))
        paragraphs.append("\n".join(lines))
    counts_by_severity = Counter(finding.severity for finding in findings)
    summary = ", ".join(f"{severity}: {count}" for severity, count in counts_by_severity.items())
    return "\n\n".join([*paragraphs, printable(f"{summary or 'nothing is wrong'} at {where}")])
