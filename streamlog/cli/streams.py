"""Handles standard input, output and error streams that are closed before or while a command runs."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TextIO


def replace_closed_streams() -> None:
    """Replace each standard stream that was closed at the start (`<&-`) with the null device."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, Path(os.devnull).open(mode))  # noqa: SIM115 - open to the end


def redirect_to_null_device(output: TextIO) -> None:
    """Redirect the output to the null device, so that Python's final flush cannot fail."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), output.fileno())
