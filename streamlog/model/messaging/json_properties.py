"""Converts a message's properties and headers to and from JSON, with the names of AMQP 0-9-1."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any, Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import check_expiration
from streamlog.model.messaging.envelope import NUMBER_PROPERTIES, Envelope
from streamlog.model.messaging.names import check_name
from streamlog.model.messaging.values import (
    DEPTH_MAX,
    Table,
    describe_type,
    from_json_value,
    to_json_value,
)

PROPERTIES: Final = (
    *("content_type", "content_encoding", "delivery_mode", "priority", "correlation_id"),
    *("reply_to", "expiration", "message_id", "timestamp", "type", "user_id", "app_id"),
    "cluster_id",
)
PROPERTIES_BYTES_MAX: Final = 64 << 10
HEADER_DEPTH_MAX: Final = 30


def properties_to_json(envelope: Envelope) -> str:
    """Return a message's properties as a JSON object, whose member "headers" has its headers."""
    properties: dict[str, Any] = {
        name: envelope.properties[name] for name in PROPERTIES if name in envelope.properties
    }
    if envelope.headers is not None:
        properties["headers"] = to_json_value(envelope.headers)
    return json.dumps(properties)


def envelope_from_json(exchange: str, routing_key: str, properties_json: str) -> Envelope:
    """Build the envelope of a new message. Raises INVALID_REQUEST."""
    check_name("exchange", exchange)
    check_name("routing key", routing_key)
    properties = _parse_object(properties_json)
    headers = _checked_headers(properties.pop("headers")) if "headers" in properties else None
    for name, value in properties.items():
        if name not in PROPERTIES:
            allowed_names = ", ".join((*PROPERTIES, "headers"))
            raise _invalid(f"a message has no property {name[:60]!a}; use {allowed_names}")
        shown_value = json.dumps(value)[:60]
        if limit := NUMBER_PROPERTIES.get(name):
            if type(value) is not int or not 0 <= value < limit:
                raise _invalid(f"{name} is {shown_value}, but must be from 0 to {limit - 1:,}")
        elif not isinstance(value, str):
            raise _invalid(f"{name} is {shown_value}, but must be text")
        else:
            check_name(name, value)
    if "expiration" in properties:
        check_expiration(properties["expiration"])
    return Envelope(exchange, routing_key, properties, headers)


def _parse_object(text: str) -> dict[str, Any]:
    with suppress(ValueError, RecursionError):
        if len(text) <= PROPERTIES_BYTES_MAX and isinstance(
            value := json.loads(text or "{}"), dict
        ):
            return value
    raise _invalid(
        f"the properties must be a JSON object of at most {PROPERTIES_BYTES_MAX:,} bytes"
    )


def _checked_headers(headers: Any) -> Table:
    with suppress(ValueError, RecursionError):
        table = from_json_value(headers, describe_type(headers), DEPTH_MAX - HEADER_DEPTH_MAX)
        if isinstance(table, dict):
            return table
    raise _invalid(
        f"the headers must be an object of at most {HEADER_DEPTH_MAX} levels, with names of at most"
        " 255 bytes, text in UTF-8 and integers of 64 bits"
    )


def _invalid(message: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, message)
