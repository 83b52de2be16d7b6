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


def compile_policy(text: str, *, on_body: bool) -> FilterPredicate:
    """Compile a filter policy to a predicate. Raises AwsError if the policy is invalid.

    The predicate takes a parsed body, or the result of `attribute_values` for a message's attributes.
    """
    policy = _compile_object(parse_json(text), on_body, level=1, depth=1)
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
        parsed = parse_json(attribute.text) if attribute.type == "String.Array" else None
        return attribute.text if parsed is None else parsed

    return {name: value(each) for name, each in attributes.items() if not each.is_binary}


def _compile_object(policy: object, on_body: bool, level: int, depth: int) -> _CompiledPolicy:
    """Compile one JSON object of an SNS filter policy to a predicate that requires all its keys.

    `level` is how deeply the object is nested under keys. `depth` also counts each `$or` around it.
    """
    if not isinstance(policy, dict) or not policy or depth > DEPTH_MAX:
        raise _invalid_policy_error(
            f"It must be made of objects with keys, at most {DEPTH_MAX} deep"
        )
    parts = [_compile_key(key, wanted, on_body, level, depth) for key, wanted in policy.items()]
    return _CompiledPolicy(
        lambda found: all(each.test(found) for each in parts),
        sum(each.keys for each in parts),
        prod(each.combinations for each in parts),
    )


def _compile_key(
    key: str, wanted: object, on_body: bool, level: int, depth: int
) -> _CompiledPolicy:
    if key == "$or" and isinstance(wanted, list) and len(wanted) > 1:
        choices = [_compile_object(each, on_body, level, depth + 1) for each in wanted]
        return _CompiledPolicy(
            lambda found: any(each.test(found) for each in choices),
            max(each.keys for each in choices),
            sum(each.combinations for each in choices),
        )
    if isinstance(wanted, dict):
        if not on_body:
            raise _invalid_policy_error(
                "Filter policy scope MessageAttributes does not support nested filter policy"
            )
        inner = _compile_object(wanted, on_body, level + 1, depth + 1)
        return inner._replace(
            test=lambda found: any(map(inner.test, _values_under_key(found, key)))
        )
    if not isinstance(wanted, list) or not wanted:
        raise _invalid_policy_error(f'"{key:.100}" must be an object or an array that is not empty')
    tests = list(map(_compile_condition, wanted))
    return _CompiledPolicy(
        lambda found: any(test(each) for each in _values_under_key(found, key) for test in tests),
        1,
        len(tests) * level,
    )


def _values_under_key(found: object, key: str) -> Iterator[Any]:
    """Yield the values under a key, flattening arrays of any depth."""
    value = found.get(key, _ABSENT) if isinstance(found, dict) else _ABSENT
    left = [_ABSENT if value == [] else value]
    while left:
        if isinstance(each := left.pop(), list):
            left += each
        else:
            yield each


def _compile_condition(wanted: object) -> FilterPredicate:
    if not isinstance(wanted, dict):
        return _compile_equality(wanted)
    if len(wanted) != 1:
        raise _invalid_policy_error("A match expression must have one key")
    ((name, operand),) = wanted.items()
    if name == "exists":
        if not isinstance(operand, bool):
            raise _invalid_policy_error("exists match pattern must be either true or false.")
        return lambda value: _is_leaf(value) == operand
    if name == "numeric":
        return _compile_numeric(operand)
    if name == "anything-but":
        excluded = list(_compile_anything_but(operand))
        return lambda value: _is_leaf(value) and not any(test(value) for test in excluded)
    return _compile_text_match(name, operand)


def _is_leaf(value: object) -> bool:
    return value is not _ABSENT and not isinstance(value, dict)


def _compile_equality(wanted: object) -> FilterPredicate:
    if _is_number(wanted):
        return _compile_numeric(["=", wanted])
    if isinstance(wanted, list | dict):
        raise _invalid_policy_error("Match value must be String, number, true, false, or null")
    return lambda value: type(value) is type(wanted) and value == wanted


def _compile_anything_but(operand: Any) -> Iterator[FilterPredicate]:
    if operand in ([], {}):
        raise _invalid_policy_error("anything-but must not be empty")
    if isinstance(operand, dict):
        for name, texts in operand.items():
            yield from (
                _compile_text_match(name, t)
                for t in (texts if isinstance(texts, list) else [texts])
            )
    else:
        yield from map(_compile_equality, operand if isinstance(operand, list) else [operand])


def _compile_text_match(name: str, operand: object) -> FilterPredicate:
    makers: dict[str, Callable[[str], Callable[[str], object]]] = {
        "prefix": lambda start: lambda text: text.startswith(start),
        "suffix": lambda end: lambda text: text.endswith(end),
        "equals-ignore-case": lambda other: lambda text: text.lower() == other.lower(),
        "wildcard": _compile_wildcard,
        "cidr": _compile_cidr,
    }
    if name not in makers:
        raise _invalid_policy_error(f"Unrecognized match type {name:.100}")
    if not isinstance(operand, str):
        raise _invalid_policy_error(f"{name} match pattern must be a string")
    test = makers[name](operand)
    return lambda value: isinstance(value, str) and bool(test(value))


def _compile_wildcard(pattern: str) -> Callable[[str], object]:
    if pattern.count("*") > WILDCARDS_MAX:
        raise _invalid_policy_error(
            f"A wildcard pattern may have at most {WILDCARDS_MAX} asterisks"
        )
    return re.compile(translate(re.sub(r"[?\[]", r"[\g<0>]", pattern))).match


def _compile_cidr(block: str) -> Callable[[str], bool]:
    try:
        network = ip_network(block, strict=False)
    except ValueError:
        raise _invalid_policy_error(
            f"{block:.100} is not a CIDR block such as 10.0.0.0/24"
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
        case [str(sign), bound] if sign in _COMPARISONS:
            bounds = [(sign, bound)]
        case [">" | ">=" as above, least, "<" | "<=" as below, most]:
            bounds = [(above, least), (below, most)]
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


def _invalid_policy_error(why: str) -> AwsError:
    return AwsError("InvalidParameter", f"Invalid parameter: FilterPolicy: {why}")
