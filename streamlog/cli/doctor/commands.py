"""Declares the `doctor` and `debug` commands and their examples."""

from __future__ import annotations

from typing import Final

from streamlog.cli.command import Command, Group
from streamlog.cli.doctor import bundle, report

DOCTOR: Final = Command(
    "doctor",
    report.doctor,
    "streamlog doctor",
    "streamlog doctor --fail-on critical -o json",
)
DEBUG: Final = Group(
    "debug",
    "Collect diagnostics for a bug report.",
    Command(
        "bundle",
        bundle.bundle,
        "streamlog debug bundle",
        "streamlog debug bundle --to report.zip --log node-1.log --config node.toml",
    ),
)
