"""Provides the operations of `$management` that add, remove and list a subscription's rules.

A rule is a binding whose key is the rule's name. Two connections that add the same name at the same
moment may both succeed, so removing a name removes every binding that has it.
"""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any, Final

from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.arguments import serialize_arguments
from streamlog.model.messaging.conditions import (
    CORRELATION_FILTER,
    SQL_FILTER,
    compile_binding_filter,
)
from streamlog.model.messaging.entities import NAME_CHARACTERS_MAX, RULES_MAX, topic_of_subscription
from streamlog.model.messaging.entries import QUEUE, CatalogBinding
from streamlog.model.messaging.sql_filters import SYSTEM_PROPERTIES
from streamlog.model.messaging.values import Table
from streamlog.protocols.amqp1.errors import (
    Amqp1Condition,
    Amqp1Error,
    limit_exceeded_error,
    unsupported_error,
)
from streamlog.protocols.amqp1.values import NUMBER_CLASSES, DescribedValue
from streamlog.protocols.servicebus.errors import (
    argument_error,
    not_allowed_error,
    translate_missing_entity,
)
from streamlog.protocols.servicebus.requests import ManagementRequest, Operation, Response

PAGE_BYTES_MAX: Final = 1 << 20
_RULE_DESCRIPTOR, _NO_ACTION_DESCRIPTOR = map(
    NUMBER_CLASSES["uint64"], (0x137_0000_0004, 0x137_0000_0005)
)
_SQL_FILTER_DESCRIPTOR, _TRUE_FILTER_DESCRIPTOR, _CORRELATION_FILTER_DESCRIPTOR = map(
    NUMBER_CLASSES["uint64"], (0x13_7000_0006, 0x13_7000_0007, 0x13_7000_0009)
)
_COMPATIBILITY_LEVEL: Final = NUMBER_CLASSES["int32"](20)
_CORRELATION_FILTER_KEYS: Final = (
    "correlation-id", "message-id", "to", "reply-to", "label", "session-id", "reply-to-session-id",
    "content-type",
)  # fmt: skip
"""The field names of a correlation filter in an `add-rule` request, in the order of SYSTEM_PROPERTIES."""


async def _add_rule(request: ManagementRequest) -> Response:
    rule_name, (topic, rules) = request.argument("rule-name", str), await _topic_and_rules(request)
    if not 0 < len(rule_name) <= NAME_CHARACTERS_MAX:
        raise argument_error(
            f"the rule's name {rule_name!a:.80} must have 1 to {NAME_CHARACTERS_MAX} characters"
        )
    if _rules_named(rules, rule_name):
        error_message = f"{request.entity!a} already has a rule {rule_name!a}; remove it first"
        raise Amqp1Error(Amqp1Condition.ENTITY_ALREADY_EXISTS, error_message)
    if len(rules) >= RULES_MAX:
        raise limit_exceeded_error(RULES_MAX, "rules for each subscription")
    arguments = _rule_to_binding_arguments(_nested_map_as_request(request, "rule-description"))
    try:
        compile_binding_filter(serialize_arguments(arguments))
    except StreamlogError as error:
        raise argument_error(error.message) from None
    await request.session.bind(topic, QUEUE, request.entity, rule_name, arguments)
    return {}


async def _remove_rule(request: ManagementRequest) -> Response:
    rule_name, (topic, rules) = request.argument("rule-name", str), await _topic_and_rules(request)
    if not (matching_rules := _rules_named(rules, rule_name)):
        path = f"{request.entity}/rules/{rule_name:.80}"
        raise Amqp1Error(
            Amqp1Condition.NOT_FOUND, f"The messaging entity {path!a} could not be found."
        )
    for rule in matching_rules:
        await request.session.unbind(
            topic, QUEUE, request.entity, rule.key, json.loads(rule.arguments)
        )
    return {}


