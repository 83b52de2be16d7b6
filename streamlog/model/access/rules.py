"""Lists who may call each method, and which permissions the call needs.

The node's checks, docs/reference/permissions.md and the tests are all derived from these tables. A
node that serves a method without a rule does not start. Nodes may call every method.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import Final

from streamlog.model.access.entries import Operation, ResourceType


class Callers(Enum):
    """The kind of caller that a method accepts."""

    ANYBODY = "anybody"
    USERS = "users"
    NODES = "nodes"


class Usage(Enum):
    """The quota that a call counts toward. Each value is the name of a field of `Quota`."""

    CALL = "calls_per_second"
    PRODUCE = "produce_bytes_per_second"
    FETCH = "fetch_bytes_per_second"
    CHANGE = "changes_per_second"
    """A call that changes the cluster. It is also written to the audit log."""


@dataclass(frozen=True, slots=True)
class Right:
    """A permission that a rule requires: an operation on resources of one type."""

    resource_type: ResourceType
    operation: Operation
    field: str = ""
    """The path of the request field that names the resources. It may end with the `[key]` of a map.
    A number in that field is a topic's id.
    """
    is_pattern: bool = False
    """Whether the field holds a pattern. The permission is then needed on every name that begins
    with the pattern's literal prefix.
    """


@dataclass(frozen=True, slots=True)
class Rule:
    """The access rule of one method."""

    needs: tuple[Right, ...] = ()
    """The permissions without which the call is refused, or the stream is ended."""
    each: Right | None = None
    """The permission that the handler checks per entry with `Call.permit`. An entry without it is
    refused on its own, or is left out of a list.
    """
    usage: Usage = Usage.CALL
    callers: Callers = Callers.USERS


_topic = partial(Right, ResourceType.TOPIC)
_group = partial(Right, ResourceType.GROUP)
_exchange = partial(Right, ResourceType.EXCHANGE)
_mqtt_topic = partial(Right, ResourceType.MQTT_TOPIC)
_subject = partial(Right, ResourceType.SUBJECT)
_transactions = partial(Right, ResourceType.TRANSACTIONAL_ID)
_READ, _DELETE, _DESCRIBE = Operation.READ, Operation.DELETE, Operation.DESCRIBE


def _change(*needs: Right) -> Rule:
    return Rule(needs, usage=Usage.CHANGE)


_ANYBODY = Rule(callers=Callers.ANYBODY)
_ANY_USER = Rule()
_NODES = Rule(callers=Callers.NODES)
_WRITE = Rule(each=_topic(Operation.WRITE), usage=Usage.PRODUCE)
_DESCRIBE_CLUSTER = Rule((Right(ResourceType.CLUSTER, _DESCRIBE),))
_ALTER_CLUSTER = _change(Right(ResourceType.CLUSTER, Operation.ALTER))
_RECOVER = Rule(usage=Usage.CHANGE, callers=Callers.NODES)
"""Forced recovery needs a node's certificate, because it must work while the users are unreadable.
"""
_DEFINE_QUEUE = (
    _group(_DELETE, "queue"),
    _topic(_READ, "definition.bindings.topic"),
    _topic(Operation.WRITE, "definition.settings[dead.letter.topic]"),
)
"""A queue uses the ACLs of the group resource with its name. Defining a queue needs DELETE, because
a definition can make the queue drop messages.
"""
_READ_SUBJECT = _subject(_READ, "subject")
_WRITE_SUBJECT = _subject(Operation.WRITE, "subject")
_READ_REFERENCES = _subject(_READ, "schema.references.subject")
WRITE_TRANSACTIONS: Final = _transactions(Operation.WRITE, "transactional_id")
"""The permission to write with a transactional id.

