"""Converts between a subscription and the settings and labels of its queue.

A field that a queue setting can express is stored only there, so `streamlog queue alter` shows in the
subscription. Each other field is a label `pubsub.FIELD` with its JSON form. An update writes only its
own fields, so gateways need no lock.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from google.protobuf.json_format import Error, MessageToDict, ParseDict

from streamlog.client import QueueDescription
from streamlog.gateways.pubsub.api import (
    Proto,
    duration_ms,
    invalid_argument,
    pb,
    require_in_range,
    unsupported_error,
)
from streamlog.gateways.pubsub.names import PubSubNames
from streamlog.model.settings.queue import QUEUE_SETTINGS, TOPIC_DELETED_LABEL, QueueConfig

DAY_S: Final = 86_400
DEADLINE_S_MIN: Final = 10
DEADLINE_S_MAX: Final = 600
EXACTLY_ONCE_DEADLINE_S: Final = 60
"""The default ack deadline with exactly-once delivery. Without it, the default is the minimum."""
BACKOFF_S_MAX: Final = 600
RETENTION_FIELD: Final = "message_retention_duration"
CREATION_LABEL: Final = "pubsub.creation"
"""The name of the queue label that holds a random id of the request that created the subscription.

Queues that were not created through the Pub/Sub gateway lack this label.
"""
_FIELDS_IN_LABELS: Final = (
    *("filter", "labels", RETENTION_FIELD, "retain_acked_messages"),
    *("expiration_policy", "enable_exactly_once_delivery"),
)
SUPPORTED_FIELDS: Final = (
    *_FIELDS_IN_LABELS,
    *("ack_deadline_seconds", "enable_message_ordering", "dead_letter_policy", "retry_policy"),
    "push_config",
)


def retention_ms(resource: Proto) -> int:
    """Return a topic's or subscription's `message_retention_duration`, or 0 if it is not set.

    Raises PubSubError if it is out of range.
    """
    duration = resource.message_retention_duration
    return duration_ms(RETENTION_FIELD, duration, 600, 31 * DAY_S) if duration.ByteSize() else 0


def queue_settings_of(
    subscription: Proto, fields: Collection[str], names: PubSubNames
) -> dict[str, str | int]:
    """Translate the named fields of a Pub/Sub subscription to queue settings. Raises PubSubError."""
    settings: dict[str, str | int] = {}
    if "push_config" in fields and subscription.push_config.push_endpoint:
        raise unsupported_error("push subscriptions (push_config)")
    if "ack_deadline_seconds" in fields:
        ack_deadline_s = require_in_range(
            "ack_deadline_seconds", subscription.ack_deadline_seconds, 0, DEADLINE_S_MAX
        )
        if not ack_deadline_s and subscription.enable_exactly_once_delivery:
            ack_deadline_s = EXACTLY_ONCE_DEADLINE_S
        settings["lease.ms"] = max(ack_deadline_s, DEADLINE_S_MIN) * 1_000
    if "enable_message_ordering" in fields:
        settings["order"] = "key" if subscription.enable_message_ordering else "none"
    if "dead_letter_policy" in fields:
        dead_letter_policy = subscription.dead_letter_policy
        dead_letter_topic = (
            names.to_cluster_name("topics", dead_letter_policy.dead_letter_topic)
            if dead_letter_policy.ByteSize()
            else ""
        )
        max_delivery_attempts = require_in_range(
            "max_delivery_attempts", dead_letter_policy.max_delivery_attempts or 5, 5, 100
        )
        settings |= {
            "dead.letter.topic": dead_letter_topic,
            "max.deliveries": max_delivery_attempts,
        }
    if "retry_policy" in fields:
        minimum_backoff_ms = maximum_backoff_ms = 0
        if subscription.HasField("retry_policy"):
            minimum_backoff_ms = _backoff_ms(subscription.retry_policy, "minimum_backoff", 10)
            maximum_backoff_ms = _backoff_ms(
                subscription.retry_policy, "maximum_backoff", BACKOFF_S_MAX
            )
        if minimum_backoff_ms > maximum_backoff_ms:
            raise invalid_argument(
                f"minimum_backoff ({minimum_backoff_ms} ms) exceeds maximum_backoff ({maximum_backoff_ms} ms)."
            )
        settings |= {"backoff.ms": minimum_backoff_ms, "backoff.max.ms": maximum_backoff_ms}
    return settings


def _backoff_ms(policy: Proto, field: str, default_s: int) -> int:
    if not policy.HasField(field):
        return default_s * 1_000
    return duration_ms(field, getattr(policy, field), 0, BACKOFF_S_MAX)


def queue_labels_of(
    subscription: Proto, fields: Collection[str]
) -> tuple[dict[str, str], list[str]]:
    """Translate the named fields of a Pub/Sub subscription to queue labels. Raises PubSubError.

    Return the labels to set, and the names of the labels to remove.
    """
    try:
        json_values_by_field = MessageToDict(subscription, preserving_proto_field_name=True)
    except (ValueError, Error) as error:
        raise invalid_argument(f"The subscription is invalid: {error}") from None
    labels = {
        f"pubsub.{field}": json_values_by_field.get(field)
        for field in _FIELDS_IN_LABELS
        if field in fields
    }
    labels_to_set = {
        label: json.dumps(value) for label, value in labels.items() if value is not None
    }
    return labels_to_set, [label for label in labels if label not in labels_to_set]


def subscription_of(queue: QueueDescription, names: PubSubNames) -> Proto:
    """Convert a queue's description to a Pub/Sub subscription, even if Pub/Sub did not create it."""
    known_settings = {key: value for key, value in queue.settings.items() if key in QUEUE_SETTINGS}
    config = QueueConfig.from_overrides(known_settings)
    topic = names.to_resource_name("topics", queue.bindings[0].topic)
    subscription = pb.Subscription(
        name=names.to_resource_name("subscriptions", queue.name),
        topic="_deleted-topic_" if TOPIC_DELETED_LABEL in queue.labels else topic,
        push_config={},
        ack_deadline_seconds=-(-config.lease_ms // 1_000),
        enable_message_ordering=config.order == "key",
        state="ACTIVE",
    )
    if config.dead_letter_topic:
        subscription.dead_letter_policy.dead_letter_topic = names.to_resource_name(
            "topics", config.dead_letter_topic
        )
        subscription.dead_letter_policy.max_delivery_attempts = max(0, config.max_deliveries)
    if config.backoff_ms or config.backoff_max_ms:
        subscription.retry_policy.minimum_backoff.FromMilliseconds(config.backoff_ms)
        subscription.retry_policy.maximum_backoff.FromMilliseconds(config.backoff_max_ms)
    for field in _FIELDS_IN_LABELS:
        # An operator can write anything into a label, which must not break the listings.
        with suppress(KeyError, ValueError, RecursionError, Error):
            ParseDict({field: json.loads(queue.labels[f"pubsub.{field}"])}, subscription)
    return subscription
