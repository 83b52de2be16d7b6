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


class AllowedCallers(Enum):
    """Who may call an API method: anybody, logged-in users, or only the cluster's nodes."""

    ANYBODY = "anybody"
    USERS = "users"
    NODES = "nodes"


class QuotaKind(Enum):
    """The quota that a call counts toward. Each value is the name of a field of `Quota`."""

    CALL = "calls_per_second"
    PRODUCE = "produce_bytes_per_second"
    FETCH = "fetch_bytes_per_second"
    CHANGE = "changes_per_second"
    """A call that changes the cluster. It is also written to the audit log."""


@dataclass(frozen=True, slots=True)
class RequiredPermission:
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
class AccessRule:
    """The permission that an API method requires of its caller, and the quota that a call counts toward."""

    permissions: tuple[RequiredPermission, ...] = ()
    """The permissions without which the call is refused, or the stream is ended."""
    per_entry_permission: RequiredPermission | None = None
    """The permission that the handler checks for each item, such as a topic, of a request or a listing.

    The handler uses `Call.permit`. An item that fails the check is refused on its own, or is left out
    of the listing.
    """
    quota_kind: QuotaKind = QuotaKind.CALL
    callers: AllowedCallers = AllowedCallers.USERS
    queue_action: str = ""
    """The verb for the method's action on a queue, such as "create", or "" if it uses no queue.

    A permission error names this action, because these methods need a permission on a group resource,
    which users do not expect.
    """


_topic = partial(RequiredPermission, ResourceType.TOPIC)
_group = partial(RequiredPermission, ResourceType.GROUP)
_exchange_permission = partial(RequiredPermission, ResourceType.EXCHANGE)
_mqtt_topic_permission = partial(RequiredPermission, ResourceType.MQTT_TOPIC)
_subject_permission = partial(RequiredPermission, ResourceType.SUBJECT)
_transactions = partial(RequiredPermission, ResourceType.TRANSACTIONAL_ID)
_READ = Operation.READ
_DELETE = Operation.DELETE
_DESCRIBE = Operation.DESCRIBE


def _rule_with_change_quota(*permissions: RequiredPermission) -> AccessRule:
    return AccessRule(permissions, quota_kind=QuotaKind.CHANGE)


def _queue_change_rule(
    action: str, *permissions: RequiredPermission, per_entry: RequiredPermission | None = None
) -> AccessRule:
    return AccessRule(permissions, per_entry, QuotaKind.CHANGE, queue_action=action)


def _queue_read_rule(
    action: str, queue_field: str = "queue", quota_kind: QuotaKind = QuotaKind.FETCH
) -> AccessRule:
    return AccessRule((_group(_READ, queue_field),), _topic(_READ), quota_kind, queue_action=action)


_ANYBODY = AccessRule(callers=AllowedCallers.ANYBODY)
_ANY_USER = AccessRule()
_NODES = AccessRule(callers=AllowedCallers.NODES)
_WRITE_EACH_TOPIC = AccessRule(
    per_entry_permission=_topic(Operation.WRITE), quota_kind=QuotaKind.PRODUCE
)
_DESCRIBE_CLUSTER = AccessRule((RequiredPermission(ResourceType.CLUSTER, _DESCRIBE),))
_ALTER_CLUSTER = _rule_with_change_quota(RequiredPermission(ResourceType.CLUSTER, Operation.ALTER))
_FORCE_RECOVERY = AccessRule(quota_kind=QuotaKind.CHANGE, callers=AllowedCallers.NODES)
"""The access rule for a forced recovery, which only a caller with a node's certificate may request.

A user's login is not used, because the recovery must work while the stored users are unreadable.
"""
_DEFINE_QUEUE = (
    _group(_DELETE, "queue"),
    _topic(_READ, "definition.bindings.topic"),
    _topic(Operation.WRITE, "definition.settings[dead.letter.topic]"),
)
"""The permissions that are needed to create or alter a queue.

A queue uses the ACLs of the group resource with its name. Defining a queue needs DELETE, because a
definition can make the queue drop messages.
"""
_READ_SUBJECT = _subject_permission(_READ, "subject")
_WRITE_SUBJECT = _subject_permission(Operation.WRITE, "subject")
_READ_REFERENCES = _subject_permission(_READ, "schema.references.subject")
WRITE_TRANSACTIONS: Final = _transactions(Operation.WRITE, "transactional_id")
"""The permission to write with a transactional id.

Produce and Kafka's InitProducerId need it too, if the request has a transactional id.
"""

