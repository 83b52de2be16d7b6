"""Converts between an encoded message and the core's envelope.

The record's value is the plain text or bytes of the body. The envelope's `original` has the rest of
the message, from which AMQP 1.0 consumers get the same bytes again. docs/internals/formats.md has
that format, and docs/reference/message-properties.md has the mapping for other protocols.
"""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import Any, Final
from urllib.parse import quote
from uuid import UUID

from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.arguments import TTL_MS_MAX
from streamlog.model.messaging.envelope import EXPIRED, TEXT_BYTES_MAX, Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name
from streamlog.model.messaging.values import INTEGER_RANGES, Scalar, Table, Value, as_text, to_bytes
from streamlog.protocols.amqp1.errors import Amqp1Error, Condition, malformed, unsupported
from streamlog.protocols.amqp1.frames import SERIAL_MASK, compose
from streamlog.protocols.amqp1.sections import ANNOTATIONS, APPLICATION, DATA, VALUE, Sections
from streamlog.protocols.amqp1.values import (
    BINARY,
    NUMBERS,
    STRING,
    Described,
    Reader,
    Symbol,
    encode,
)
from streamlog.protocols.messaging.replies import (
    correlation_data,
    correlation_id,
    reply_address,
    reply_target,
)

ORIGINAL: Final = b"amqp1:"
TEXT: Final = b"text:"
DESTINATION_TYPE, _REPLY_TYPE = Symbol("x-opt-jms-dest"), Symbol("x-opt-jms-reply-to")
TOPIC_TYPES: Final = (1, 3)
"""The values of the JMS destination type annotations that mean a topic or a temporary topic."""
_CORRELATION: Final = "x-correlation-id"
_RESERVED: Final = ("CC", "BCC", "x-delay")
_SCHEDULES: Final = ("AMQ_SCHEDULED_CRON", "AMQ_SCHEDULED_REPEAT")
DEFAULT_PRIORITY: Final = 4
_TEXTS: Final = {
    "subject": "type",
    **{name: name for name in ("message_id", "correlation_id", "user_id", "group_id")},
    **{name: name for name in ("content_type", "content_encoding")},
}


def stored_form(data: bytes, message: Sections, to: Address, now_ms: int) -> tuple[Envelope, bytes]:
    """Convert a message to the core's envelope and record value. Raises Amqp1Error and StreamlogError."""
    given, properties = message.properties, _times_of(message, now_ms)
    headers = headers_of(message.maps.get(APPLICATION, {}))
    for field, value in vars(given).items():
        if field in _TEXTS and (text := _short_text(value)) is not None:
            properties[_TEXTS[field]] = text
    check_name("group id", given.group_id or "")
    if "correlation_id" not in properties and isinstance(given.correlation_id, bytes):
        headers[_CORRELATION] = given.correlation_id
    if given.reply_to:
        is_topic = message.maps.get(ANNOTATIONS, {}).get(_REPLY_TYPE) in TOPIC_TYPES
        properties["reply_to"] = reply_address(given.reply_to, is_topic=is_topic)
    priority = message.header.priority
    properties["priority"] = DEFAULT_PRIORITY if priority is None else int(priority)
    properties["delivery_mode"] = 2 if message.header.durable else 1
    original, body = _cut(data, message)
    return Envelope(to.exchange, to.key, properties, headers or None, original=original), body


def headers_of(own: dict[Any, Any]) -> Table:
    """Return application properties as the core's headers. Raises Amqp1Error."""
    return {_header_name(name): _header_value(each) for name, each in own.items()}


