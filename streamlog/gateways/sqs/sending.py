"""Implements SendMessage and SendMessageBatch of SQS."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from hashlib import sha256
from typing import Final

from streamlog.gateways.sqs.attributes import DELAY_S_MAX, MESSAGE_BYTES_MAX
from streamlog.gateways.sqs.call import Action, Call, Failure, check_batch_size, only
from streamlog.gateways.sqs.errors import AwsError, invalid, missing
from streamlog.gateways.sqs.messages import (
    Attribute,
    Message,
    attributes_of,
    md5_of,
    md5_of_attributes,
    token_of,
)
from streamlog.gateways.sqs.parameters import Parameters
from streamlog.gateways.sqs.protocols import NOT_XML, Result
from streamlog.gateways.sqs.queues import number
from streamlog.gateways.sqs.resources import Resource
from streamlog.gateways.sqs.writer import Sent

ATTRIBUTES_MAX: Final = 10
TRACE: Final = "AWSTraceHeader"
TRACE_BYTES_MAX: Final = 4_096
_OTHER_TYPE: Final = "The request include parameter that is not valid for this queue type"

Delayed = tuple[Message, int | None]


def _check_type(queue: Resource, given: Parameters) -> None:
    """Validate the parameters that depend on the queue's type. An error fails the whole batch."""
    deduplication_id = given.text("MessageDeduplicationId")
    if not queue.is_fifo:
        if deduplication_id:
            raise invalid("MessageDeduplicationId", deduplication_id, _OTHER_TYPE)
    elif not given.text("MessageGroupId"):
        raise missing("MessageGroupId")
    elif delay_s := given.number("DelaySeconds", 0, DELAY_S_MAX):
        raise invalid("DelaySeconds", delay_s, _OTHER_TYPE)
    elif not deduplication_id and queue.attribute("ContentBasedDeduplication") != "true":
        raise AwsError(
            "InvalidParameterValue",
            "The queue should either have ContentBasedDeduplication enabled or"
            " MessageDeduplicationId provided explicitly",
        )


def _message(call: Call, queue: Resource, given: Parameters) -> Delayed:
    if found := NOT_XML.search(text := given.required("MessageBody")):
        why = f"Invalid binary character '#x{ord(found[0]):X}' was found in the message body."
        raise AwsError("InvalidMessageContents", why)
    body, system = text.encode(), {"SenderId": call.key_id}
    for name, each in given.structure_map("MessageSystemAttributes").items():
        system[TRACE] = each.required("StringValue")
        if (name, each.text("DataType")) != (TRACE, "String") or len(
            system[TRACE].encode()
        ) > TRACE_BYTES_MAX:
            why = f"Only {TRACE} is allowed, of the type String and with up to {TRACE_BYTES_MAX} bytes"
            raise invalid("MessageSystemAttributes", name, why)
    if queue.is_fifo:
        name = "MessageDeduplicationId"
        system[name] = token_of(given, name) or sha256(body).hexdigest()
    group = token_of(given, "MessageGroupId").encode()
    attributes = attributes_of(given, ATTRIBUTES_MAX, "InvalidParameterValue")
    message = Message(body, attributes, group, system)
    if message.size_bytes > (most := number(queue, "MaximumMessageSize")):
        why = f"One or more parameters are invalid. Reason: Message must be shorter than {most} bytes."
        raise AwsError("InvalidParameterValue", why)
    return message, None if queue.is_fifo else given.number("DelaySeconds", 0, DELAY_S_MAX)


async def _send(call: Call, queue: Resource, messages: list[Delayed]) -> list[Result | Failure]:
    outcomes = zip(messages, await call.store.writer.send(queue, messages), strict=True)
    return [
        _send_result(each[0], sent) if isinstance(sent, Sent) else sent for each, sent in outcomes
    ]


def _send_result(message: Message, sent: Sent) -> Result:
    trace = message.system.get(TRACE)
    system = {TRACE: Attribute("String", trace.encode())} if trace else {}
    return {
        "MessageId": sent.id,
        "SequenceNumber": sent.sequence_number,
        "MD5OfMessageBody": md5_of(message.body),
        "MD5OfMessageAttributes": md5_of_attributes(message.attributes),
        "MD5OfMessageSystemAttributes": md5_of_attributes(system),
    }


async def _send_message(call: Call) -> Result:
    queue = await call.queue(cached=True)
    _check_type(queue, call.parameters)
    return only(await _send(call, queue, [_message(call, queue, call.parameters)]))


async def _send_message_batch(call: Call) -> Result:
    queue, entries = await call.queue(cached=True), call.entries()
    for each in entries.values():
        _check_type(queue, each)
    check_batch_size(entries, "MessageBody", MESSAGE_BYTES_MAX)
    return await call.batch(entries, partial(_message, call, queue), partial(_send, call, queue))


ACTIONS: Final[Mapping[str, Action]] = {
    "SendMessage": _send_message,
    "SendMessageBatch": _send_message_batch,
}
