"""The small files that settings name: certificates, keys, passwords. No error repeats their content."""

from __future__ import annotations

import codecs
import shlex
import stat
from pathlib import Path
from typing import Final

from streamlog.model.errors import Reason, StreamlogError

FILE_BYTES_MAX: Final = 1 << 20


def unusable(key: str, path: str, why: str) -> StreamlogError:
    """The error for the file of a setting."""
    return StreamlogError(
        Reason.INVALID_CONFIG, f"{key}: {path} {why}", {"key": key, "value": path}
    )


def read_file(key: str, path: str) -> bytes:
    """The file of the setting `key`, without a byte order mark. Blocks.

    Raises StreamlogError(INVALID_CONFIG) unless it is a regular file of 1 byte to 1 MiB.
    """
    return _read(key, path)[0]


def read_secret_file(key: str, path: str) -> bytes:
    """As `read_file`, of a file that is for its owner and group only. The group is let in because
    that is how Kubernetes hands a secret to a process that is not root."""
    content, mode = _read(key, path)
    if mode & (stat.S_IROTH | stat.S_IWOTH):
        why = f"holds a secret and is open to all users (mode {stat.S_IMODE(mode):o})"
        raise unusable(key, path, f"{why}: chmod 600 {shlex.quote(path)}")
    return content


def _read(key: str, path: str) -> tuple[bytes, int]:
    try:
        mode = Path(path).stat().st_mode
        if not stat.S_ISREG(mode):  # opening a pipe may never end
            raise unusable(key, path, "is not a regular file")
        with Path(path).open("rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise unusable(key, path, f"can not be read: {error.strerror}") from error
    if len(content) > FILE_BYTES_MAX:
        raise unusable(key, path, f"is larger than {FILE_BYTES_MAX} bytes")
    content = content.removeprefix(codecs.BOM_UTF8)
    if not content:
        raise unusable(key, path, "is empty")
    return content, mode
