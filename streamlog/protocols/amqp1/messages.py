"""Converts between an encoded AMQP 1.0 message and the `Envelope` and body that the node stores.

The record's value is the plain text or bytes of the body. The envelope's `protocol_details` has the
rest of the message, from which AMQP 1.0 consumers get the same bytes again.
docs/internals/formats.md has that format, and docs/reference/message-properties.md has the mapping
for other protocols.
"""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import Any, Final
from urllib.parse import quote
from uuid import UUID

from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.arguments import TTL_MS_MAX
from streamlog.model.messaging.envelope import ALREADY_EXPIRED, TEXT_BYTES_MAX, Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name
from streamlog.model.messaging.values import (
    INTEGER_RANGES,
    Scalar,
    Table,
    Value,
    header_text,
    to_bytes,
)
from streamlog.protocols.amqp1.errors import (
    Amqp1Condition,
    Amqp1Error,
    malformed_error,
    unsupported_error,
)
from streamlog.protocols.amqp1.frames import SERIAL_MASK, build_composite
from streamlog.protocols.amqp1.sections import (
    ANNOTATIONS,
    APPLICATION_PROPERTIES,
    DATA,
    VALUE,
    MessageSections,
)
from streamlog.protocols.amqp1.values import (
    BINARY_CODES,
    NUMBER_CLASSES,
    STRING_CODES,
    Amqp1ValueReader,
    DescribedValue,
    Symbol,
    encode,
)
from streamlog.protocols.messaging.replies import (
    parse_reply_address,
    to_correlation_data,
    to_correlation_id,
    to_reply_address,
)

ORIGINAL_PREFIX: Final = b"amqp1:"
TEXT_BODY_PREFIX: Final = b"text:"
DESTINATION_TYPE, _REPLY_TYPE = Symbol("x-opt-jms-dest"), Symbol("x-opt-jms-reply-to")
TOPIC_TYPES: Final = (1, 3)
"""The values of the JMS destination type annotations that mean a topic or a temporary topic."""
_CORRELATION_ID_HEADER: Final = "x-correlation-id"
_RESERVED_HEADERS: Final = ("CC", "BCC", "x-delay")
_UNSUPPORTED_SCHEDULE_PROPERTIES: Final = ("AMQ_SCHEDULED_CRON", "AMQ_SCHEDULED_REPEAT")
DEFAULT_PRIORITY: Final = 4
_TEXT_PROPERTY_NAMES: Final = {
    "subject": "type",
    **{name: name for name in ("message_id", "correlation_id", "user_id", "group_id")},
    **{name: name for name in ("content_type", "content_encoding")},
}


def to_envelope_and_body(
    data: bytes, message: MessageSections, address: Address, now_ms: int
) -> tuple[Envelope, bytes]:
    """Convert an AMQP 1.0 message to the `Envelope` and the body that the messaging core stores.

    Raises Amqp1Error and StreamlogError.
    """
    amqp_properties = message.properties
    properties = _time_properties(message, now_ms)
    headers = to_headers(message.map_sections.get(APPLICATION_PROPERTIES, {}))
    for field, value in vars(amqp_properties).items():
        if field in _TEXT_PROPERTY_NAMES and (text := _to_text_if_short(value)) is not None:
            properties[_TEXT_PROPERTY_NAMES[field]] = text
    check_name("group id", amqp_properties.group_id or "")
    if "correlation_id" not in properties and isinstance(amqp_properties.correlation_id, bytes):
        headers[_CORRELATION_ID_HEADER] = amqp_properties.correlation_id
    if amqp_properties.reply_to:
        is_topic = message.map_sections.get(ANNOTATIONS, {}).get(_REPLY_TYPE) in TOPIC_TYPES
        properties["reply_to"] = to_reply_address(amqp_properties.reply_to, is_topic=is_topic)
    priority = message.header.priority
    properties["priority"] = DEFAULT_PRIORITY if priority is None else int(priority)
    properties["delivery_mode"] = 2 if message.header.durable else 1
    original, body = _split_off_body(data, message)
    return Envelope(
        address.exchange, address.key, properties, headers or None, protocol_details=original
    ), body