Produce and Kafka's InitProducerId need it too, if the request has a transactional id.
"""

RULES: Final[Mapping[str, Mapping[str, Rule]]] = {
    "streamlog.v1.RecordService": {
        "Publish": _WRITE,
        "PublishStream": _WRITE,
        "Subscribe": Rule((_topic(_READ, "topic"),), usage=Usage.FETCH),
    },
    "streamlog.v1.LogService": {
        "Handshake": _ANY_USER,
        "GetMetadata": Rule(each=_topic(_DESCRIBE)),
        "InitProducer": _ANY_USER,
        "Produce": _WRITE,
        "Fetch": Rule(each=_topic(_READ), usage=Usage.FETCH),
        "ListOffsets": Rule(each=_topic(_DESCRIBE)),
        "TrimPartitions": Rule(each=_topic(_DELETE), usage=Usage.CHANGE),
        "EraseKeys": Rule((_topic(_DELETE, "topic"),), each=_topic(_DELETE), usage=Usage.CHANGE),
        "DescribeErasure": Rule((_topic(_DESCRIBE, "topic"),)),
    },
    "streamlog.v1.GroupService": {
        "FindCoordinator": Rule((_group(_DESCRIBE, "group"),)),
        "Membership": Rule(
            (
                _group(_READ, "join.group"),
                _topic(_READ, "join.topics"),
                _topic(_READ, "join.pattern", is_pattern=True),
                _topic(_READ, "commit.offsets.topic_id"),
            )
        ),
        "CommitOffsets": Rule((_group(_READ, "group"), _topic(_READ, "offsets.topic_id"))),
        "FetchOffsets": Rule(
            (_group(_DESCRIBE, "group"), _topic(_DESCRIBE, "partitions.topic_id")),
            each=_topic(_DESCRIBE),
        ),
        "ListGroups": Rule(each=_group(_DESCRIBE)),
        "DescribeGroup": Rule((_group(_DESCRIBE, "group"),), each=_topic(_DESCRIBE)),
        "ResetOffsets": _change(_group(_READ, "group"), _topic(_READ, "offsets.topic_id")),
        "DeleteOffsets": _change(_group(_DELETE, "group"), _topic(_READ, "partitions.topic_id")),
        "DeleteGroup": _change(_group(_DELETE, "group")),
    },
    "streamlog.v1.TransactionService": {
        "FindTransactionCoordinator": Rule((_transactions(_DESCRIBE, "transactional_id"),)),
        "InitTransactions": Rule((WRITE_TRANSACTIONS,)),
        "StageOffsets": Rule(
            (WRITE_TRANSACTIONS, _group(_READ, "group"), _topic(_READ, "offsets.topic_id"))
        ),
        "EndTransaction": Rule((WRITE_TRANSACTIONS,)),
    },
    "streamlog.v1.QueueService": {
        "CreateQueue": _change(*_DEFINE_QUEUE),
        "AlterQueue": Rule(_DEFINE_QUEUE, each=_topic(_READ), usage=Usage.CHANGE),
        "DeleteQueue": _change(_group(_DELETE, "queue")),
        "PurgeQueue": _change(_group(_DELETE, "queue")),
        "SeekQueue": Rule((_group(_DELETE, "queue"),), each=_topic(_READ), usage=Usage.CHANGE),
        "ResolveDeadLetters": _change(_group(_DELETE, "queue"), _topic(_READ, "topic")),
        "DescribeQueue": Rule((_group(_DESCRIBE, "queue"),)),
        "ListQueues": Rule(each=_group(_DESCRIBE)),
        "Receive": Rule((_group(_READ, "queue"),), each=_topic(_READ), usage=Usage.FETCH),
        "Consume": Rule((_group(_READ, "start.queue"),), each=_topic(_READ), usage=Usage.FETCH),
        "Peek": Rule((_group(_READ, "queue"),), each=_topic(_READ), usage=Usage.FETCH),
        "Settle": Rule((_group(_READ, "queue"),), each=_topic(_READ)),
    },
    "streamlog.v1.ScheduleService": {
        "Schedule": Rule((_topic(Operation.WRITE, "topic"),), usage=Usage.PRODUCE),
        "ListScheduled": Rule((_topic(_READ, "topic"),), usage=Usage.FETCH),
        "CancelScheduled": Rule((_topic(Operation.WRITE, "topic"),)),
        "Reschedule": Rule((_topic(Operation.WRITE, "topic"),)),
    },
    "streamlog.v1.SchemaService": {
        "RegisterSchema": _change(_WRITE_SUBJECT, _READ_REFERENCES),
        # All subjects share the ids, so choosing one needs a permission on all subjects.
        "ImportSchema": _change(_subject(Operation.WRITE), _WRITE_SUBJECT, _READ_REFERENCES),
        "FindSchema": Rule((_READ_SUBJECT, _READ_REFERENCES)),
        "CheckCompatibility": Rule((_READ_SUBJECT, _READ_REFERENCES)),
        "GetSchema": Rule(each=_subject(_READ)),
        "ListSchemaUses": Rule(each=_subject(_READ)),
        "ListSubjects": Rule(each=_subject(_DESCRIBE)),
        "ListSubjectVersions": Rule((_subject(_DESCRIBE, "subject"),)),
        "GetSubjectVersion": Rule((_READ_SUBJECT,)),
        "ListReferrers": Rule((_subject(_DESCRIBE, "subject"),)),
        "DeleteSubjectVersions": _change(_subject(_DELETE, "subject")),
        "GetSubjectConfig": Rule((_subject(_DESCRIBE, "subject"),)),
        "AlterSubjectConfig": _change(_subject(Operation.ALTER_CONFIGS, "subject")),
    },
    "streamlog.v1.TransactionAdminService": {
        "ListTransactions": Rule(each=_transactions(_DESCRIBE)),
        "DescribeTransaction": Rule((_transactions(_DESCRIBE, "transactional_id"),)),
        # Whoever may write with an id can abort its transaction anyway, by taking the id over.
        "AbortTransaction": _change(_transactions(Operation.WRITE, "transactional_id")),
    },
    # The core applies MESSAGING_RIGHTS to the changes of its catalog, and counts and audits them.
    "streamlog.v1.MessagingService": {
        "DescribeMessaging": _DESCRIBE_CLUSTER,
        "ListVirtualHosts": _DESCRIBE_CLUSTER,
        "CreateVirtualHost": Rule(_ALTER_CLUSTER.needs),
        "DeleteVirtualHost": Rule(_ALTER_CLUSTER.needs),
        "ListExchanges": Rule(each=_exchange(_DESCRIBE)),
        "DeclareExchange": Rule(each=_exchange(Operation.CREATE)),
        "DeleteExchange": Rule(each=_exchange(_DELETE)),
        "ListMessagingQueues": Rule(each=_topic(_DESCRIBE)),
        "DeclareMessagingQueue": Rule(each=_topic(Operation.CREATE)),
        "PurgeMessagingQueue": Rule(each=_topic(_READ)),
        "DeleteMessagingQueue": Rule(each=_topic(_DELETE)),
        "ListBindings": Rule(each=_exchange(_DESCRIBE)),
        "DeclareBinding": Rule(each=_exchange(_READ)),
        "DeleteBinding": Rule(each=_exchange(_READ)),
        "ListConnections": _DESCRIBE_CLUSTER,
        "CloseConnection": _ALTER_CLUSTER,
        "ListConsumers": Rule(each=_topic(_DESCRIBE)),
    },
    "streamlog.v1.MqttService": {
        "DescribeMqtt": _DESCRIBE_CLUSTER,
        "ListMqttSessions": _DESCRIBE_CLUSTER,
        "DeleteMqttSession": _ALTER_CLUSTER,
        "ListRetainedMessages": Rule(each=_mqtt_topic(_READ), usage=Usage.FETCH),
        "DeleteRetainedMessages": Rule(each=_mqtt_topic(Operation.WRITE), usage=Usage.CHANGE),
    },
    "streamlog.v1.AdminService": {
        "CreateTopic": _change(_topic(Operation.CREATE, "name")),
        "AlterTopic": _change(_topic(Operation.ALTER_CONFIGS, "name")),
        "AddPartitions": _change(_topic(Operation.ALTER, "name")),
        "DeleteTopic": _change(_topic(_DELETE, "name")),
        "ListTopics": Rule(each=_topic(_DESCRIBE)),
        "DescribeTopic": Rule((_topic(_DESCRIBE, "name"),)),
        "DescribeCluster": _DESCRIBE_CLUSTER,
        "DescribeReplicas": _DESCRIBE_CLUSTER,
        "GetMetricHistory": _DESCRIBE_CLUSTER,
        "ListMoves": _DESCRIBE_CLUSTER,
        "SetNodeCondition": _ALTER_CLUSTER,
        "RemoveNode": _ALTER_CLUSTER,
        "SetControllers": _ALTER_CLUSTER,
        "RaiseClusterVersion": _ALTER_CLUSTER,
        "MovePartitions": _ALTER_CLUSTER,
        "SetReplicationFactor": _ALTER_CLUSTER,
        "Rebalance": _ALTER_CLUSTER,
        "ForceRecoverPartition": _RECOVER,
        "ForceRecoverMetadata": _RECOVER,
    },
    "streamlog.v1.AccessService": {
        "Login": _ANYBODY,
        "WhoAmI": _ANY_USER,
        "DescribeAccess": _DESCRIBE_CLUSTER,
        "CheckAccess": _DESCRIBE_CLUSTER,
        "AlterAccess": _ALTER_CLUSTER,
    },
    # A backup has the keys of all users. Whoever may alter the cluster can replace those anyway.
    "streamlog.backup.v1.BackupService": {
        "TakeCut": _ALTER_CLUSTER,
        "ReadCut": Rule(_ALTER_CLUSTER.needs),
        "HoldQueues": Rule(_ALTER_CLUSTER.needs),
        "ReadFrames": Rule(_ALTER_CLUSTER.needs, _topic(_READ), Usage.FETCH),
        "RestoreFrames": Rule(_ALTER_CLUSTER.needs, _topic(Operation.WRITE), Usage.PRODUCE),
        "RestoreState": _ALTER_CLUSTER,
    },
    "grpc.health.v1.Health": {"Check": _ANYBODY, "Watch": _ANY_USER},
    "grpc.reflection.v1.ServerReflection": {"ServerReflectionInfo": _ANY_USER},
    "grpc.reflection.v1alpha.ServerReflection": {"ServerReflectionInfo": _ANY_USER},
    "replication.v1.PeerService": {
        "PeerEndpoint": _ANYBODY,
        "Control": _NODES,
        "Append": _NODES,
        "Bulk": _NODES,
    },
    "streamlog.queues.v1.LeaderService": {"Call": _NODES},
    "streamlog.messaging.v1.LinkService": {"Carry": _NODES},
    "streamlog.messaging.v1.InspectionService": {"Inspect": _NODES},
    "streamlog.cluster.v1.ClusterService": {
        "DescribeNode": _NODES,
        "Execute": _NODES,
        "ReadLog": _NODES,
        "ListMembers": _NODES,
        "AwaitMetadata": _NODES,
    },
    "streamlog.cluster.v1.WatermarkService": {"Watermarks": _NODES},
}
"""The rules of the gRPC methods, by service and method."""


@dataclass(frozen=True, slots=True)
class Delegation:
    """Work that the cluster does later on a user's behalf.

    The work waits while its owner lacks a permission.
    """

    owner: str
    needs: tuple[Right, ...]
    """The owner's required permissions. Here each `field` describes the resource in words."""


