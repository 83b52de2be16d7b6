"""Matches names against the patterns of Redis, such as `news.*`, `h?llo` and `h[^a-e]llo`.

Like Redis, this compares bytes, and accepts any pattern. The module `fnmatch` has other rules for
backslashes and negation.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from streamlog.model.messaging.values import to_bytes

_TOKEN: Final = re.compile(rb"\[(\^?)((?>\\.|[^\]]-.|[^\]])*+)\]?|\\?(.)", re.DOTALL)
_CLASS_MEMBER: Final = re.compile(rb"\\(.)|(.)(?:-(.))?", re.DOTALL)


def compile_glob(pattern: str) -> Callable[[str], bool]:
    """Compile a Redis glob into a predicate on names.

    Matching takes time proportional to at most the product of the two lengths.
    """
    parts = [b""]
    for token in _TOKEN.finditer(to_bytes(pattern)):
        if token[0] == b"*":
            parts.append(b"")
        elif token[3] is None:
            parts[-1] += _character_class_regex(token[2], is_negated=bool(token[1]))
        else:
            parts[-1] += b"." if token[0] == b"?" else re.escape(token[3])
    # A part between two stars may take its first occurrence, so it never has to be tried again.
    middle_regex = b"".join(b"(?>.*?%s)" % part for part in parts[1:-1])
    end_regex = b".*" + parts[-1] if len(parts) > 1 else b""
    matches = re.compile(parts[0] + middle_regex + end_regex, re.DOTALL).fullmatch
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
