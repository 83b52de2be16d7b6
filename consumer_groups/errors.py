"""The error with which a group coordinator refuses a command, and its fixed set of reasons.

A reason is a stable name that clients may test for. The message names the offending value and what
is allowed. A refused command changes nothing.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import NoReturn

from consumer_groups.types import TopicPartition


class GroupErrorReason(Enum):
    """The stable error codes with which the group coordinator refuses a request.

    Each value says whether a retry may succeed.
    """

    INVALID_GROUP_NAME = ("INVALID_GROUP_NAME", False)
    INVALID_REQUEST = ("INVALID_REQUEST", False)
    INVALID_PATTERN = ("INVALID_PATTERN", False)
    UNKNOWN_ASSIGNOR = ("UNKNOWN_ASSIGNOR", False)
    UNKNOWN_GROUP = ("UNKNOWN_GROUP", False)
    UNKNOWN_MEMBER = ("UNKNOWN_MEMBER", False)
    """The member left, expired or was replaced. It must drop all partitions and join with a new id.
    """
    UNKNOWN_TOPIC = ("UNKNOWN_TOPIC", True)
    """The topic was deleted, or is so new that the coordinator does not know it yet."""
    UNKNOWN_PARTITION = ("UNKNOWN_PARTITION", True)
    STALE_MEMBER_EPOCH = ("STALE_MEMBER_EPOCH", False)
    """The member is fenced: it does not own the partition at the epoch that it claims."""
    STALE_CATALOG = ("STALE_CATALOG", True)
    """This coordinator's view of the topics is older than the group's."""
    INSTANCE_ID_IN_USE = ("INSTANCE_ID_IN_USE", True)
    """Another member with this instance id is connected."""
    INCONSISTENT_GROUP_PROTOCOL = ("INCONSISTENT_GROUP_PROTOCOL", False)
    REBALANCE_IN_PROGRESS = ("REBALANCE_IN_PROGRESS", False)
    GROUP_FULL = ("GROUP_FULL", True)
    GROUP_NOT_EMPTY = ("GROUP_NOT_EMPTY", True)
    GROUP_SUBSCRIBED = ("GROUP_SUBSCRIBED", True)
    """Members of the group subscribe to the topic."""
    METADATA_TOO_LARGE = ("METADATA_TOO_LARGE", False)
    OFFSET_OUT_OF_RANGE = ("OFFSET_OUT_OF_RANGE", False)
    TOO_MANY_PARTITIONS = ("TOO_MANY_PARTITIONS", False)
    TOO_MANY_TOPICS = ("TOO_MANY_TOPICS", False)
    TOO_MANY_PATTERNS = ("TOO_MANY_PATTERNS", False)
    TOO_MANY_GROUPS = ("TOO_MANY_GROUPS", True)
    TOO_MANY_COMMITS = ("TOO_MANY_COMMITS", True)

    @property
    def retriable(self) -> bool:
        """Whether the same request may succeed later."""
        return self.value[1]


class GroupError(Exception):
    """The coordinator refused a command.

    `values` holds the offending value and the allowed range, by name. `partitions` lists the
    affected partitions if the refusal concerns only some.
    """

    def __init__(
        self,
        reason: GroupErrorReason,
        message: str,
        values: Mapping[str, str] | None = None,
        partitions: tuple[TopicPartition, ...] = (),
    ) -> None:
        self.reason = reason
        self.values = dict(values or {})
        self.partitions = partitions
        super().__init__(message)

    @property
    def retriable(self) -> bool:
        """Whether the same request may succeed later."""
        return self.reason.retriable

    def __str__(self) -> str:
        return f"{self.reason.name}: {super().__str__()}"


class GroupInvariantViolation(AssertionError):
    """A programming error broke an invariant. Unlike `assert`, the check also runs under `python -O`."""


def invariant(condition: object, message: str, **values: object) -> None:
    """Raise GroupInvariantViolation unless the condition holds. It reports the keyword arguments."""
    if not condition:
        raise_violation(message, **values)


def raise_violation(message: str, **values: object) -> NoReturn:
    """Raise GroupInvariantViolation with the message and the keyword arguments."""
    detail = ", ".join(f"{name}={value!r}" for name, value in values.items())
    raise GroupInvariantViolation(f"{message} ({detail})" if detail else message)
