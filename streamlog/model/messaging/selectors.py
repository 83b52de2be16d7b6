"""Compiles the message selectors of JMS (Jakarta Messaging 3.1, section 3.8.1) into functions.

A selector is a condition in a subset of SQL, over a message's headers and standard properties. None
stands for SQL's NULL and for "unknown", and a message is selected only if the result is True.

Invariant: a compiled selector never raises, and never backtracks over a header's value.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.values import Scalar

SELECTOR: Final = "x-streamlog-selector"
NO_LOCAL: Final = "x-streamlog-not-from"
"""The binding argument that excludes the messages published by one client id, as JMS's noLocal does.

SELECTOR is the binding argument that holds a JMS selector.
"""
SELECTOR_CHARACTERS_MAX: Final = 4_096
DEPTH_MAX: Final = 32
LIKE_STEPS_MAX: Final = 1 << 20
"""The limit on the work of one LIKE test, measured as the value's length times the pattern's length.

Above this limit, the test's result is unknown, as with SQL's NULL.
"""

Expression = Callable[[Envelope], Any]
TOKEN_PATTERN: Final = re.compile(
    r"""'(?>[^']|'')*+'|"(?>[^"]|"")*+"|0[xX][0-9a-fA-F]+[lL]?"""
    r"|(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]+)?[lLfFdD]?|[\w$]+|<>|<=|>=|\S"
)
_CONSTANTS: Final = {"TRUE": True, "FALSE": False, "NULL": None}
_KEYWORDS: Final = ("AND", "OR", "NOT", "BETWEEN", "LIKE", "IN", "IS", "ESCAPE")
_PROPERTIES: Final = {
    "JMSCorrelationID": ("correlation_id", None),
    "JMSMessageID": ("message_id", None),
    "JMSPriority": ("priority", 4),
    "JMSTimestamp": ("created_at_ms", 0),
    "JMSType": ("type", None),
    "JMSXGroupID": ("group_id", None),
    "JMSXUserID": ("user_id", None),
}
_COMPARISONS: Final = {
    "=": operator.eq, "<>": operator.ne, "<": operator.lt,
    "<=": operator.le, ">": operator.gt, ">=": operator.ge,
}  # fmt: skip


def compile_selector(text: str) -> Callable[[Envelope], bool]:
    """Return the function that says whether a message is selected. Raises INVALID_REQUEST."""
    return SelectorParser(text).compile_predicate()


