"""Provides the operations of `$management` that add, remove and list a subscription's rules.

A rule is a binding whose key is the rule's name. Two connections that add the same name at the same
moment may both succeed, so removing a name removes every binding that has it.
"""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any, Final

from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.arguments import arguments_text
from streamlog.model.messaging.conditions import CORRELATION_FILTER, SQL_FILTER, binding_condition
from streamlog.model.messaging.entities import NAME_CHARACTERS_MAX, RULES_MAX, topic_of
from streamlog.model.messaging.entries import QUEUE, Binding
from streamlog.model.messaging.sql_filters import SYSTEM_PROPERTIES
from streamlog.model.messaging.values import Table
from streamlog.protocols.amqp1.errors import Amqp1Error, Condition, exceeded, unsupported
from streamlog.protocols.amqp1.values import NUMBERS, Described
from streamlog.protocols.servicebus.errors import finding, invalid, not_allowed
from streamlog.protocols.servicebus.requests import Operation, Request, Response

PAGE_BYTES_MAX: Final = 1 << 20
_RULE, _NO_ACTION = map(NUMBERS["uint64"], (0x137_0000_0004, 0x137_0000_0005))
_SQL, _TRUE, _CORRELATION = map(NUMBERS["uint64"], (0x13_7000_0006, 0x13_7000_0007, 0x13_7000_0009))
_COMPATIBILITY_LEVEL: Final = NUMBERS["int32"](20)
_FIELDS: Final = (
    "correlation-id", "message-id", "to", "reply-to", "label", "session-id", "reply-to-session-id",
    "content-type",
)  # fmt: skip
"""The key under which a request's correlation filter has each of SYSTEM_PROPERTIES."""


async def _add(request: Request) -> Response:
    name, (topic, rules) = request.get("rule-name", str), await _rules(request)
    if not 0 < len(name) <= NAME_CHARACTERS_MAX:
        raise invalid(
            f"the rule's name {name!a:.80} must have 1 to {NAME_CHARACTERS_MAX} characters"
        )
    if _named(rules, name):
        why = f"{request.entity!a} already has a rule {name!a}; remove it first"
        raise Amqp1Error(Condition.ENTITY_ALREADY_EXISTS, why)
    if len(rules) >= RULES_MAX:
        raise exceeded(RULES_MAX, "rules for each subscription")
    arguments = _arguments(_inner(request, "rule-description"))
    try:
        binding_condition(arguments_text(arguments))
    except StreamlogError as error:
        raise invalid(error.message) from None
    await request.session.bind(topic, QUEUE, request.entity, name, arguments)
    return {}


async def _remove(request: Request) -> Response:
    name, (topic, rules) = request.get("rule-name", str), await _rules(request)
    if not (found := _named(rules, name)):
        path = f"{request.entity}/rules/{name:.80}"
        raise Amqp1Error(Condition.NOT_FOUND, f"The messaging entity {path!a} could not be found.")
    for each in found:
        await request.session.unbind(
            topic, QUEUE, request.entity, each.key, json.loads(each.arguments)
        )
    return {}


async def _enumerate(request: Request) -> Response:
    skip, top = request.get("skip", int, 0), request.get("top", int, RULES_MAX)
    if min(skip, top) < 0:
        raise invalid(f"skip is {skip} and top is {top}, but neither may be negative")
    page = (await _rules(request))[1][skip : skip + min(top, RULES_MAX)]
    if (size := sum(len(each.arguments) for each in page)) > PAGE_BYTES_MAX:
        raise exceeded(PAGE_BYTES_MAX, "bytes of rules in one response; ask for fewer rules")
    request.client.work += size
    action = Described(_NO_ACTION, [])
    described = [Described(_RULE, [_filter_of(each), action, each.key]) for each in page]
    return {"rules": [{"rule-description": each} for each in described]}


async def _rules(request: Request) -> tuple[str, list[Binding]]:
    """Return the subscription's topic and its rules."""
    if (topic := topic_of(request.entity)) is None:
        raise not_allowed(f"{request.entity!a:.260} is not a subscription, so it has no rules")
    with finding(request.entity):
        return topic, await request.session.bindings(topic, request.entity)


def _named(rules: list[Binding], name: str) -> list[Binding]:
    name = name.lower()
    return [each for each in rules if each.key.lower() == name]


def _inner(request: Request, name: str) -> Request:
    return replace(request, body=request.get(name, dict, {}))


def _arguments(rule: Request) -> Table:
    if _inner(rule, "sql-rule-action").get("expression", str, ""):
        raise unsupported("rule actions are not supported; add the rule without its action")
    sql, given = _inner(rule, "sql-filter"), _inner(rule, "correlation-filter")
    if bool(sql.body) == bool(given.body):
        raise invalid("a rule needs either a sql-filter or a correlation-filter")
    if sql.body:
        return {SQL_FILTER: sql.get("expression", str)}
    fields = {
        name: given.get(key, str, "") for name, key in zip(SYSTEM_PROPERTIES, _FIELDS, strict=True)
    }
    fields["Properties"] = given.get("properties", dict, {})
    for name, value in fields["Properties"].items():
        is_plain = isinstance(value, str | int | float) and type(value) is not NUMBERS["timestamp"]
        if not (isinstance(name, str) and is_plain):
            raise invalid(f"the filter's property {name!a:.40} must be text, a number or a boolean")
    return {CORRELATION_FILTER: {name: value for name, value in fields.items() if value}}


def _filter_of(rule: Binding) -> Described:
    given: dict[str, Any] = json.loads(rule.arguments)
    if SQL_FILTER in given:
        return Described(_SQL, [str(given[SQL_FILTER]), _COMPATIBILITY_LEVEL])
    if fields := given.get(CORRELATION_FILTER):
        binding_condition(rule.arguments)  # Older releases stored any arguments.
        return Described(
            _CORRELATION, [*map(fields.get, SYSTEM_PROPERTIES), fields.get("Properties", {})]
        )
    return Described(_TRUE, [])


OPERATIONS: Final[dict[str, Operation]] = {
    "com.microsoft:add-rule": _add,
    "com.microsoft:remove-rule": _remove,
    "com.microsoft:enumerate-rules": _enumerate,
}
