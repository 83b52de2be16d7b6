"""Queues of SQS and topics of SNS: their names here and in the cluster, and what labels hold.

Each is a queue and a topic of one name, "sqs.NAME" or "sns.NAME". The queue of an SNS topic takes no
message: it is there for its labels.
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import sha256
from typing import Final

from streamlog.client import Binding, HeaderCondition, QueueDescription
from streamlog.gateways.sqs.parameters import whole_number

ACCOUNT: Final = "123456789012"
SQS: Final = "sqs"
SNS: Final = "sns"
STORED_NAME_MAX: Final = 200
TOPIC_MESSAGE_BYTES: Final = 256 << 10
"""The default MaximumMessageSize of a topic."""
NAME: Final = "name"
ATTRIBUTE: Final = "attribute."
TAG: Final = "tag."
TAGS_MAX: Final = 50
_GUARD: Final = (HeaderCondition("subscriptions-have-owners"),)
_NAME_MAX: Final = {SQS: 80, SNS: 256}

Labels = Mapping[str, str | None]
"""A change: None removes one."""


@dataclass(frozen=True, slots=True)
class Resource:
    """As it was described."""

    description: QueueDescription
    described_s: float = 0.0
    """When the description was asked for, by the monotonic clock."""

    @property
    def stored_name(self) -> str:
        """Of its queue and its topic."""
        return self.description.name

    @property
    def name(self) -> str:
        """As AWS's clients know it."""
        return self.description.labels.get(NAME) or self.stored_name.partition(".")[2]

    @property
    def is_fifo(self) -> bool:
        """Its name says so."""
        return self.name.endswith(".fifo")

    @property
    def delay_s(self) -> int:
        """The queue's DelaySeconds."""
        return whole_number(self.attribute("DelaySeconds"), 0, 86_400) or 0

    def labels(self, prefix: str) -> dict[str, str]:
        """Those with a prefix, without it."""
        labels = self.description.labels.items()
        return {key[len(prefix) :]: value for key, value in labels if key.startswith(prefix)}

    def attribute(self, name: str) -> str:
        """Empty unless it was set."""
        return self.description.labels.get(ATTRIBUTE + name, "")


def topic_message_bytes(topic: Resource) -> int:
    """Return the most bytes that a message, or a batch of messages, may have in an SNS topic."""
    return whole_number(topic.attribute("MaximumMessageSize"), 1, 1 << 20) or TOPIC_MESSAGE_BYTES


def topic_binding(name: str) -> Binding:
    """Return the binding for the queue of a new SNS topic. It passes no record."""
    return Binding(stored_name(SNS, name), all_of=_GUARD, none_of=_GUARD)


def guards_subscriptions(topic: Resource) -> bool:
    """Return whether the topic was created by a release that gives each subscription an owner."""
    return any(tuple(each.all_of) == _GUARD for each in topic.description.bindings)


def is_name(service: str, name: str) -> bool:
    """AWS allows it."""
    return len(name) <= _NAME_MAX[service] and bool(re.fullmatch(r"[A-Za-z0-9_-]+(\.fifo)?", name))


def stored_name(service: str, name: str) -> str:
    """One that is too long for a queue ends in a hash."""
    if len(whole := f"{service}.{name}") < STORED_NAME_MAX:
        return whole
    return f"{whole[: STORED_NAME_MAX - 33]}.{sha256(name.encode()).hexdigest()[:32]}"


def name_in_arn(service: str, arn: object) -> str:
    """Empty unless it is an ARN of that service. Region and account do not matter."""
    found = re.fullmatch(f"arn:[a-z-]+:{service}:[^:]*:[^:]*:(.+)", str(arn))
    return found[1] if found and is_name(service, found[1]) else ""


def now_ms() -> int:
    """Unix time."""
    return time.time_ns() // 1_000_000


def prefixed(prefix: str, values: Labels) -> dict[str, str | None]:
    """As labels."""
    return {prefix + key: value for key, value in values.items()}
