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
    values = json.loads(arguments)
    tests = list[MessagePredicate]()
    if NO_LOCAL in values:
        tests.append(lambda message: message.properties.get("client_id", "") != values[NO_LOCAL])
    if SELECTOR in values:
        tests.append(compile_selector(str(values[SELECTOR])))
    if SQL_FILTER in values:
        tests.append(compile_sql_filter(str(values[SQL_FILTER])))
    if CORRELATION_FILTER in values:
        tests.append(_compile_correlation_filter(values[CORRELATION_FILTER]))
    if len(tests) > 1:
        return lambda message: all(each(message) for each in tests)
    return tests[0] if tests else None


def _compile_correlation_filter(wanted: Any) -> MessagePredicate:
    if not (
        isinstance(wanted, dict)
        and isinstance(application_properties := wanted.pop("Properties", {}), dict)
    ):
        raise _invalid_filter_error("it and its Properties must be objects")
    if not (wanted or application_properties):
        raise _invalid_filter_error("it must name at least one property")
    for name, value in wanted.items():
        if name not in SYSTEM_PROPERTIES or not isinstance(value, str):
            known = ", ".join(SYSTEM_PROPERTIES)
            raise _invalid_filter_error(
                f"it has {name!a:.40}: {value!a:.40}, but takes only text for {known}"
            )
        check_name(name, value)
    for name, value in application_properties.items():
        is_integer = isinstance(value, int) and value in INTEGER_RANGES["int64"]
        if not (is_integer or isinstance(value, str | float)):
            allowed = "text, a 64-bit number, true or false"
            raise _invalid_filter_error(
                f"the property {name!a:.40} is {value!a:.40}, but must be {allowed}"
            )
    system = {SYSTEM_PROPERTIES[name]: value for name, value in wanted.items()}.items()
    return lambda message: (
        system <= message.properties.items()
        and all(
            compare_values("=", user_property(name, message), value)
            for name, value in application_properties.items()
        )
    )


def _invalid_filter_error(why: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, f"invalid correlation filter: {why}")
