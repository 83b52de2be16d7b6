"""Implements SendMessage and SendMessageBatch of SQS."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from hashlib import sha256
from typing import Final

from streamlog.gateways.sqs.attributes import DELAY_S_MAX, MESSAGE_BYTES_MAX
from streamlog.gateways.sqs.call import (
    Action,
    AwsCall,
    Failure,
    check_batch_size,
    only_result_or_raise,
)
from streamlog.gateways.sqs.errors import AwsError, invalid_parameter, missing_parameter
from streamlog.gateways.sqs.messages import (
    AwsMessage,
    MessageAttribute,
    md5_of,
    md5_of_attributes,
    parse_message_attributes,
    validated_fifo_id,
)
from streamlog.gateways.sqs.parameters import AwsParameters
from streamlog.gateways.sqs.protocols import NON_XML_CHARACTER, ActionResult
from streamlog.gateways.sqs.queues import numeric_attribute
from streamlog.gateways.sqs.resources import AwsResource
from streamlog.gateways.sqs.writer import SentAwsMessage

ATTRIBUTES_MAX: Final = 10
TRACE_ATTRIBUTE: Final = "AWSTraceHeader"
TRACE_BYTES_MAX: Final = 4_096
_WRONG_QUEUE_TYPE_TEXT: Final = (
    "The request include parameter that is not valid for this queue type"
)

MessageWithDelay = tuple[AwsMessage, int | None]


def _check_fifo_parameters(queue: AwsResource, parameters: AwsParameters) -> None:
    """Validate the parameters that are allowed or required only for FIFO or for standard queues.

    An error fails the whole batch request.
    """
    deduplication_id = parameters.text("MessageDeduplicationId")
    if not queue.is_fifo:
        if deduplication_id:
            raise invalid_parameter(
                "MessageDeduplicationId", deduplication_id, _WRONG_QUEUE_TYPE_TEXT
            )
    elif not parameters.text("MessageGroupId"):
        raise missing_parameter("MessageGroupId")
    elif delay_s := parameters.number("DelaySeconds", 0, DELAY_S_MAX):
        raise invalid_parameter("DelaySeconds", delay_s, _WRONG_QUEUE_TYPE_TEXT)
    elif not deduplication_id and queue.attribute("ContentBasedDeduplication") != "true":
        raise AwsError(
            "InvalidParameterValue",
            "The queue should either have ContentBasedDeduplication enabled or"
            " MessageDeduplicationId provided explicitly",
        )


def _parse_message(
    call: AwsCall, queue: AwsResource, parameters: AwsParameters
) -> MessageWithDelay:
    if invalid_character := NON_XML_CHARACTER.search(
        body_text := parameters.required_text("MessageBody")
    ):
        error_message = f"Invalid binary character '#x{ord(invalid_character[0]):X}' was found in the message body."
        raise AwsError("InvalidMessageContents", error_message)
    body = body_text.encode()
    system_attributes = {"SenderId": call.key_id}
    for name, system_attribute in parameters.structure_map("MessageSystemAttributes").items():
        system_attributes[TRACE_ATTRIBUTE] = system_attribute.required_text("StringValue")
        if (name, system_attribute.text("DataType")) != (TRACE_ATTRIBUTE, "String") or len(
            system_attributes[TRACE_ATTRIBUTE].encode()
        ) > TRACE_BYTES_MAX:
            error_message = f"Only {TRACE_ATTRIBUTE} is allowed, of the type String and with up to {TRACE_BYTES_MAX} bytes"
            raise invalid_parameter("MessageSystemAttributes", name, error_message)
    if queue.is_fifo:
        name = "MessageDeduplicationId"
        system_attributes[name] = validated_fifo_id(parameters, name) or sha256(body).hexdigest()
    group_id = validated_fifo_id(parameters, "MessageGroupId").encode()
    attributes = parse_message_attributes(parameters, ATTRIBUTES_MAX, "InvalidParameterValue")
    message = AwsMessage(body, attributes, group_id, system_attributes)
    if message.size_bytes > (max_bytes := numeric_attribute(queue, "MaximumMessageSize")):
        error_message = f"One or more parameters are invalid. Reason: Message must be shorter than {max_bytes} bytes."
        raise AwsError("InvalidParameterValue", error_message)
    return message, None if queue.is_fifo else parameters.number("DelaySeconds", 0, DELAY_S_MAX)


async def _send_messages(
    call: AwsCall, queue: AwsResource, messages: list[MessageWithDelay]
) -> list[ActionResult | Failure]:
    outcomes = zip(messages, await call.store.writer.send(queue, messages), strict=True)
    return [
        _send_result(message_with_delay[0], outcome)
        if isinstance(outcome, SentAwsMessage)
        else outcome
        for message_with_delay, outcome in outcomes
    ]


def _send_result(message: AwsMessage, sent_message: SentAwsMessage) -> ActionResult:
    trace_header = message.system.get(TRACE_ATTRIBUTE)
    system_attributes = (
        {TRACE_ATTRIBUTE: MessageAttribute("String", trace_header.encode())} if trace_header else {}
    )
    return {
        "MessageId": sent_message.id,
        "SequenceNumber": sent_message.sequence_number,
        "MD5OfMessageBody": md5_of(message.body),
        "MD5OfMessageAttributes": md5_of_attributes(message.attributes),
        "MD5OfMessageSystemAttributes": md5_of_attributes(system_attributes),
    }


async def _send_message(call: AwsCall) -> ActionResult:
    queue = await call.requested_queue(cached=True)
    _check_fifo_parameters(queue, call.parameters)
    return only_result_or_raise(
        await _send_messages(call, queue, [_parse_message(call, queue, call.parameters)])
    )


async def _send_message_batch(call: AwsCall) -> ActionResult:
    queue = await call.requested_queue(cached=True)
    entries = call.batch_entries()
    for entry in entries.values():
        _check_fifo_parameters(queue, entry)
    check_batch_size(entries, "MessageBody", MESSAGE_BYTES_MAX)
    return await call.run_batch(
        entries, partial(_parse_message, call, queue), partial(_send_messages, call, queue)
    )


ACTIONS: Final[Mapping[str, Action]] = {
    "SendMessage": _send_message,
    "SendMessageBatch": _send_message_batch,
}
