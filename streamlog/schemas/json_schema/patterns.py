"""Matches the regular expressions of JSON Schema with RE2, which never backtracks.

RE2 has no lookaround and no backreferences. The common case of lookaheads right after a leading
`^` is still supported, because each of them is a separate match at the start of the text.
"""

from __future__ import annotations

import re
from typing import Any, Final

import re2

from streamlog.schemas.errors import shorten
from streamlog.schemas.limits import StepBudget

PATTERNS_MAX: Final = 250
LOOKAHEADS_MAX: Final = 16
PATTERN_CHARACTERS_MAX: Final = 4_000
PATTERN_MEMORY_BYTES_MAX: Final = 512 * 1024
_TOKEN: Final = re.compile(
    r"\\u[dD][89abAB]\w\w\\u[dD][c-fC-F]\w\w|\\u[0-9A-Fa-f]{4}|\\u\{|\\.|\(\?[=!]|.", re.DOTALL
)
_JAVASCRIPT_WHITESPACE: Final = r"\t-\r\p{Z}\x{FEFF}"
"""The characters that JavaScript counts as whitespace. RE2's own class has only ASCII characters."""
_INSTRUCTION_BYTES_PER_STEP: Final = 512


class Re2Pattern:
    """A JSON Schema regular expression, compiled with RE2 so that it matches in linear time.

    Attributes:
        expression_count: The number of RE2 expressions that it needs: one, plus one per lookahead.
        instruction_count: The size of their programs, which bounds the work per byte of a text.
    """

    def __init__(self, source: str) -> None:
        """Compile a pattern, or raise ValueError with the reason."""
        if len(source) > PATTERN_CHARACTERS_MAX:
            raise ValueError(f"it exceeds the limit of {PATTERN_CHARACTERS_MAX:,} characters")
        self.source = source
        expressions = _split_lookaheads(_tokenize(source))
        if len(expressions) - 1 > LOOKAHEADS_MAX:
            raise ValueError(f"it has more than the limit of {LOOKAHEADS_MAX} lookaheads")
        self._compiled_expressions = [
            (_compile_re2(text), should_match) for text, should_match in expressions
        ]
        self.expression_count = len(expressions)
        self.instruction_count = sum(
            int(expression.programsize) for expression, _ in self._compiled_expressions
        )

    def matches(self, text: str, budget: StepBudget) -> bool:
        encoded_text = text.encode(errors="surrogatepass")
        budget.spend(
            2 * len(self._compiled_expressions)
            + self.instruction_count * len(encoded_text) // _INSTRUCTION_BYTES_PER_STEP
        )
        return all(
            (expression.search(encoded_text) is not None) == should_match
            for expression, should_match in self._compiled_expressions
        )


def _tokenize(source: str) -> list[str]:
    """Split a pattern into tokens in RE2's syntax. A whole character class is one token."""
    tokens: list[str] = []
    is_in_character_class = False
    for element in _TOKEN.findall(source):
        if is_in_character_class:
            tokens[-1] += {"\\s": _JAVASCRIPT_WHITESPACE, "[": "\\["}.get(
                element
            ) or _translate_unicode_escape(element)
            is_in_character_class = element != "]"
        else:
            whitespace_classes = {
                "\\s": f"[{_JAVASCRIPT_WHITESPACE}]",
                "\\S": f"[^{_JAVASCRIPT_WHITESPACE}]",
            }
            tokens.append(whitespace_classes.get(element) or _translate_unicode_escape(element))
            is_in_character_class = element == "["
    return ["(?s:.)" if element == "[^]" else element for element in tokens]


def _translate_unicode_escape(token: str) -> str:
    if not token.startswith("\\u") or len(token) == 2:
        return token
    if token.endswith("{"):
        return "\\x{"
    character = bytes.fromhex(token.replace("\\u", "")).decode("utf-16-be", "surrogatepass")
    return f"\\x{{{ord(character):X}}}"


def _split_lookaheads(tokens: list[str]) -> list[tuple[str, bool]]:
    """Split a pattern's leading lookaheads, which RE2 lacks, into separate expressions.

    Return each expression with True if a text must match it, or False if a text must not.
    """
    lookaheads = []
    next_group_index = 1
    depth = 0
    for index, element in enumerate(tokens):
        depth += element.startswith("(") - (element == ")")
        if depth == 0 and element == "|":
            return [("".join(tokens), True)]
        if (
            depth == 0
            and index > next_group_index
            and tokens[0] == "^"
            and tokens[next_group_index] in ("(?=", "(?!")
        ):
            lookaheads.append(
                (
                    f"^(?:{''.join(tokens[next_group_index + 1 : index])})",
                    tokens[next_group_index] == "(?=",
                )
            )
            next_group_index = index + 1
    if lookaheads and tokens[next_group_index : next_group_index + 1] in (
        ["?"],
        ["*"],
        ["+"],
        ["{"],
    ):
        return [("".join(tokens), True)]
    return [*lookaheads, ("".join(tokens[:1] + tokens[next_group_index:]), True)]


def _compile_re2(text: str) -> Any:
    options = re2.Options()
    options.log_errors = False
    options.never_capture = True
    options.max_mem = PATTERN_MEMORY_BYTES_MAX
    try:
        return re2.compile(text.encode(), options)
    except re2.error as error:
        (reason,) = error.args
        reason = reason.decode(errors="replace") if isinstance(reason, bytes) else str(reason)
        if "too large" in reason:
            reason = f"it needs more than the limit of {PATTERN_MEMORY_BYTES_MAX:,} bytes"
        raise ValueError(shorten(reason)) from None