class SelectorParser:
    """A recursive-descent parser for JMS selectors. Its methods go from low to high precedence.

    `sql_filters.py` overrides the parts in which the language of Service Bus differs.
    """

    language_name = "selector"
    characters_max = SELECTOR_CHARACTERS_MAX

    def __init__(self, text: str) -> None:
        if len(text) > self.characters_max:
            reason = f"it has {len(text):,} characters, and the limit is {self.characters_max:,}"
            raise StreamlogError(Reason.INVALID_REQUEST, f"invalid {self.language_name}: {reason}")
        self._text = text
        self._depth = 0
        self._tokens: list[str] = ["", *reversed(self._tokenize(text))]

    def _tokenize(self, text: str) -> list[str]:
        return TOKEN_PATTERN.findall(text)

    def compile_predicate(self) -> Callable[[Envelope], bool]:
        """Parse the whole text, and return a predicate on messages. Raises INVALID_REQUEST."""
        condition = self._parse_disjunction()
        self._expect_token("", "an operator or the end")
        return lambda message: condition(message) is True

    def _parse_disjunction(self) -> Expression:
        return self._parse_operator_chain(
            partial(self._parse_operator_chain, self._parse_negation, {"AND": _and}), {"OR": _or}
        )

    def _parse_operator_chain(
        self,
        parse_operand: Callable[[], Expression],
        operators: Mapping[str, Callable[[Any, Any], Any]],
    ) -> Expression:
        """Parse operands that are joined by left-associative operators of equal precedence."""
        first_operand = parse_operand()
        later_operations = []
        while token := self._accept_token(*operators):
            later_operations.append((operators[token], parse_operand()))

        def evaluate(message: Envelope) -> Any:
            value = first_operand(message)
            for combine, next_operand in later_operations:
                value = combine(value, next_operand(message))
            return value

        return evaluate if later_operations else first_operand

    def _parse_negation(self) -> Expression:
        return (
            _negate_expression(self._parse_nested(self._parse_negation))
            if self._accept_token("NOT")
            else self._parse_comparison()
        )

    def _parse_comparison(self) -> Expression:
        left_operand = self._parse_sum()
        if comparison_operator := self._accept_token(*_COMPARISONS):
            right_operand = self._parse_sum()
            return lambda message: compare_values(
                comparison_operator, left_operand(message), right_operand(message)
            )
        if self._accept_token("IS"):
            is_negated = bool(self._accept_token("NOT"))
            self._expect_token("NULL")
            return lambda message: (left_operand(message) is None) != is_negated
        if not self._accept_token("NOT"):
            return self._parse_membership(left_operand) or left_operand
        if (membership_test := self._parse_membership(left_operand)) is None:
            raise self._unexpected_token_error("BETWEEN, IN or LIKE")
        return _negate_expression(membership_test)

    def _parse_membership(self, left_operand: Expression) -> Expression | None:
        """Parse a BETWEEN, IN or LIKE test of `left_operand`, or return None if none follows."""
        if self._accept_token("BETWEEN"):
            lower_bound = self._parse_sum()
            self._expect_token("AND")
            upper_bound = self._parse_sum()
            return lambda message: _and(
                compare_values(">=", value := left_operand(message), lower_bound(message)),
                compare_values("<=", value, upper_bound(message)),
            )
        if self._accept_token("IN"):
            self._expect_token("(")
            listed_strings = {self._parse_string()}
            while self._accept_token(","):
                listed_strings.add(self._parse_string())
            self._expect_token(")")
            return partial(_evaluate_text_test, left_operand, listed_strings.__contains__)
        if self._accept_token("LIKE"):
            pattern = self._parse_string()
            escape = self._parse_string() if self._accept_token("ESCAPE") else None
            if escape is not None and len(escape) != 1:
                raise self._syntax_error(f"ESCAPE needs one character, and has {escape!r}")
            return partial(_evaluate_text_test, left_operand, _compile_like(pattern, escape))
        return None

    def _parse_sum(self) -> Expression:
        multiplicative_operators = {
            "*": partial(apply_arithmetic, operator.mul),
            "/": partial(apply_arithmetic, _divide),
        }
        additive_operators = {
            "+": partial(apply_arithmetic, operator.add),
            "-": partial(apply_arithmetic, operator.sub),
        }
        return self._parse_operator_chain(
            partial(self._parse_operator_chain, self._parse_operand, multiplicative_operators),
            additive_operators,
        )

    def _parse_operand(self) -> Expression:
        if sign := self._accept_token("+", "-"):
            operand = self._parse_nested(self._parse_operand)
            factor = int(sign + "1")
            return lambda message: apply_arithmetic(operator.mul, factor, operand(message))
        if self._accept_token("("):
            inner_expression = self._parse_nested(self._parse_disjunction)
            self._expect_token(")")
            return inner_expression
        token = self._tokens[-1]
        value = object()
        if word := self._accept_token(*_CONSTANTS):
            value = _CONSTANTS[word]
        elif token.startswith("'"):
            value = self._parse_string()
        elif re.match(r"\.?[0-9]", token):
            value = self._parse_number()
        elif token.startswith('"') and len(token) > 1:
            return self._property_expression(self._tokens.pop()[1:-1].replace('""', '"'))
        elif re.match(r"[\w$]", token) and token.upper() not in _KEYWORDS:
            return self._property_expression(self._tokens.pop())
        else:
            raise self._unexpected_token_error("a name or a value")
        return lambda _: value

    def _property_expression(self, name: str) -> Expression:
        return _identifier_expression(name)

    def _parse_number(self) -> float:
        """Read a literal as Java does, where a leading zero means octal."""
        text = self._tokens.pop().lower()
        try:
            if "x" not in text and re.search("[.efd]", text):
                return float(text.rstrip("fd"))
            value = int(text.rstrip("l"), 16 if "x" in text else 8 if text[0] == "0" else 10)
            if value <= 1 << 63:
                return value
        except ValueError:
            pass
        raise self._syntax_error(f"{text[:40]} is not a 64-bit number")

    def _parse_string(self) -> str:
        if not self._tokens[-1].startswith("'") or len(self._tokens[-1]) < 2:
            raise self._unexpected_token_error("text between single quotes")
        return self._tokens.pop()[1:-1].replace("''", "'")

    def _parse_nested(self, parse_expression: Callable[[], Expression]) -> Expression:
        """Parse a nested expression, and enforce DEPTH_MAX."""
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise self._syntax_error(f"it is nested more than {DEPTH_MAX} levels deep")
        expression = parse_expression()
        self._depth -= 1
        return expression

    def _accept_token(self, *choices: str) -> str:
        """Consume and return the next token if it is one of the choices, or else return ""."""
        return self._tokens.pop().upper() if self._tokens[-1].upper() in choices else ""

    def _expect_token(self, token: str, description: str = "") -> None:
        if self._tokens[-1].upper() != token:
            raise self._unexpected_token_error(description or repr(token))
        self._tokens.pop()

    def _unexpected_token_error(self, expected_description: str) -> StreamlogError:
        actual_token = ascii(self._tokens[-1][:40]) if self._tokens[-1] else "the end"
        return self._syntax_error(f"expected {expected_description}, but found {actual_token}")

    def _syntax_error(self, reason: str) -> StreamlogError:
        return StreamlogError(
            Reason.INVALID_REQUEST, f"invalid {self.language_name} {self._text[:200]!a}: {reason}"
        )


