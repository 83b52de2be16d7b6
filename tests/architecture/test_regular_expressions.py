"""The product's regular expressions match the same on every Python that it supports."""

import re
from importlib import import_module
from pathlib import Path
from re import _parser  # type: ignore[attr-defined]

from tests.support.source import mentioning

ROOT = Path(__file__).parents[2]


def unsafe_repeats(item):
    """Yield each part of a parsed pattern that is repeated possessively, and may fail halfway."""
    if isinstance(item, tuple) and item and item[0] is _parser.POSSESSIVE_REPEAT:
        body = item[1][2]
        is_atomic = len(body) == 1 and body[0][0] is _parser.ATOMIC_GROUP
        is_character = len(body) == 1 and body[0][0] is not _parser.BRANCH
        if not (is_atomic or (is_character and body.getwidth() == (1, 1))):
            yield body
    if isinstance(item, tuple | list | _parser.SubPattern):
        for part in item:
            yield from unsafe_repeats(part)


def test_a_group_that_is_repeated_possessively_is_atomic():
    """Before Python 3.11.5, `(?:ab)*+` keeps the `a` of a repetition that fails. `(?>ab)*+` does not.

    Debian 12 has 3.11.2, where this left passwords in logs and let unclosed comments pass.
    """
    sources = [
        path for top in ("streamlog", "consumer_groups") for path in (ROOT / top).rglob("*.py")
    ]
    paths = mentioning((path for path in sources if "_pb2" not in path.name), r"\)[*+?]\+")
    patterns = {
        f"{module}.{name}": value
        for module in (".".join(path.relative_to(ROOT).with_suffix("").parts) for path in paths)
        for name, value in vars(import_module(module)).items()
        if isinstance(value, re.Pattern)
    }
    assert "streamlog.model.redaction._WORD" in patterns
    unsafe = [
        name
        for name, pattern in patterns.items()
        if any(unsafe_repeats(_parser.parse(pattern.pattern, pattern.flags)))
    ]
    assert unsafe == []
