"""The commands `doctor` and `debug`."""

from __future__ import annotations

from typing import Final

from streamlog.cli.command import Command
from streamlog.cli.doctor import report

DOCTOR: Final = Command(
    "doctor",
    report.doctor,
    "streamlog doctor",
    "streamlog doctor --fail-on critical -o json",
)
