"""Reads certificates, keys, passwords and tokens. Errors show nothing of what a file holds."""

from __future__ import annotations

import codecs
import shlex
import stat
from pathlib import Path
from typing import Final

from streamlog.client.security import File

FILE_BYTES_MAX: Final = 4 * 1024 * 1024
LOOK_MS: Final = 1_000
"""A call has files read again when they were not for so long."""


def located(file: File) -> Path:
    """Where it is, also after the program has changed its directory."""
    try:
        return Path(file).expanduser().absolute()
    except RuntimeError:  # no such home: reading it says so
        return Path(file)


def read_file(name: str, path: Path, *, secret: bool = False, once: bool = False) -> bytes:
    """The content; `name` is that of the argument. `once`: a pipe will do. Raises ValueError."""
    try:
        mode = path.stat().st_mode
        if not (stat.S_ISREG(mode) or (once and stat.S_ISFIFO(mode))):
            raise ValueError(f"{name} {path} is not a regular file")
        if secret and mode & stat.S_IROTH:
            raise ValueError(
                f"{name} {path} can be read by everybody; type: chmod 600 {shlex.quote(str(path))}"
            )
        with path.open("rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ValueError(f"{name} {path} can not be read: {error.strerror}") from None
    if len(content) > FILE_BYTES_MAX:
        raise ValueError(f"{name} {path} has more than {FILE_BYTES_MAX:,} bytes")
    return content.removeprefix(codecs.BOM_UTF8)


def read_secret(name: str, path: Path, *, once: bool = False) -> str:
    """The text of `read_file`, without the end of its line."""
    content = read_file(name, path, secret=True, once=once)
    return content.decode(errors="surrogateescape").rstrip("\r\n")
