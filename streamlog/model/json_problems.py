"""Explains why a text is not JSON, for the slips that people make when they type or paste it."""

from __future__ import annotations

import json
import re
from typing import Final

_COMMON_MISTAKES: Final = (
    (r"[\u201c\u201d\u201e\u2018\u2019']", 'JSON needs straight double quotes (")'),
    (r",?\s*[\]}]", "JSON allows no comma before a closing bracket, and no missing value"),
    (r"//|/\*|#", "JSON allows no comments"),
    (r"```", "remove the code fence (```) around the text"),
    (r"[\u00a0\u202f\u200b]", "there is a no-break or zero-width space at that position"),
    (r"True|False|None", "JSON writes true, false and null in lower case"),
)


def hint_for_json_mistake(unparsed_text: str) -> str:
    """Return a hint about a common JSON mistake, to append to an error message, or "" if none fits.

    The hint begins with "; ". `unparsed_text` is the text from the position at which the parser stopped.
    """
    return next(
        (f"; {advice}" for pattern, advice in _COMMON_MISTAKES if re.match(pattern, unparsed_text)),
        "",
    )


def describe_json_error(error: json.JSONDecodeError) -> str:
    """Return the parser's message, with advice if the cause is a common one."""
    return f"{error}{hint_for_json_mistake(error.doc[error.pos : error.pos + 80])}"