async def _enumerate_rules(request: ManagementRequest) -> Response:
    skip_count = request.argument("skip", int, 0)
    page_size = request.argument("top", int, RULES_MAX)
    if min(skip_count, page_size) < 0:
        raise argument_error(
            f"skip is {skip_count} and top is {page_size}, but neither may be negative"
        )
    page = (await _topic_and_rules(request))[1][skip_count : skip_count + min(page_size, RULES_MAX)]
    if (page_bytes := sum(len(rule.arguments) for rule in page)) > PAGE_BYTES_MAX:
        raise limit_exceeded_error(
            PAGE_BYTES_MAX, "bytes of rules in one response; ask for fewer rules"
        )
    request.client.work_since_yield += page_bytes
    action = DescribedValue(_NO_ACTION_DESCRIPTOR, [])
    descriptions = [
        DescribedValue(_RULE_DESCRIPTOR, [_describe_filter(rule), action, rule.key])
        for rule in page
    ]
    return {"rules": [{"rule-description": description} for description in descriptions]}


async def _topic_and_rules(request: ManagementRequest) -> tuple[str, list[CatalogBinding]]:
    """Return the topic of the subscription that a request addresses, and that subscription's rules."""
    if (topic := topic_of_subscription(request.entity)) is None:
        raise not_allowed_error(
            f"{request.entity!a:.260} is not a subscription, so it has no rules"
        )
    with translate_missing_entity(request.entity):
        return topic, await request.session.list_bindings(topic, request.entity)


def _rules_named(rules: list[CatalogBinding], name: str) -> list[CatalogBinding]:
    name = name.lower()
    return [rule for rule in rules if rule.key.lower() == name]


def _nested_map_as_request(request: ManagementRequest, name: str) -> ManagementRequest:
    return replace(request, body=request.argument(name, dict, {}))


def _rule_to_binding_arguments(rule: ManagementRequest) -> Table:
    if _nested_map_as_request(rule, "sql-rule-action").argument("expression", str, ""):
        raise unsupported_error("rule actions are not supported; add the rule without its action")
    sql_filter = _nested_map_as_request(rule, "sql-filter")
    correlation_filter = _nested_map_as_request(rule, "correlation-filter")
    if bool(sql_filter.body) == bool(correlation_filter.body):
        raise argument_error("a rule needs either a sql-filter or a correlation-filter")
    if sql_filter.body:
        return {SQL_FILTER: sql_filter.argument("expression", str)}
    fields = {
        name: correlation_filter.argument(key, str, "")
        for name, key in zip(SYSTEM_PROPERTIES, _CORRELATION_FILTER_KEYS, strict=True)
    }
    fields["Properties"] = correlation_filter.argument("properties", dict, {})
    for name, value in fields["Properties"].items():
        is_supported_type = (
            isinstance(value, str | int | float) and type(value) is not NUMBER_CLASSES["timestamp"]
        )
        if not (isinstance(name, str) and is_supported_type):
            raise argument_error(
                f"the filter's property {name!a:.40} must be text, a number or a boolean"
            )
    return {CORRELATION_FILTER: {name: value for name, value in fields.items() if value}}


def _describe_filter(rule: CatalogBinding) -> DescribedValue:
    arguments: dict[str, Any] = json.loads(rule.arguments)
    if SQL_FILTER in arguments:
        return DescribedValue(
            _SQL_FILTER_DESCRIPTOR, [str(arguments[SQL_FILTER]), _COMPATIBILITY_LEVEL]
        )
    if fields := arguments.get(CORRELATION_FILTER):
        compile_binding_filter(rule.arguments)  # Older releases stored any arguments.
        return DescribedValue(
            _CORRELATION_FILTER_DESCRIPTOR,
            [*map(fields.get, SYSTEM_PROPERTIES), fields.get("Properties", {})],
        )
    return DescribedValue(_TRUE_FILTER_DESCRIPTOR, [])


OPERATIONS: Final[dict[str, Operation]] = {
    "com.microsoft:add-rule": _add_rule,
    "com.microsoft:remove-rule": _remove_rule,
    "com.microsoft:enumerate-rules": _enumerate_rules,
}
