"""Reads a client's certificates, keys, passwords and tokens.

Every function that reads takes the `name` of the argument or option that named the file. It raises
ValueError with that name and the path, and never with the content of the file. With `once`, the
caller reads the file a single time, so it may be a pipe.
"""

from __future__ import annotations

import shlex
import stat
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from streamlog.client.security import File
from streamlog.files.small_files import (
    UnusableFile,
    decode_text,
    normalize_pem,
    parse_password_file,
    parse_token_file,
    read_bytes,
)

REREAD_INTERVAL_MS: Final = 1_000
"""The time after which the next call reads the credential files again."""

ContentT = TypeVar("ContentT")


def absolute_path(file: File) -> Path:
    """Return an absolute path, which stays valid after the program has changed its directory."""
    try:
        return Path(file).expanduser().absolute()
    except RuntimeError:  # The home directory is unknown. Reading the file will report that.
        return Path(file)


def read_pem_file(name: str, path: Path, *, secret: bool = False, once: bool = False) -> bytes:
    """Return a PEM file's contents. With `secret`, raise ValueError if all users can read the file."""
    decode = partial(normalize_pem, opened_by_name=name != "ca_file")
    return read_and_decode(decode, name, path, secret=secret, once=once)


def read_secrets_file(name: str, path: Path, *, once: bool = False) -> str:
    """Return the text of a file with several secrets, such as a list of API keys."""
    # Comments may be in any encoding.
    return read_and_decode(
        partial(decode_text, fallback="latin-1"), name, path, secret=True, once=once
    )


def read_password(name: str, path: Path, *, once: bool = False) -> str:
    """Return the password in a file."""
    return read_and_decode(parse_password_file, name, path, secret=True, once=once)


def read_token(name: str, path: Path, *, once: bool = False) -> str:
    """Return the API key or the JWT in a file."""
    return read_and_decode(parse_token_file, name, path, secret=True, once=once)


def read_and_decode(
    decode: Callable[[bytes], ContentT],
    name: str,
    path: Path,
    *,
    secret: bool = False,
    once: bool = False,
) -> ContentT:
    """Read a credential file, and return its bytes as converted by `decode`."""
    try:
        content, mode = read_bytes(path, pipe=once)
        if secret and mode & stat.S_IROTH:
            raise ValueError(
                f"{name} {path} can be read by everybody; type: chmod 600 {shlex.quote(str(path))}"
            )
        return decode(content)
    except UnusableFile as error:
        raise ValueError(f"{name} {path} {error}") from None
