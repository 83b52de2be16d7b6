"""The `streamlog version` command."""

from __future__ import annotations

import platform
from typing import Final

from streamlog.cli.command import CliCommand
from streamlog.cli.output import OutputFormat, OutputOption, print_result
from streamlog.client import compiled
from streamlog.extensions import compiled_frames, compiled_sieve, compiled_wire
from streamlog.model.version import SOFTWARE, VERSION


def print_version(output: OutputOption = OutputFormat.TABLE) -> None:
    """Print the version, and whether the compiled codec is on."""
    python_version = platform.python_version()
    codec_off_reason = (
        compiled.why_not
        or compiled_frames.why_not
        or compiled_sieve.why_not
        or compiled_wire.why_not
    )
    codec_state_text = f"off ({codec_off_reason})" if codec_off_reason else "on"
    json_result = {
        "version": VERSION,
        "python": python_version,
        "compiled_codec": not codec_off_reason,
        "reason": codec_off_reason or None,
    }
    print_result(
        f"{SOFTWARE}\nPython {python_version}\ncompiled codec: {codec_state_text}",
        json_result,
        output,
    )


COMMAND: Final = CliCommand(
    "version", print_version, "streamlog version", "streamlog version -o json"
)
