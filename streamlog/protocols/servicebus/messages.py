"""Adds the conventions of Service Bus to the conversions in `streamlog.protocols.amqp1.messages`."""

from __future__ import annotations

from typing import Any, Final, NamedTuple
from uuid import UUID

from streamlog.messaging.session import MessageLock
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.arguments import TTL_MS_MAX
from streamlog.model.messaging.deaths import rejection_headers
from streamlog.model.messaging.envelope import TEXT_BYTES_MAX, Envelope
from streamlog.protocols.amqp1.errors import unsupported_error
from streamlog.protocols.amqp1.frames import SERIAL_MASK, build_composite
from streamlog.protocols.amqp1.messages import (
    DEFAULT_PRIORITY,
    encode_metadata_sections,
    restore_original_message,
    sections_from_envelope,
    to_envelope_and_body,
    to_property_value,
)
from streamlog.protocols.amqp1.sections import (
    ANNOTATIONS,
    APPLICATION_PROPERTIES,
    DATA,
    DELIVERY_ANNOTATIONS,
    MessageSections,
)
from streamlog.protocols.amqp1.values import NUMBER_CLASSES, DescribedValue, Symbol, encode
from streamlog.protocols.servicebus.errors import argument_error
from streamlog.v1.record_pb2 import Record

MESSAGE_BYTES_MAX: Final = 256 << 10
"""The largest message or batch, as in Azure's standard tier."""
BATCH_MESSAGES_MAX: Final = 4_500
BATCH_FORMAT: Final = 0x8001_3700
DEAD_LETTER_REASON = "DeadLetterReason"
DEAD_LETTER_DESCRIPTION = "DeadLetterErrorDescription"
TIMESTAMP: Final = NUMBER_CLASSES["timestamp"]
EMPTY_SESSION_NAME: Final = "$empty"
"""The name under which a Service Bus session with an empty id is stored.

It is needed because `streamlog.messaging` treats an empty id as no session.
"""
_SCHEDULED_TIME_ANNOTATION: Final = "x-opt-scheduled-enqueue-time"
_LOCK_TOKEN: Final = Symbol("x-opt-lock-token")
_NEVER_MS: Final = 253_402_300_799_000
"""The end of the year 9999, which is the latest time that all SDKs can represent."""
_DEAD_LETTER_CAUSES: Final = {
    "expired": ("TTLExpiredException", "The message expired."),
    "delivery_limit": ("MaxDeliveryCountExceeded", "The message was delivered too many times."),
    "maxlen": ("QuotaExceeded", "The queue was full."),
}
_DEATH_HEADERS: Final = ("x-death", "x-first-death-", "x-last-death-")


def to_stored_session_id(session_id: str | None) -> str | None:
    """Return the name under which a Service Bus session id is stored. The empty id becomes "$empty"."""
    return EMPTY_SESSION_NAME if session_id == "" else session_id


def split_batch(data: bytes, message_format: int | None) -> list[bytes]:
    """Split a transfer's payload into encoded messages: one, or several if it is a Service Bus batch."""
    if not message_format:
        return [data]
    if message_format != BATCH_FORMAT:
        raise unsupported_error(
            f"the message format {message_format:#x} is not 0 or {BATCH_FORMAT:#x}"
        )
    batch = MessageSections(data, BATCH_MESSAGES_MAX, "messages in a batch")
    return [data[section.content_at : section.end] for section in batch.body]


def decode_incoming(
    data: bytes, address: Address, now_ms: int, user: str
) -> tuple[Envelope, bytes]:
    """Convert a Service Bus message to the `Envelope` and the body that the messaging core stores.

    Raises Amqp1Error and StreamlogError.
    """
    message = MessageSections(data, may_end_with_annotations=True)
    if (
        trailing_annotations_start := message.trailing_annotations_start
    ):  # Python's SDK puts the delivery annotations last.
        data = (
            data[: message.consumer_sections_start]
            + data[trailing_annotations_start:]
            + data[message.consumer_sections_start : trailing_annotations_start]
        )
        message = MessageSections(data)
    message.consumer_sections_start = (
        0  # Azure also passes the header and the delivery annotations on.
    )
    envelope, body = to_envelope_and_body(data, message, address, now_ms)
    properties = envelope.properties
    amqp_properties = message.properties
    ttl_ms = message.header.ttl
    if (
        user and amqp_properties.user_id and amqp_properties.user_id != user.encode()
    ):  # Other protocols trust it.
        raise argument_error(
            f"user-id is {amqp_properties.user_id!a:.60}, but the connection's user is {user!a}"
        )
    if (
        ttl_ms == SERIAL_MASK and amqp_properties.absolute_expiry_time
    ):  # The header holds only 49 days.
        ttl_ms = max(
            ttl_ms, amqp_properties.absolute_expiry_time - (amqp_properties.creation_time or now_ms)
        )
    properties.pop("expiration", None)
    if ttl_ms and ttl_ms != SERIAL_MASK and ttl_ms <= TTL_MS_MAX:
        properties["expiration"] = str(ttl_ms)
    scheduled_at_ms = message.map_sections.get(ANNOTATIONS, {}).get(_SCHEDULED_TIME_ANNOTATION) or 0
    if not isinstance(scheduled_at_ms, int) or scheduled_at_ms - now_ms > TTL_MS_MAX:
        raise argument_error(
            f"{_SCHEDULED_TIME_ANNOTATION} is {scheduled_at_ms!a:.40}, but must be a time within ten years"
        )
    if scheduled_at_ms > now_ms:
        properties["delay_ms"] = scheduled_at_ms - now_ms
    properties["delivery_mode"] = 2
    if amqp_properties.group_id == "":
        properties["group_id"] = EMPTY_SESSION_NAME
    for name in ("to", "reply_to", "reply_to_group_id") if address.exchange else ():
        if (
            isinstance(text := getattr(amqp_properties, name), str)
            and len(text.encode()) <= TEXT_BYTES_MAX
        ):
            properties[f"sb_{name}"] = str(text)  # A topic's rules may test these.
    return envelope, body


