"""Defines the reasons of the errors that clients see, and the exception that carries them.

A reason is a stable name. It determines the status code, whether a retry can help, and whether the
operation may have taken effect anyway ("indefinite"). The code that raises an error cannot vary
these. `docs/reference/errors.md` is generated from the table of reasons.

Streams carry an error as `streamlog.v1.Error`, and unary calls as the details of a
google.rpc.Status. `streamlog/serving/error_mapping.py` writes the first,
`streamlog/cluster/calls.py` writes the second, and `streamlog/client/errors.py` reads both. Status
codes are google.rpc.Code numbers (AIP-193).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from types import MappingProxyType
from typing import Final

from streamlog.model.redaction import redact_and_truncate

INVALID_ARGUMENT = 3
DEADLINE_EXCEEDED = 4
NOT_FOUND = 5
ALREADY_EXISTS = 6
PERMISSION_DENIED = 7
RESOURCE_EXHAUSTED = 8
FAILED_PRECONDITION = 9
ABORTED = 10
OUT_OF_RANGE = 11
UNIMPLEMENTED = 12
INTERNAL = 13
UNAVAILABLE = 14
DATA_LOSS = 15
UNAUTHENTICATED = 16

FORCE_ADVICE: Final = ", or force it"
"""The end of a MAJORITY_AT_RISK message about a node. Commands that cannot force remove it."""


@dataclass(frozen=True, slots=True)
class ReasonInfo:
    """The properties that all errors with one reason share."""

    code: int
    documentation: str
    advice: str
    """The next step for the receiver of the error."""
    retriable: bool = False
    indefinite: bool = False
    """Whether the operation may have taken effect despite the error."""
    metadata: tuple[str, ...] = ()
    """The metadata keys that an error with this reason may carry. Each is optional."""


class Reason(Enum):
    """The stable reasons of errors. Programs depend on their names."""

    # Invalid requests.
    MALFORMED_MESSAGE = ReasonInfo(
        INVALID_ARGUMENT,
        "The request's bytes are not a Protocol Buffers message of the expected type.",
        "Check that the client's code was generated from the .proto files of this version.",
    )
    INVALID_REQUEST = ReasonInfo(
        INVALID_ARGUMENT,
        "A field of the request is missing, contradicts another field, or is out of range.",
        "Correct the request. The message names the field, its value and the allowed range.",
        metadata=("field", "value", "minimum", "maximum", "partitions"),
    )
    UNSUPPORTED_VERSION = ReasonInfo(
        FAILED_PRECONDITION,
        "The client and the node have no protocol version in common, or a node does not know a"
        " command from a newer node.",
        "Upgrade the older side. The message names the versions that each side supports.",
    )
    INVALID_TOPIC_NAME = ReasonInfo(
        INVALID_ARGUMENT,
        "The topic name is not valid. A name has 1 to 249 letters, digits, dots, underscores or"
        " hyphens, all in ASCII, and is not `.` or `..`.",
        "Choose another name.",
        metadata=("name", "length"),
    )
    INVALID_CONFIG = ReasonInfo(
        INVALID_ARGUMENT,
        "A setting is unknown, or its value is not allowed.",
        "Look the setting up in [Configuration](configuration.md). For an unknown setting,"
        " `near` lists similar names.",
        metadata=("key", "value", "allowed", "near"),
    )
    INVALID_PARTITION_COUNT = ReasonInfo(
        INVALID_ARGUMENT,
        "The number of partitions is out of range. The partition count of a topic can grow, but"
        " never shrink.",
        "Ask for a number of partitions between `minimum` and `maximum`.",
        metadata=("value", "minimum", "maximum"),
    )
    INVALID_REPLICATION_FACTOR = ReasonInfo(
        INVALID_ARGUMENT,
        "The replication factor is above 7 or above the number of registered nodes. The error"
        " also occurs when too few nodes are live to give the new partitions a majority, so that"
        " they could not elect a leader.",
        "Ask for a number of replicas between `minimum` and `maximum`, or start more nodes first.",
        metadata=("value", "minimum", "maximum", "nodes"),
    )
    # Authentication and authorization.
    AUTHENTICATION_REQUIRED = ReasonInfo(
        UNAUTHENTICATED,
        "The cluster requires a login, and the call has no credentials.",
        "Give the client a user and password, an API key or a token. See [Manage users and"
        " ACLs](../operators/users-and-acls.md).",
    )
    AUTHENTICATION_FAILED = ReasonInfo(
        UNAUTHENTICATED,
        "The user, password, API key, token or certificate is wrong or has been revoked.",
        "Correct the credentials. Only the node's log says what was wrong with them.",
    )
    SESSION_EXPIRED = ReasonInfo(
        UNAUTHENTICATED,
        "The session token or JWT has expired, or the node has restarted since the login.",
        "Log in again or get a new JWT, and repeat the call. If the error ended a stream, its"
        " unanswered requests may have taken effect.",
        retriable=True,
    )
    AUTHENTICATION_UNAVAILABLE = ReasonInfo(
        UNAVAILABLE,
        "The node cannot verify the JWT, because it does not have the OpenID provider's keys.",
        "Retry after a pause. The node's log tells operators why it cannot fetch the keys.",
        retriable=True,
    )
    PERMISSION_DENIED = ReasonInfo(
        PERMISSION_DENIED,
        "No ACL allows the operation, or an ACL denies it. The error does not reveal whether the"
        " resource exists.",
        "Run `streamlog access check` to see why, and `streamlog acl allow` to grant the"
        " permission.",
        metadata=("principal", "operation", "resource_type", "name"),
    )
    QUOTA_EXCEEDED = ReasonInfo(
        RESOURCE_EXHAUSTED,
        "The user has exceeded a quota, and the call would have to wait for more than a second.",
        "Retry after `retry_after_ms`.",
        retriable=True,
        metadata=("quota",),
    )
    UNKNOWN_ACCESS_ENTRY = ReasonInfo(
        NOT_FOUND,
        "The user, API key, role member, ACL or quota does not exist.",
        "Check the entry that the message names. DescribeAccess lists the existing entries.",
    )
    USER_EXISTS = ReasonInfo(
        ALREADY_EXISTS,
        "A user with this name already exists.",
        "Choose another name, or change that user's password.",
    )
    # Topics and partitions.
    UNKNOWN_TOPIC = ReasonInfo(
        NOT_FOUND,
        "No topic has this name or id.",
        "Create the topic, or refresh the metadata, because a recreated topic has a new id. Just"
        " after a topic is created, other nodes may not know it yet.",
        metadata=("topic", "member_id", "topic_id", "epoch", "partitions"),
    )
    UNKNOWN_PARTITION = ReasonInfo(
        NOT_FOUND,
        "The topic has no partition with this number.",
        "Refresh the metadata, and use a partition in the range that the message names.",
        metadata=("value", "maximum", "partitions"),
    )
    TOPIC_EXISTS = ReasonInfo(
        ALREADY_EXISTS,
        "A topic with this name already exists.",
        "Use another name. If you repeated a CreateTopic call whose outcome was unknown, treat"
        " this error as success.",
        metadata=("topic", "topic_id"),
    )
    RESTORE_IN_PROGRESS = ReasonInfo(
        FAILED_PRECONDITION,
        "The topic is being restored from a backup, and takes no records until that has finished.",
        "Wait for `streamlog backup restore`. If it was interrupted, run it again.",
        metadata=("topic",),
    )
    INTERNAL_TOPIC = ReasonInfo(
        INVALID_ARGUMENT,
        "Names that begin with `__` are reserved for internal topics. Users cannot create,"
        " change, write to or delete them.",
        "Choose another name. To change what an internal topic stores, use the calls for"
        " consumer groups, queues, scheduled messages or schemas.",
        metadata=("topic",),
    )
    # Leadership.
    NOT_LEADER = ReasonInfo(
        UNAVAILABLE,
        "Another node leads the partition.",
        "Send the same request to `leader_address`, unless you already know a leader with a term"
        " above `leader_term`.",
        retriable=True,
        metadata=("leader_node_id", "leader_address", "leader_term"),
    )
    LEADER_NOT_AVAILABLE = ReasonInfo(
        UNAVAILABLE,
        "The node knows no leader for the partition. An election is in progress, or the replica"
        " is still being created.",
        "Refresh the metadata after a pause, and send the same request to the leader.",
        retriable=True,
    )
    LEADERSHIP_LOST = ReasonInfo(
        UNAVAILABLE,
        "The leader stepped down before it knew whether the batch was committed.",
        "Send the same batch to the new leader, with the same producer id and sequence number."
        " The leader recognizes a batch that it already has. Without a producer id, a retry may"
        " store the batch twice.",
        retriable=True,
        indefinite=True,
    )
    METADATA_UNAVAILABLE = ReasonInfo(
        UNAVAILABLE,
        "The metadata leader could not be reached.",
        "Retry after a pause, and try another node too, because a node also returns this error"
        " while it joins its cluster or stops. If the error persists, check that a majority of"
        " the controllers is running.",
        retriable=True,
    )
    METADATA_OUTCOME_UNKNOWN = ReasonInfo(
        UNAVAILABLE,
        "The change was forwarded to the metadata leader, but its outcome is not known.",
        "Check whether the change was made, for example with DescribeTopic, before you repeat it.",
        retriable=True,
        indefinite=True,
    )
    # Batches.
    CORRUPT_BATCH = ReasonInfo(
        INVALID_ARGUMENT,
        "The batch's payload does not match its checksum.",
        "Rebuild the batch from its records. If the error recurs, the client [encodes the"
        " checksum](../internals/formats.md) wrongly, or its memory is faulty.",
    )
    INVALID_BATCH = ReasonInfo(
        INVALID_ARGUMENT,
        "The batch's header contradicts its content, a field is out of range, or a record for a"
        " compacted topic has no key.",
        "Give every record of a compacted topic a key. The error for a missing key has `topic` in"
        " its metadata, and `record_index` if the record was part of a batch. In the other cases,"
        " fix the client that built the batch. The message names the field, its value and the"
        " allowed range.",
        metadata=("topic", "record_index"),
    )
    BATCH_TOO_LARGE = ReasonInfo(
        INVALID_ARGUMENT,
        "The batch is larger than the topic accepts.",
        "Send fewer records per batch, or raise the topic's `max.batch.bytes`.",
        metadata=("max_batch_bytes",),
    )
    INVALID_TIMESTAMP = ReasonInfo(
        INVALID_ARGUMENT,
        "The batch's records are older than the topic allows, or one of them is too far in the"
        " future.",
        "Check that timestamps are in milliseconds since 1970, because a value in seconds looks"
        " like January 1970. If they are correct, raise the topic's"
        " `message.timestamp.before.max.ms` or `message.timestamp.after.max.ms`.",
        metadata=("timestamp_ms",),
    )
    MESSAGE_TOO_LARGE = ReasonInfo(
        INVALID_ARGUMENT,
        "The request is larger than the node's `message.bytes`. In a Subscribe call, a record"
        " needs a larger message than the request's `max_message_bytes` allows.",
        "Send less data per request. As a subscriber, raise your gRPC limit and"
        " `max_message_bytes`, or skip the record by continuing after `offset`. All earlier"
        " records of the partition have been delivered.",
        metadata=("message_bytes", "max_message_bytes", "topic", "partition", "offset"),
    )
    CONDITION_FAILED = ReasonInfo(
        FAILED_PRECONDITION,
        "The conditional write was refused, because `expected_end_offset` is not the partition's"
        " end offset, or because too many producers have written since `earliest_copy_offset`.",
        "Read the new records up to `end_offset`. If the write is still appropriate, repeat it"
        " with that offset in the same field.",
        metadata=("end_offset",),
    )
    OUT_OF_ORDER_SEQUENCE = ReasonInfo(
        FAILED_PRECONDITION,
        "The batch's sequence number leaves a gap, so an earlier batch of this producer is"
        " missing.",
        "Resend the batches in order, starting at `expected_sequence`. If you give one of them"
        " up, continue with a new producer id.",
        metadata=("expected_sequence",),
    )
    DUPLICATE_SEQUENCE = ReasonInfo(
        FAILED_PRECONDITION,
        "The batch's sequence number is older than the producer's last five batches, or the"
        " batch partly overlaps one of them.",
        "Do not resend the batch. It was stored before, but the leader no longer knows its"
        " offset. A client that keeps at most five batches in flight per partition never gets"
        " this error.",
        metadata=("expected_sequence",),
    )
    PRODUCER_FENCED = ReasonInfo(
        FAILED_PRECONDITION,
        "The leader has seen a newer epoch of this producer id, so another producer now uses the"
        " id.",
        "Stop the producer, or continue with a new producer id.",
        metadata=("producer_epoch",),
    )
    TOO_MANY_INFLIGHT = ReasonInfo(
        RESOURCE_EXHAUSTED,
        "The producer already has five uncommitted batches on this partition, which is the limit.",
        "Resend the batch after an earlier one has been answered.",
        retriable=True,
    )
    # Transactions.
    UNKNOWN_TRANSACTIONAL_ID = ReasonInfo(
        NOT_FOUND,
        "The transactional id was never initialized, or was unused for"
        " `transactional.id.expiration.ms`.",
        "Initialize the producer again.",
    )
    INVALID_TRANSACTION_TIMEOUT = ReasonInfo(
        INVALID_ARGUMENT,
        "The transaction timeout is below 1 ms or above `transaction.max.timeout.ms`.",
        "Change the producer's timeout, or raise the nodes' limit.",
    )
    INVALID_TRANSACTION_STATE = ReasonInfo(
        FAILED_PRECONDITION,
        "The request needs a running transaction, and the producer's has ended or has not begun.",
        "Abort the transaction, and begin another.",
    )
    TRANSACTION_TIMED_OUT = ReasonInfo(
        ABORTED,
        "The coordinator has aborted the transaction, because of its timeout or for an operator."
        " None of its records or offsets count.",
        "Repeat the work in another transaction, under a new epoch, which client libraries get by"
        " themselves. Use shorter transactions or a longer timeout.",
    )
    CONCURRENT_TRANSACTIONS = ReasonInfo(
        UNAVAILABLE,
        "The producer's last transaction is decided, but not all of its partitions know that yet."
        " Or a transaction that has not ended may still change the requested offsets.",
        "Retry. If it lasts, a partition has no leader, or that transaction's producer has died.",
        retriable=True,
    )
    TOO_MANY_TRANSACTIONAL_IDS = ReasonInfo(
        RESOURCE_EXHAUSTED,
        "The coordinator has as many transactional ids as it may keep.",
        "Reuse ids, or lower `transactional.id.expiration.ms`.",
    )
    # Reading.
    OFFSET_OUT_OF_RANGE = ReasonInfo(
        OUT_OF_RANGE,
        "The offset is before the start or beyond the end of the partition's log.",
        "Continue from `log_start_offset` or from `high_watermark`, whichever suits the"
        " application. Records before `log_start_offset` have been deleted.",
        metadata=(
            "log_start_offset",
            "high_watermark",
            "value",
            "minimum",
            "maximum",
            "partitions",
        ),
    )
    OFFSET_NOT_AVAILABLE = ReasonInfo(
        UNAVAILABLE,
        "The partition's new leader does not yet know how far the log is committed, or the object"
        " store that has the records cannot be read.",
        "Retry after a short pause. A new leader needs one round trip to a majority of the replicas.",
        retriable=True,
    )
    CORRUPT_LOG = ReasonInfo(
        DATA_LOSS,
        "Data that this node stores fails its checksum. Other replicas have their own copies.",
        "Refresh the metadata after a pause, and read from the leader. The node's log names the"
        " file, and operators can [follow the"
        " repair](../operators/disks.md#respond-to-damaged-data).",
        retriable=True,
    )
    # Consumer groups.
    INVALID_GROUP_NAME = ReasonInfo(
        INVALID_ARGUMENT,
        "The consumer group's name is not valid. A name has 1 to 249 printable characters, and"
        " is not `.` or `..`.",
        "Choose another name.",
        metadata=("name", "maximum", "length"),
    )
    INVALID_PATTERN = ReasonInfo(
        INVALID_ARGUMENT,
        "The subscription's topic pattern is not valid, or is too large.",
        "Correct the pattern. The message says where the problem is.",
        metadata=("maximum", "pattern", "length", "at"),
    )
    UNKNOWN_ASSIGNOR = ReasonInfo(
        INVALID_ARGUMENT,
        "No partition assignor has this name.",
        "Use one of the assignors that the message lists.",
        metadata=("assignor",),
    )
    UNKNOWN_GROUP = ReasonInfo(
        NOT_FOUND,
        "No consumer group has this name.",
        "Check the name. A consumer group exists from its first member or committed offset until"
        " it is deleted or its offsets expire.",
        metadata=("group",),
    )
    UNKNOWN_MEMBER = ReasonInfo(
        NOT_FOUND,
        "The member has left the consumer group, has expired, or has been replaced.",
        "Give up all partitions without committing, and join again with a new member id and"
        " epoch 0.",
        metadata=("group", "member_id"),
    )
    STALE_MEMBER_EPOCH = ReasonInfo(
        FAILED_PRECONDITION,
        "The member is fenced, because it does not own the partition at the epoch in its"
        " request. No part of the request took effect.",
        "Give up every partition that is not in the member's newest assignment.",
        metadata=("member_id", "epoch", "maximum", "partitions"),
    )
    STALE_CATALOG = ReasonInfo(
        UNAVAILABLE,
        "The coordinator's topic metadata is older than the metadata that the consumer group has"
        " already used.",
        "Retry after a pause, so that the coordinator can catch up.",
        retriable=True,
        metadata=("value", "minimum"),
    )
    INSTANCE_ID_IN_USE = ReasonInfo(
        ALREADY_EXISTS,
        "Another member with this instance id is connected.",
        "Stop one of the two members, or give each its own instance id.",
        retriable=True,
        metadata=("member_id", "instance_id"),
    )
    INCONSISTENT_GROUP_PROTOCOL = ReasonInfo(
        FAILED_PRECONDITION,
        "The consumer group's members use another protocol, such as Kafka's classic protocol.",
        "Stop those members first, or use another consumer group. A consumer group keeps its"
        " offsets when its protocol changes.",
    )
    REBALANCE_IN_PROGRESS = ReasonInfo(
        FAILED_PRECONDITION,
        "A consumer group that uses Kafka's classic protocol is rebalancing.",
        "No action is needed. Only Kafka clients get this error, and they rejoin automatically.",
    )
    GROUP_FULL = ReasonInfo(
        RESOURCE_EXHAUSTED,
        "The consumer group has the maximum number of members, or a classic Kafka group has"
        " reached its limit on member metadata and assignments.",
        "Run fewer members, and let each read more partitions.",
        retriable=True,
        metadata=("value", "maximum"),
    )
    GROUP_NOT_EMPTY = ReasonInfo(
        FAILED_PRECONDITION,
        "The operation needs a consumer group without members, and this one has members."
        " The same error is returned if an open transaction has staged the affected offsets.",
        "Stop the members first, or end the transaction. To commit offsets while members run,"
        " commit from a member.",
        retriable=True,
        metadata=("value", "maximum"),
    )
    GROUP_SUBSCRIBED = ReasonInfo(
        FAILED_PRECONDITION,
        "The committed offsets cannot be deleted, because members of the consumer group"
        " subscribe to the topic.",
        "Stop the members first, or reset the committed offsets instead.",
        retriable=True,
        metadata=("members", "partitions"),
    )
    METADATA_TOO_LARGE = ReasonInfo(
        INVALID_ARGUMENT,
        "The metadata of committed offsets, or the state of a message session, is too large.",
        "Store less. The message names its size and the limit.",
        metadata=("value", "maximum"),
    )
    TOO_MANY_PARTITIONS = ReasonInfo(
        INVALID_ARGUMENT,
        "The request names too many partitions, or the consumer group's subscriptions cover too"
        " many.",
        "Split the request, or split the consumer group.",
        metadata=("value", "maximum"),
    )
    TOO_MANY_TOPICS = ReasonInfo(
        INVALID_ARGUMENT,
        "The subscription names too many topics, or the consumer group's subscriptions cover too"
        " many.",
        "Subscribe with a pattern instead of a long list, or split the consumer group.",
        metadata=("value", "maximum"),
    )
    TOO_MANY_PATTERNS = ReasonInfo(
        INVALID_ARGUMENT,
        "The consumer group's members use too many different topic patterns.",
        "Give all members the same pattern.",
        metadata=("value", "maximum"),
    )
    TOO_MANY_GROUPS = ReasonInfo(
        RESOURCE_EXHAUSTED,
        "The coordinator has reached its limit on consumer groups.",
        "Delete consumer groups that are no longer used.",
        retriable=True,
        metadata=("maximum", "groups"),
    )
    TOO_MANY_COMMITS = ReasonInfo(
        RESOURCE_EXHAUSTED,
        "The coordinator has reached its limit on committed offsets.",
        "Delete consumer groups or committed offsets that are no longer used.",
        retriable=True,
        metadata=("value", "maximum"),
    )
    STREAM_REPLACED = ReasonInfo(
        ABORTED,
        "The member opened another stream, which replaced this one.",
        "No action is needed if the same process opened it. Otherwise two processes share a"
        " member id, so generate member ids at random.",
    )
    # Queues.
    UNKNOWN_QUEUE = ReasonInfo(
        NOT_FOUND,
        "No queue has this name.",
        "Check the name, or create the queue.",
        metadata=("queue",),
    )
    QUEUE_EXISTS = ReasonInfo(
        ALREADY_EXISTS,
        "A queue with this name already exists, and its definition is different.",
        "Alter the existing queue, or use another name.",
        metadata=("queue",),
    )
    TOO_MANY_QUEUES = ReasonInfo(
        FAILED_PRECONDITION,
        "The coordinator for this queue name has reached its limit on queues.",
        "Delete queues that are no longer used.",
        metadata=("queue",),
    )
    UNKNOWN_VIRTUAL_HOST = ReasonInfo(
        NOT_FOUND,
        "No virtual host has this name.",
        "Check the name, or create the virtual host.",
    )
    UNKNOWN_EXCHANGE = ReasonInfo(
        NOT_FOUND,
        "The virtual host has no exchange with this name.",
        "Check the name, or declare the exchange.",
    )
    DECLARATION_CONFLICT = ReasonInfo(
        FAILED_PRECONDITION,
        "An exchange or a queue exists with other properties, or the condition of a deletion is"
        " not met.",
        "Declare it with its current properties, which the message names, or delete it first.",
    )
    QUEUE_LOCKED = ReasonInfo(
        FAILED_PRECONDITION,
        "The queue is exclusive to another connection.",
        "Use another name, or close that connection.",
    )
    RESOURCE_RESERVED = ReasonInfo(
        FAILED_PRECONDITION,
        "The name, the exchange, the topic or the native queue is reserved for the messaging core,"
        " or the queue is reserved for an exclusive consumer.",
        "Use another name. Manage the queues of virtual hosts with `streamlog messaging`.",
    )
    QUEUE_FULL = ReasonInfo(
        FAILED_PRECONDITION,
        "The queue has reached its length limit, or its limit on memory.",
        "Publish the message again when consumers have caught up.",
    )
    CATALOG_FULL = ReasonInfo(
        FAILED_PRECONDITION,
        "The cluster has reached its limit on exchanges, queues and bindings.",
        "Delete those that are no longer used.",
    )
    HUB_FULL = ReasonInfo(
        FAILED_PRECONDITION,
        "The cluster has reached a limit on MQTT's sessions, their backlogs, subscriptions, retained"
        " messages or unfinished QoS 2 messages, or the disk of the node that keeps them is full.",
        "Delete the sessions or retained messages that are no longer used, or free disk space.",
    )
    SESSION_TAKEN_OVER = ReasonInfo(
        FAILED_PRECONDITION,
        "Another connection of the same user has connected with this MQTT client id, or the lock"
        " on a message session has ended.",
        "Give each MQTT client its own id. Renew a session's lock in time.",
    )
    SCHEDULE_FULL = ReasonInfo(
        FAILED_PRECONDITION,
        "The topic's coordinator has reached its limit on the number or the total size of"
        " scheduled messages.",
        "Cancel some scheduled messages, or wait until they are due. Store large values"
        " elsewhere, and schedule a reference to them.",
    )
    SCHEDULE_ID_IN_USE = ReasonInfo(
        ALREADY_EXISTS,
        "The id belongs to a scheduled message with a different record or time, or to one that"
        " was cancelled.",
        "Choose another id. An id becomes free five minutes after its message was sent or"
        " cancelled.",
    )
    # The schema registry.
    INVALID_SUBJECT_NAME = ReasonInfo(
        INVALID_ARGUMENT,
        "The subject's name is not valid. A name has 1 to 255 printable characters, is not `*`, and"
        " does not begin with `:.` or `:*:`.",
        "Choose another name.",
        metadata=("subject",),
    )
    UNKNOWN_SUBJECT = ReasonInfo(
        NOT_FOUND,
        "No subject has this name, or all of its versions are soft-deleted.",
        "Check the name, or register a schema under it.",
        metadata=("subject",),
    )
    UNKNOWN_SUBJECT_VERSION = ReasonInfo(
        NOT_FOUND,
        "The subject has no version with this number, or the version is soft-deleted.",
        "List the subject's versions, or ask for the latest one.",
        metadata=("subject", "version"),
    )
    UNKNOWN_SCHEMA = ReasonInfo(
        NOT_FOUND,
        "No schema has this id, or the subject has no version with this schema. `is_empty` is"
        " present if the registry has no schemas at all.",
        "Register the schema. If a record was written with another registry, [import that"
        " registry's ids](../developers/schema-registry.md#import-another-registry).",
        metadata=("subject", "schema_id", "is_empty"),
    )
    INVALID_SCHEMA = ReasonInfo(
        INVALID_ARGUMENT,
        "The schema breaks a rule of its format, is nested too deeply, or refers to a version that"
        " does not exist.",
        "Correct what the message names. Register a referenced schema before the schemas that"
        " refer to it.",
    )
    SCHEMA_TOO_LARGE = ReasonInfo(
        INVALID_ARGUMENT,
        "The schema, or the total of the schemas that it refers to, is larger than the limit.",
        "Shorten the schema, or split it into schemas that refer to each other.",
    )
    INCOMPATIBLE_SCHEMA = ReasonInfo(
        FAILED_PRECONDITION,
        "The schema breaks the subject's compatibility level.",
        "Change the schema as the message says, use a new subject, or change the subject's level.",
        metadata=("subject", "compatibility"),
    )
    SCHEMA_CONFLICT = ReasonInfo(
        ALREADY_EXISTS,
        "The imported id or version number already belongs to another schema.",
        "Delete the conflicting version permanently, and import again. Import into an empty"
        " registry to avoid conflicts.",
    )
    SCHEMA_REFERENCED = ReasonInfo(
        FAILED_PRECONDITION,
        "The version cannot be deleted, because another schema refers to it.",
        "First delete the versions that have the schema `schema_id`.",
        metadata=("schema_id",),
    )
    ALREADY_SOFT_DELETED = ReasonInfo(
        FAILED_PRECONDITION,
        "The subject or the version is already soft-deleted.",
        "No action is needed. To remove it, delete it permanently.",
        metadata=("subject", "version"),
    )
    NOT_SOFT_DELETED = ReasonInfo(
        FAILED_PRECONDITION,
        "The subject or the version cannot be deleted permanently, because it is not soft-deleted.",
        "Soft-delete it first.",
        metadata=("subject", "version"),
    )
    WRONG_SUBJECT_MODE = ReasonInfo(
        FAILED_PRECONDITION,
        "The mode of the subject or of the registry does not allow the change. The error also"
        " refuses the mode IMPORT while versions exist.",
        "Set the mode that the message names, with `streamlog schema config`.",
        metadata=("subject", "mode"),
    )
    REGISTRY_FULL = ReasonInfo(
        FAILED_PRECONDITION,
        "The schema registry has reached its limit on size, or the subject its limit on versions.",
        "Permanently delete versions that no stored record uses. See [Limits](limits.md).",
    )
    SCHEMA_PARSER_MISSING = ReasonInfo(
        FAILED_PRECONDITION,
        "The node that leads the schema registry, or a node that validates payloads, lacks a library"
        " for this type of schema.",
        "Install the `schemas` extra on every node, and restart the nodes.",
    )
    SCHEMA_VIOLATION = ReasonInfo(
        INVALID_ARGUMENT,
        "The topic validates records, and a key or a value has no schema id, has one that is not in"
        " the topic's subject, or does not match its schema. No record of the batch was stored.",
        "Correct the record or register its schema, and send the batch's other records again. See"
        " [Validate records](../developers/schema-validation.md).",
        metadata=("topic", "subject", "schema_id", "field", "record_index"),
    )
    SCHEMA_REGISTRY_UNAVAILABLE = ReasonInfo(
        UNAVAILABLE,
        "The topic validates records, and the node cannot ask the schema registry about a schema id"
        " that it has not seen yet. Nothing was stored.",
        "Retry after a pause. If the error persists, check that `__schemas` has a leader.",
        retriable=True,
    )
    # Limits and failures of the node.
    OVERLOADED = ReasonInfo(
        RESOURCE_EXHAUSTED,
        "The node has reached one of its limits on work in progress.",
        "Retry the same request with backoff, and wait at least `retry_after_ms`. If the error"
        " persists, see [Limits](limits.md).",
        retriable=True,
    )
    DISK_FULL = ReasonInfo(
        RESOURCE_EXHAUSTED,
        "The leader's disk has no room for new records.",
        "Retry with backoff. An operator must [free disk"
        " space](../operators/troubleshooting.md#disk_full), and writing then resumes"
        " automatically.",
        retriable=True,
    )
    STORAGE_FAILED = ReasonInfo(
        UNAVAILABLE,
        "The leader's disk has failed, and the node stops serving.",
        "Retry as for [LEADERSHIP_LOST](#leadership_lost). Another replica takes over.",
        retriable=True,
        indefinite=True,
    )
    REQUEST_TIMED_OUT = ReasonInfo(
        DEADLINE_EXCEEDED,
        "A majority of the replicas did not respond in time.",
        "Retry as for [LEADERSHIP_LOST](#leadership_lost). If the error persists, check that a"
        " majority of the partition's nodes is running.",
        retriable=True,
        indefinite=True,
    )
    # Joining a cluster.
    CLUSTER_MISMATCH = ReasonInfo(
        FAILED_PRECONDITION,
        "The node belongs to another cluster.",
        "Check that the node's `controllers` are those of this cluster, and that it uses its own"
        " data directory.",
        metadata=("cluster_id",),
    )
    NODE_ID_TAKEN = ReasonInfo(
        FAILED_PRECONDITION,
        "The node id is registered with another data directory, or was removed.",
        "Start the node on its original data directory. A node with an empty directory needs an"
        " id that the cluster has never used.",
        metadata=("node_id", "directory_id", "removed"),
    )
    IDENTITY_IN_USE = ReasonInfo(
        FAILED_PRECONDITION,
        "Another running process uses this node's data directory, or a copy of it.",
        "Stop one of the two processes. Never run a copy beside its original, or after the"
        " original has run again.",
        retriable=True,
        metadata=("node_id",),
    )
    RECOVERY_REFUSED = ReasonInfo(
        FAILED_PRECONDITION,
        "The node refused to force a partition or the metadata to continue without a majority."
        " Either a majority is still alive as far as the node knows, or the node's own replica is"
        " damaged, empty or not a member.",
        "Read the cause in the message, and follow [the recovery"
        " procedure](../operators/troubleshooting.md). If the node's replica is usable,"
        " `end_term`, `end_offset` and `end_slot` say where its log ends.",
        metadata=("end_term", "end_offset", "end_slot"),
    )
    # Changing a cluster.
    UNKNOWN_NODE = ReasonInfo(
        NOT_FOUND,
        "No node with this id is registered.",
        "Use one of the node ids that the message lists.",
        metadata=("node_id",),
    )
    NODE_IN_USE = ReasonInfo(
        FAILED_PRECONDITION,
        "The node still holds replicas, is a controller, or still votes on the metadata until"
        " the new controllers take over.",
        "Drain the node or choose other controllers, and wait until that has finished.",
        metadata=("node_id", "partitions"),
    )
    MAJORITY_AT_RISK = ReasonInfo(
        FAILED_PRECONDITION,
        "The change needs a majority of replicas that is not available, or it would leave a Raft"
        " group without one.",
        "First restart the missing nodes, or add replicas. If a majority is permanently lost,"
        " use `streamlog partition force-recover`.",
        metadata=("node_id", "topic", "partition", "partitions"),
    )
    INTERNAL_ERROR = ReasonInfo(
        INTERNAL,
        "The node encountered a bug.",
        "Report the bug, and include the node's log, which has the details.",
        indefinite=True,
    )

    @property
    def info(self) -> ReasonInfo:
        """The reason's status code, flags and documentation."""
        value = self.value
        assert isinstance(value, ReasonInfo)
        return value


_TEXT_CHARACTERS_MAX: Final = 65_536
"""The length at which an error's texts are truncated.

They may quote a request, and searching megabytes for passwords would block the node.
"""


class StreamlogError(Exception):
    """An error with a stable reason, a message for people and metadata for programs."""

    def __init__(
        self,
        reason: Reason,
        message: str,
        metadata: Mapping[str, str] | None = None,
        *,
        retry_after_ms: int = 0,
    ) -> None:
        self.reason = reason
        self.message = message = redact_and_truncate(message, _TEXT_CHARACTERS_MAX)
        values = {
            key: redact_and_truncate(value, _TEXT_CHARACTERS_MAX)
            for key, value in (metadata or {}).items()
        }
        self.metadata: Mapping[str, str] = MappingProxyType(values)
        self.retry_after_ms = retry_after_ms
        super().__init__(f"{reason.name}: {message}")
