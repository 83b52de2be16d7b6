"""Holds what a cluster reported about itself, and which requests it did not answer."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cached_property
from typing import TYPE_CHECKING, Final

from streamlog.tools.doctor.replicas import ReplicasByPartition, group_by_partition

if TYPE_CHECKING:
    from streamlog.client import (
        ClusterDescription,
        Exchange,
        GroupDescription,
        MessagingBinding,
        MessagingConnection,
        MessagingQueue,
        MessagingUsage,
        MqttSession,
        MqttUsage,
        NodeDamage,
        NodeDescription,
        NodeReplicas,
        QueueDescription,
        ReplicaDescription,
        TopicDescription,
        TopicListing,
        TransactionListing,
    )
    from streamlog.client.queues.sqs_dead_letters import SqsDeadLetterQueue
    from streamlog.tools.doctor.subscriptions import StalledSubscription

CLUSTER_SUBJECT: Final = "the cluster"
TOPICS_SUBJECT: Final = "topics"
EXCHANGES_SUBJECT: Final = "exchanges"
DEAD_LETTERS_SUBJECT: Final = "the dead letters of"
"""The label, followed by a queue's name, of the doctor's request to count that queue's dead letters.

Like the labels above, it is stored in `FailedSurveyRequest.subject` if the request fails.
"""
DEAD_LETTERS_MAX: Final = 100
"""The doctor counts at most this many dead letters per queue."""


class RequestFailureCause(StrEnum):
    """Why one of the doctor's requests failed: a refused login, missing permissions, or another error."""

    LOGIN = "login"
    RIGHTS = "rights"
    FAILURE = "failure"


@dataclass(frozen=True, slots=True)
class FailedSurveyRequest:
    """A request that failed, so that part of the cluster was not checked."""

    subject: str
    cause: RequestFailureCause
    detail: str


@dataclass(frozen=True, slots=True)
class MessagingFacts:
    """The exchanges, queues, connections and MQTT sessions that the doctor collected from a cluster.

    Of the bindings, it has only those that lead from or to topics.
    """

    usage: MessagingUsage | None = None
    exchanges: Sequence[Exchange] = ()
    queues: Sequence[MessagingQueue] = ()
    topic_bindings: Sequence[MessagingBinding] = ()
    connections: Sequence[MessagingConnection] = ()
    mqtt: MqttUsage | None = None
    full_sessions: Sequence[MqttSession] = ()


@dataclass(frozen=True)
class ClusterFacts:
    """The data that the doctor collected from a cluster in one run, which its checks evaluate.

    A field is empty if the doctor did not request it, or got no answer.
    """

    now_ms: int
    """The time at which the doctor began to collect these facts, in Unix milliseconds by its own clock."""
    cluster: ClusterDescription | None = None
    health: Mapping[int, NodeDamage | None] = field(default_factory=dict)
    """The health report of each live node by node id, or None if the node did not answer."""
    stored: Mapping[int, NodeReplicas] = field(default_factory=dict)
    """The replicas and free disk space of each node that answered, by node id."""
    topics: Sequence[TopicListing] = ()
    described: Mapping[str, TopicDescription] = field(default_factory=dict)
    """The descriptions of the topics in which a consumer group is behind."""
    groups: Sequence[GroupDescription] = ()
    queues: Sequence[QueueDescription] = ()
    dead_letters: Mapping[str, int] = field(default_factory=dict)
    """Each queue's number of dead letters that were neither redriven nor purged.

    Counting stops at DEAD_LETTERS_MAX.
    """
    principal: str = ""
    """The principal of the user who runs the doctor, or "" without a login."""
    gaps: Sequence[FailedSurveyRequest] = ()
    sqs_dead_letters: Mapping[str, SqsDeadLetterQueue] = field(default_factory=dict)
    """The SQS dead-letter queues, by source queue. These sources are not in `dead_letters`."""
    held_subscriptions: Mapping[str, Sequence[StalledSubscription]] = field(default_factory=dict)
    """The SNS subscriptions that have stopped delivering, by their topic's name in the cluster."""
    transactions: Sequence[TransactionListing] = ()
    """The transactions that have not ended everywhere, and that the user may describe."""
    missing_subjects: Sequence[tuple[str, str]] = ()
    """The topics that validate records against a schema subject that has no versions.

    Each item is the topic's name, and "key" or "value" for the part that is validated.
    """
    messaging: MessagingFacts = field(default_factory=MessagingFacts)

    @property
    def nodes(self) -> Sequence[NodeDescription]:
        """All registered nodes, including those that are down."""
        return self.cluster.nodes if self.cluster else ()

    @property
    def health_reports(self) -> list[NodeDamage]:
        """The health reports of the nodes that answered."""
        return [report for report in self.health.values() if report is not None]

    @cached_property
    def replicas(self) -> list[ReplicaDescription]:
        """The replicas on all nodes that answered."""
        return [replica for node in self.stored.values() for replica in node.replicas]

    @cached_property
    def partitions(self) -> ReplicasByPartition:
        """The replicas on all nodes that answered, grouped by topic and partition."""
        return group_by_partition(self.replicas)
