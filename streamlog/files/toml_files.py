"""Reads the TOML files that people edit: a node's settings and the profiles.

Valid TOML is read exactly. A file that is not valid gets a second attempt, with the slips repaired
that have only one meaning: curly quotes, no-break spaces, and a dotted key that continues another
key. If that fails too, the error names the line and the most likely cause.
"""

from __future__ import annotations

import re
import tomllib
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from streamlog.files.small_files import UnusableFile, decode_text, read_bytes

_REPAIRABLE_TOKEN: Final = re.compile(
    r"""(?P<kept>"(?:[^"\\\n]|\\.)*"|'[^'\n]*'|#.*)"""
    r"""|["\u201c\u201d\u201e](?P<double>[^"\u201c\u201d\n]*)["\u201c\u201d]"""
    r"""|['\u2018\u2019\u201a](?P<single>[^'\u2018\u2019\n]*)['\u2018\u2019]"""
    r"|[\u00a0\u2000-\u200b\u202f\u3000]"
)
_DOTTED_KEY: Final = re.compile(r"(?m)^[ \t]*([\w-]+(?:\.[\w-]+)+)(?=[ \t]*=)")
_COMMON_MISTAKES: Final = (
    (r"^\s*```", "remove the code fence (```) around the text"),
    (r"[\u201c\u201d\u201e\u2018\u2019]", 'replace the curly quotes with straight ones (")'),
    (r"^\s*(//|;)", "a comment begins with #"),
    (r"^\s*[\w.-]+\s*:", "write = between a key and its value, not a colon"),
    (r"=\s*(#.*)?$", "the value is missing"),
    (r'=\s*"[^"]*\\', "put a text with backslashes in single quotes"),
    (r"=\s*(True|False|TRUE|FALSE)\s*(#.*)?$", "write true and false in lower case"),
    (r"""=\s*[^\s"'\[{]""", 'put a value that is not a plain number in quotes, as in key = "10s"'),
)
"""Pairs of a regular expression and advice, for the line of a TOML file that the parser refused.

The advice of the first expression that matches is added to the error message.
"""


def read_toml(path: Path) -> dict[str, Any]:
    """Parse a TOML file, tolerating slips such as curly quotes. Raises UnusableFile."""
    text = decode_text(read_bytes(path, pipe=True)[0])
    with suppress(ValueError, RecursionError):
        return tomllib.loads(text)
    # TOML refuses `bind` beside `bind.protocol` unless the longer key is in quotes.
    text = _DOTTED_KEY.sub(r'"\1"', _REPAIRABLE_TOKEN.sub(_repair_quotes_or_space, text))
    try:
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:  # Also thousands of digits, or of brackets.
        raise UnusableFile(f"is not TOML: {error}{_advice_for_error(str(error), text)}") from error


def _repair_quotes_or_space(match: re.Match[str]) -> str:
    if match["double"] is not None:
        return f'"{match["double"]}"'
    if match["single"] is not None:
        return f"'{match['single']}'"
    return match["kept"] or " "


def _advice_for_error(error_message: str, text: str) -> str:
    if "overwrite a value" in error_message:
        return "; a key is there twice, or a [table] has the name of a key"
    line_number_match = re.search(r"at line (\d+)", error_message)
    line = text.split("\n")[int(line_number_match[1]) - 1 if line_number_match else -1]
    return next(
        (f"; {advice}" for pattern, advice in _COMMON_MISTAKES if re.search(pattern, line)), ""
    )