def to_headers(application_properties: dict[Any, Any]) -> Table:
    """Convert an AMQP message's application properties to `Envelope` headers. Raises Amqp1Error."""
    return {
        _to_header_name(name): _to_header_value(value)
        for name, value in application_properties.items()
    }


def _time_properties(message: MessageSections, now_ms: int) -> dict[str, Any]:
    """Return the envelope properties for a message's delivery delay, expiration and creation time."""
    amqp_properties = message.properties
    time_properties = dict[str, Any]()
    message_annotations = message.map_sections.get(ANNOTATIONS, {})
    application_properties = message.map_sections.get(APPLICATION_PROPERTIES, {})
    for name in filter(application_properties.get, _UNSUPPORTED_SCHEDULE_PROPERTIES):
        raise unsupported_error(f"the property {name} is not supported; use a delivery delay")
    delay_ms = (
        message_annotations.get("x-opt-delivery-delay")
        or application_properties.get("AMQ_SCHEDULED_DELAY")
        or 0
    )
    if due_ms := message_annotations.get("x-opt-delivery-time"):
        delay_ms = due_ms - now_ms if isinstance(due_ms, int) else due_ms
    if not isinstance(delay_ms, int) or delay_ms > TTL_MS_MAX:
        error_message = (
            f"the delivery delay is {delay_ms!a:.40}, but must be an integer up to {TTL_MS_MAX} ms"
        )
        raise Amqp1Error(Amqp1Condition.INVALID_FIELD, error_message)
    if delay_ms > 0:
        time_properties["delay_ms"] = int(delay_ms)
    if (
        message.header.ttl or amqp_properties.absolute_expiry_time
    ):  # The queue counts only after the delay.
        ttl_ms = (message.header.ttl or amqp_properties.absolute_expiry_time - now_ms) - max(
            0, delay_ms
        )
        time_properties["expiration"] = (
            str(min(ttl_ms, TTL_MS_MAX)) if ttl_ms > 0 else ALREADY_EXPIRED
        )
    if (created_ms := int(amqp_properties.creation_time or 0)) > 0:
        time_properties["created_at_ms"], time_properties["timestamp"] = (
            created_ms,
            created_ms // 1_000,
        )
    return time_properties


def _to_text_if_short(value: Any) -> str | None:
    text = (
        to_correlation_id(value[: TEXT_BYTES_MAX + 1]) if isinstance(value, bytes) else str(value)
    )
    return text if len(text.encode()) <= TEXT_BYTES_MAX else None


def _to_header_name(name: Any) -> str:
    """Convert the name of an application property to the name of a header.

    A name that is too long, or that affects routing or delays (CC, BCC, x-delay), gets the prefix
    `x-amqp1-`.
    """
    if not isinstance(name, str):
        raise malformed_error(f"the name of the application property {name!a:.40} is not a string")
    if name in _RESERVED_HEADERS or len(name.encode()) > TEXT_BYTES_MAX:
        return f"x-amqp1-{quote(name)}"[:TEXT_BYTES_MAX]
    return str(name)


