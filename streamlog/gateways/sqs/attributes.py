"""Defines the attributes that can be set, and validates their values.

A rule returns a value in its stored form, or raises ValueError with the allowed values.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Final

from streamlog.gateways.sqs.errors import AwsError
from streamlog.gateways.sqs.parameters import parse_json, whole_number
from streamlog.gateways.sqs.resources import SQS, name_in_arn

Rule = Callable[[str], str]
MESSAGE_BYTES_MAX: Final = 1 << 20
VISIBILITY_S_MAX: Final = 12 * 3_600
DELAY_S_MAX: Final = 900
WAIT_S_MAX: Final = 20
RECEIVE_COUNT: Final = 10
"""The default of maxReceiveCount."""


def _number(least: int, most: int) -> Rule:
    def rule(value: str) -> str:
        if (number := whole_number(value, least, most)) is None:
            raise ValueError(f"It must be from {least} to {most}")
        return str(number)

    return rule


def _choice(*choices: str) -> Rule:
    def rule(value: str) -> str:
        for choice in choices:
            if choice.lower() == value.lower():
                return choice
        raise ValueError(f"It must be {' or '.join(choices)}")

    return rule


def _object(value: str) -> str:
    if value and not isinstance(parse_json(value), dict):
        raise ValueError("It must be a JSON object")
    return value if parse_json(value) else ""


def _compact(value: str) -> str:
    return _object(value) and json.dumps(parse_json(value), separators=(",", ":"))


def _dead_letter_target(value: str) -> str:
    if _object(value) and not name_in_arn(SQS, parse_json(value).get("deadLetterTargetArn")):
        raise ValueError("It needs a deadLetterTargetArn, the ARN of a queue")
    return _object(value)


def _redrive(value: str) -> str:
    if _dead_letter_target(value) and not whole_number(
        parse_json(value).get("maxReceiveCount", RECEIVE_COUNT), 1, 1_000
    ):
        raise ValueError("Its maxReceiveCount must be from 1 to 1000")
    return _object(value)


def _redrive_allow(value: str) -> str:
    if not _object(value):
        return ""
    policy = parse_json(value)
    permission, sources = policy.get("redrivePermission"), policy.get("sourceQueueArns")
    if permission == "byQueue" and isinstance(sources, list) and 1 <= len(sources) <= 10:
        return value
    if permission in ("allowAll", "denyAll") and not sources:
        return value
    raise ValueError(
        "Its redrivePermission is allowAll, denyAll, or byQueue with 1 to 10 sourceQueueArns"
    )


_BOOLEAN: Final = _choice("true", "false")
QUEUE: Final[Mapping[str, Rule]] = {
    "DelaySeconds": _number(0, DELAY_S_MAX),
    "MaximumMessageSize": _number(1_024, MESSAGE_BYTES_MAX),
    "MessageRetentionPeriod": _number(60, 14 * 86_400),
    "ReceiveMessageWaitTimeSeconds": _number(0, WAIT_S_MAX),
    "VisibilityTimeout": _number(0, VISIBILITY_S_MAX),
    "RedrivePolicy": _redrive,
    "RedriveAllowPolicy": _redrive_allow,
    "Policy": _compact,
    "KmsMasterKeyId": str,
    "KmsDataKeyReusePeriodSeconds": _number(60, 86_400),
    "SqsManagedSseEnabled": _BOOLEAN,
    "FifoQueue": _BOOLEAN,
}
FIFO_QUEUE: Final[Mapping[str, Rule]] = {
    **QUEUE,
    "ContentBasedDeduplication": _BOOLEAN,
    "DeduplicationScope": _choice("queue", "messageGroup"),
    "FifoThroughputLimit": _choice("perQueue", "perMessageGroupId"),
}
TOPIC: Final[Mapping[str, Rule]] = {
    "DisplayName": str,
    "MaximumMessageSize": _number(1_024, MESSAGE_BYTES_MAX),
    "Policy": _compact,
    "DeliveryPolicy": _object,
    "KmsMasterKeyId": str,
    "SignatureVersion": _choice("1", "2"),
    "TracingConfig": _choice("PassThrough", "Active"),
    "FifoTopic": _BOOLEAN,
    **{
        protocol + feedback: str
        for protocol in ("Application", "Firehose", "HTTP", "Lambda", "SQS")
        for feedback in (
            "SuccessFeedbackRoleArn",
            "SuccessFeedbackSampleRate",
            "FailureFeedbackRoleArn",
        )
    },
}
FIFO_TOPIC: Final[Mapping[str, Rule]] = {
    **TOPIC,
    "ContentBasedDeduplication": _BOOLEAN,
    "FifoThroughputScope": _choice("Topic", "MessageGroup"),
}
SUBSCRIPTION: Final[Mapping[str, Rule]] = {
    "RawMessageDelivery": _BOOLEAN,
    "FilterPolicy": _object,
    "FilterPolicyScope": _choice("MessageAttributes", "MessageBody"),
    "RedrivePolicy": _dead_letter_target,
    "DeliveryPolicy": _object,
    "SubscriptionRoleArn": str,
}


def checked(rules: Mapping[str, Rule], given: Mapping[str, str], service: str) -> dict[str, str]:
    """Validate attributes and return their stored form, in which empty means unset. Raises
    AwsError.
    """
    found = {}
    for name, value in given.items():
        if name not in rules:
            error = "InvalidAttributeName" if service == SQS else "InvalidParameter"
            raise AwsError(error, f"Unknown Attribute {name:.300}.")
        try:
            found[name] = rules[name](value)
        except ValueError as refusal:
            raise AwsError(
                "InvalidAttributeValue" if service == SQS else "InvalidParameter",
                f"Invalid value for the parameter {name}: {value:.300}. {refusal}.",
            ) from None
    return found
