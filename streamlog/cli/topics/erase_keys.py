"""Reads the keys for `streamlog topic erase`. No message quotes a key, because messages get logged."""

from __future__ import annotations

import base64
import os
import re
import sys
import unicodedata
from collections.abc import Iterable, Sequence
from enum import StrEnum
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple

from streamlog.files.small_files import (
    QUOTES,
    UnusableFile,
    decode_text,
    read_bytes,
    read_stream,
)
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.erasure import KEY_BYTES_MAX, why_keys_are_invalid

FILE_BYTES_MAX: Final = 8 * KEY_BYTES_MAX
_SPLIT_ADVICE: Final = "split the keys, and run the command once for each part"
_EXPORT_ADVICE: Final = "save only the keys as plain text, one per line"
_BINARY_ADVICE: Final = "write binary keys with --key-encoding hex or base64"
_DOCUMENT_SIGNATURE: Final = re.compile(
    rb"PK\x03\x04|\xd0\xcf\x11\xe0|\x1f\x8b|%PDF-|(\xef\xbb\xbf)?\s*<(\?xml|!doctype|html)",
    re.IGNORECASE,
)
"""The first bytes of ZIP (.xlsx, .ods, .docx), older Office, gzip, PDF, XML and HTML files."""
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f]")
_FIRST_CSV_CELL_PATTERN: Final = re.compile(r'\s*"((?:[^"]|"")*)"|([^,;\t|]*)')


class KeyEncoding(StrEnum):
    """The values of `--key-encoding`, which says how the keys to erase are encoded in the input."""

    TEXT = "text"
    HEX = "hex"
    BASE64 = "base64"


class KeyOrigin(NamedTuple):
    """Where the user gave a key to erase: in a line of `--keys-from`, or in a `--key` option.

    Lines and options are numbered from 1.
    """

    in_file: bool
    number: int

    def __str__(self) -> str:
        return key_origins_text([self])


def key_origins_text(origins: Iterable[KeyOrigin]) -> str:
    """Say where the user gave these keys, as in "--key option 2, and lines 1-8, 11 of --keys-from"."""
    parts = []
    for in_file, origin_group in groupby(sorted(origins), lambda origin: origin.in_file):
        consecutive_ranges: list[tuple[int, int]] = []
        for _, number in origin_group:
            range_start = (
                consecutive_ranges.pop()[0]
                if consecutive_ranges and consecutive_ranges[-1][1] == number - 1
                else number
            )
            consecutive_ranges.append((range_start, number))
        numbers_text = ", ".join(
            str(first_number) if first_number == last_number else f"{first_number}-{last_number}"
            for first_number, last_number in consecutive_ranges
        )
        plural_suffix = "" if numbers_text.isdigit() else "s"
        parts.append(
            f"line{plural_suffix} {numbers_text} of --keys-from"
            if in_file
            else f"--key option{plural_suffix} {numbers_text}"
        )
    return ", and ".join(parts)


def guess_intended_keys(key: bytes) -> set[bytes]:
    """Return the keys that the user may have meant, if a spreadsheet or an editor altered this one.

    They are used only in hints. An erasure cannot be undone, so it never acts on a guess.
    """
    text = "".join(
        character
        for character in key.decode(errors="surrogateescape")
        if unicodedata.category(character) != "Cf"
    )
    cell_match = _FIRST_CSV_CELL_PATTERN.match(text)
    assert cell_match is not None
    candidate_texts = (
        text,
        cell_match[2] if cell_match[1] is None else cell_match[1].replace('""', '"'),
    )
    return {
        _strip_quotes(candidate_text).encode(errors="surrogateescape")
        for candidate_text in candidate_texts
    } - {key, b""}


def json_quoted(key: bytes) -> bytes:
    """Return the key in double quotes, as Kafka Connect and other writers of JSON keys store it."""
    return b'"%s"' % key


def read_keys(
    key_option_values: Sequence[str], path: str | None, encoding: KeyEncoding
) -> dict[bytes, KeyOrigin]:
    """Read the keys to erase from `--key` and `--keys-from`. Raises CommandFailed.

    The result maps each distinct key to the option or line where it first appears.
    """
    origins_by_key: dict[bytes, KeyOrigin] = {}
    for number, text in enumerate(key_option_values, start=1):
        origin = KeyOrigin(in_file=False, number=number)
        origins_by_key.setdefault(_decode_key(text, encoding, origin), origin)
    for number, text in enumerate(() if path is None else _read_key_lines(path), start=1):
        if text.strip():
            origin = KeyOrigin(in_file=True, number=number)
            origins_by_key.setdefault(_decode_key(text, encoding, origin), origin)
    if not origins_by_key:
        raise CommandFailed(
            "no key was given; use --key, or --keys-from with one key per line", EXIT_USAGE
        )
    if (problem := why_keys_are_invalid(list(origins_by_key))) is not None:
        raise CommandFailed(f"{problem}; {_SPLIT_ADVICE}", EXIT_USAGE)
    return origins_by_key


def _read_key_lines(path: str) -> list[str]:
    try:
        if path == "-":
            content = read_stream(sys.stdin.buffer, bytes_max=FILE_BYTES_MAX)
        else:
            content, _ = read_bytes(Path(path), bytes_max=FILE_BYTES_MAX, pipe=True)
        return _decode_key_file(content).split("\n")
    except OSError as error:
        raise CommandFailed(f"cannot read --keys-from -: {error.strerror}", EXIT_USAGE) from None
    except UnusableFile as error:
        raise CommandFailed(error.message_for(f"--keys-from {path}"), EXIT_USAGE) from None


def _decode_key_file(content: bytes) -> str:
    """Decode the `--keys-from` file as text. Raises UnusableFile if it is binary, such as a workbook."""
    if _DOCUMENT_SIGNATURE.match(content):
        raise UnusableFile(f"is a workbook, a document or an archive; {_EXPORT_ADVICE}")
    text = decode_text(content)
    if control_match := _CONTROL_CHARACTER.search(text):
        line_number = text.count("\n", 0, control_match.start()) + 1
        raise UnusableFile(
            f"has a control character in line {line_number}; {_EXPORT_ADVICE}, and {_BINARY_ADVICE}"
        )
    return text


def _strip_quotes(text: str) -> str:
    return text.strip().strip(QUOTES).strip()


def _decode_key(text: str, encoding: KeyEncoding, origin: KeyOrigin) -> bytes:
    try:
        if encoding is KeyEncoding.HEX:
            key = bytes.fromhex(_strip_quotes(text))
        elif encoding is KeyEncoding.BASE64:
            key = base64.b64decode(_strip_quotes(text), validate=True)
        else:
            key = text.encode() if origin.in_file else os.fsencode(text)
    except ValueError:
        raise CommandFailed(f"{origin} is not valid {encoding}", EXIT_USAGE) from None
    if not key:  # The usual cause is a shell variable that is not set.
        raise CommandFailed(f"{origin} is empty", EXIT_USAGE)
    return key
