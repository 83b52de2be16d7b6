"""Declares the `doctor` and `debug` commands and their examples."""

from __future__ import annotations

from typing import Final

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.doctor import bundle, report

DOCTOR: Final = CliCommand(
    "doctor",
    report.run_doctor,
    "streamlog doctor",
    "streamlog doctor --fail-on critical -o json",
)
DEBUG: Final = CommandGroup(
    "debug",
    "Collect diagnostics for a bug report.",
    CliCommand(
        "bundle",
        bundle.write_debug_bundle,
        "streamlog debug bundle",
        "streamlog debug bundle --to report.zip --log node-1.log --config node.toml",
    ),
)