RULES: Final[Mapping[str, Mapping[str, AccessRule]]] = {
    "streamlog.v1.RecordService": {
        "Publish": _WRITE_EACH_TOPIC,
        "PublishStream": _WRITE_EACH_TOPIC,
        "Subscribe": AccessRule((_topic(_READ, "topic"),), quota_kind=QuotaKind.FETCH),
    },
    "streamlog.v1.LogService": {
        "Handshake": _ANY_USER,
        "GetMetadata": AccessRule(per_entry_permission=_topic(_DESCRIBE)),
        "InitProducer": _ANY_USER,
        "Produce": _WRITE_EACH_TOPIC,
        "Fetch": AccessRule(per_entry_permission=_topic(_READ), quota_kind=QuotaKind.FETCH),
        "ListOffsets": AccessRule(per_entry_permission=_topic(_DESCRIBE)),
        "TrimPartitions": AccessRule(
            per_entry_permission=_topic(_DELETE), quota_kind=QuotaKind.CHANGE
        ),
        "EraseKeys": AccessRule(
            (_topic(_DELETE, "topic"),),
            per_entry_permission=_topic(_DELETE),
            quota_kind=QuotaKind.CHANGE,
        ),
        "DescribeErasure": AccessRule((_topic(_DESCRIBE, "topic"),)),
    },
    "streamlog.v1.GroupService": {
        "FindCoordinator": AccessRule((_group(_DESCRIBE, "group"),)),
        "Membership": AccessRule(
            (
                _group(_READ, "join.group"),
                _topic(_READ, "join.topics"),
                _topic(_READ, "join.pattern", is_pattern=True),
                _topic(_READ, "commit.offsets.topic_id"),
            )
        ),
        "CommitOffsets": AccessRule((_group(_READ, "group"), _topic(_READ, "offsets.topic_id"))),
        "FetchOffsets": AccessRule(
            (_group(_DESCRIBE, "group"), _topic(_DESCRIBE, "partitions.topic_id")),
            per_entry_permission=_topic(_DESCRIBE),
        ),
        "ListGroups": AccessRule(per_entry_permission=_group(_DESCRIBE)),
        "DescribeGroup": AccessRule(
            (_group(_DESCRIBE, "group"),), per_entry_permission=_topic(_DESCRIBE)
        ),
        "ResetOffsets": _rule_with_change_quota(
            _group(_READ, "group"), _topic(_READ, "offsets.topic_id")
        ),
        "DeleteOffsets": _rule_with_change_quota(
            _group(_DELETE, "group"), _topic(_READ, "partitions.topic_id")
        ),
        "DeleteGroup": _rule_with_change_quota(_group(_DELETE, "group")),
    },
    "streamlog.v1.TransactionService": {
        "FindTransactionCoordinator": AccessRule((_transactions(_DESCRIBE, "transactional_id"),)),
        "InitTransactions": AccessRule((WRITE_TRANSACTIONS,)),
        "StageOffsets": AccessRule(
            (WRITE_TRANSACTIONS, _group(_READ, "group"), _topic(_READ, "offsets.topic_id"))
        ),
        "EndTransaction": AccessRule((WRITE_TRANSACTIONS,)),
    },
    "streamlog.v1.QueueService": {
        "CreateQueue": _queue_change_rule("create", *_DEFINE_QUEUE),
        "AlterQueue": _queue_change_rule("alter", *_DEFINE_QUEUE, per_entry=_topic(_READ)),
        "DeleteQueue": _queue_change_rule("delete", _group(_DELETE, "queue")),
        "PurgeQueue": _queue_change_rule("purge", _group(_DELETE, "queue")),
        "SeekQueue": _queue_change_rule("seek", _group(_DELETE, "queue"), per_entry=_topic(_READ)),
        "ResolveDeadLetters": _queue_change_rule(
            "resolve the dead letters of", _group(_DELETE, "queue"), _topic(_READ, "topic")
        ),
        "DescribeQueue": AccessRule((_group(_DESCRIBE, "queue"),), queue_action="describe"),
        "ListQueues": AccessRule(per_entry_permission=_group(_DESCRIBE)),
        "Receive": _queue_read_rule("receive from"),
        "Consume": _queue_read_rule("receive from", "start.queue"),
        "Peek": _queue_read_rule("peek at"),
        "Settle": _queue_read_rule("settle the messages of", quota_kind=QuotaKind.CALL),
    },
    "streamlog.v1.ScheduleService": {
        "Schedule": AccessRule((_topic(Operation.WRITE, "topic"),), quota_kind=QuotaKind.PRODUCE),
        "ListScheduled": AccessRule((_topic(_READ, "topic"),), quota_kind=QuotaKind.FETCH),
        "CancelScheduled": AccessRule((_topic(Operation.WRITE, "topic"),)),
        "Reschedule": AccessRule((_topic(Operation.WRITE, "topic"),)),
    },
    "streamlog.v1.SchemaService": {
        "RegisterSchema": _rule_with_change_quota(_WRITE_SUBJECT, _READ_REFERENCES),
        # All subjects share the ids, so choosing one needs a permission on all subjects.
        "ImportSchema": _rule_with_change_quota(
            _subject_permission(Operation.WRITE), _WRITE_SUBJECT, _READ_REFERENCES
        ),
        "FindSchema": AccessRule((_READ_SUBJECT, _READ_REFERENCES)),
        "CheckCompatibility": AccessRule((_READ_SUBJECT, _READ_REFERENCES)),
        "GetSchema": AccessRule(per_entry_permission=_subject_permission(_READ)),
        "ListSchemaUses": AccessRule(per_entry_permission=_subject_permission(_READ)),
        "ListSubjects": AccessRule(per_entry_permission=_subject_permission(_DESCRIBE)),
        "ListSubjectVersions": AccessRule((_subject_permission(_DESCRIBE, "subject"),)),
        "GetSubjectVersion": AccessRule((_READ_SUBJECT,)),
        "ListReferrers": AccessRule((_subject_permission(_DESCRIBE, "subject"),)),
        "DeleteSubjectVersions": _rule_with_change_quota(_subject_permission(_DELETE, "subject")),
        "GetSubjectConfig": AccessRule((_subject_permission(_DESCRIBE, "subject"),)),
        "AlterSubjectConfig": _rule_with_change_quota(
            _subject_permission(Operation.ALTER_CONFIGS, "subject")
        ),
    },
    "streamlog.v1.TransactionAdminService": {
        "ListTransactions": AccessRule(per_entry_permission=_transactions(_DESCRIBE)),
        "DescribeTransaction": AccessRule((_transactions(_DESCRIBE, "transactional_id"),)),
        # Whoever may write with an id can abort its transaction anyway, by taking the id over.
        "AbortTransaction": _rule_with_change_quota(
            _transactions(Operation.WRITE, "transactional_id")
        ),
    },
    # The core applies MESSAGING_PERMISSIONS to changes of its catalog, and counts and audits them.
    "streamlog.v1.MessagingService": {
        "DescribeMessaging": _DESCRIBE_CLUSTER,
        "ListVirtualHosts": _DESCRIBE_CLUSTER,
        "CreateVirtualHost": AccessRule(_ALTER_CLUSTER.permissions),
        "DeleteVirtualHost": AccessRule(_ALTER_CLUSTER.permissions),
        "ListExchanges": AccessRule(per_entry_permission=_exchange_permission(_DESCRIBE)),
        "DeclareExchange": AccessRule(per_entry_permission=_exchange_permission(Operation.CREATE)),
        "DeleteExchange": AccessRule(per_entry_permission=_exchange_permission(_DELETE)),
        "ListMessagingQueues": AccessRule(per_entry_permission=_topic(_DESCRIBE)),
        "DeclareMessagingQueue": AccessRule(per_entry_permission=_topic(Operation.CREATE)),
        "PurgeMessagingQueue": AccessRule(per_entry_permission=_topic(_READ)),
        "DeleteMessagingQueue": AccessRule(per_entry_permission=_topic(_DELETE)),
        "ListBindings": AccessRule(per_entry_permission=_exchange_permission(_DESCRIBE)),
        "DeclareBinding": AccessRule(per_entry_permission=_exchange_permission(_READ)),
        "DeleteBinding": AccessRule(per_entry_permission=_exchange_permission(_READ)),
        "ListConnections": _DESCRIBE_CLUSTER,
        "CloseConnection": _ALTER_CLUSTER,
        "ListConsumers": AccessRule(per_entry_permission=_topic(_DESCRIBE)),
        "PublishMessage": AccessRule(per_entry_permission=_exchange_permission(Operation.WRITE)),
        "TakeMessages": AccessRule(per_entry_permission=_topic(_READ)),
    },
    "streamlog.v1.MqttService": {
        "DescribeMqtt": _DESCRIBE_CLUSTER,
        "ListMqttSessions": _DESCRIBE_CLUSTER,
        "DeleteMqttSession": _ALTER_CLUSTER,
        "ListRetainedMessages": AccessRule(
            per_entry_permission=_mqtt_topic_permission(_READ), quota_kind=QuotaKind.FETCH
        ),
        "DeleteRetainedMessages": AccessRule(
            per_entry_permission=_mqtt_topic_permission(Operation.WRITE),
            quota_kind=QuotaKind.CHANGE,
        ),
    },
    "streamlog.v1.AdminService": {
        "CreateTopic": _rule_with_change_quota(_topic(Operation.CREATE, "name")),
        "AlterTopic": _rule_with_change_quota(_topic(Operation.ALTER_CONFIGS, "name")),
        "AddPartitions": _rule_with_change_quota(_topic(Operation.ALTER, "name")),
        "DeleteTopic": _rule_with_change_quota(_topic(_DELETE, "name")),
        "ListTopics": AccessRule(per_entry_permission=_topic(_DESCRIBE)),
        "DescribeTopic": AccessRule((_topic(_DESCRIBE, "name"),)),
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
        "ForceRecoverPartition": _FORCE_RECOVERY,
        "ForceRecoverMetadata": _FORCE_RECOVERY,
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
        "ReadCut": AccessRule(_ALTER_CLUSTER.permissions),
        "HoldQueues": AccessRule(_ALTER_CLUSTER.permissions),
        "ReadFrames": AccessRule(_ALTER_CLUSTER.permissions, _topic(_READ), QuotaKind.FETCH),
        "RestoreFrames": AccessRule(
            _ALTER_CLUSTER.permissions, _topic(Operation.WRITE), QuotaKind.PRODUCE
        ),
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
class DelegatedWorkRule:
    """The permissions needed for work that the cluster does later on a user's behalf.

    An example is storing a scheduled message. The work waits while its owner lacks a permission.
    """

    owner: str
    permissions: tuple[RequiredPermission, ...]
    """The owner's required permissions. Here each `field` describes the resource in words."""


_QUEUE_OWNER = "the queue's owner"
_BOUND_TOPICS = "each bound topic"

DELEGATIONS: Final[Mapping[str, DelegatedWorkRule]] = {
    "A queue reads and delivers messages": DelegatedWorkRule(
        _QUEUE_OWNER, (_topic(_READ, _BOUND_TOPICS),)
    ),
    "A queue stores dead letters": DelegatedWorkRule(
        _QUEUE_OWNER, (_topic(_READ, _BOUND_TOPICS), _topic(Operation.WRITE, "dead.letter.topic"))
    ),
    "A queue holds retention back": DelegatedWorkRule(
        _QUEUE_OWNER, (_topic(Operation.ALTER_CONFIGS, _BOUND_TOPICS),)
    ),
    "A scheduled message is stored": DelegatedWorkRule(
        "the user who scheduled it", (_topic(Operation.WRITE, "its topic"),)
    ),
    "The SQS gateway delivers an SNS message": DelegatedWorkRule(
        "the subscription's owner",
        (_topic(_READ, "the SNS topic"), _topic(Operation.WRITE, "the subscribed queue's topic")),
    ),
    "The SQS gateway runs a move task": DelegatedWorkRule(
        "the user who started it",
        (_topic(_READ, "the source's topics"), _topic(Operation.WRITE, "the destination's topic")),
    ),
}
"""The permissions for each kind of work that the cluster does later on a user's behalf.

The keys describe the work. To create or alter a queue, the caller needs the permissions for each
kind of work that the queue does.
"""

_ADMINISTRATOR = AccessRule(_ALTER_CLUSTER.permissions)
_CHECKED_BY_NATIVE_METHODS = AccessRule()
"""The rule of a Kafka API whose handler calls native methods as the user, so that `RULES` applies."""
_GROUP_MEMBER = AccessRule((_group(_READ, "group_id"),))
DESCRIBE_TRANSACTIONS: Final = _transactions(_DESCRIBE)
"""The permission to describe a transactional id, which Kafka's FindCoordinator needs too."""
DESCRIBE_GROUP: Final = _group(_DESCRIBE)

KAFKA_RULES: Final[Mapping[str, AccessRule]] = {
    "ApiVersions": _ANYBODY,
    "SaslHandshake": _ANYBODY,
    "SaslAuthenticate": _ANYBODY,
    "Produce": _WRITE_EACH_TOPIC,
    "Fetch": AccessRule(per_entry_permission=_topic(_READ), quota_kind=QuotaKind.FETCH),
    "ListOffsets": AccessRule(per_entry_permission=_topic(_DESCRIBE)),
    "InitProducerId": _CHECKED_BY_NATIVE_METHODS,
    "AddPartitionsToTxn": AccessRule(
        (_transactions(Operation.WRITE, "v3_and_below_transactional_id"),),
        per_entry_permission=_topic(Operation.WRITE),
    ),
    "AddOffsetsToTxn": AccessRule((WRITE_TRANSACTIONS, *_GROUP_MEMBER.permissions)),
    "TxnOffsetCommit": AccessRule(
        (WRITE_TRANSACTIONS, *_GROUP_MEMBER.permissions), per_entry_permission=_topic(_READ)
    ),
    "EndTxn": AccessRule((WRITE_TRANSACTIONS,)),
    "ListTransactions": AccessRule(per_entry_permission=DESCRIBE_TRANSACTIONS),
    "DescribeTransactions": AccessRule(per_entry_permission=DESCRIBE_TRANSACTIONS),
    "DescribeProducers": AccessRule(per_entry_permission=_topic(_READ)),
    "WriteTxnMarkers": _ADMINISTRATOR,
    "DeleteRecords": AccessRule(per_entry_permission=_topic(_DELETE)),
    "FindCoordinator": _CHECKED_BY_NATIVE_METHODS,
    "JoinGroup": AccessRule(_GROUP_MEMBER.permissions, per_entry_permission=_topic(_READ)),
    "SyncGroup": _GROUP_MEMBER,
    "Heartbeat": _GROUP_MEMBER,
    "LeaveGroup": _GROUP_MEMBER,
    "OffsetCommit": AccessRule(_GROUP_MEMBER.permissions, per_entry_permission=_topic(_READ)),
    "OffsetFetch": AccessRule(per_entry_permission=_topic(_DESCRIBE)),
    "OffsetDelete": AccessRule((_group(_DELETE, "group_id"),), per_entry_permission=_topic(_READ)),
    "DescribeGroups": AccessRule(per_entry_permission=_group(_DESCRIBE)),
    "ListGroups": AccessRule(per_entry_permission=_group(_DESCRIBE)),
    "DeleteGroups": _CHECKED_BY_NATIVE_METHODS,
    "ConsumerGroupHeartbeat": AccessRule(
        _GROUP_MEMBER.permissions, per_entry_permission=_topic(_READ)
    ),
    "ConsumerGroupDescribe": AccessRule(per_entry_permission=_group(_DESCRIBE)),
    "ShareGroupHeartbeat": AccessRule(
        _GROUP_MEMBER.permissions, per_entry_permission=_topic(_READ)
    ),
    "ShareFetch": AccessRule(
        _GROUP_MEMBER.permissions, per_entry_permission=_topic(_READ), quota_kind=QuotaKind.FETCH
    ),
    "ShareAcknowledge": AccessRule(_GROUP_MEMBER.permissions, per_entry_permission=_topic(_READ)),
    "ShareGroupDescribe": AccessRule(per_entry_permission=_group(_DESCRIBE)),
    "DescribeShareGroupOffsets": AccessRule(per_entry_permission=_topic(_DESCRIBE)),
    "DeleteShareGroupOffsets": AccessRule(
        (_group(_DELETE, "group_id"),), per_entry_permission=_topic(_READ)
    ),
    "Metadata": AccessRule(per_entry_permission=_topic(_DESCRIBE)),
    "DescribeTopicPartitions": AccessRule(per_entry_permission=_topic(_DESCRIBE)),
    "DescribeQuorum": _DESCRIBE_CLUSTER,
    "ElectLeaders": _ADMINISTRATOR,
    "DescribeCluster": _ANY_USER,
    "CreateTopics": _CHECKED_BY_NATIVE_METHODS,
    "DeleteTopics": AccessRule(per_entry_permission=_topic(_DELETE)),
    "CreatePartitions": AccessRule(per_entry_permission=_topic(Operation.ALTER)),
    "DescribeConfigs": AccessRule(per_entry_permission=_topic(_DESCRIBE)),
    "AlterConfigs": AccessRule(per_entry_permission=_topic(Operation.ALTER_CONFIGS)),
    "IncrementalAlterConfigs": AccessRule(per_entry_permission=_topic(Operation.ALTER_CONFIGS)),
    "DescribeLogDirs": _CHECKED_BY_NATIVE_METHODS,
    "ListPartitionReassignments": _DESCRIBE_CLUSTER,
    "AlterPartitionReassignments": _ADMINISTRATOR,
    "DescribeAcls": _DESCRIBE_CLUSTER,
    "CreateAcls": _ADMINISTRATOR,
    "DeleteAcls": _ADMINISTRATOR,
    "DescribeUserScramCredentials": _DESCRIBE_CLUSTER,
    "AlterUserScramCredentials": _CHECKED_BY_NATIVE_METHODS,
    "DescribeClientQuotas": _DESCRIBE_CLUSTER,
}
"""The rules of Kafka's APIs, by their names in Kafka's protocol."""

MESSAGING_PERMISSIONS: Final[Mapping[str, RequiredPermission]] = {
    "create or delete a virtual host": RequiredPermission(ResourceType.CLUSTER, Operation.ALTER),
    "declare an exchange": _exchange_permission(Operation.CREATE),
    "look at an exchange": _exchange_permission(_DESCRIBE),
    "delete an exchange": _exchange_permission(_DELETE),
    "send to an exchange": _exchange_permission(Operation.WRITE),
    "take from an exchange": _exchange_permission(_READ),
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
    "send to an MQTT topic": _mqtt_topic_permission(Operation.WRITE),
    "take from an MQTT topic": _mqtt_topic_permission(_READ),
    "take from a native queue": _group(_READ),
    "look at a native queue": _group(_DESCRIBE),
    "change a native queue": _group(_DELETE),
}
"""The permission for each action on the messaging core, such as "send to a queue", in any protocol.

A queue has the ACLs of the topic `mq.VHOST.QUEUE`, and an exchange is named `VHOST/EXCHANGE`. A
binding, a dead-letter exchange and an alternate exchange each need "take from" on their source and
"send to" on their destination. Consuming and purging need "take from" on the queue. Publishing to
the default exchange needs "send to" on the queue or topic itself.
"""
