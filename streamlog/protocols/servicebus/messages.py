"""Adds the conventions of Service Bus to the conversions in `streamlog.protocols.amqp1.messages`."""

from __future__ import annotations

from typing import Any, Final, NamedTuple
from uuid import UUID

from streamlog.messaging.session import Lock
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.arguments import TTL_MS_MAX
from streamlog.model.messaging.deaths import given_headers
from streamlog.model.messaging.envelope import TEXT_BYTES_MAX, Envelope
from streamlog.protocols.amqp1.errors import unsupported
from streamlog.protocols.amqp1.frames import SERIAL_MASK, compose
from streamlog.protocols.amqp1.messages import (
    DEFAULT_PRIORITY,
    converted_parts,
    head_of,
    original_of,
    property_value,
    stored_form,
)
from streamlog.protocols.amqp1.sections import ANNOTATIONS, APPLICATION, DATA, HOP, Sections
from streamlog.protocols.amqp1.values import NUMBERS, Described, Symbol, encode
from streamlog.protocols.servicebus.errors import invalid
from streamlog.v1.record_pb2 import Record

MESSAGE_BYTES_MAX: Final = 256 << 10
"""The largest message or batch, as in Azure's standard tier."""
BATCH_MESSAGES_MAX: Final = 4_500
BATCH_FORMAT: Final = 0x8001_3700
REASON, DESCRIPTION = "DeadLetterReason", "DeadLetterErrorDescription"
TIMESTAMP: Final = NUMBERS["timestamp"]
EMPTY_SESSION: Final = "$empty"
"""The core's name for the session whose id is empty. To the core, an empty id means no session."""
_SCHEDULED: Final = "x-opt-scheduled-enqueue-time"
_LOCK_TOKEN: Final = Symbol("x-opt-lock-token")
_NEVER_MS: Final = 253_402_300_799_000
"""The end of the year 9999, which is the latest time that all SDKs can represent."""
_CAUSES: Final = {
    "expired": ("TTLExpiredException", "The message expired."),
    "delivery_limit": ("MaxDeliveryCountExceeded", "The message was delivered too many times."),
    "maxlen": ("QuotaExceeded", "The queue was full."),
}
_DEATH_HEADERS: Final = ("x-death", "x-first-death-", "x-last-death-")


def stored_session(session_id: str | None) -> str | None:
    """Return the core's name for a session id."""
    return EMPTY_SESSION if session_id == "" else session_id


def unbatched(data: bytes, message_format: int | None) -> list[bytes]:
    """Return the messages of a transfer. A batch has one in each section of its body."""
    if not message_format:
        return [data]
    if message_format != BATCH_FORMAT:
        raise unsupported(f"the message format {message_format:#x} is not 0 or {BATCH_FORMAT:#x}")
    batch = Sections(data, BATCH_MESSAGES_MAX, "messages in a batch")
    return [data[each.content_at : each.end] for each in batch.body]


def incoming(data: bytes, to: Address, now_ms: int, user: str) -> tuple[Envelope, bytes]:
    """Convert a client's message to an envelope and a body. Raises Amqp1Error and StreamlogError."""
    message = Sections(data, may_end_with_hop=True)
    if late_at := message.late_hop_at:  # Python's SDK puts the delivery annotations last.
        data = data[: message.kept_at] + data[late_at:] + data[message.kept_at : late_at]
        message = Sections(data)
    message.kept_at = 0  # Azure also passes the header and the delivery annotations on.
    envelope, body = stored_form(data, message, to, now_ms)
    properties, given, ttl_ms = envelope.properties, message.properties, message.header.ttl
    if user and given.user_id and given.user_id != user.encode():  # Other protocols trust it.
        raise invalid(f"user-id is {given.user_id!a:.60}, but the connection's user is {user!a}")
    if ttl_ms == SERIAL_MASK and given.absolute_expiry_time:  # The header holds only 49 days.
        ttl_ms = max(ttl_ms, given.absolute_expiry_time - (given.creation_time or now_ms))
    properties.pop("expiration", None)
    if ttl_ms and ttl_ms != SERIAL_MASK and ttl_ms <= TTL_MS_MAX:
        properties["expiration"] = str(ttl_ms)
    due_ms = message.maps.get(ANNOTATIONS, {}).get(_SCHEDULED) or 0
    if not isinstance(due_ms, int) or due_ms - now_ms > TTL_MS_MAX:
        raise invalid(f"{_SCHEDULED} is {due_ms!a:.40}, but must be a time within ten years")
    if due_ms > now_ms:
        properties["delay_ms"] = due_ms - now_ms
    properties["delivery_mode"] = 2
    if given.group_id == "":
        properties["group_id"] = EMPTY_SESSION
    for name in ("to", "reply_to", "reply_to_group_id") if to.exchange else ():
        if isinstance(text := getattr(given, name), str) and len(text.encode()) <= TEXT_BYTES_MAX:
            properties[f"sb_{name}"] = str(text)  # A topic's rules may test these.
    return envelope, body


