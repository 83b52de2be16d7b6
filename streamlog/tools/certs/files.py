"""Reads PEM files with readable errors, and writes them so that no reader sees a partial file."""

from __future__ import annotations

import os
import stat
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from streamlog.files.small_files import UnusableFile, normalize_pem, read_bytes
from streamlog.model.command_failure import CommandFailed

PUBLIC_MODE: Final = 0o644
PRIVATE_MODE: Final = 0o600
FILE_BYTES_MAX: Final = 1 << 20


def read_certificates(path: Path) -> list[x509.Certificate]:
    """Return the file's certificates, at least one. Raises CommandFailed."""
    try:
        return x509.load_pem_x509_certificates(_read_pem(path))
    except (ValueError, x509.InvalidVersion) as error:
        raise CommandFailed(f"{path} holds no certificate in PEM") from error


def read_key(path: Path) -> PrivateKeyTypes:
    """Return the file's unencrypted private key. Raises CommandFailed."""
    try:
        return load_pem_private_key(_read_pem(path), password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise CommandFailed(f"{path} holds no unencrypted private key in PEM") from error


def write_atomically(path: Path, content: bytes, mode: int) -> None:
    """Create or replace a file atomically. Raises CommandFailed.

    A replaced file keeps its owner and its group's read permission, if this user may set them, so that a
    node can still read it.
    """
    try:
        descriptor, temporary_path = tempfile.mkstemp(prefix=".new-", dir=path.parent)
        try:
            with os.fdopen(descriptor, "wb") as file:
                with suppress(FileNotFoundError, PermissionError):
                    old_stat = path.stat()
                    os.fchown(descriptor, old_stat.st_uid, old_stat.st_gid)
                    mode |= old_stat.st_mode & stat.S_IRGRP
                os.fchmod(descriptor, mode)
                file.write(content)
                file.flush()
                os.fsync(descriptor)
            Path(temporary_path).replace(path)
        finally:
            Path(temporary_path).unlink(missing_ok=True)
    except OSError as error:
        raise CommandFailed(f"cannot write {path}: {error.strerror}") from error


def _read_pem(path: Path) -> bytes:
    try:
        return normalize_pem(read_bytes(path, bytes_max=FILE_BYTES_MAX, pipe=True)[0])
    except UnusableFile as error:
        raise CommandFailed(error.message_for(path)) from error
