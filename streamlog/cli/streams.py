"""Copes with standard streams that are closed before or while a command runs."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TextIO


def have_streams() -> None:
    """A stream that was closed before the start (`<&-`) is an empty one, that nobody reads."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, Path(os.devnull).open(mode))  # noqa: SIM115 - open to the end


def abandon_output(output: TextIO) -> None:
    """What is still in the buffer must not make Python complain at its exit."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), output.fileno())