class Stored(NamedTuple):
    """A message in a queue, with the number of its failed deliveries."""

    record: Record
    sequence_number: int
    enqueued_at_ms: int
    failures: int


def outgoing(stored: Stored, queue_ttl_ms: int | None, lock: Lock | None = None) -> bytes:
    """Encode a message of any protocol, with the annotations that the broker sets."""
    envelope, body = Envelope.of(stored.record), stored.record.value
    hop, is_durable, priority = dict[Any, Any](), True, envelope.properties.get("priority")
    if original := original_of(envelope, body):
        data, message = original
        notes, own = message.maps.get(ANNOTATIONS, {}), message.maps.get(APPLICATION, {})
        fields, rest = dict(vars(message.properties)), data[message.body_at :]
        hop, is_durable = message.maps.get(HOP, {}), message.header.durable
        priority = message.header.priority if priority == DEFAULT_PRIORITY else priority
        fields.setdefault("message_id", envelope.properties.get("message_id"))
    else:
        (notes, fields, own), rest = converted_parts(envelope), encode(Described(DATA, body))
    if envelope.has_died:
        own = {name: each for name, each in own.items() if not str(name).startswith(_DEATH_HEADERS)}
        own |= _cause_of_death(envelope)
    ttl_ms = _ttl_ms(envelope, queue_ttl_ms)
    # Some SDKs take the difference between these two times as the time to live.
    fields["creation_time"] = stored.enqueued_at_ms
    fields["absolute_expiry_time"] = stored.enqueued_at_ms + ttl_ms if ttl_ms else _NEVER_MS
    notes |= {
        Symbol("x-opt-sequence-number"): stored.sequence_number,
        Symbol("x-opt-enqueued-time"): TIMESTAMP(stored.enqueued_at_ms),
        Symbol("x-opt-locked-until"): TIMESTAMP(lock.until_ms) if lock else None,
    }
    header = compose(
        "header",
        durable=is_durable,
        priority=priority,
        ttl=ttl_ms and min(ttl_ms, SERIAL_MASK),
        delivery_count=stored.failures,
    )
    notes = {name: each for name, each in notes.items() if each is not None}
    hop.pop(_LOCK_TOKEN, None)  # A message that was received and sent again has its old one.
    if lock:
        hop[_LOCK_TOKEN] = UUID(bytes_le=lock.token)
    head = head_of(notes, {"reply_to_group_id": None} | fields, own)
    return encode(header) + encode(Described(HOP, hop)) + head + rest


def _ttl_ms(envelope: Envelope, queue_ttl_ms: int | None) -> int | None:
    text = envelope.properties.get("expiration", "")
    own_ms = min(int(text), TTL_MS_MAX) if text.isdecimal() else None
    return min(filter(None, (own_ms, queue_ttl_ms)), default=None)


def _cause_of_death(envelope: Envelope) -> dict[str, Any]:
    cause = _CAUSES.get(str((envelope.headers or {}).get("x-last-death-reason")), ())
    given = {name: property_value(each) for name, each in given_headers(envelope).items()}
    return dict(zip((REASON, DESCRIPTION), cause, strict=False)) | given