class EnqueuedBusMessage(NamedTuple):
    """A message in a queue, with the number of its failed deliveries."""

    record: Record
    sequence_number: int
    enqueued_at_ms: int
    failures: int


def encode_outgoing(
    stored_message: EnqueuedBusMessage, queue_ttl_ms: int | None, lock: MessageLock | None = None
) -> bytes:
    """Encode a stored message for a Service Bus receiver, whichever protocol it was published with.

    This adds the broker's annotations, such as the sequence number, enqueue time and lock token.
    """
    envelope = Envelope.from_record(stored_message.record)
    body = stored_message.record.value
    delivery_annotations = dict[Any, Any]()
    is_durable = True
    priority = envelope.properties.get("priority")
    if original := restore_original_message(envelope, body):
        data, message = original
        message_annotations = message.map_sections.get(ANNOTATIONS, {})
        application_properties = message.map_sections.get(APPLICATION_PROPERTIES, {})
        fields = dict(vars(message.properties))
        body_sections = data[message.body_start :]
        delivery_annotations = message.map_sections.get(DELIVERY_ANNOTATIONS, {})
        is_durable = message.header.durable
        priority = message.header.priority if priority == DEFAULT_PRIORITY else priority
        fields.setdefault("message_id", envelope.properties.get("message_id"))
    else:
        (message_annotations, fields, application_properties), body_sections = (
            sections_from_envelope(envelope),
            encode(DescribedValue(DATA, body)),
        )
    if envelope.is_dead_letter:
        application_properties = {
            name: value
            for name, value in application_properties.items()
            if not str(name).startswith(_DEATH_HEADERS)
        }
        application_properties |= _dead_letter_properties(envelope)
    ttl_ms = _effective_ttl_ms(envelope, queue_ttl_ms)
    # Some SDKs take the difference between these two times as the time to live.
    fields["creation_time"] = stored_message.enqueued_at_ms
    fields["absolute_expiry_time"] = stored_message.enqueued_at_ms + ttl_ms if ttl_ms else _NEVER_MS
    message_annotations |= {
        Symbol("x-opt-sequence-number"): stored_message.sequence_number,
        Symbol("x-opt-enqueued-time"): TIMESTAMP(stored_message.enqueued_at_ms),
        Symbol("x-opt-locked-until"): TIMESTAMP(lock.until_ms) if lock else None,
    }
    header = build_composite(
        "header",
        durable=is_durable,
        priority=priority,
        ttl=ttl_ms and min(ttl_ms, SERIAL_MASK),
        delivery_count=stored_message.failures,
    )
    message_annotations = {
        name: value for name, value in message_annotations.items() if value is not None
    }
    delivery_annotations.pop(
        _LOCK_TOKEN, None
    )  # A message that was received and sent again has its old one.
    if lock:
        delivery_annotations[_LOCK_TOKEN] = UUID(bytes_le=lock.token)
    metadata_sections = encode_metadata_sections(
        message_annotations, {"reply_to_group_id": None} | fields, application_properties
    )
    return (
        encode(header)
        + encode(DescribedValue(DELIVERY_ANNOTATIONS, delivery_annotations))
        + metadata_sections
        + body_sections
    )


def _effective_ttl_ms(envelope: Envelope, queue_ttl_ms: int | None) -> int | None:
    expiration_text = envelope.properties.get("expiration", "")
    message_ttl_ms = min(int(expiration_text), TTL_MS_MAX) if expiration_text.isdecimal() else None
    return min(filter(None, (message_ttl_ms, queue_ttl_ms)), default=None)


def _dead_letter_properties(envelope: Envelope) -> dict[str, Any]:
    reason_and_description = _DEAD_LETTER_CAUSES.get(
        str((envelope.headers or {}).get("x-last-death-reason")), ()
    )
    rejection_properties = {
        name: to_property_value(value) for name, value in rejection_headers(envelope).items()
    }
    return (
        dict(
            zip((DEAD_LETTER_REASON, DEAD_LETTER_DESCRIPTION), reason_and_description, strict=False)
        )
        | rejection_properties
    )
