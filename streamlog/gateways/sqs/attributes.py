"""Defines the settable attributes of SQS queues, SNS topics and subscriptions, and validates them.

An `AttributeRule` is a function that returns a value in its stored form, or raises ValueError with
the allowed values.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Final

from streamlog.gateways.sqs.errors import AwsError
from streamlog.gateways.sqs.parameters import parse_bounded_int, parse_json
from streamlog.gateways.sqs.resources import SQS, name_in_arn

AttributeRule = Callable[[str], str]
MESSAGE_BYTES_MAX: Final = 1 << 20
VISIBILITY_S_MAX: Final = 12 * 3_600
DELAY_S_MAX: Final = 900
WAIT_S_MAX: Final = 20
DEFAULT_MAX_RECEIVE_COUNT: Final = 10
"""How often a message is received before it is dead-lettered, if RedrivePolicy has no maxReceiveCount."""


def _number_validator(minimum: int, maximum: int) -> AttributeRule:
    def rule(value: str) -> str:
        if (number := parse_bounded_int(value, minimum, maximum)) is None:
            raise ValueError(f"It must be from {minimum} to {maximum}")
        return str(number)

    return rule


def _choice_validator(*choices: str) -> AttributeRule:
    def rule(value: str) -> str:
        for choice in choices:
            if choice.lower() == value.lower():
                return choice
        raise ValueError(f"It must be {' or '.join(choices)}")

    return rule


def _validate_json_object(value: str) -> str:
    if value and not isinstance(parse_json(value), dict):
        raise ValueError("It must be a JSON object")
    return value if parse_json(value) else ""


def _compact_json_object(value: str) -> str:
    return _validate_json_object(value) and json.dumps(parse_json(value), separators=(",", ":"))


def _validate_dead_letter_target(value: str) -> str:
    if _validate_json_object(value) and not name_in_arn(
        SQS, parse_json(value).get("deadLetterTargetArn")
    ):
        raise ValueError("It needs a deadLetterTargetArn, the ARN of a queue")
    return _validate_json_object(value)


def _validate_redrive_policy(value: str) -> str:
    if _validate_dead_letter_target(value) and not parse_bounded_int(
        parse_json(value).get("maxReceiveCount", DEFAULT_MAX_RECEIVE_COUNT), 1, 1_000
    ):
        raise ValueError("Its maxReceiveCount must be from 1 to 1000")
    return _validate_json_object(value)


def _validate_redrive_allow_policy(value: str) -> str:
    if not _validate_json_object(value):
        return ""
    policy = parse_json(value)
    permission = policy.get("redrivePermission")
    source_queue_arns = policy.get("sourceQueueArns")
    if (
        permission == "byQueue"
        and isinstance(source_queue_arns, list)
        and 1 <= len(source_queue_arns) <= 10
    ):
        return value
    if permission in ("allowAll", "denyAll") and not source_queue_arns:
        return value
    raise ValueError(
        "Its redrivePermission is allowAll, denyAll, or byQueue with 1 to 10 sourceQueueArns"
    )


_BOOLEAN_VALIDATOR: Final = _choice_validator("true", "false")
QUEUE_RULES: Final[Mapping[str, AttributeRule]] = {
    "DelaySeconds": _number_validator(0, DELAY_S_MAX),
    "MaximumMessageSize": _number_validator(1_024, MESSAGE_BYTES_MAX),
    "MessageRetentionPeriod": _number_validator(60, 14 * 86_400),
    "ReceiveMessageWaitTimeSeconds": _number_validator(0, WAIT_S_MAX),
    "VisibilityTimeout": _number_validator(0, VISIBILITY_S_MAX),
    "RedrivePolicy": _validate_redrive_policy,
    "RedriveAllowPolicy": _validate_redrive_allow_policy,
    "Policy": _compact_json_object,
    "KmsMasterKeyId": str,
    "KmsDataKeyReusePeriodSeconds": _number_validator(60, 86_400),
    "SqsManagedSseEnabled": _BOOLEAN_VALIDATOR,
    "FifoQueue": _BOOLEAN_VALIDATOR,
}
FIFO_QUEUE_RULES: Final[Mapping[str, AttributeRule]] = {
    **QUEUE_RULES,
    "ContentBasedDeduplication": _BOOLEAN_VALIDATOR,
    "DeduplicationScope": _choice_validator("queue", "messageGroup"),
    "FifoThroughputLimit": _choice_validator("perQueue", "perMessageGroupId"),
}
TOPIC_RULES: Final[Mapping[str, AttributeRule]] = {
    "DisplayName": str,
    "MaximumMessageSize": _number_validator(1_024, MESSAGE_BYTES_MAX),
    "Policy": _compact_json_object,
    "DeliveryPolicy": _validate_json_object,
    "KmsMasterKeyId": str,
    "SignatureVersion": _choice_validator("1", "2"),
    "TracingConfig": _choice_validator("PassThrough", "Active"),
    "FifoTopic": _BOOLEAN_VALIDATOR,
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
FIFO_TOPIC_RULES: Final[Mapping[str, AttributeRule]] = {
    **TOPIC_RULES,
    "ContentBasedDeduplication": _BOOLEAN_VALIDATOR,
    "FifoThroughputScope": _choice_validator("Topic", "MessageGroup"),
}
SUBSCRIPTION_RULES: Final[Mapping[str, AttributeRule]] = {
    "RawMessageDelivery": _BOOLEAN_VALIDATOR,
    "FilterPolicy": _validate_json_object,
    "FilterPolicyScope": _choice_validator("MessageAttributes", "MessageBody"),
    "RedrivePolicy": _validate_dead_letter_target,
    "DeliveryPolicy": _validate_json_object,
    "SubscriptionRoleArn": str,
}


def validate_attributes(
    validators_by_attribute: Mapping[str, AttributeRule],
    requested_values: Mapping[str, str],
    service: str,
) -> dict[str, str]:
    """Validate the attributes of a queue, topic or subscription, and return them normalized.

    An empty value means that the attribute is unset. Raises AwsError.
    """
    normalized_values = {}
    for name, value in requested_values.items():
        if name not in validators_by_attribute:
            error_name = "InvalidAttributeName" if service == SQS else "InvalidParameter"
            raise AwsError(error_name, f"Unknown Attribute {name:.300}.")
        try:
            normalized_values[name] = validators_by_attribute[name](value)
        except ValueError as validation_error:
            raise AwsError(
                "InvalidAttributeValue" if service == SQS else "InvalidParameter",
                f"Invalid value for the parameter {name}: {value:.300}. {validation_error}.",
            ) from None
    return normalized_values
