"""SNS: Publish and its batch.

Publish stores one record in the topic. That record names the subscriptions whose filters the message
passes, and `fan_out` copies it to their queues from the log. Publish needs no permission on the queues.

Only a subscription of an earlier release, which has no owner, still gets its copy from the publisher.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property, partial
from hashlib import sha256
from typing import Any, Final

from streamlog.client import ClientError
from streamlog.gateways.sqs import filter_policy
from streamlog.gateways.sqs.call import (
    Action,
    AwsCall,
    Failure,
    check_batch_size,
    only_result_or_raise,
)
from streamlog.gateways.sqs.errors import AwsError, invalid_parameter
from streamlog.gateways.sqs.messages import AwsMessage, parse_message_attributes, validated_fifo_id
from streamlog.gateways.sqs.notifications import (
    RECIPIENTS_ATTRIBUTE,
    TOPIC_ARN,
    SnsNotification,
    deliver_batch,
    split_into_delivery_batches,
)
from streamlog.gateways.sqs.parameters import AwsParameters, parse_json
from streamlog.gateways.sqs.protocols import ActionResult
from streamlog.gateways.sqs.reader import CALLS_AT_ONCE
from streamlog.gateways.sqs.resources import SNS, SQS, AwsResource, now_ms, topic_message_bytes_max
from streamlog.gateways.sqs.store import ResourceStore
from streamlog.gateways.sqs.subscription_labels import SnsSubscription, subscriptions_of
from streamlog.gateways.sqs.writer import SentAwsMessage

ATTRIBUTES_MAX: Final = 200
"""The most attributes of a message. It leaves room for system attributes in a record's 255 headers."""
INLINE_FILTER_BYTES_MAX: Final = 16 << 10
"""The request size above which filters run in a thread, as they test every element of each array."""
_DEDUPLICATION_ID: Final = "MessageDeduplicationId"


@dataclass
class _FilterableMessage:
    """A published message that is tested against SNS filter policies.

    Its body and its attributes are each parsed at most once, however many policies there are.
    """

    message: AwsMessage
    store: ResourceStore

    def passes(self, subscription: SnsSubscription) -> bool:
        """Return whether the message passes the subscription's filter policy.

        If the stored policy is invalid, because a native client has changed it, no message passes.
        """
        if not (text := subscription.fields.get("FilterPolicy")):
            return True
        try:
            test = self.store.compile_filter_cached(text, on_body=subscription.filters_body)
        except AwsError:
            return False
        return test(self._body if subscription.filters_body else self._attributes)

    @cached_property
    def _body(self) -> Any:
        return parse_json(self.message.body)

    @cached_property
    def _attributes(self) -> Any:
        return filter_policy.attribute_values(self.message.attributes)


def _check_fifo_parameters(topic: AwsResource, parameters: AwsParameters) -> None:
    """Check MessageGroupId and MessageDeduplicationId against the topic's type, FIFO or standard.

    An error fails the whole batch request.
    """
    if not topic.is_fifo and parameters.text(_DEDUPLICATION_ID):
        why = f"The request includes {_DEDUPLICATION_ID} parameter that is not valid for this topic type"
    elif topic.is_fifo and not parameters.text("MessageGroupId"):
        why = "The MessageGroupId parameter is required for FIFO topics"
    elif (
        topic.is_fifo
        and not parameters.text(_DEDUPLICATION_ID)
        and topic.attribute("ContentBasedDeduplication") != "true"
    ):
        why = f"The topic should either have ContentBasedDeduplication enabled or {_DEDUPLICATION_ID} provided explicitly"
    else:
        return
    raise AwsError("InvalidParameter", f"Invalid parameter: {why}")


def _parse_message(call: AwsCall, topic: AwsResource, parameters: AwsParameters) -> AwsMessage:
    body = parameters.required_text("Message").encode()
    subject = parameters.text("Subject")
    if len(subject) >= 100:
        raise AwsError("InvalidParameter", "Subject must be less than 100 characters")
    if not subject.isprintable():
        raise invalid_parameter(
            "Subject", subject, "It must have no line breaks or control characters"
        )
    system = {"SenderId": call.key_id, "Subject": subject, TOPIC_ARN: call.arn(SNS, topic.name)}
    if topic.is_fifo:
        system[_DEDUPLICATION_ID] = (
            validated_fifo_id(parameters, _DEDUPLICATION_ID) or sha256(body).hexdigest()
        )
    group = validated_fifo_id(parameters, "MessageGroupId").encode()
    attributes = parse_message_attributes(parameters, ATTRIBUTES_MAX, "ParameterValueInvalid")
    message = AwsMessage(body, attributes, group, system)
    if message.size_bytes > (most := topic_message_bytes_max(topic)):
        why = f"Message too long: {message.size_bytes} bytes, but the limit is {most}"
        raise AwsError("InvalidParameter", f"Invalid parameter: {why}")
    if not (structure := parameters.text("MessageStructure")):
        return message
    if structure != "json":
        raise AwsError("InvalidParameter", "MessageStructure must be 'json' if provided")
    if (texts := parse_json(body)) is None:
        raise AwsError("InvalidParameter", "Message is not valid JSON.")
    if isinstance(texts, dict) and not texts.keys() & {SQS, "default"}:
        raise AwsError("InvalidParameter", "Message does not contain sqs or default keys.")
    if not isinstance(texts, dict) or not isinstance(texts.get("default"), str):
        raise invalid_parameter(
            "Message", body.decode(), 'It must be a JSON object with a string "default"'
        )
    chosen = SQS if isinstance(texts.get(SQS), str) else "default"
    if len(json.loads(body, object_pairs_hook=list)) > len(texts):
        raise invalid_parameter("Message", body.decode(), "It must not have a key twice")
    return replace(message, body=AwsParameters(texts).text(chosen).encode())


