"""A message that was published to an SNS topic, and how its copy reaches a subscribed queue.

Publish evaluates the filter policies and writes the matching subscriptions into the message's record.
Every gateway that later reads the record therefore makes the same copies.

Invariant: a copy's record id depends only on the original's id and offset and on the subscription, so
storing it again within the deduplication window has no effect.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Final

from streamlog.client import ClientError, ConsumerRecord, TopicUnknown
from streamlog.gateways.sqs.messages import (
    AwsMessage,
    deterministic_uuid,
    message_from_record,
    sequence_number,
)
from streamlog.gateways.sqs.resources import SQS, AwsResource
from streamlog.gateways.sqs.store import ResourceStore
from streamlog.gateways.sqs.subscription_labels import SnsSubscription
from streamlog.model.errors import Reason
from streamlog.model.text import format_count

RECIPIENTS_ATTRIBUTE: Final = "Subscriptions"
"""The name of the system attribute that lists the subscriptions that are to get a published message.

Each subscription appears as its `SnsSubscription.tag`, and the tags are separated by spaces.
"""
TOPIC_ARN: Final = "TopicArn"
_COPIED_SYSTEM_ATTRIBUTES: Final = ("SenderId", "Subject", "MessageDeduplicationId")
_TOO_LARGE_REASONS: Final = (Reason.BATCH_TOO_LARGE.name, Reason.MESSAGE_TOO_LARGE.name)


@dataclass
class SnsNotification:
    """A published message as it is stored in its SNS topic."""

    message: AwsMessage
    id: str
    offset: int
    published_ms: int
    is_fifo: bool

    @classmethod
    def from_record(cls, topic: AwsResource, record: ConsumerRecord) -> SnsNotification:
        """Decode a record of an SNS topic as a notification, even if a native client wrote it."""
        stored_message = message_from_record(record, is_fifo=topic.is_fifo)
        return cls(
            stored_message.message,
            stored_message.id,
            record.offset,
            record.timestamp_ms,
            topic.is_fifo,
        )

    def is_addressed_to(self, subscription: SnsSubscription) -> bool:
        """Return whether Publish listed this subscription as a recipient of the message."""
        return subscription.tag in self.message.system.get(RECIPIENTS_ATTRIBUTE, "")

    def copy_id(self, subscription: SnsSubscription) -> str:
        """Return the id that deduplicates this message when it is delivered to a subscription's queue."""
        return deterministic_uuid(self.id, self.offset, subscription.id)

    @cached_property
    def raw_copy(self) -> AwsMessage:
        """The message to send to the queue of a subscription that has RawMessageDelivery."""
        system_attributes = self.message.system
        return replace(
            self.message,
            system={key: system_attributes.get(key, "") for key in _COPIED_SYSTEM_ATTRIBUTES},
        )

    @cached_property
    def envelope_copy(self) -> AwsMessage:
        """The message wrapped in SNS's JSON envelope, for a subscription without RawMessageDelivery."""
        message = self.message
        attributes = {
            name: {"Type": attribute.type, "Value": attribute.text}
            for name, attribute in message.attributes.items()
        }
        publish_time = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=self.published_ms)
        envelope = {
            "Type": "Notification",
            "MessageId": self.id,
            "SequenceNumber": self.is_fifo and sequence_number(self.offset),
            "TopicArn": message.system.get(TOPIC_ARN),
            "Subject": message.system.get("Subject"),
            "Message": message.body.decode(errors="replace"),
            "Timestamp": f"{publish_time:%Y-%m-%dT%H:%M:%S.%f}"[:-3] + "Z",
            "MessageAttributes": attributes,
        }
        body = json.dumps(
            {name: value for name, value in envelope.items() if value}, ensure_ascii=False
        )
        return replace(self.raw_copy, body=body.encode(), attributes={})


