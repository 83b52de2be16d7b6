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
from streamlog.gateways.sqs.messages import Message, derived_id, sequence_number, stored
from streamlog.gateways.sqs.resources import SQS, Resource
from streamlog.gateways.sqs.store import Store
from streamlog.gateways.sqs.subscription_labels import Subscription
from streamlog.model.errors import Reason
from streamlog.model.text import counted

RECIPIENTS: Final = "Subscriptions"
"""The system attribute that lists the tags of the subscriptions that are to get a message."""
TOPIC_ARN: Final = "TopicArn"
_COPIED: Final = ("SenderId", "Subject", "MessageDeduplicationId")
_TOO_LARGE: Final = (Reason.BATCH_TOO_LARGE.name, Reason.MESSAGE_TOO_LARGE.name)


@dataclass
class Notification:
    """A published message as it is stored in its SNS topic."""

    message: Message
    id: str
    offset: int
    published_ms: int
    is_fifo: bool

    @classmethod
    def from_record(cls, topic: Resource, record: ConsumerRecord) -> Notification:
        """Decode a record of the topic, whoever wrote it."""
        found = stored(record, is_fifo=topic.is_fifo)
        return cls(found.message, found.id, record.offset, record.timestamp_ms, topic.is_fifo)

    def is_for(self, subscription: Subscription) -> bool:
        """Return whether Publish listed this subscription as a recipient of the message."""
        return subscription.tag in self.message.system.get(RECIPIENTS, "")

    def copy_id(self, subscription: Subscription) -> str:
        """Return the record id of the copy for a subscription."""
        return derived_id(self.id, self.offset, subscription.id)

    @cached_property
    def raw(self) -> Message:
        """The copy for a subscription with RawMessageDelivery."""
        system = self.message.system
        return replace(self.message, system={key: system.get(key, "") for key in _COPIED})

    @cached_property
    def envelope(self) -> Message:
        """The copy in SNS's JSON envelope, for a subscription without RawMessageDelivery."""
        message = self.message
        attributes = {k: {"Type": v.type, "Value": v.text} for k, v in message.attributes.items()}
        published = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=self.published_ms)
        content = {
            "Type": "Notification",
            "MessageId": self.id,
            "SequenceNumber": self.is_fifo and sequence_number(self.offset),
            "TopicArn": message.system.get(TOPIC_ARN),
            "Subject": message.system.get("Subject"),
            "Message": message.body.decode(errors="replace"),
            "Timestamp": f"{published:%Y-%m-%dT%H:%M:%S.%f}"[:-3] + "Z",
            "MessageAttributes": attributes,
        }
        body = json.dumps({k: v for k, v in content.items() if v}, ensure_ascii=False)
        return replace(self.raw, body=body.encode(), attributes={})


def in_steps(notifications: Sequence[Notification]) -> Iterator[list[Notification]]:
    """Split messages into steps that are delivered one after the other.

    A step has at most one message of each FIFO group. If a copy fails, no later message of its group
    has been sent, so trying again cannot change the order.
    """
    step, groups = list[Notification](), set[bytes]()
    for each in notifications:
        if each.is_fifo and each.message.group in groups:
            yield step
            step, groups = [], set()
        step.append(each)
        groups.add(each.message.group)
    if step:
        yield step


async def deliver(store: Store, subscription: Subscription, step: Sequence[Notification]) -> str:
    """Store the copies of one step with the permissions of `store`. Raises ClientError.

    A copy goes to the subscription's dead-letter queue if its queue does not exist or the copy is too
    large. Copies that neither queue can take are dropped, as at AWS. Returns a text that says how many
    were dropped and why, which is empty if none were.
    """
    is_raw = subscription.fields.get("RawMessageDelivery") == "true"
    left, causes = list(step), list[str]()
    for name, title in _titled(subscription):
        queue = await store.find(SQS, name, cached=True) if left else None
        if queue is None or (queue.is_fifo and not left[0].is_fifo):
            causes.append(_unusable(title, queue))
            continue
        sends = (
            store.writer.send_copy(
                queue, each.raw if is_raw else each.envelope, each.copy_id(subscription)
            )
            for each in left
        )
        outcomes, left = zip(left, await asyncio.gather(*sends), strict=True), []
        for each, error in outcomes:
            if error and not _is_undeliverable(error):
                raise error
            if error:
                left.append(each)
                too_large = f"The copy is too large for the {title}."
                causes.append(too_large if error.reason in _TOO_LARGE else _unusable(title, None))
    dropped = f"Dropped {counted(len(left), 'message')}."
    return " ".join((dropped, *dict.fromkeys(causes))) if left else ""


async def destination_problem(store: Store, topic: Resource, subscription: Subscription) -> str:
    """Return which of a subscription's queues cannot take copies, if any. Raises ClientError."""
    causes, usable = list[str](), list[str]()
    for name, title in _titled(subscription):
        queue = await store.find(SQS, name)
        if queue is None or (queue.is_fifo and not topic.is_fifo):
            causes.append(_unusable(title, queue))
        else:
            usable.append(title)
    if not causes:
        return ""
    effect = f"Messages go to the {usable[0]}." if usable else "Messages are dropped."
    return " ".join((*causes, effect))


def _titled(subscription: Subscription) -> list[tuple[str, str]]:
    """Return the name of each destination queue, with a phrase that names it in error texts."""
    roles = zip(subscription.destinations, ("queue", "dead-letter queue"), strict=False)
    return [(name, f"{role} {name}") for name, role in roles]


def _unusable(title: str, queue: Resource | None) -> str:
    if queue is None:
        return f"The {title} does not exist."
    return f"The {title} is a FIFO queue, which cannot take messages from a standard topic."


def _is_undeliverable(error: ClientError) -> bool:
    return isinstance(error, TopicUnknown) or error.reason in _TOO_LARGE
