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
from streamlog.model.messaging.selectors import (
    TOKEN_PATTERN,
    Expression,
    SelectorParser,
    apply_arithmetic,
    compare_values,
)
from streamlog.model.messaging.values import Scalar

FILTER_CHARACTERS_MAX: Final = 1_024
JOINED_CHARACTERS_MAX: Final = 4_096
"""The longest string that the operator `+` may produce in a Service Bus SQL filter.

A longer result counts as unknown, as SQL's NULL does.
"""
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
"""The `Envelope` property name for each Service Bus system property that a rule's filter can test.

The entries are in the order in which Service Bus sends these properties.
"""

_SYSTEM_PROPERTIES_LOWER: Final = {"subject": "type"} | {
    k.lower(): v for k, v in SYSTEM_PROPERTIES.items()
}
_TOKEN: Final = re.compile(r"\[(?>[^]]|]])*+]|!=|" + TOKEN_PATTERN.pattern)


def compile_sql_filter(text: str) -> Callable[[Envelope], bool]:
    """Return the function that says whether a message matches. Raises INVALID_REQUEST."""
    return _FilterParser(text).compile_predicate()


def user_property(name: str, message: Envelope) -> Any:
    """Return the value of an application property, or None if the message lacks it."""
    value = message.lower_case_headers().get(name.lower())
    return value.value if isinstance(value, Scalar) else value


class _FilterParser(SelectorParser):
    language_name = "SQL filter"
    characters_max = FILTER_CHARACTERS_MAX

    def _tokenize(self, text: str) -> list[str]:
        return ["<>" if word == "!=" else word for word in _TOKEN.findall(text)]

    def _parse_membership(self, left_operand: Expression) -> Expression | None:
        if not self._accept_token("IN"):
            return super()._parse_membership(left_operand)
        self._expect_token("(")
        choices = [self._parse_nested(self._parse_sum)]
        while self._accept_token(","):
            choices.append(self._parse_nested(self._parse_sum))
        self._expect_token(")")

        def is_among(message: Envelope) -> bool | None:
            value = left_operand(message)
            results = {compare_values("=", value, choice(message)) for choice in choices}
            return True in results or (None if None in results else False)

        return is_among

    def _parse_sum(self) -> Expression:
        functions_by_operator = {"*": operator.mul, "/": _quotient, "%": _remainder}
        multiplicative_operators = {
            operator_token: partial(apply_arithmetic, function)
            for operator_token, function in functions_by_operator.items()
        }
        additive_operators: dict[str, Any] = {
            "+": _add_or_concatenate,
            "-": partial(apply_arithmetic, operator.sub),
        }
        return self._parse_operator_chain(
            partial(self._parse_operator_chain, self._parse_operand, multiplicative_operators),
            additive_operators,
        )

    def _parse_operand(self) -> Expression:
        if self._accept_token_pair("EXISTS", "("):
            is_system, name = self._parse_scoped_name()
            self._expect_token(")")
            return lambda message: (
                name in (message.properties if is_system else message.lower_case_headers())
            )
        if self._accept_token_pair("PROPERTY", "(") or self._accept_token_pair("P", "("):
            name = self._parse_string()
            self._expect_token(")")
            return self._property_expression(name)
        if self._accept_token_pair("NEWID", "(") or self._accept_token("@"):
            raise self._syntax_error("newid() and parameters are not supported")
        if not (self._tokens[-1].startswith("[") or self._tokens[-2:-1] == ["."]):
            return super()._parse_operand()
        is_system, name = self._parse_scoped_name()
        return (
            (lambda message: message.properties.get(name))
            if is_system
            else self._property_expression(name)
        )

    def _parse_scoped_name(self) -> tuple[bool, str]:
        """Return whether the next name is a system property, and its name in the envelope."""
        if not (is_system := self._accept_token_pair("SYS", ".")):
            self._accept_token_pair("USER", ".")
        if not re.match(r'\w|["\[].', self._tokens[-1], re.DOTALL):
            raise self._unexpected_token_error("the name of a property")
        if (name := self._tokens.pop())[0] in '"[':
            name = name[1:-1].replace(2 * name[-1], name[-1])
        if self._accept_token("."):
            raise self._syntax_error("the scopes are sys and user; write a name with dots as [a.b]")
        if is_system and name.lower() not in _SYSTEM_PROPERTIES_LOWER:
            supported_names = ", ".join(SYSTEM_PROPERTIES)
            raise self._syntax_error(
                f"the system property {name!a:.40} is not supported; use {supported_names}"
            )
        return is_system, _SYSTEM_PROPERTIES_LOWER[name.lower()] if is_system else name.lower()

    def _property_expression(self, name: str) -> Expression:
        return partial(user_property, name)

    def _parse_number(self) -> float:
        self._tokens[-1] = re.sub("^0+(?=[0-9])", "", self._tokens[-1])  # There are no octals.
        return super()._parse_number()

    def _accept_token_pair(self, first_token: str, second_token: str) -> bool:
        return self._tokens[-2:-1] == [second_token] and bool(
            self._accept_token(first_token) and self._accept_token(second_token)
        )


def _add_or_concatenate(left_value: Any, right_value: Any) -> Any:
    if isinstance(left_value, str) and isinstance(right_value, str):
        return (
            left_value + right_value
            if len(left_value) + len(right_value) <= JOINED_CHARACTERS_MAX
            else None
        )
    return apply_arithmetic(operator.add, left_value, right_value)


def _quotient(dividend: float, divisor: float) -> float | None:
    if isinstance(dividend, int) and isinstance(divisor, int) and divisor:
        return abs(dividend) // abs(divisor) * (1 if (dividend < 0) == (divisor < 0) else -1)
    return dividend / divisor if divisor else None


def _remainder(dividend: float, divisor: float) -> float | None:
    return abs(dividend) % abs(divisor) * (-1 if dividend < 0 else 1) if divisor else None
