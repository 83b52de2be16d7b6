"""Maps the names of SQS queues and SNS topics to the cluster, and reads their labels.

Each is stored as a queue and a topic with the same name, "sqs.NAME" or "sns.NAME". The queue of an
SNS topic receives no messages, and exists only to hold the labels.
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import sha256
from typing import Final

from streamlog.client import Binding, HeaderCondition, QueueDescription
from streamlog.gateways.sqs.parameters import parse_bounded_int

ACCOUNT: Final = "123456789012"
SQS: Final = "sqs"
SNS: Final = "sns"
STORED_NAME_MAX: Final = 200
TOPIC_MESSAGE_BYTES: Final = 256 << 10
"""The default MaximumMessageSize of a topic."""
NAME_LABEL: Final = "name"
ATTRIBUTE_LABEL_PREFIX: Final = "attribute."
TAG_LABEL_PREFIX: Final = "tag."
TAGS_MAX: Final = 50
_OWNED_SUBSCRIPTIONS_MARKER: Final = (HeaderCondition("subscriptions-have-owners"),)
_NAME_LENGTH_MAX_BY_SERVICE: Final = {SQS: 80, SNS: 256}

LabelChanges = Mapping[str, str | None]
"""New values for the labels (key-value metadata) of a queue, in which None removes a label."""


@dataclass(frozen=True, slots=True)
class AwsResource:
    """An SQS queue or an SNS topic, as the cluster described it at one moment."""

    description: QueueDescription
    described_at_s: float = 0.0
    """The time at which the description was requested, by the monotonic clock."""

    @property
    def stored_name(self) -> str:
        """The name of the queue and the topic that store this resource in the cluster."""
        return self.description.name

    @property
    def name(self) -> str:
        """The queue's or topic's name in AWS's API, without the prefix that it has in the cluster."""
        return self.description.labels.get(NAME_LABEL) or self.stored_name.partition(".")[2]

    @property
    def is_fifo(self) -> bool:
        """Whether the resource is a FIFO queue or a FIFO topic."""
        return self.name.endswith(".fifo")

    @property
    def delay_s(self) -> int:
        """The queue's DelaySeconds."""
        return parse_bounded_int(self.attribute("DelaySeconds"), 0, 86_400) or 0

    def labels_with_prefix(self, prefix: str) -> dict[str, str]:
        """Return the labels that begin with a prefix, with the prefix removed."""
        labels = self.description.labels.items()
        return {key[len(prefix) :]: value for key, value in labels if key.startswith(prefix)}

    def attribute(self, name: str) -> str:
        """Return the value of an attribute, or "" if it is not set."""
        return self.description.labels.get(ATTRIBUTE_LABEL_PREFIX + name, "")


def topic_message_bytes_max(topic: AwsResource) -> int:
    """Return the most bytes that a message, or a batch of messages, may have in an SNS topic."""
    return (
        parse_bounded_int(topic.attribute("MaximumMessageSize"), 1, 1 << 20) or TOPIC_MESSAGE_BYTES
    )


def binding_for_sns_topic(name: str) -> Binding:
    """Return the binding for the streamlog queue whose labels store a new SNS topic's configuration.

    That queue must stay empty, so the binding matches no record.
    """
    return Binding(
        stored_name(SNS, name),
        all_of=_OWNED_SUBSCRIPTIONS_MARKER,
        none_of=_OWNED_SUBSCRIPTIONS_MARKER,
    )


def requires_subscription_owners(topic: AwsResource) -> bool:
    """Return whether an SNS topic is new enough that each of its subscriptions must have an owner."""
    return any(
        tuple(binding.all_of) == _OWNED_SUBSCRIPTIONS_MARKER
        for binding in topic.description.bindings
    )


def is_valid_name(service: str, name: str) -> bool:
    """Return whether AWS allows this name for a queue or topic of the service."""
    return len(name) <= _NAME_LENGTH_MAX_BY_SERVICE[service] and bool(
        re.fullmatch(r"[A-Za-z0-9_-]+(\.fifo)?", name)
    )


def stored_name(service: str, name: str) -> str:
    """Return the cluster's name for an SQS queue or SNS topic, such as "sqs.orders".

    A name that is too long is shortened, and ends in a hash.
    """
    if len(full_name := f"{service}.{name}") < STORED_NAME_MAX:
        return full_name
    return f"{full_name[: STORED_NAME_MAX - 33]}.{sha256(name.encode()).hexdigest()[:32]}"


def name_in_arn(service: str, arn: object) -> str:
    """Return the name in an ARN of the service, or "". The region and account are ignored."""
    match = re.fullmatch(f"arn:[a-z-]+:{service}:[^:]*:[^:]*:(.+)", str(arn))
    return match[1] if match and is_valid_name(service, match[1]) else ""


def now_ms() -> int:
    """Return the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


def with_key_prefix(prefix: str, values: LabelChanges) -> dict[str, str | None]:
    """Return a copy of the mapping with `prefix` added to each key."""
    return {prefix + key: value for key, value in values.items()}
