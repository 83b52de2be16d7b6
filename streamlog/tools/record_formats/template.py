"""Parses record templates, such as `%k=%v`, into fields and the text between them.

`consume` prints records with a template, and `produce` reads lines with one. The letters are those
of rpk wherever it has the same field.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

ESCAPES_HELP: Final = r"\t tab, \n newline, \r carriage return, \0 null, \\ backslash, \xHH a byte, \uHHHH a character"
_ESCAPE: Final = re.compile(
    rb"\\(x[0-9A-Fa-f]{2}|u(?![Dd][89A-Fa-f])[0-9A-Fa-f]{4}|[\x80-\xff]+|.|$)", re.DOTALL
)
_SIMPLE_ESCAPES: Final = {
    b"t": b"\t",
    b"n": b"\n",
    b"r": b"\r",
    b"0": b"\0",
    b"\\": b"\\",
    b"": b"\\",
}
"""The meanings of the simple escapes. A backslash at the end stands for itself."""


@dataclass(frozen=True, slots=True)
class TemplateLiteral:
    """The fixed text between the fields of a template."""

    text: bytes


@dataclass(frozen=True, slots=True)
class TemplateField:
    """A placeholder in a template: a percent sign, a letter, and an optional argument in braces."""

    letter: str
    argument: str | None = None

    def __str__(self) -> str:
        return f"%{self.letter}" + ("" if self.argument is None else f"{{{self.argument}}}")


TemplatePiece = TemplateLiteral | TemplateField


def parse_template(
    option_name: str, template: str, meanings_by_letter: Mapping[str, str]
) -> list[TemplatePiece]:
    """Return the pieces of a template in order, with adjacent literals joined.

    Args:
        option_name: The option whose value the template is, for error messages.
        template: It may contain the escapes of `unescape`, and %% for a percent sign.
        meanings_by_letter: The meaning of each known letter.

    Raises CommandFailed for an unknown letter or escape. The message lists the known ones.
    """
    pieces: list[TemplatePiece] = []
    literal_text = ""
    position = 0
    while position < len(template):
        if template[position] != "%":
            literal_text += template[position]
            position += 1
            continue
        letter = template[position + 1 : position + 2]
        position += 2
        if letter == "%":
            literal_text += "%"
            continue
        if letter not in meanings_by_letter or not letter:
            letters_help = ", ".join(
                f"%{known_letter} {meaning}" for known_letter, meaning in meanings_by_letter.items()
            )
            raise CommandFailed(
                f"{option_name} {template!r}: %{letter} is unknown; known are {letters_help}, %% percent",
                EXIT_USAGE,
            )
        argument = None
        if template.startswith("{", position):
            argument = _text_in_braces(option_name, template, position)
            position += len(argument) + 2
        if literal_text:
            pieces.append(TemplateLiteral(unescape(option_name, literal_text)))
            literal_text = ""
        pieces.append(TemplateField(letter, argument))
    if literal_text:
        pieces.append(TemplateLiteral(unescape(option_name, literal_text)))
    return pieces


def _text_in_braces(option_name: str, template: str, opening_brace_index: int) -> str:
    """Return the text between the brace at `opening_brace_index` and the one that closes it."""
    depth = 0
    for end in range(opening_brace_index, len(template)):
        depth += {"{": 1, "}": -1}.get(template[end], 0)
        if depth == 0:
            return template[opening_brace_index + 1 : end]
    raise CommandFailed(f"{option_name} {template!r}: a brace is not closed", EXIT_USAGE)


def unescape(option_name: str, text: str) -> bytes:
    """Replace the backslash escapes in the value of a command-line option, and return it as bytes.

    `option_name` is the option's name, for the error message. Raises CommandFailed for an unknown escape.
    """

    def replacement(match: re.Match[bytes]) -> bytes:
        escape_code: bytes = match[1]
        if escape_code in _SIMPLE_ESCAPES:
            return _SIMPLE_ESCAPES[escape_code]
        if len(escape_code) == 3 and escape_code.startswith(b"x"):
            return bytes.fromhex(escape_code[1:].decode())
        if len(escape_code) == 5 and escape_code.startswith(b"u"):
            return chr(int(escape_code[1:], 16)).encode()
        raise CommandFailed(
            f"{option_name} {text!r}: {match[0].decode(errors='replace')} is unknown; known are"
            f" {ESCAPES_HELP}",
            EXIT_USAGE,
        )

    return _ESCAPE.sub(replacement, os.fsencode(text))
