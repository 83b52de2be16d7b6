"""Reads the keys for `streamlog topic erase`. No message quotes a key, because messages get logged."""

from __future__ import annotations

import base64
import codecs
import os
import sys
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import Final

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.erasure import KEY_BYTES_MAX, keys_problem

FILE_BYTES_MAX: Final = 8 * KEY_BYTES_MAX
_SPLIT_ADVICE: Final = "split the keys, and run the command once for each part"


class KeyEncoding(StrEnum):
    """The ways to write a key."""

    TEXT = "text"
    HEX = "hex"
    BASE64 = "base64"


def read_keys(options: Sequence[str], path: str | None, encoding: KeyEncoding) -> dict[bytes, str]:
    """Return the distinct keys, each with where it was first given. Raises CommandFailed."""
    given = {f"--key number {n}": os.fsencode(text) for n, text in enumerate(options, start=1)}
    if path is not None:
        lines = _content(path).removeprefix(codecs.BOM_UTF8).split(b"\n")
        for number, line in enumerate(lines, start=1):
            if text := line.removesuffix(b"\r"):
                given[f"line {number} of --keys-from"] = text
    keys: dict[bytes, str] = {}
    for source, text in given.items():
        keys.setdefault(_decoded(text, encoding, source), source)
    if not keys:
        raise CommandFailed(
            "no key was given; use --key, or --keys-from with one key per line", EXIT_USAGE
        )
    if (problem := keys_problem(list(keys))) is not None:
        raise CommandFailed(f"{problem}; {_SPLIT_ADVICE}", EXIT_USAGE)
    return keys


def _content(path: str) -> bytes:
    try:
        if path == "-":
            content = sys.stdin.buffer.read(FILE_BYTES_MAX + 1)
        else:
            with Path(path).open("rb") as file:
                content = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise CommandFailed(
            f"cannot read --keys-from {path}: {error.strerror}", EXIT_USAGE
        ) from None
    if len(content) > FILE_BYTES_MAX:
        why = f"--keys-from is larger than {FILE_BYTES_MAX >> 20} MiB; {_SPLIT_ADVICE}"
        raise CommandFailed(why, EXIT_USAGE)
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise CommandFailed("--keys-from is encoded as UTF-16; save it as UTF-8", EXIT_USAGE)
    return content


def _decoded(text: bytes, encoding: KeyEncoding, source: str) -> bytes:
    if not text:  # The usual cause is a shell variable that is not set.
        raise CommandFailed(f"{source} is empty", EXIT_USAGE)
    try:
        if encoding is KeyEncoding.HEX:
            return bytes.fromhex(text.decode("ascii"))
        if encoding is KeyEncoding.BASE64:
            return base64.b64decode(text, validate=True)
    except ValueError:
        raise CommandFailed(f"{source} is not valid {encoding}", EXIT_USAGE) from None
    return text