def split_into_delivery_batches(
    notifications: Sequence[SnsNotification],
) -> Iterator[list[SnsNotification]]:
    """Split notifications into consecutive batches with at most one message per FIFO message group.

    The batches are delivered one after the other. So if a delivery fails, no later message of its group
    has been sent, and trying again cannot change the order.
    """
    batch = list[SnsNotification]()
    group_ids = set[bytes]()
    for notification in notifications:
        if notification.is_fifo and notification.message.group_id in group_ids:
            yield batch
            batch = []
            group_ids = set()
        batch.append(notification)
        group_ids.add(notification.message.group_id)
    if batch:
        yield batch


async def deliver_batch(
    store: ResourceStore, subscription: SnsSubscription, batch: Sequence[SnsNotification]
) -> str:
    """Send a batch of notifications to a subscription's SQS queue, with the login of `store`.

    A message goes to the subscription's dead-letter queue if the main queue does not exist or the
    message is too large. Messages that neither queue can take are dropped, as at AWS. Return a text
    that says how many were dropped and why, or "" if none were. Raises ClientError.
    """
    is_raw = subscription.fields.get("RawMessageDelivery") == "true"
    pending_notifications = list(batch)
    causes = list[str]()
    for queue_name, queue_description in _destinations_with_descriptions(subscription):
        queue = await store.find(SQS, queue_name, cached=True) if pending_notifications else None
        if queue is None or (queue.is_fifo and not pending_notifications[0].is_fifo):
            causes.append(_unusable_queue_text(queue_description, queue))
            continue
        send_calls = (
            store.writer.send_copy(
                queue,
                notification.raw_copy if is_raw else notification.envelope_copy,
                notification.copy_id(subscription),
            )
            for notification in pending_notifications
        )
        outcomes = zip(pending_notifications, await asyncio.gather(*send_calls), strict=True)
        pending_notifications = []
        for notification, error in outcomes:
            if error and not _is_undeliverable(error):
                raise error
            if error:
                pending_notifications.append(notification)
                too_large_cause = f"The copy is too large for the {queue_description}."
                causes.append(
                    too_large_cause
                    if error.reason in _TOO_LARGE_REASONS
                    else _unusable_queue_text(queue_description, None)
                )
    dropped_summary = f"Dropped {format_count(len(pending_notifications), 'message')}."
    return " ".join((dropped_summary, *dict.fromkeys(causes))) if pending_notifications else ""


async def destination_problem(
    store: ResourceStore, topic: AwsResource, subscription: SnsSubscription
) -> str:
    """Explain why a subscription's queue or dead-letter queue cannot receive messages, or return "".

    Raises ClientError.
    """
    causes = list[str]()
    usable_queue_descriptions = list[str]()
    for queue_name, queue_description in _destinations_with_descriptions(subscription):
        queue = await store.find(SQS, queue_name)
        if queue is None or (queue.is_fifo and not topic.is_fifo):
            causes.append(_unusable_queue_text(queue_description, queue))
        else:
            usable_queue_descriptions.append(queue_description)
    if not causes:
        return ""
    effect = (
        f"Messages go to the {usable_queue_descriptions[0]}."
        if usable_queue_descriptions
        else "Messages are dropped."
    )
    return " ".join((*causes, effect))


def _destinations_with_descriptions(subscription: SnsSubscription) -> list[tuple[str, str]]:
    """Return the name of each destination queue, with a phrase that names it in error texts."""
    roles = zip(subscription.destinations, ("queue", "dead-letter queue"), strict=False)
    return [(name, f"{role} {name}") for name, role in roles]


def _unusable_queue_text(queue_description: str, queue: AwsResource | None) -> str:
    if queue is None:
        return f"The {queue_description} does not exist."
    return f"The {queue_description} is a FIFO queue, which cannot take messages from a standard topic."


def _is_undeliverable(error: ClientError) -> bool:
    return isinstance(error, TopicUnknown) or error.reason in _TOO_LARGE_REASONS