def _times_of(message: Sections, now_ms: int) -> dict[str, Any]:
    """Return the envelope properties for a message's delivery delay, expiration and creation time."""
    given, found = message.properties, dict[str, Any]()
    notes, own = message.maps.get(ANNOTATIONS, {}), message.maps.get(APPLICATION, {})
    for name in filter(own.get, _SCHEDULES):
        raise unsupported(f"the property {name} is not supported; use a delivery delay")
    delay_ms = notes.get("x-opt-delivery-delay") or own.get("AMQ_SCHEDULED_DELAY") or 0
    if due_ms := notes.get("x-opt-delivery-time"):
        delay_ms = due_ms - now_ms if isinstance(due_ms, int) else due_ms
    if not isinstance(delay_ms, int) or delay_ms > TTL_MS_MAX:
        why = (
            f"the delivery delay is {delay_ms!a:.40}, but must be an integer up to {TTL_MS_MAX} ms"
        )
        raise Amqp1Error(Condition.INVALID_FIELD, why)
    if delay_ms > 0:
        found["delay_ms"] = int(delay_ms)
    if message.header.ttl or given.absolute_expiry_time:  # The queue counts only after the delay.
        ttl_ms = (message.header.ttl or given.absolute_expiry_time - now_ms) - max(0, delay_ms)
        found["expiration"] = str(min(ttl_ms, TTL_MS_MAX)) if ttl_ms > 0 else EXPIRED
    if (created_ms := int(given.creation_time or 0)) > 0:
        found["created_at_ms"], found["timestamp"] = created_ms, created_ms // 1_000
    return found


def _short_text(value: Any) -> str | None:
    text = correlation_id(value[: TEXT_BYTES_MAX + 1]) if isinstance(value, bytes) else str(value)
    return text if len(text.encode()) <= TEXT_BYTES_MAX else None


def _header_name(name: Any) -> str:
    """Return an application property's name as a header name.

    A name that the cluster would act on, or that is too long, gets the prefix `x-amqp1-`.
    """
    if not isinstance(name, str):
        raise malformed(f"the name of the application property {name!a:.40} is not a string")
    if name in _RESERVED or len(name.encode()) > TEXT_BYTES_MAX:
        return f"x-amqp1-{quote(name)}"[:TEXT_BYTES_MAX]
    return str(name)