async def _publish_all(
    call: AwsCall, topic: AwsResource, messages: list[AwsMessage]
) -> list[ActionResult | Failure]:
    confirmed = [each for each in subscriptions_of(topic).values() if not each.is_pending]
    chosen = await _choose_recipients(call.store, messages, confirmed)
    direct = {
        each.id: each
        for each in confirmed
        if await call.fan_out.uses_publisher_permissions(topic, each)
        and await call.store.may_send(each.destinations)
    }
    from_log = [[each for each in recipients if each.id not in direct] for recipients in chosen]
    addressed = [
        replace(
            message, system={**message.system, RECIPIENTS_ATTRIBUTE: " ".join(s.tag for s in to)}
        )
        for message, to in zip(messages, from_log, strict=True)
    ]
    outcomes = await call.store.writer.send(topic, [(each, 0) for each in addressed])
    if offsets := [each.offset for each in outcomes if isinstance(each, SentAwsMessage)]:
        every = {each.id: each for recipients in from_log for each in recipients}
        await call.fan_out.deliver_published(topic, every.values(), max(offsets) + 1)
    if direct:
        to = [[each for each in recipients if each.id in direct] for recipients in chosen]
        await _deliver_as_publisher(call, topic, list(zip(messages, outcomes, to, strict=True)))
    return [
        {"MessageId": each.id, "SequenceNumber": each.sequence_number}
        if isinstance(each, SentAwsMessage)
        else each
        for each in outcomes
    ]


async def _choose_recipients(
    store: ResourceStore, messages: list[AwsMessage], subscriptions: list[SnsSubscription]
) -> list[list[SnsSubscription]]:
    """Return, for each message, the subscriptions whose filter policies it passes."""

    def choose() -> list[list[SnsSubscription]]:
        return [
            list(filter(_FilterableMessage(each, store).passes, subscriptions)) for each in messages
        ]

    is_large = sum(each.size_bytes for each in messages) > INLINE_FILTER_BYTES_MAX
    return await store.run_in_thread(choose) if is_large else choose()


async def _deliver_as_publisher(
    call: AwsCall,
    topic: AwsResource,
    published: list[tuple[AwsMessage, SentAwsMessage | ClientError, list[SnsSubscription]]],
) -> None:
    """Deliver messages to subscriptions that have no owner, with the publisher's own permissions.

    No background task would deliver them later, so every failure is raised, and the publisher must retry.
    """

    async def deliver_all(subscription: SnsSubscription) -> None:
        wanted = [each for each, to in notifications if subscription in to]
        for step in split_into_delivery_batches(wanted):
            await deliver_batch(call.store, subscription, step)

    notifications = [
        (SnsNotification(message, sent.id, sent.offset, now_ms(), topic.is_fifo), to)
        for message, sent, to in published
        if isinstance(sent, SentAwsMessage)
    ]
    every = [*{each.id: each for _, to in notifications for each in to}.values()]
    for first in range(0, len(every), CALLS_AT_ONCE):
        await asyncio.gather(*map(deliver_all, every[first : first + CALLS_AT_ONCE]))


async def _publish(call: AwsCall) -> ActionResult:
    parameters = call.parameters
    if number := parameters.text("PhoneNumber"):
        raise invalid_parameter("PhoneNumber", number, "This gateway sends no SMS")
    topic = await call.requested_topic("TargetArn" if parameters.text("TargetArn") else "TopicArn")
    _check_fifo_parameters(topic, parameters)
    return only_result_or_raise(
        await _publish_all(call, topic, [_parse_message(call, topic, parameters)])
    )


async def _publish_batch(call: AwsCall) -> ActionResult:
    topic = await call.requested_topic()
    entries = call.batch_entries("PublishBatchRequestEntries")
    for each in entries.values():
        _check_fifo_parameters(topic, each)
    check_batch_size(entries, "Message", topic_message_bytes_max(topic))
    return await call.run_batch(
        entries, partial(_parse_message, call, topic), partial(_publish_all, call, topic)
    )


ACTIONS: Final[Mapping[str, Action]] = {"Publish": _publish, "PublishBatch": _publish_batch}