_QUEUE_OWNER = "the queue's owner"
_BOUND_TOPICS = "each bound topic"

DELEGATIONS: Final[Mapping[str, Delegation]] = {
    "A queue reads and delivers messages": Delegation(
        _QUEUE_OWNER, (_topic(_READ, _BOUND_TOPICS),)
    ),
    "A queue stores dead letters": Delegation(
        _QUEUE_OWNER, (_topic(_READ, _BOUND_TOPICS), _topic(Operation.WRITE, "dead.letter.topic"))
    ),
    "A queue holds retention back": Delegation(
        _QUEUE_OWNER, (_topic(Operation.ALTER_CONFIGS, _BOUND_TOPICS),)
    ),
    "A scheduled message is stored": Delegation(
        "the user who scheduled it", (_topic(Operation.WRITE, "its topic"),)
    ),
    "The SQS gateway delivers an SNS message": Delegation(
        "the subscription's owner",
        (_topic(_READ, "the SNS topic"), _topic(Operation.WRITE, "the subscribed queue's topic")),
    ),
    "The SQS gateway runs a move task": Delegation(
        "the user who started it",
        (_topic(_READ, "the source's topics"), _topic(Operation.WRITE, "the destination's topic")),
    ),
}
"""The delegations, by a description of the work. To create or alter a queue, the caller needs the
permissions of each delegation that the queue uses.
"""