def _header_value(value: Any) -> Any:
    kind = type(value).__name__
    if value is None or type(value) in (str, bool, int, float, bytes):
        return value
    if isinstance(value, float):
        return Scalar(kind, float(value))
    if kind == "timestamp" and value >= 0:
        return Scalar(kind, value // 1_000)
    if isinstance(value, int) and value < 1 << 63:
        number = int(value)
        return Scalar(kind, number) if number in INTEGER_RANGES.get(kind, ()) else number
    return str(value) if isinstance(value, (str, int, UUID)) else encode(value)


def _cut(data: bytes, message: Sections) -> tuple[bytes, bytes]:
    """Split a message into the envelope's `original` and the content of its body.

    The original is the encoded message, with a length in place of each piece of content.
    """
    pieces, contents, at, prefix = list[Any](), [], message.kept_at, ORIGINAL
    for start, value_at, content_at, end in message.body:
        if (code := data[value_at]) in STRING:
            prefix = TEXT + ORIGINAL
        cut_at = content_at if code in BINARY or code in STRING or code == 0x40 else start
        pieces += data[at:cut_at], end - cut_at
        contents.append(data[cut_at : (at := end)])
    return prefix + encode([*pieces, data[at:]]), b"".join(contents)


def _joined(original: bytes, body: bytes) -> bytes:
    """Rebuild the encoded message from the two parts that `_cut` made. Raises Amqp1Error."""
    pieces, at = Reader(original, len(ORIGINAL)).value(), 0
    for index, each in enumerate(pieces if isinstance(pieces, list) else [None]):
        if isinstance(each, int) and each >= 0:
            pieces[index] = body[at : (at := at + each)]
        elif not isinstance(each, bytes):
            raise malformed("the original is not a list of bytes and lengths")
    if at != len(body):
        raise malformed("the original belongs to another value")
    return b"".join(pieces)


def message_of(envelope: Envelope, body: bytes, failures: int) -> tuple[bytes, int | None]:
    """Encode a stored message of any protocol for AMQP 1.0. Also return its absolute expiry time."""
    get = envelope.properties.get
    header = _header(get("delivery_mode"), get("priority"), get("expiration", ""), failures)
    if (original := original_of(envelope, body)) is None:
        return header + _converted(envelope, body), None
    data, message = original
    if envelope.has_died:
        return header + _dead_letter(envelope, message) + data[message.body_at :], None
    return header + data[message.kept_at :], message.properties.absolute_expiry_time


def original_of(envelope: Envelope, body: bytes) -> tuple[bytes, Sections] | None:
    """Return a message as its sender encoded it, or None if it came through another protocol."""
    if (original := envelope.original.removeprefix(TEXT)).startswith(ORIGINAL):
        with suppress(Amqp1Error):  # Any producer can write the original.
            return (data := _joined(original, body)), Sections(data)
    return None


@lru_cache(maxsize=256)
def _header(mode: int | None, priority: int | None, expiration: str, failures: int) -> bytes:
    ttl = int(expiration) if expiration.isdecimal() and 0 < int(expiration) <= SERIAL_MASK else None
    return encode(
        compose("header", durable=mode == 2, priority=priority, ttl=ttl, delivery_count=failures)
    )


def _dead_letter(envelope: Envelope, message: Sections) -> bytes:
    """Encode the sections before the body of a dead-lettered message.

    This adds the cause of death, and removes the expiry time, or a client would drop the message.
    """
    causes = {
        name: property_value(each)
        for name, each in (envelope.headers or {}).items()
        if name.startswith(("x-first-death-", "x-last-death-"))
    }
    fields = vars(message.properties) | {"absolute_expiry_time": None}
    return head_of(
        message.maps.get(ANNOTATIONS), fields, message.maps.get(APPLICATION, {}) | causes
    )


def converted_parts(envelope: Envelope) -> tuple[dict[Any, Any], dict[str, Any], dict[str, Any]]:
    """Return the annotations, properties and application properties for another protocol's message."""
    properties, notes, byte = envelope.properties, {}, NUMBERS["int8"]
    own = {name: property_value(each) for name, each in (envelope.headers or {}).items()}
    fields = {field: properties[name] for field, name in _TEXTS.items() if name in properties}
    if "user_id" in fields:
        fields["user_id"] = fields["user_id"].encode(errors="replace")
    for name in fields.keys() & {"content_type", "content_encoding"}:  # Symbols are ASCII.
        fields[name] = fields[name].encode("ascii", "replace").decode()
    if (text := fields.get("correlation_id")) and (data := correlation_data(text)) != to_bytes(
        text
    ):
        fields["correlation_id"] = data
    if isinstance(own.get(_CORRELATION), bytes):
        fields["correlation_id"] = own.pop(_CORRELATION)
    created_ms = properties.get("created_at_ms") or 1_000 * properties.get("timestamp", 0)
    if 0 < created_ms < 1 << 63:
        fields["creation_time"] = created_ms
    if envelope.exchange == TOPIC_EXCHANGE:
        fields["to"], notes[DESTINATION_TYPE] = envelope.routing_key, byte(1)
    if reply_to := properties.get("reply_to"):
        exchange, key = reply_target(reply_to)
        fields["reply_to"] = f"topic://{key}" if exchange else key
        notes[_REPLY_TYPE] = byte(bool(exchange))
    return notes, fields, own


def _converted(envelope: Envelope, body: bytes) -> bytes:
    notes, fields, own = converted_parts(envelope)
    section = Described(DATA, body)
    if envelope.original.startswith(TEXT) or fields.get("content_type", "").startswith("text/"):
        with suppress(UnicodeDecodeError):
            section = Described(VALUE, body.decode())
    return head_of(notes, fields, own) + encode(section)


def head_of(notes: dict[Any, Any] | None, fields: dict[str, Any], own: dict[str, Any]) -> bytes:
    """Encode the annotations, the properties and the application properties of a message."""
    parts = (
        Described(ANNOTATIONS, notes),
        compose("properties", **fields),
        Described(APPLICATION, own),
    )
    return b"".join([encode(each) for each in parts if each.value])


def property_value(value: Value) -> Any:
    """Return a header as an application property, which cannot be a list or a map."""
    if not isinstance(value, Scalar):
        return as_text(value) if isinstance(value, (list, dict)) else value
    if value.kind == "decimal":
        return value.value[1] / 10 ** value.value[0]
    is_time = value.kind == "timestamp"
    return NUMBERS[value.kind](min(1_000 * value.value, (1 << 63) - 1) if is_time else value.value)
