"""Checks the files that a node's settings name, for `streamlog config check`.

The files are read with the node's own functions, so the check refuses what a start would refuse.
Nothing is created or changed. Relative paths count from the current directory, as at a start.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from streamlog.adapters.secret_file import (
    check_pem,
    read_password_file,
    unusable_file_error,
)
from streamlog.files.small_files import password_warning
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NODE_SETTINGS, NodeConfig
from streamlog.model.settings.security import CERTS_DIR_FILES
from streamlog.model.settings.setting import PathSetting

PATH_KEYS = tuple(key for key, each in NODE_SETTINGS.items() if isinstance(each, PathSetting))


def paths_in_use(config: NodeConfig) -> dict[str, str]:
    """Return the certificate, key and other paths that the node would open, keyed by their setting."""
    return {
        key: config[key]
        for key in PATH_KEYS
        if config[key] and not (key.startswith("peer.") and config.peer_tls == "off")
    }


def check_files(paths_by_setting: Mapping[str, str]) -> tuple[list[StreamlogError], list[str]]:
    """Check the files that a node's settings name.

    Return an error for each unusable file, and a note for each that is usable but suspicious.
    """
    errors = []
    notes = []
    certs_directory = paths_by_setting.get("certs.dir")
    if certs_directory and not os.path.isdir(certs_directory):  # noqa: PTH112 - `Path` raises without access
        errors.append(
            unusable_file_error("certs.dir", certs_directory, "is not a directory that can be read")
        )
        implied_paths = {Path(certs_directory, name) for name in CERTS_DIR_FILES.values()}
        paths_by_setting = {
            key: path for key, path in paths_by_setting.items() if Path(path) not in implied_paths
        }
    for key, path in paths_by_setting.items():
        try:
            if key == "audit.file":
                _check_writable(key, path)
            elif key.endswith(".password.file"):
                if warning := password_warning(read_password_file(key, path)):
                    notes.append(f"{key}: {path} {warning}")
            elif key != "certs.dir":
                check_pem(key, path)
        except StreamlogError as error:
            errors.append(error)
    return errors, notes


def _check_writable(key: str, path: str) -> None:
    file = Path(path)
    if not os.access(file.parent, os.X_OK) or not file.parent.is_dir():
        problem = f"the directory {file.parent} does not exist or is not accessible"
    elif file.is_dir():
        problem = "it is a directory"
    elif not os.access(file if file.exists() else file.parent, os.W_OK):
        problem = "this user lacks the permission"
    else:
        return
    raise unusable_file_error(key, path, f"can not be written: {problem}")
