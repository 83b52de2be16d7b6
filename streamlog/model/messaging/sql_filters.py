"""Compiles the SQL filters of Azure Service Bus, as a dialect of the selectors in `selectors.py`.

The dialect adds scopes, names in brackets, `!=`, `%`, EXISTS, `property()`, and any expressions after
IN. Names ignore case, `+` joins texts, and the division of integers truncates as in C#.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.selectors import TOKEN, Expression, Parser, calculate, compare
from streamlog.model.messaging.values import Scalar

FILTER_CHARACTERS_MAX: Final = 1_024
JOINED_CHARACTERS_MAX: Final = 4_096
"""The longest text that `+` may produce. A longer result is unknown."""
SYSTEM_PROPERTIES: Final = {
    "CorrelationId": "correlation_id",
    "MessageId": "message_id",
    "To": "sb_to",
    "ReplyTo": "sb_reply_to",
    "Label": "type",
    "SessionId": "group_id",
    "ReplyToSessionId": "sb_reply_to_group_id",
    "ContentType": "content_type",
}
"""The envelope's name for each property that rules can test, in their order on the wire."""

_SYSTEM: Final = {"subject": "type"} | {k.lower(): v for k, v in SYSTEM_PROPERTIES.items()}
_TOKEN: Final = re.compile(r"\[(?:[^]]|]])*+]|!=|" + TOKEN.pattern)


def compile_filter(text: str) -> Callable[[Envelope], bool]:
    """Return the function that says whether a message matches. Raises INVALID_REQUEST."""
    return _FilterParser(text).compiled()


def user_property(name: str, message: Envelope) -> Any:
    """Return the value of an application property, or None if the message lacks it."""
    value = message.lower_case_headers().get(name.lower())
    return value.value if isinstance(value, Scalar) else value


class _FilterParser(Parser):
    noun, characters_max = "SQL filter", FILTER_CHARACTERS_MAX

    def _split(self, text: str) -> list[str]:
        return ["<>" if each == "!=" else each for each in _TOKEN.findall(text)]

    def _membership(self, left: Expression) -> Expression | None:
        if not self._take("IN"):
            return super()._membership(left)
        self._expect("(")
        choices = [self._nested(self._sum)]
        while self._take(","):
            choices.append(self._nested(self._sum))
        self._expect(")")

        def is_among(message: Envelope) -> bool | None:
            value = left(message)
            results = {compare("=", value, each(message)) for each in choices}
            return True in results or (None if None in results else False)

        return is_among

    def _sum(self) -> Expression:
        functions = {"*": operator.mul, "/": _quotient, "%": _remainder}
        products = {sign: partial(calculate, each) for sign, each in functions.items()}
        sums: dict[str, Any] = {"+": _plus, "-": partial(calculate, operator.sub)}
        return self._chain(partial(self._chain, self._operand, products), sums)

    def _operand(self) -> Expression:
        if self._take_pair("EXISTS", "("):
            is_system, name = self._scoped_name()
            self._expect(")")
            return lambda m: name in (m.properties if is_system else m.lower_case_headers())
        if self._take_pair("PROPERTY", "(") or self._take_pair("P", "("):
            name = self._string()
            self._expect(")")
            return self._property(name)
        if self._take_pair("NEWID", "(") or self._take("@"):
            raise self._invalid("newid() and parameters are not supported")
        if not (self._tokens[-1].startswith("[") or self._tokens[-2:-1] == ["."]):
            return super()._operand()
        is_system, name = self._scoped_name()
        return (lambda m: m.properties.get(name)) if is_system else self._property(name)

    def _scoped_name(self) -> tuple[bool, str]:
        """Return whether the next name is a system property, and its name in the envelope."""
        if not (is_system := self._take_pair("SYS", ".")):
            self._take_pair("USER", ".")
        if not re.match(r'\w|["\[].', self._tokens[-1], re.DOTALL):
            raise self._unexpected("the name of a property")
        if (name := self._tokens.pop())[0] in '"[':
            name = name[1:-1].replace(2 * name[-1], name[-1])
        if self._take("."):
            raise self._invalid("the scopes are sys and user; write a name with dots as [a.b]")
        if is_system and name.lower() not in _SYSTEM:
            known = ", ".join(SYSTEM_PROPERTIES)
            raise self._invalid(f"the system property {name!a:.40} is not supported; use {known}")
        return is_system, _SYSTEM[name.lower()] if is_system else name.lower()

    def _property(self, name: str) -> Expression:
        return partial(user_property, name)

    def _number(self) -> float:
        self._tokens[-1] = re.sub("^0+(?=[0-9])", "", self._tokens[-1])  # There are no octals.
        return super()._number()

    def _take_pair(self, word: str, sign: str) -> bool:
        return self._tokens[-2:-1] == [sign] and bool(self._take(word) and self._take(sign))


def _plus(left: Any, right: Any) -> Any:
    if isinstance(left, str) and isinstance(right, str):
        return left + right if len(left) + len(right) <= JOINED_CHARACTERS_MAX else None
    return calculate(operator.add, left, right)


def _quotient(left: float, right: float) -> float | None:
    if isinstance(left, int) and isinstance(right, int) and right:
        return abs(left) // abs(right) * (1 if (left < 0) == (right < 0) else -1)
    return left / right if right else None


def _remainder(left: float, right: float) -> float | None:
    return abs(left) % abs(right) * (-1 if left < 0 else 1) if right else None
