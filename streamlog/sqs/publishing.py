"""SNS: Publish and its batch.

A message is stored in the topic, which asks for the right to publish and gives it its id. Then a copy
is stored in each queue that subscribes to it.

Invariant: success is answered when all copies are stored. After a failure some may be.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import cached_property, partial
from hashlib import sha256
from typing import Any, Final

from streamlog.client import ClientError, TopicUnknown
from streamlog.sqs.call import Action, Call, Failure, check_batch_size, only
from streamlog.sqs.errors import AwsError, invalid
from streamlog.sqs.filter_policy import values_of
from streamlog.sqs.messages import Message, attributes_of, token_of
from streamlog.sqs.parameters import Parameters, parse_json
from streamlog.sqs.protocols import Result
from streamlog.sqs.resources import SNS, SQS, Resource, name_in_arn
from streamlog.sqs.store import CALLS_AT_ONCE, Sent
from streamlog.sqs.subscriptions import Subscription, subscriptions_of

MESSAGE_BYTES_MAX: Final = 256 << 10
ATTRIBUTES_MAX: Final = 200
"""A record has 255 headers."""
THREAD_BYTES: Final = 16 << 10
"""More is filtered off the event loop: each element of an array meets each condition."""
_ID: Final = "MessageDeduplicationId"


@dataclass
class _Notification:
    """A message that its topic has stored."""

    message: Message
    sent: Sent
    topic_arn: str
    failure: Failure | None = None

    def passes(self, subscription: Subscription) -> bool:
        test = subscription.filter()
        return test is None or test(self._body if subscription.filters_body else self._attributes)

    @cached_property
    def _body(self) -> Any:
        return parse_json(self.message.body)

    @cached_property
    def _attributes(self) -> Any:
        return values_of(self.message.attributes)

    @cached_property
    def envelope(self) -> Message:
        message = self.message
        attributes = {k: {"Type": v.type, "Value": v.text} for k, v in message.attributes.items()}
        content = {
            "Type": "Notification",
            "MessageId": self.sent.id,
            "SequenceNumber": self.sent.sequence_number,
            "TopicArn": self.topic_arn,
            "Subject": message.system.get("Subject"),
            "Message": message.body.decode(),
            "Timestamp": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%f}"[:-3] + "Z",
            "MessageAttributes": attributes,
        }
        body = json.dumps(
            {key: value for key, value in content.items() if value}, ensure_ascii=False
        )
        return replace(message, body=body.encode(), attributes={})


def _check_type(topic: Resource, given: Parameters) -> None:
    """What depends on the type of the topic refuses a whole batch."""
    if not topic.is_fifo and given.text(_ID):
        why = f"The request includes {_ID} parameter that is not valid for this topic type"
    elif topic.is_fifo and not given.text("MessageGroupId"):
        why = "The MessageGroupId parameter is required for FIFO topics"
    elif (
        topic.is_fifo
        and not given.text(_ID)
        and topic.attribute("ContentBasedDeduplication") != "true"
    ):
        why = f"The topic should either have ContentBasedDeduplication enabled or {_ID} provided explicitly"
    else:
        return
    raise AwsError("InvalidParameter", f"Invalid parameter: {why}")


def _message(call: Call, topic: Resource, given: Parameters) -> Message:
    body, subject = given.required("Message").encode(), given.text("Subject")
    if len(subject) >= 100:
        raise AwsError("InvalidParameter", "Subject must be less than 100 characters")
    if not subject.isprintable():
        raise invalid("Subject", subject, "It must have no line breaks or control characters")
    system = {"SenderId": call.key_id, "Subject": subject}
    if topic.is_fifo:
        system[_ID] = token_of(given, _ID) or sha256(body).hexdigest()
    group = token_of(given, "MessageGroupId").encode()
    message = Message(body, attributes_of(given, ATTRIBUTES_MAX), group, system)
    if message.size_bytes > MESSAGE_BYTES_MAX:
        why = f"Message too long: {message.size_bytes} bytes, allowed are {MESSAGE_BYTES_MAX}"
        raise AwsError("InvalidParameter", f"Invalid parameter: {why}")
    if not (structure := given.text("MessageStructure")):
        return message
    if structure != "json":
        raise invalid("MessageStructure", structure, "It must be json, or absent")
    if not isinstance(texts := parse_json(body), dict) or not isinstance(texts.get("default"), str):
        raise invalid("Message", body.decode(), 'It must be a JSON object with a string "default"')
    chosen = SQS if isinstance(texts.get(SQS), str) else "default"
    return replace(message, body=Parameters(texts).required(chosen).encode())


async def _publish_all(
    call: Call, topic: Resource, messages: list[Message]
) -> list[Result | Failure]:
    arn, stored = (
        call.arn(SNS, topic.name),
        await call.store.send(topic, [(m, 0) for m in messages]),
    )
    outcomes = [
        _Notification(message, sent, arn) if isinstance(sent, Sent) else sent
        for message, sent in zip(messages, stored, strict=True)
    ]
    notifications = [each for each in outcomes if isinstance(each, _Notification)]
    confirmed = [each for each in subscriptions_of(topic).values() if not each.is_pending]
    for first in range(0, len(confirmed), CALLS_AT_ONCE):
        part = confirmed[first : first + CALLS_AT_ONCE]
        await asyncio.gather(*(_deliver(call, topic, each, notifications) for each in part))
    return [
        each.failure or {"MessageId": each.sent.id, "SequenceNumber": each.sent.sequence_number}
        if isinstance(each, _Notification)
        else each
        for each in outcomes
    ]


async def _deliver(
    call: Call, topic: Resource, subscription: Subscription, notifications: list[_Notification]
) -> None:
    """To its queue or, if that does not exist, to its dead-letter queue if it has one."""
    fields = subscription.fields
    passing = (each for each in notifications if each.passes(subscription))
    is_large = sum(each.message.size_bytes for each in notifications) > THREAD_BYTES
    left = await asyncio.to_thread(list, passing) if is_large else list(passing)
    fallback = parse_json(fields.get("RedrivePolicy", "{}")).get("deadLetterTargetArn")
    is_raw = fields.get("RawMessageDelivery") == "true"
    for arn in (fields["Endpoint"], fallback):
        try:
            queue = await call.store.find(SQS, name_in_arn(SQS, arn), cached=True) if left else None
        except ClientError as error:
            for each in left:
                each.failure = error
            return
        if queue is None or (queue.is_fifo and not topic.is_fifo):
            continue
        copies = [(each.message if is_raw else each.envelope, None) for each in left]
        outcomes, left = zip(left, await call.store.send(queue, copies), strict=True), []
        for each, outcome in outcomes:
            if isinstance(outcome, TopicUnknown):
                left.append(each)
            elif isinstance(outcome, ClientError):
                each.failure = outcome


async def _publish(call: Call) -> Result:
    given = call.parameters
    if number := given.text("PhoneNumber"):
        raise invalid("PhoneNumber", number, "This gateway sends no SMS")
    topic = await call.topic("TargetArn" if given.text("TargetArn") else "TopicArn")
    _check_type(topic, given)
    return only(await _publish_all(call, topic, [_message(call, topic, given)]))


async def _publish_batch(call: Call) -> Result:
    topic, entries = await call.topic(), call.entries("PublishBatchRequestEntries")
    for each in entries.values():
        _check_type(topic, each)
    check_batch_size(entries, "Message", MESSAGE_BYTES_MAX)
    return await call.batch(
        entries, partial(_message, call, topic), partial(_publish_all, call, topic)
    )


ACTIONS: Final[Mapping[str, Action]] = {"Publish": _publish, "PublishBatch": _publish_batch}
