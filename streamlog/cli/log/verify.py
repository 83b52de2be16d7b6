"""Checks the given paths for `streamlog log verify`, and prints the findings."""

from __future__ import annotations

import logging
from collections import Counter
from pathlib import Path

from streamlog.cli.output import OutputFormat, format_count, format_size, format_table, print_result
from streamlog.cli.progress import StatusLine
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.log_inspection.finding import FileCheckStatus
from streamlog.tools.log_inspection.verification import LogVerification


def verify_paths(paths: list[Path], output: OutputFormat) -> None:
    """Check the paths and print a report. Raises CommandFailed on damage or an unusable path."""
    # The report already lists the damage that the node's code finds, so suppress its log output.
    logging.getLogger("streamlog").addHandler(logging.NullHandler())
    with StatusLine() as status:
        verification = LogVerification(status.show)
        for path in paths:
            verification.check(path)
    findings = verification.findings
    verdicts = list(FileCheckStatus)
    findings.sort(key=lambda finding: verdicts.index(finding.verdict))
    counts = Counter(finding.verdict for finding in findings)
    counts_by_verdict = {verdict: counts[verdict] for verdict in verdicts if counts[verdict]}
    rows = [
        {
            "file": finding.file,
            "what": finding.what,
            "verdict": finding.verdict,
            "next": finding.next_step,
        }
        for finding in findings
    ]
    summary = (
        f"{format_count(len(findings), 'finding')}, {format_size(verification.read_bytes)} read: "
    )
    summary += ", ".join(f"{count} {verdict}" for verdict, count in counts_by_verdict.items())
    json_result = {"files": rows, "sum": counts_by_verdict, "read_bytes": verification.read_bytes}
    print_result(f"{format_table(rows)}\n{summary}", json_result, output)
    if damaged_count := counts[FileCheckStatus.DAMAGED]:
        raise CommandFailed(
            f"{damaged_count} of {format_count(len(findings), 'finding')} "
            f"{'reports' if damaged_count == 1 else 'report'} damage; the column 'next' says "
            "what to do"
        )
