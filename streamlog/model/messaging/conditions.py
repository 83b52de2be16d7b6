"""Compiles the selector and filter arguments of a binding, which work with any type of exchange."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.names import check_name
from streamlog.model.messaging.selectors import NO_LOCAL, SELECTOR, compare, compile_selector
from streamlog.model.messaging.sql_filters import SYSTEM_PROPERTIES, compile_filter, user_property
from streamlog.model.messaging.values import INTEGER_RANGES

SQL_FILTER: Final = "x-streamlog-sql-filter"
CORRELATION_FILTER: Final = "x-streamlog-correlation-filter"
"""The binding argument that holds a correlation filter of Service Bus.

It has values for some SYSTEM_PROPERTIES, and for application properties under "Properties".
"""

Condition = Callable[[Envelope], bool]


def binding_condition(arguments: str) -> Condition | None:
    """Compile a binding's selectors and filters into one predicate. Raises INVALID_REQUEST.

    Return None if the binding has neither.
    """
    if "x-streamlog-" not in arguments:
        return None
    given, tests = json.loads(arguments), list[Condition]()
    if NO_LOCAL in given:
        tests.append(lambda message: message.properties.get("client_id", "") != given[NO_LOCAL])
    if SELECTOR in given:
        tests.append(compile_selector(str(given[SELECTOR])))
    if SQL_FILTER in given:
        tests.append(compile_filter(str(given[SQL_FILTER])))
    if CORRELATION_FILTER in given:
        tests.append(_correlation(given[CORRELATION_FILTER]))
    if len(tests) > 1:
        return lambda message: all(each(message) for each in tests)
    return tests[0] if tests else None


def _correlation(given: Any) -> Condition:
    if not (isinstance(given, dict) and isinstance(own := given.pop("Properties", {}), dict)):
        raise _invalid("it and its Properties must be objects")
    if not (given or own):
        raise _invalid("it must name at least one property")
    for name, value in given.items():
        if name not in SYSTEM_PROPERTIES or not isinstance(value, str):
            known = ", ".join(SYSTEM_PROPERTIES)
            raise _invalid(f"it has {name!a:.40}: {value!a:.40}, but takes only text for {known}")
        check_name(name, value)
    for name, value in own.items():
        is_integer = isinstance(value, int) and value in INTEGER_RANGES["int64"]
        if not (is_integer or isinstance(value, str | float)):
            allowed = "text, a 64-bit number, true or false"
            raise _invalid(f"the property {name!a:.40} is {value!a:.40}, but must be {allowed}")
    system = {SYSTEM_PROPERTIES[name]: value for name, value in given.items()}.items()
    return lambda message: (
        system <= message.properties.items()
        and all(compare("=", user_property(name, message), value) for name, value in own.items())
    )


def _invalid(why: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, f"invalid correlation filter: {why}")
