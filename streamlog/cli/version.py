"""The `streamlog version` command."""

from __future__ import annotations

import platform
from typing import Final

from streamlog.cli.command import CliCommand
from streamlog.cli.output import OutputFormat, OutputOption, print_result
from streamlog.client import compiled
from streamlog.extensions import compiled_frames, compiled_sieve
from streamlog.model.version import SOFTWARE, VERSION


def print_version(output: OutputOption = OutputFormat.TABLE) -> None:
    """Print the version, and whether the compiled codec is on."""
    python = platform.python_version()
    why_not = compiled.why_not or compiled_frames.why_not or compiled_sieve.why_not
    state = f"off ({why_not})" if why_not else "on"
    content = {
        "version": VERSION,
        "python": python,
        "compiled_codec": not why_not,
        "reason": why_not or None,
    }
    print_result(f"{SOFTWARE}\nPython {python}\ncompiled codec: {state}", content, output)


COMMAND: Final = CliCommand(
    "version", print_version, "streamlog version", "streamlog version -o json"
)
