"""Matches names against the patterns of Redis, such as `news.*`, `h?llo` and `h[^a-e]llo`.

Like Redis, this compares bytes, and accepts any pattern. The module `fnmatch` has other rules for
backslashes and negation.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from streamlog.model.messaging.values import to_bytes

_GLOB_TOKEN_PATTERN: Final = re.compile(rb"\[(\^?)((?>\\.|[^\]]-.|[^\]])*+)\]?|\\?(.)", re.DOTALL)
_CLASS_MEMBER: Final = re.compile(rb"\\(.)|(.)(?:-(.))?", re.DOTALL)


def compile_glob(pattern: str) -> Callable[[str], bool]:
    """Compile a Redis glob into a predicate on names.

    Matching takes time proportional to at most the product of the two lengths.
    """
    regexes_between_stars = [b""]
    for token in _GLOB_TOKEN_PATTERN.finditer(to_bytes(pattern)):
        if token[0] == b"*":
            regexes_between_stars.append(b"")
        elif token[3] is None:
            regexes_between_stars[-1] += _character_class_regex(token[2], is_negated=bool(token[1]))
        else:
            regexes_between_stars[-1] += b"." if token[0] == b"?" else re.escape(token[3])
    # A part between two stars may take its first occurrence, so it never has to be tried again.
    middle_regex = b"".join(b"(?>.*?%s)" % part for part in regexes_between_stars[1:-1])
    end_regex = b".*" + regexes_between_stars[-1] if len(regexes_between_stars) > 1 else b""
    matches = re.compile(regexes_between_stars[0] + middle_regex + end_regex, re.DOTALL).fullmatch
    return lambda name: matches(to_bytes(name)) is not None


def _character_class_regex(members: bytes, *, is_negated: bool) -> bytes:
    range_endpoints = map(b"".join, _CLASS_MEMBER.findall(members))
    if ranges := b"".join(
        rb"\x%02x-\x%02x" % (min(endpoints), max(endpoints)) for endpoints in range_endpoints
    ):
        return b"[%s%s]" % (b"^" if is_negated else b"", ranges)
    return b"." if is_negated else b"(?!)"


def literal_prefix(glob: str) -> str:
    """Return the part of a glob before its first special character. Every match begins with it."""
    return re.split(r"[*?\[\\]", glob, maxsplit=1)[0]