_ADMINISTRATOR = Rule(_ALTER_CLUSTER.needs)
_NATIVE = Rule()
"""The rule of a Kafka API whose handler calls native methods as the user, so that `RULES` applies."""
_MEMBER = Rule((_group(_READ, "group_id"),))
DESCRIBE_TRANSACTIONS: Final = _transactions(_DESCRIBE)
"""The permission to describe a transactional id, which Kafka's FindCoordinator needs too."""
DESCRIBE_GROUP: Final = _group(_DESCRIBE)

KAFKA_RULES: Final[Mapping[str, Rule]] = {
    "ApiVersions": _ANYBODY,
    "SaslHandshake": _ANYBODY,
    "SaslAuthenticate": _ANYBODY,
    "Produce": _WRITE,
    "Fetch": Rule(each=_topic(_READ), usage=Usage.FETCH),
    "ListOffsets": Rule(each=_topic(_DESCRIBE)),
    "InitProducerId": _NATIVE,
    "AddPartitionsToTxn": Rule(
        (_transactions(Operation.WRITE, "v3_and_below_transactional_id"),),
        each=_topic(Operation.WRITE),
    ),
    "AddOffsetsToTxn": Rule((WRITE_TRANSACTIONS, *_MEMBER.needs)),
    "TxnOffsetCommit": Rule((WRITE_TRANSACTIONS, *_MEMBER.needs), each=_topic(_READ)),
    "EndTxn": Rule((WRITE_TRANSACTIONS,)),
    "ListTransactions": Rule(each=DESCRIBE_TRANSACTIONS),
    "DescribeTransactions": Rule(each=DESCRIBE_TRANSACTIONS),
    "DescribeProducers": Rule(each=_topic(_READ)),
    "WriteTxnMarkers": _ADMINISTRATOR,
    "DeleteRecords": Rule(each=_topic(_DELETE)),
    "FindCoordinator": _NATIVE,
    "JoinGroup": Rule(_MEMBER.needs, each=_topic(_READ)),
    "SyncGroup": _MEMBER,
    "Heartbeat": _MEMBER,
    "LeaveGroup": _MEMBER,
    "OffsetCommit": Rule(_MEMBER.needs, each=_topic(_READ)),
    "OffsetFetch": Rule(each=_topic(_DESCRIBE)),
    "OffsetDelete": Rule((_group(_DELETE, "group_id"),), each=_topic(_READ)),
    "DescribeGroups": Rule(each=_group(_DESCRIBE)),
    "ListGroups": Rule(each=_group(_DESCRIBE)),
    "DeleteGroups": _NATIVE,
    "ConsumerGroupHeartbeat": Rule(_MEMBER.needs, each=_topic(_READ)),
    "ConsumerGroupDescribe": Rule(each=_group(_DESCRIBE)),
    "ShareGroupHeartbeat": Rule(_MEMBER.needs, each=_topic(_READ)),
    "ShareFetch": Rule(_MEMBER.needs, each=_topic(_READ), usage=Usage.FETCH),
    "ShareAcknowledge": Rule(_MEMBER.needs, each=_topic(_READ)),
    "ShareGroupDescribe": Rule(each=_group(_DESCRIBE)),
    "DescribeShareGroupOffsets": Rule(each=_topic(_DESCRIBE)),
    "DeleteShareGroupOffsets": Rule((_group(_DELETE, "group_id"),), each=_topic(_READ)),
    "Metadata": Rule(each=_topic(_DESCRIBE)),
    "DescribeTopicPartitions": Rule(each=_topic(_DESCRIBE)),
    "DescribeQuorum": _DESCRIBE_CLUSTER,
    "ElectLeaders": _ADMINISTRATOR,
    "DescribeCluster": _ANY_USER,
    "CreateTopics": _NATIVE,
    "DeleteTopics": Rule(each=_topic(_DELETE)),
    "CreatePartitions": Rule(each=_topic(Operation.ALTER)),
    "DescribeConfigs": Rule(each=_topic(_DESCRIBE)),
    "AlterConfigs": Rule(each=_topic(Operation.ALTER_CONFIGS)),
    "IncrementalAlterConfigs": Rule(each=_topic(Operation.ALTER_CONFIGS)),
    "DescribeLogDirs": _NATIVE,
    "ListPartitionReassignments": _DESCRIBE_CLUSTER,
    "AlterPartitionReassignments": _ADMINISTRATOR,
    "DescribeAcls": _DESCRIBE_CLUSTER,
    "CreateAcls": _ADMINISTRATOR,
    "DeleteAcls": _ADMINISTRATOR,
    "DescribeUserScramCredentials": _DESCRIBE_CLUSTER,
    "AlterUserScramCredentials": _NATIVE,
    "DescribeClientQuotas": _DESCRIBE_CLUSTER,
}
"""The rules of Kafka's APIs, by their names in Kafka's protocol."""

