"""Formats the bytes of records as JSON, text or hex. All results are plain text, never markup."""

from __future__ import annotations

import codecs
import json
import re
from functools import partial
from typing import Final

from streamlog.model.text import printable

PREVIEW_BYTES: Final = 200
SHOWN_BYTES_MAX: Final = 64 * 1_024
HEX_BYTES_MAX: Final = 8 * 1_024
INDENT_LEVELS_MAX: Final = 16
HIGHLIGHTED_MAX: Final = 20
"""The most quoted strings in one line of a schema that get syntax highlighting."""
_JSON_TOKEN: Final = re.compile(
    r'(?P<string>"(?:[^"\\]|\\.)*")(?P<name>\s*:)?|(?P<empty>\{\s*\}|\[\s*\])|(?P<open>[{\[])'
    r"|(?P<close>[}\]])|(?P<comma>,)|(?P<literal>[^\s,\]}]+)"
)
_QUOTED: Final = re.compile(r'("(?>[^"\\]|\\.)*+"?)')
_WHITESPACE_TO_SPACES: Final = str.maketrans("\n\r\t", "   ")
_escape_invisible: Final = partial(printable, kept="\n\t", exact=True)


def preview(data: bytes | None) -> str | None:
    """Return the start of the data on one line, as text or, if it is binary, as hex."""
    if data is None:
        return None
    first_bytes = data[:PREVIEW_BYTES]
    text = _decode_if_text(first_bytes)
    line = (
        first_bytes.hex(" ")
        if text is None
        else _escape_invisible(text.translate(_WHITESPACE_TO_SPACES))
    )
    return line + "…" * (len(data) > PREVIEW_BYTES)


def is_text(data: bytes) -> bool:
    """Return whether the data is better shown as text than as hex."""
    return _decode_if_text(data[:SHOWN_BYTES_MAX]) is not None


def as_text(data: bytes) -> str:
    """Decode up to SHOWN_BYTES_MAX bytes, and escape invalid UTF-8 and invisible characters."""
    return _escape_invisible(data[:SHOWN_BYTES_MAX].decode(errors="backslashreplace"))


def as_hex(data: bytes) -> str:
    """Return a hex dump of up to HEX_BYTES_MAX bytes, with sixteen bytes per line."""
    lines = []
    for start in range(0, min(len(data), HEX_BYTES_MAX), 16):
        line_bytes = data[start : start + 16]
        ascii_column = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in line_bytes)
        lines.append(f"{start:06x}  {line_bytes.hex(' '):47}  {ascii_column}")
    return "\n".join(lines)


def as_json(data: bytes) -> list[tuple[str, str]] | None:
    """Pretty-print JSON data for syntax highlighting, as a list of (token kind, text) pairs.

    Return None if the data is not JSON, or is longer than SHOWN_BYTES_MAX. Only whitespace changes, so
    long numbers, escapes and repeated names stay as they were written.
    """
    if len(data) > SHOWN_BYTES_MAX:
        return None
    try:
        text = data.decode()
        json.loads(text, parse_int=str)
    except (ValueError, RecursionError):
        return None
    parts = []
    depth = 0
    for token in _JSON_TOKEN.finditer(text):
        syntax_kind = token.lastgroup or ""
        depth += (syntax_kind == "open") - (syntax_kind == "close")
        line_break = "\n" + "  " * min(depth, INDENT_LEVELS_MAX)
        match syntax_kind:
            case "name":
                parts += [("name", _escape_invisible(token["string"])), ("", ": ")]
            case "open" | "comma":
                parts.append(("", token[0] + line_break))
            case "close":
                parts.append(("", line_break + token[0]))
            case "empty":
                parts.append(("", token[0][0] + token[0][-1]))
            case _:
                parts.append((syntax_kind, _escape_invisible(token[0])))
    return parts


def highlighted(line: str) -> list[tuple[str, str]]:
    """Split a line of a schema into (token kind, text) pairs, so that quoted strings get a color."""
    pieces = _QUOTED.split(line, HIGHLIGHTED_MAX)
    parts = [("", pieces[0])]
    for quoted_string, following_text in zip(pieces[1::2], pieces[2::2], strict=True):
        parts += [
            ("name" if following_text.startswith(":") else "string", quoted_string),
            ("", following_text),
        ]
    return [(kind, _escape_invisible(text)) for kind, text in parts]


def _decode_if_text(first_bytes: bytes) -> str | None:
    """Decode the first bytes of a key or value as UTF-8, or return None if they look binary.

    An incomplete last character is ignored.
    """
    try:
        text = codecs.getincrementaldecoder("utf-8")().decode(first_bytes)
    except UnicodeDecodeError:
        return None
    return None if "\0" in text or (first_bytes and not text) else text