def _to_header_value(value: Any) -> Any:
    type_name = type(value).__name__
    if value is None or type(value) in (str, bool, int, float, bytes):
        return value
    if isinstance(value, float):
        return Scalar(type_name, float(value))
    if type_name == "timestamp" and value >= 0:
        return Scalar(type_name, value // 1_000)
    if isinstance(value, int) and value < 1 << 63:
        number = int(value)
        return Scalar(type_name, number) if number in INTEGER_RANGES.get(type_name, ()) else number
    return str(value) if isinstance(value, (str, int, UUID)) else encode(value)


def _split_off_body(data: bytes, message: MessageSections) -> tuple[bytes, bytes]:
    """Split an encoded message into everything but its body's content, and that content.

    The first part is stored as `Envelope.protocol_details`. It has a length in place of each piece of
    content, so that `_rejoin_body` can rebuild the same bytes.
    """
    framing_parts_and_lengths = list[Any]()
    body_contents = []
    byte_position = message.consumer_sections_start
    prefix = ORIGINAL_PREFIX
    for start, value_start, content_start, end in message.body:
        if (type_code := data[value_start]) in STRING_CODES:
            prefix = TEXT_BODY_PREFIX + ORIGINAL_PREFIX
        extracted_content_start = (
            content_start
            if type_code in BINARY_CODES or type_code in STRING_CODES or type_code == 0x40
            else start
        )
        framing_parts_and_lengths += (
            data[byte_position:extracted_content_start],
            end - extracted_content_start,
        )
        body_contents.append(data[extracted_content_start : (byte_position := end)])
    return prefix + encode([*framing_parts_and_lengths, data[byte_position:]]), b"".join(
        body_contents
    )


def _rejoin_body(protocol_details: bytes, body: bytes) -> bytes:
    """Rebuild the encoded message from the two parts that `_split_off_body` made. Raises Amqp1Error."""
    message_parts = Amqp1ValueReader(protocol_details, len(ORIGINAL_PREFIX)).read_value()
    byte_position = 0
    for index, bytes_or_body_length in enumerate(
        message_parts if isinstance(message_parts, list) else [None]
    ):
        if isinstance(bytes_or_body_length, int) and bytes_or_body_length >= 0:
            message_parts[index] = body[
                byte_position : (byte_position := byte_position + bytes_or_body_length)
            ]
        elif not isinstance(bytes_or_body_length, bytes):
            raise malformed_error("the original is not a list of bytes and lengths")
    if byte_position != len(body):
        raise malformed_error("the original belongs to another value")
    return b"".join(message_parts)


def encode_message(envelope: Envelope, body: bytes, failure_count: int) -> tuple[bytes, int | None]:
    """Encode a stored message for an AMQP 1.0 consumer, whichever protocol it was published with.

    Return the bytes, and the message's absolute expiry time or None.
    """
    get_property = envelope.properties.get
    header = _encode_header_section(
        get_property("delivery_mode"),
        get_property("priority"),
        get_property("expiration", ""),
        failure_count,
    )
    if (restored_message := restore_original_message(envelope, body)) is None:
        return header + _encode_other_protocol_message(envelope, body), None
    data, message = restored_message
    if envelope.is_dead_letter:
        return header + _encode_dead_letter_metadata(envelope, message) + data[
            message.body_start :
        ], None
    return header + data[message.consumer_sections_start :], message.properties.absolute_expiry_time


def restore_original_message(
    envelope: Envelope, body: bytes
) -> tuple[bytes, MessageSections] | None:
    """Return a message as its sender encoded it, or None if it came through another protocol."""
    if (protocol_details := envelope.protocol_details.removeprefix(TEXT_BODY_PREFIX)).startswith(
        ORIGINAL_PREFIX
    ):
        with suppress(Amqp1Error):  # Any producer can write the original.
            return (data := _rejoin_body(protocol_details, body)), MessageSections(data)
    return None


@lru_cache(maxsize=256)
def _encode_header_section(
    delivery_mode: int | None, priority: int | None, expiration: str, failure_count: int
) -> bytes:
    ttl_ms = (
        int(expiration) if expiration.isdecimal() and 0 < int(expiration) <= SERIAL_MASK else None
    )
    return encode(
        build_composite(
            "header",
            durable=delivery_mode == 2,
            priority=priority,
            ttl=ttl_ms,
            delivery_count=failure_count,
        )
    )


def _encode_dead_letter_metadata(envelope: Envelope, message: MessageSections) -> bytes:
    """Encode the sections that precede the body of a dead-lettered message.

    This adds the `x-first-death-*` and `x-last-death-*` headers. It removes the expiry time, because a
    client would drop an expired message.
    """
    death_headers = {
        name: to_property_value(value)
        for name, value in (envelope.headers or {}).items()
        if name.startswith(("x-first-death-", "x-last-death-"))
    }
    fields = vars(message.properties) | {"absolute_expiry_time": None}
    return encode_metadata_sections(
        message.map_sections.get(ANNOTATIONS),
        fields,
        message.map_sections.get(APPLICATION_PROPERTIES, {}) | death_headers,
    )


def sections_from_envelope(
    envelope: Envelope,
) -> tuple[dict[Any, Any], dict[str, Any], dict[str, Any]]:
    """Build the AMQP 1.0 sections for a message that was published with another protocol.

    Return its message annotations, its properties and its application properties.
    """
    properties = envelope.properties
    message_annotations = {}
    to_int8 = NUMBER_CLASSES["int8"]
    application_properties = {
        name: to_property_value(value) for name, value in (envelope.headers or {}).items()
    }
    property_fields = {
        field: properties[name]
        for field, name in _TEXT_PROPERTY_NAMES.items()
        if name in properties
    }
    if "user_id" in property_fields:
        property_fields["user_id"] = property_fields["user_id"].encode(errors="replace")
    for name in property_fields.keys() & {"content_type", "content_encoding"}:  # Symbols are ASCII.
        property_fields[name] = property_fields[name].encode("ascii", "replace").decode()
    if (correlation_id := property_fields.get("correlation_id")) and (
        correlation_data := to_correlation_data(correlation_id)
    ) != to_bytes(correlation_id):
        property_fields["correlation_id"] = correlation_data
    if isinstance(application_properties.get(_CORRELATION_ID_HEADER), bytes):
        property_fields["correlation_id"] = application_properties.pop(_CORRELATION_ID_HEADER)
    created_ms = properties.get("created_at_ms") or 1_000 * properties.get("timestamp", 0)
    if 0 < created_ms < 1 << 63:
        property_fields["creation_time"] = created_ms
    if envelope.exchange == TOPIC_EXCHANGE:
        property_fields["to"], message_annotations[DESTINATION_TYPE] = (
            envelope.routing_key,
            to_int8(1),
        )
    if reply_to := properties.get("reply_to"):
        exchange, routing_key = parse_reply_address(reply_to)
        property_fields["reply_to"] = f"topic://{routing_key}" if exchange else routing_key
        message_annotations[_REPLY_TYPE] = to_int8(bool(exchange))
    return message_annotations, property_fields, application_properties


def _encode_other_protocol_message(envelope: Envelope, body: bytes) -> bytes:
    message_annotations, property_fields, application_properties = sections_from_envelope(envelope)
    body_section = DescribedValue(DATA, body)
    if envelope.protocol_details.startswith(TEXT_BODY_PREFIX) or property_fields.get(
        "content_type", ""
    ).startswith("text/"):
        with suppress(UnicodeDecodeError):
            body_section = DescribedValue(VALUE, body.decode())
    return encode_metadata_sections(
        message_annotations, property_fields, application_properties
    ) + encode(body_section)


def encode_metadata_sections(
    message_annotations: dict[Any, Any] | None,
    property_fields: dict[str, Any],
    application_properties: dict[str, Any],
) -> bytes:
    """Encode the annotations, the properties and the application properties of a message."""
    sections = (
        DescribedValue(ANNOTATIONS, message_annotations),
        build_composite("properties", **property_fields),
        DescribedValue(APPLICATION_PROPERTIES, application_properties),
    )
    return b"".join([encode(section) for section in sections if section.value])


def to_property_value(value: Value) -> Any:
    """Convert a header's value to an AMQP application property. Lists and maps become text."""
    if not isinstance(value, Scalar):
        return header_text(value) if isinstance(value, (list, dict)) else value
    if value.kind == "decimal":
        return value.value[1] / 10 ** value.value[0]
    is_timestamp = value.kind == "timestamp"
    return NUMBER_CLASSES[value.kind](
        min(1_000 * value.value, (1 << 63) - 1) if is_timestamp else value.value
    )
