"""What a cluster told of itself, and what it did not."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cached_property
from typing import TYPE_CHECKING, Final

from streamlog.tools.doctor.replicas import Replicas, by_partition

if TYPE_CHECKING:
    from streamlog.client import (
        ClusterDescription,
        GroupDescription,
        NodeDamage,
        NodeDescription,
        NodeReplicas,
        QueueDescription,
        ReplicaDescription,
        TopicDescription,
        TopicListing,
    )
    from streamlog.client.queues.sqs_dead_letters import SqsDeadLetterQueue
    from streamlog.tools.doctor.subscriptions import HeldSubscription

CLUSTER: Final = "the cluster"
TOPICS: Final = "topics"
DEAD_LETTERS: Final = "the dead letters of"
"""Subjects of questions."""
DEAD_LETTERS_MAX: Final = 100
"""Counted of one queue."""


class Cause(StrEnum):
    """Why a question has no answer."""

    LOGIN = "login"
    RIGHTS = "rights"
    FAILURE = "failure"


@dataclass(frozen=True, slots=True)
class Gap:
    """A question without an answer."""

    subject: str
    cause: Cause
    detail: str


@dataclass(frozen=True)
class Facts:
    """Of one look at a cluster. What was not asked for, or not told, is empty."""

    now_ms: int
    """Unix milliseconds, by the client's clock."""
    cluster: ClusterDescription | None = None
    health: Mapping[int, NodeDamage | None] = field(default_factory=dict)
    """By live node; None: it did not answer."""
    stored: Mapping[int, NodeReplicas] = field(default_factory=dict)
    """By node that answered."""
    topics: Sequence[TopicListing] = ()
    described: Mapping[str, TopicDescription] = field(default_factory=dict)
    """The topics in which a group is behind."""
    groups: Sequence[GroupDescription] = ()
    queues: Sequence[QueueDescription] = ()
    dead_letters: Mapping[str, int] = field(default_factory=dict)
    """By queue: those that were neither redriven nor purged, up to DEAD_LETTERS_MAX."""
    principal: str = ""
    """Who asked."""
    gaps: Sequence[Gap] = ()
    sqs_dead_letters: Mapping[str, SqsDeadLetterQueue] = field(default_factory=dict)
    """The SQS dead-letter queues, by source queue. These sources are not in `dead_letters`."""
    held_subscriptions: Mapping[str, Sequence[HeldSubscription]] = field(default_factory=dict)
    """By the name of their SNS topic in the cluster."""

    @property
    def nodes(self) -> Sequence[NodeDescription]:
        """All that are registered."""
        return self.cluster.nodes if self.cluster else ()

    @property
    def answers(self) -> list[NodeDamage]:
        """Of the nodes that told how they are."""
        return [each for each in self.health.values() if each is not None]

    @cached_property
    def replicas(self) -> list[ReplicaDescription]:
        """On all nodes that answered."""
        return [replica for node in self.stored.values() for replica in node.replicas]

    @cached_property
    def partitions(self) -> Replicas:
        """The same, by topic and partition."""
        return by_partition(self.replicas)
