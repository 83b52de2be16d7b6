"""Implements the SNS actions Publish and PublishBatch.

Publish stores one record in the topic. That record names the subscriptions whose filters the
message passes, and `fan_out` copies it from the topic's log to their queues. Publish needs no
permission on the queues. The exception is a subscription from an earlier release, which has no
owner. The publisher still delivers to its queue, with the publisher's own permissions.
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
"""The total size of published messages above which SNS filter policies are evaluated in a thread.

Large messages can be slow to filter, because a policy tests every element of each array.
"""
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
        if not (policy_json := subscription.fields.get("FilterPolicy")):
            return True
        try:
            matches_policy = self.store.compile_filter_cached(
                policy_json, on_body=subscription.filters_body
            )
        except AwsError:
            return False
        return matches_policy(self._body if subscription.filters_body else self._attributes)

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
        reason = f"The request includes {_DEDUPLICATION_ID} parameter that is not valid for this topic type"
    elif topic.is_fifo and not parameters.text("MessageGroupId"):
        reason = "The MessageGroupId parameter is required for FIFO topics"
    elif (
        topic.is_fifo
        and not parameters.text(_DEDUPLICATION_ID)
        and topic.attribute("ContentBasedDeduplication") != "true"
    ):
        reason = f"The topic should either have ContentBasedDeduplication enabled or {_DEDUPLICATION_ID} provided explicitly"
    else:
        return
    raise AwsError("InvalidParameter", f"Invalid parameter: {reason}")


def _parse_message(call: AwsCall, topic: AwsResource, parameters: AwsParameters) -> AwsMessage:
    body = parameters.required_text("Message").encode()
    subject = parameters.text("Subject")
    if len(subject) >= 100:
        raise AwsError("InvalidParameter", "Subject must be less than 100 characters")
    if not subject.isprintable():
        raise invalid_parameter(
            "Subject", subject, "It must have no line breaks or control characters"
        )
    system_attributes = {
        "SenderId": call.key_id,
        "Subject": subject,
        TOPIC_ARN: call.arn(SNS, topic.name),
    }
    if topic.is_fifo:
        system_attributes[_DEDUPLICATION_ID] = (
            validated_fifo_id(parameters, _DEDUPLICATION_ID) or sha256(body).hexdigest()
        )
    group_id = validated_fifo_id(parameters, "MessageGroupId").encode()
    attributes = parse_message_attributes(parameters, ATTRIBUTES_MAX, "ParameterValueInvalid")
    message = AwsMessage(body, attributes, group_id, system_attributes)
    if message.size_bytes > (max_bytes := topic_message_bytes_max(topic)):
        reason = f"Message too long: {message.size_bytes} bytes, but the limit is {max_bytes}"
        raise AwsError("InvalidParameter", f"Invalid parameter: {reason}")
    if not (message_structure := parameters.text("MessageStructure")):
        return message
    if message_structure != "json":
        raise AwsError("InvalidParameter", "MessageStructure must be 'json' if provided")
    if (bodies_by_protocol := parse_json(body)) is None:
        raise AwsError("InvalidParameter", "Message is not valid JSON.")
    if isinstance(bodies_by_protocol, dict) and not bodies_by_protocol.keys() & {SQS, "default"}:
        raise AwsError("InvalidParameter", "Message does not contain sqs or default keys.")
    if not isinstance(bodies_by_protocol, dict) or not isinstance(
        bodies_by_protocol.get("default"), str
    ):
        raise invalid_parameter(
            "Message", body.decode(), 'It must be a JSON object with a string "default"'
        )
    chosen_protocol = SQS if isinstance(bodies_by_protocol.get(SQS), str) else "default"
    if len(json.loads(body, object_pairs_hook=list)) > len(bodies_by_protocol):
        raise invalid_parameter("Message", body.decode(), "It must not have a key twice")
    return replace(message, body=AwsParameters(bodies_by_protocol).text(chosen_protocol).encode())


async def _publish_all(
    call: AwsCall, topic: AwsResource, messages: list[AwsMessage]
) -> list[ActionResult | Failure]:
    confirmed_subscriptions = [
        subscription
        for subscription in subscriptions_of(topic).values()
        if not subscription.is_pending
    ]
    recipient_lists = await _choose_recipients(call.store, messages, confirmed_subscriptions)
    ownerless_subscriptions = {
        subscription.id: subscription
        for subscription in confirmed_subscriptions
        if await call.fan_out.uses_publisher_permissions(topic, subscription)
        and await call.store.may_send(subscription.destinations)
    }
    fan_out_recipient_lists = [
        [
            subscription
            for subscription in recipients
            if subscription.id not in ownerless_subscriptions
        ]
        for recipients in recipient_lists
    ]
    addressed_messages = [
        replace(
            message,
            system={
                **message.system,
                RECIPIENTS_ATTRIBUTE: " ".join(subscription.tag for subscription in recipients),
            },
        )
        for message, recipients in zip(messages, fan_out_recipient_lists, strict=True)
    ]
    outcomes = await call.store.writer.send(topic, [(message, 0) for message in addressed_messages])
    if offsets := [outcome.offset for outcome in outcomes if isinstance(outcome, SentAwsMessage)]:
        all_fan_out_recipients = {
            subscription.id: subscription
            for recipients in fan_out_recipient_lists
            for subscription in recipients
        }
        await call.fan_out.deliver_published(
            topic, all_fan_out_recipients.values(), max(offsets) + 1
        )
    if ownerless_subscriptions:
        ownerless_recipient_lists = [
            [
                subscription
                for subscription in recipients
                if subscription.id in ownerless_subscriptions
            ]
            for recipients in recipient_lists
        ]
        await _deliver_as_publisher(
            call, topic, list(zip(messages, outcomes, ownerless_recipient_lists, strict=True))
        )
    return [
        {"MessageId": outcome.id, "SequenceNumber": outcome.sequence_number}
        if isinstance(outcome, SentAwsMessage)
        else outcome
        for outcome in outcomes
    ]


async def _choose_recipients(
    store: ResourceStore, messages: list[AwsMessage], subscriptions: list[SnsSubscription]
) -> list[list[SnsSubscription]]:
    """Return, for each message, the subscriptions whose filter policies it passes."""

    def choose() -> list[list[SnsSubscription]]:
        return [
            list(filter(_FilterableMessage(message, store).passes, subscriptions))
            for message in messages
        ]

    is_large = sum(message.size_bytes for message in messages) > INLINE_FILTER_BYTES_MAX
    return await store.run_in_thread(choose) if is_large else choose()


async def _deliver_as_publisher(
    call: AwsCall,
    topic: AwsResource,
    published_messages: list[
        tuple[AwsMessage, SentAwsMessage | ClientError, list[SnsSubscription]]
    ],
) -> None:
    """Deliver messages to subscriptions that have no owner, with the publisher's own permissions.

    No background task would deliver them later, so every failure is raised, and the publisher must retry.
    """

    async def deliver_all(subscription: SnsSubscription) -> None:
        matching_notifications = [
            notification for notification, recipients in notifications if subscription in recipients
        ]
        for batch in split_into_delivery_batches(matching_notifications):
            await deliver_batch(call.store, subscription, batch)

    notifications = [
        (SnsNotification(message, outcome.id, outcome.offset, now_ms(), topic.is_fifo), recipients)
        for message, outcome, recipients in published_messages
        if isinstance(outcome, SentAwsMessage)
    ]
    all_recipients = [
        *{
            subscription.id: subscription
            for _, recipients in notifications
            for subscription in recipients
        }.values()
    ]
    for chunk_start in range(0, len(all_recipients), CALLS_AT_ONCE):
        await asyncio.gather(
            *map(deliver_all, all_recipients[chunk_start : chunk_start + CALLS_AT_ONCE])
        )


async def _publish(call: AwsCall) -> ActionResult:
    parameters = call.parameters
    if phone_number := parameters.text("PhoneNumber"):
        raise invalid_parameter("PhoneNumber", phone_number, "This gateway sends no SMS")
    topic = await call.requested_topic("TargetArn" if parameters.text("TargetArn") else "TopicArn")
    _check_fifo_parameters(topic, parameters)
    return only_result_or_raise(
        await _publish_all(call, topic, [_parse_message(call, topic, parameters)])
    )


async def _publish_batch(call: AwsCall) -> ActionResult:
    topic = await call.requested_topic()
    entries = call.batch_entries("PublishBatchRequestEntries")
    for entry in entries.values():
        _check_fifo_parameters(topic, entry)
    check_batch_size(entries, "Message", topic_message_bytes_max(topic))
    return await call.run_batch(
        entries, partial(_parse_message, call, topic), partial(_publish_all, call, topic)
    )


ACTIONS: Final[Mapping[str, Action]] = {"Publish": _publish, "PublishBatch": _publish_batch}