def _identifier_expression(name: str) -> Expression:
    if name == "JMSDeliveryMode":
        return lambda message: (
            "PERSISTENT" if message.properties.get("delivery_mode") == 2 else "NON_PERSISTENT"
        )
    if name in _PROPERTIES:
        return lambda message: message.properties.get(*_PROPERTIES[name])

    def header(message: Envelope) -> Any:
        value = (message.headers or {}).get(name)
        return value.value if isinstance(value, Scalar) else value

    return header


def _and(left_value: Any, right_value: Any) -> bool | None:
    return (
        False
        if left_value is False or right_value is False
        else (left_value is True and right_value is True) or None
    )


def _or(left_value: Any, right_value: Any) -> bool | None:
    return _not(_and(_not(left_value), _not(right_value)))


def _not(value: Any) -> bool | None:
    return not value if isinstance(value, bool) else None


def _negate_expression(condition: Expression) -> Expression:
    return lambda message: _not(condition(message))


def _are_numbers(left_value: Any, right_value: Any) -> bool:
    return type(left_value) in (int, float) and type(right_value) in (int, float)


def compare_values(comparison_operator: str, left_value: Any, right_value: Any) -> bool | None:
    """Compare two values with an operator such as "=" or "<", as a JMS selector does.

    Return None, which means unknown, if either value is None. Values of unlike types are neither equal
    nor unequal, so every comparison of them is False. Integers and floats count as alike.
    """
    if left_value is None or right_value is None:
        return None
    are_comparable = type(left_value) is type(right_value) and (
        isinstance(left_value, str) or comparison_operator in ("=", "<>")
    )
    return (are_comparable or _are_numbers(left_value, right_value)) and _COMPARISONS[
        comparison_operator
    ](left_value, right_value)


def apply_arithmetic(function: Callable[[Any, Any], Any], left_value: Any, right_value: Any) -> Any:
    """Apply an arithmetic operator as Java does, where integers wrap around at 64 bits."""
    result = function(left_value, right_value) if _are_numbers(left_value, right_value) else None
    return (result + (1 << 63)) % (1 << 64) - (1 << 63) if isinstance(result, int) else result


def _divide(dividend: float, divisor: float) -> float | None:
    """Divide without rounding, as ActiveMQ does."""
    return dividend / divisor if divisor else None


def _evaluate_text_test(
    left_operand: Expression, test: Callable[[str], bool | None], message: Envelope
) -> bool | None:
    return (
        None if (value := left_operand(message)) is None else isinstance(value, str) and test(value)
    )


def _compile_like(pattern: str, escape: str | None) -> Callable[[str], bool | None]:
    pieces = [""]
    characters = iter(pattern)
    for character in characters:
        if character == escape:
            pieces[-1] += re.escape(next(characters, character))
        elif character == "%":
            pieces.append("")
        else:
            pieces[-1] += "." if character == "_" else re.escape(character)
    # The first place where a middle piece fits is always right, so its group is atomic.
    middle_regex = "".join(f"(?>.*?{piece})" for piece in pieces[1:-1])
    end_regex = f".*{pieces[-1]}" if len(pieces) > 1 else ""
    regex = re.compile(pieces[0] + middle_regex + end_regex, re.DOTALL)
    return lambda text: (
        bool(regex.fullmatch(text)) if len(text) * len(pattern) <= LIKE_STEPS_MAX else None
    )
