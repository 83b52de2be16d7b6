"""The `streamlog version` command."""

from __future__ import annotations

import platform
from typing import Final

from streamlog.cli.command import Command
from streamlog.cli.output import Output, OutputOption, say
from streamlog.client import compiled
from streamlog.model.version import SOFTWARE, VERSION


def version(output: OutputOption = Output.TABLE) -> None:
    """Print the version, and whether the compiled codec is on."""
    python = platform.python_version()
    state = f"off ({compiled.why_not})" if compiled.codec is None else "on"
    content = {
        "version": VERSION,
        "python": python,
        "compiled_codec": compiled.codec is not None,
        "reason": compiled.why_not or None,
    }
    say(f"{SOFTWARE}\nPython {python}\ncompiled codec: {state}", content, output)


COMMAND: Final = Command("version", version, "streamlog version", "streamlog version -o json")
