"""Reads the files that a node's settings name: certificates, keys and the first admin's password.

Every function here blocks. It raises StreamlogError(INVALID_CONFIG) with the setting and the path,
and never with the content of the file.
"""

from __future__ import annotations

import codecs
import shlex
import stat
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from streamlog.files.small_files import UnusableFile, normalize_pem, parse_password_file, read_bytes
from streamlog.model.errors import Reason, StreamlogError

FILE_BYTES_MAX: Final = 1 << 20

ContentT = TypeVar("ContentT")


def unusable_file_error(setting_name: str, path: str, reason: str) -> StreamlogError:
    """Return the INVALID_CONFIG error for an unusable file that the setting `setting_name` names."""
    return StreamlogError(
        Reason.INVALID_CONFIG,
        f"{setting_name}: {path} {reason}",
        {"key": setting_name, "value": path},
    )


def read_pem_file(setting_name: str, path: str) -> bytes:
    """Return the PEM file of the setting `setting_name`. It must be a regular file of 1 byte to 1 MiB."""
    is_opened_by_name = setting_name.endswith(".cert.file") or setting_name == "oidc.ca.file"
    return _read_and_decode(
        setting_name, path, partial(normalize_pem, opened_by_name=is_opened_by_name), secret=False
    )


def read_secret_file(setting_name: str, path: str) -> bytes:
    """Return a private key in PEM. Only the file's owner and group may have access to it.

    The group is allowed because that is how Kubernetes gives a secret to a process that is not root.
    """
    return _read_and_decode(
        setting_name, path, partial(normalize_pem, opened_by_name=True), secret=True
    )


def read_password_file(setting_name: str, path: str) -> str:
    """Return the password in a file. Only the file's owner and group may have access to it."""
    return _read_and_decode(setting_name, path, parse_password_file, secret=True)


def _read_and_decode(
    setting_name: str, path: str, decode: Callable[[bytes], ContentT], *, secret: bool
) -> ContentT:
    try:
        content, mode = read_bytes(Path(path), bytes_max=FILE_BYTES_MAX)
        if not content.removeprefix(codecs.BOM_UTF8):
            raise unusable_file_error(setting_name, path, "is empty")
        if secret and mode & (stat.S_IROTH | stat.S_IWOTH):
            reason = f"holds a secret and is open to all users (mode {stat.S_IMODE(mode):o})"
            raise unusable_file_error(
                setting_name, path, f"{reason}: chmod 600 {shlex.quote(path)}"
            )
        return decode(content)
    except UnusableFile as error:
        raise unusable_file_error(setting_name, path, str(error)) from error


def check_pem(setting_name: str, path: str) -> None:
    """Raise INVALID_CONFIG unless the file holds the kind of PEM block that its setting needs."""
    is_private_key = setting_name.endswith(".key.file")
    content = (
        read_secret_file(setting_name, path)
        if is_private_key
        else read_pem_file(setting_name, path)
    )
    pem_block_type = "private key" if is_private_key else "certificate"
    if f"{pem_block_type.upper()}-----".encode() not in content:
        raise unusable_file_error(setting_name, path, f"holds no {pem_block_type} in PEM")
