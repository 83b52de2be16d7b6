"""Checks published messages, and converts any producer's records to Pub/Sub messages."""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping
from typing import Final

from streamlog.client import ConsumerRecord
from streamlog.client.produce.record_encoder import HEADER_NAME_BYTES_MAX
from streamlog.gateways.pubsub.api import Proto, invalid_argument, pb, require_in_range
from streamlog.gateways.pubsub.names import PubSubNames
from streamlog.model.dead_letter import DLQ_HEADER_PREFIX, QUEUE_HEADER, parse_dead_letter_origin

ATTRIBUTES_MAX: Final = 100
TEXT_BYTES_MAX: Final = 1_024
"""The longest ordering key, and the longest value of an attribute."""
_TIME_MS_MAX: Final = 253_402_300_799_999
"""The end of the year 9999. Clients cannot read a later time."""
_TRACE_ATTRIBUTE_NAMES: Final = {
    name: f"googclient_{name}" for name in ("traceparent", "tracestate")
}
"""The attribute that Google's clients use for each of W3C's trace context headers."""


def message_id(partition: int, offset: int) -> str:
    """Return a record's Pub/Sub message id: its offset plus one, then its partition in five digits."""
    return f"{offset + 1}{partition:05}"


def validated_record_headers(message: Proto) -> list[tuple[str, bytes]]:
    """Validate a published message, and return its attributes as record headers. Raises PubSubError.

    First, the trace attributes of Google's clients are copied to their W3C names, such as `traceparent`.
    """
    if not (message.attributes or message.data):
        raise invalid_argument("A message is empty. Give it data or at least one attribute.")
    require_in_range(
        "The ordering key's size", len(message.ordering_key.encode()), 0, TEXT_BYTES_MAX
    )
    require_in_range("The number of attributes", len(message.attributes), 0, ATTRIBUTES_MAX)
    _copy_trace_context(
        message.attributes,
        {google_name: w3c_name for w3c_name, google_name in _TRACE_ATTRIBUTE_NAMES.items()},
    )
    headers = sorted((name, value.encode()) for name, value in message.attributes.items())
    for name, value in headers:
        require_in_range(
            "The size of an attribute's name", len(name.encode()), 1, HEADER_NAME_BYTES_MAX
        )
        require_in_range(f"The size of the attribute {name!r}", len(value), 0, TEXT_BYTES_MAX)
        if name.startswith("goog") and not name.startswith("googclient_"):
            raise invalid_argument(f"The attribute {name!r} starts with 'goog', which is reserved.")
    return headers


def record_to_message(record: ConsumerRecord, names: PubSubNames) -> Proto:
    """Convert a record to a Pub/Sub message.

    For a dead letter, streamlog's dead-letter headers are replaced by Google's dead-letter attributes.
    """
    attributes = {name: _decode_text(value) for name, value in record.headers}
    queue = attributes.get(QUEUE_HEADER, "")
    origin = parse_dead_letter_origin(record.headers, queue) if queue else None
    if origin and (subscription_path := names.to_resource_name("subscriptions", queue)):
        _, project, _, subscription = subscription_path.split("/")
        publish_time = _message_published_at(origin.timestamp_ms).publish_time.ToDatetime()
        source_attributes = {
            "DeliveryCount": str(origin.attempts),
            "Subscription": subscription,
            "SubscriptionProject": project,
            "TopicPublishTime": publish_time.isoformat(timespec="milliseconds") + "+00:00",
        }
        attributes = {
            name: value
            for name, value in attributes.items()
            if not name.startswith(DLQ_HEADER_PREFIX)
        }
        attributes |= {
            f"CloudPubSubDeadLetterSource{suffix}": value
            for suffix, value in source_attributes.items()
        }
    _copy_trace_context(attributes, _TRACE_ATTRIBUTE_NAMES)
    return _message_published_at(
        record.timestamp_ms,
        data=record.value,
        attributes=attributes,
        message_id=message_id(record.partition, record.offset),
        ordering_key=_decode_text(record.key),
    )


def _copy_trace_context(
    attributes: MutableMapping[str, str], target_names_by_source: Mapping[str, str]
) -> None:
    """Copy a message's tracing attributes to the other names that `target_names_by_source` gives for them.

    Do nothing if one of those names exists already, or if the message would have too many attributes.
    """
    copied_attributes = {
        target_names_by_source[key.lower()]: attributes[key]
        for key in attributes
        if key.lower() in target_names_by_source
    }
    has_room = 0 < len(copied_attributes) <= ATTRIBUTES_MAX - len(attributes)
    if has_room and not any(key.lower() in target_names_by_source.values() for key in attributes):
        attributes.update(copied_attributes)


def _message_published_at(time_ms: int, **fields: object) -> Proto:
    message = pb.PubsubMessage(**fields)
    message.publish_time.FromMilliseconds(min(max(0, time_ms), _TIME_MS_MAX))
    return message


def _decode_text(value: bytes | None) -> str:
    return (value or b"").decode(errors="backslashreplace")
