"""Compiles the selector and filter arguments of a binding, which work with any type of exchange."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.names import check_name
from streamlog.model.messaging.selectors import NO_LOCAL, SELECTOR, compare_values, compile_selector
from streamlog.model.messaging.sql_filters import (
    SYSTEM_PROPERTIES,
    compile_sql_filter,
    user_property,
)
from streamlog.model.messaging.values import INTEGER_RANGES

SQL_FILTER: Final = "x-streamlog-sql-filter"
CORRELATION_FILTER: Final = "x-streamlog-correlation-filter"
"""The binding argument that holds a correlation filter of Service Bus.

It has values for some SYSTEM_PROPERTIES, and for application properties under "Properties".
"""

MessagePredicate = Callable[[Envelope], bool]


def compile_binding_filter(arguments: str) -> MessagePredicate | None:
    """Compile a binding's selectors and filters into one predicate. Raises INVALID_REQUEST.

    Return None if the binding has neither.
    """
    if "x-streamlog-" not in arguments:
        return None
    parsed_arguments = json.loads(arguments)
    predicates = list[MessagePredicate]()
    if NO_LOCAL in parsed_arguments:
        predicates.append(
            lambda message: message.properties.get("client_id", "") != parsed_arguments[NO_LOCAL]
        )
    if SELECTOR in parsed_arguments:
        predicates.append(compile_selector(str(parsed_arguments[SELECTOR])))
    if SQL_FILTER in parsed_arguments:
        predicates.append(compile_sql_filter(str(parsed_arguments[SQL_FILTER])))
    if CORRELATION_FILTER in parsed_arguments:
        predicates.append(_compile_correlation_filter(parsed_arguments[CORRELATION_FILTER]))
    if len(predicates) > 1:
        return lambda message: all(predicate(message) for predicate in predicates)
    return predicates[0] if predicates else None


def _compile_correlation_filter(filter_fields: Any) -> MessagePredicate:
    if not (
        isinstance(filter_fields, dict)
        and isinstance(application_properties := filter_fields.pop("Properties", {}), dict)
    ):
        raise _invalid_filter_error("it and its Properties must be objects")
    if not (filter_fields or application_properties):
        raise _invalid_filter_error("it must name at least one property")
    for name, value in filter_fields.items():
        if name not in SYSTEM_PROPERTIES or not isinstance(value, str):
            supported_names = ", ".join(SYSTEM_PROPERTIES)
            raise _invalid_filter_error(
                f"it has {name!a:.40}: {value!a:.40}, but takes only text for {supported_names}"
            )
        check_name(name, value)
    for name, value in application_properties.items():
        is_integer = isinstance(value, int) and value in INTEGER_RANGES["int64"]
        if not (is_integer or isinstance(value, str | float)):
            allowed_description = "text, a 64-bit number, true or false"
            raise _invalid_filter_error(
                f"the property {name!a:.40} is {value!a:.40}, but must be {allowed_description}"
            )
    system_properties = {
        SYSTEM_PROPERTIES[name]: value for name, value in filter_fields.items()
    }.items()
    return lambda message: (
        system_properties <= message.properties.items()
        and all(
            compare_values("=", user_property(name, message), value)
            for name, value in application_properties.items()
        )
    )


def _invalid_filter_error(reason: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, f"invalid correlation filter: {reason}")
