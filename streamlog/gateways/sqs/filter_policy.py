"""Compiles the filter policies of SNS to functions.

A message passes if all keys of the policy match. A key matches if one of its conditions holds for
one of the message's values under that key.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterator, Mapping
from fnmatch import translate
from ipaddress import ip_address, ip_network
from math import prod
from typing import Any, Final, NamedTuple

from streamlog.gateways.sqs.errors import AwsError
from streamlog.gateways.sqs.messages import MessageAttribute
from streamlog.gateways.sqs.parameters import parse_json

KEYS_MAX: Final = 5
COMBINATIONS_MAX: Final = 150
DEPTH_MAX: Final = 20
NUMBER_MAX: Final = 10**9
WILDCARDS_MAX: Final = 3
_ABSENT: Final = object()
_COMPARISONS: Final = {
    "=": operator.eq,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}

FilterPredicate = Callable[[Any], bool]


class _CompiledPolicy(NamedTuple):
    """A part of an SNS filter policy as a predicate, with its numbers of keys and of combinations."""

    test: FilterPredicate
    keys: int
    combinations: int


def compile_policy(policy_json: str, *, on_body: bool) -> FilterPredicate:
    """Compile a filter policy to a predicate. Raises AwsError if the policy is invalid.

    The predicate takes a parsed body, or the result of `attribute_values` for a message's attributes.
    """
    policy = _compile_object(parse_json(policy_json), on_body, level=1, depth=1)
    if policy.keys > KEYS_MAX:
        raise _invalid_policy_error(f"Filter policy can not have more than {KEYS_MAX} keys")
    if policy.combinations > COMBINATIONS_MAX:
        raise _invalid_policy_error("Filter policy is too complex")
    return policy.test


def attribute_values(attributes: Mapping[str, MessageAttribute]) -> dict[str, Any]:
    """Return the attribute values that a policy is tested against. Binary attributes are omitted."""

    def value(attribute: MessageAttribute) -> Any:
        if attribute.type.startswith("Number"):
            return float(attribute.text)
        parsed_array = parse_json(attribute.text) if attribute.type == "String.Array" else None
        return attribute.text if parsed_array is None else parsed_array

    return {
        name: value(attribute) for name, attribute in attributes.items() if not attribute.is_binary
    }


def _compile_object(policy: object, on_body: bool, level: int, depth: int) -> _CompiledPolicy:
    """Compile one JSON object of an SNS filter policy to a predicate that requires all its keys.

    `level` is how deeply the object is nested under keys. `depth` also counts each `$or` around it.
    """
    if not isinstance(policy, dict) or not policy or depth > DEPTH_MAX:
        raise _invalid_policy_error(
            f"It must be made of objects with keys, at most {DEPTH_MAX} deep"
        )
    key_filters = [
        _compile_key(key, key_policy, on_body, level, depth) for key, key_policy in policy.items()
    ]
    return _CompiledPolicy(
        lambda content: all(key_filter.test(content) for key_filter in key_filters),
        sum(key_filter.keys for key_filter in key_filters),
        prod(key_filter.combinations for key_filter in key_filters),
    )


def _compile_key(
    key: str, key_policy: object, on_body: bool, level: int, depth: int
) -> _CompiledPolicy:
    if key == "$or" and isinstance(key_policy, list) and len(key_policy) > 1:
        alternative_filters = [
            _compile_object(alternative, on_body, level, depth + 1) for alternative in key_policy
        ]
        return _CompiledPolicy(
            lambda content: any(
                alternative_filter.test(content) for alternative_filter in alternative_filters
            ),
            max(choice.keys for choice in alternative_filters),
            sum(choice.combinations for choice in alternative_filters),
        )
    if isinstance(key_policy, dict):
        if not on_body:
            raise _invalid_policy_error(
                "Filter policy scope MessageAttributes does not support nested filter policy"
            )
        nested_filter = _compile_object(key_policy, on_body, level + 1, depth + 1)
        return nested_filter._replace(
            test=lambda content: any(map(nested_filter.test, _values_under_key(content, key)))
        )
    if not isinstance(key_policy, list) or not key_policy:
        raise _invalid_policy_error(f'"{key:.100}" must be an object or an array that is not empty')
    predicates = list(map(_compile_condition, key_policy))
    return _CompiledPolicy(
        lambda content: any(
            test(value) for value in _values_under_key(content, key) for test in predicates
        ),
        1,
        len(predicates) * level,
    )


def _values_under_key(content: object, key: str) -> Iterator[Any]:
    """Yield the values under a key, flattening arrays of any depth."""
    value = content.get(key, _ABSENT) if isinstance(content, dict) else _ABSENT
    pending_values = [_ABSENT if value == [] else value]
    while pending_values:
        if isinstance(element := pending_values.pop(), list):
            pending_values += element
        else:
            yield element


def _compile_condition(condition: object) -> FilterPredicate:
    if not isinstance(condition, dict):
        return _compile_equality(condition)
    if len(condition) != 1:
        raise _invalid_policy_error("A match expression must have one key")
    ((operator_name, operand),) = condition.items()
    if operator_name == "exists":
        if not isinstance(operand, bool):
            raise _invalid_policy_error("exists match pattern must be either true or false.")
        return lambda value: _is_leaf(value) == operand
    if operator_name == "numeric":
        return _compile_numeric(operand)
    if operator_name == "anything-but":
        exclusion_tests = list(_compile_anything_but(operand))
        return lambda value: _is_leaf(value) and not any(test(value) for test in exclusion_tests)
    return _compile_text_match(operator_name, operand)


def _is_leaf(value: object) -> bool:
    return value is not _ABSENT and not isinstance(value, dict)


def _compile_equality(expected_value: object) -> FilterPredicate:
    if _is_number(expected_value):
        return _compile_numeric(["=", expected_value])
    if isinstance(expected_value, list | dict):
        raise _invalid_policy_error("Match value must be String, number, true, false, or null")
    return lambda value: type(value) is type(expected_value) and value == expected_value


def _compile_anything_but(operand: Any) -> Iterator[FilterPredicate]:
    if operand in ([], {}):
        raise _invalid_policy_error("anything-but must not be empty")
    if isinstance(operand, dict):
        for operator_name, texts in operand.items():
            yield from (
                _compile_text_match(operator_name, text)
                for text in (texts if isinstance(texts, list) else [texts])
            )
    else:
        yield from map(_compile_equality, operand if isinstance(operand, list) else [operand])


def _compile_text_match(operator_name: str, operand: object) -> FilterPredicate:
    predicate_factories: dict[str, Callable[[str], Callable[[str], object]]] = {
        "prefix": lambda prefix: lambda text: text.startswith(prefix),
        "suffix": lambda suffix: lambda text: text.endswith(suffix),
        "equals-ignore-case": lambda expected_text: (
            lambda text: text.lower() == expected_text.lower()
        ),
        "wildcard": _compile_wildcard,
        "cidr": _compile_cidr,
    }
    if operator_name not in predicate_factories:
        raise _invalid_policy_error(f"Unrecognized match type {operator_name:.100}")
    if not isinstance(operand, str):
        raise _invalid_policy_error(f"{operator_name} match pattern must be a string")
    test = predicate_factories[operator_name](operand)
    return lambda value: isinstance(value, str) and bool(test(value))


def _compile_wildcard(pattern: str) -> Callable[[str], object]:
    if pattern.count("*") > WILDCARDS_MAX:
        raise _invalid_policy_error(
            f"A wildcard pattern may have at most {WILDCARDS_MAX} asterisks"
        )
    return re.compile(translate(re.sub(r"[?\[]", r"[\g<0>]", pattern))).match


def _compile_cidr(cidr_block: str) -> Callable[[str], bool]:
    try:
        network = ip_network(cidr_block, strict=False)
    except ValueError:
        raise _invalid_policy_error(
            f"{cidr_block:.100} is not a CIDR block such as 10.0.0.0/24"
        ) from None

    def test(text: str) -> bool:
        try:
            return ip_address(text) in network
        except ValueError:
            return False

    return test


def _compile_numeric(operand: Any) -> FilterPredicate:
    """Compile a numeric condition, which compares numbers to five decimal places."""
    match operand:
        case [str(comparison_operator), bound] if comparison_operator in _COMPARISONS:
            bounds = [(comparison_operator, bound)]
        case [">" | ">=" as lower_operator, lower_bound, "<" | "<=" as upper_operator, upper_bound]:
            bounds = [(lower_operator, lower_bound), (upper_operator, upper_bound)]
        case _:
            raise _invalid_policy_error(
                'numeric must be like ["=", 5], ["<", 5] or [">", 0, "<=", 5]'
            )
    if not all(_is_number(bound) and abs(bound) <= NUMBER_MAX for _, bound in bounds):
        raise _invalid_policy_error(
            f"A number must be from -{NUMBER_MAX} to {NUMBER_MAX}, without quotes"
        )
    if len(bounds) == 2 and bounds[0][1] >= bounds[1][1]:
        raise _invalid_policy_error("Bottom must be less than top")
    return lambda value: (
        _is_number(value)
        and all(_COMPARISONS[sign](round(value, 5), round(bound, 5)) for sign, bound in bounds)
    )


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def _invalid_policy_error(reason: str) -> AwsError:
    return AwsError("InvalidParameter", f"Invalid parameter: FilterPolicy: {reason}")