MESSAGING_RIGHTS: Final[Mapping[str, Right]] = {
    "create or delete a virtual host": Right(ResourceType.CLUSTER, Operation.ALTER),
    "declare an exchange": _exchange(Operation.CREATE),
    "look at an exchange": _exchange(_DESCRIBE),
    "delete an exchange": _exchange(_DELETE),
    "send to an exchange": _exchange(Operation.WRITE),
    "take from an exchange": _exchange(_READ),
    "declare a queue": _topic(Operation.CREATE),
    "look at a queue": _topic(_DESCRIBE),
    "delete a queue": _topic(_DELETE),
    "send to a queue": _topic(Operation.WRITE),
    "take from a queue": _topic(_READ),
    "declare a topic": _topic(Operation.CREATE),
    "look at a topic": _topic(_DESCRIBE),
    "delete a topic": _topic(_DELETE),
    "send to a topic": _topic(Operation.WRITE),
    "take from a topic": _topic(_READ),
    "send to an MQTT topic": _mqtt_topic(Operation.WRITE),
    "take from an MQTT topic": _mqtt_topic(_READ),
    "take from a native queue": _group(_READ),
    "look at a native queue": _group(_DESCRIBE),
    "change a native queue": _group(_DELETE),
}
"""The permission for each use of the messaging core, in any protocol.

A queue has the ACLs of the topic `mq.VHOST.QUEUE`, and an exchange is named `VHOST/EXCHANGE`. A
binding, a dead-letter exchange and an alternate exchange each take from one thing and send to another.
Consuming and purging take from a queue. The default exchange sends to the queue or topic itself.
"""
