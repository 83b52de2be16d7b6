"""The client's exceptions, and the functions that create them from a node's answers.

A node reports errors in two forms with the same content: `streamlog.v1.Error` inside streams, and
`google.rpc.Status` in the trailer of a failed unary call.
"""

from __future__ import annotations

import copy
import copyreg
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from streamlog.client.records import TopicPartition
from streamlog.client.transport import NotSent, TlsError, TransportError
from streamlog.model import status_details
from streamlog.model.errors import (
    ABORTED,
    DEADLINE_EXCEEDED,
    FAILED_PRECONDITION,
    INTERNAL,
    INVALID_ARGUMENT,
    RESOURCE_EXHAUSTED,
    UNAVAILABLE,
    Reason,
)
from streamlog.model.redaction import redact_urls
from streamlog.v1.error_pb2 import Error

_RETRIABLE_CODES = frozenset({UNAVAILABLE, RESOURCE_EXHAUSTED, ABORTED, DEADLINE_EXCEEDED})
CANCELLED = 1
UNKNOWN = 2
_GRPC_PREAMBLE: Final = re.compile(
    r"failed to connect to all addresses; last error: (\w+: )?(ipv[46]:\S+ )?"
    r"(Failed to connect to remote host: )?(connect: )?"
)
"""The boilerplate that gRPC puts before the actual reason why a connection failed."""


class ClientError(Exception):
    """The base class of all errors that come from the cluster, the network or the client's state.

    The client retries temporary failures by itself, and raises only when a timeout ends or a retry
    would be unsafe. Errors without a subclass of their own differ in their `reason`.

    Attributes:
        message: A description for people. Its wording may change between releases.
        reason: A stable name such as "UNKNOWN_TOPIC". It is empty for some errors that the client
            detects itself.
        code: The gRPC status code, as a number.
        metadata: Details of the error, as strings by name.
        retriable: Whether the same call may succeed later.
        indefinite: Whether the call may have taken effect although it failed.
        retry_after_ms: How long the node asks the client to wait before a retry, or 0.
        fatal: Whether the object that raised the error is unusable and must be closed.

    Example:
        ```python
        from streamlog.client import ClientError

        try:
            await producer.send("no-such-topic", b"value")
        except ClientError as error:
            print(error.reason, error.retriable, error.indefinite)
        ```
    """

    fatal: bool = False

    def __init__(
        self,
        message: str,
        *,
        reason: str = "",
        code: int = UNKNOWN,
        metadata: Mapping[str, str] | None = None,
        retriable: bool = False,
        indefinite: bool = False,
        retry_after_ms: int = 0,
    ) -> None:
        self.message = message = redact_urls(message)
        self.reason = reason
        self.code = code
        self.metadata: Mapping[str, str] = dict(metadata or {})
        self.retriable = retriable
        self.indefinite = indefinite
        self.retry_after_ms = retry_after_ms
        super().__init__(f"{reason}: {message}" if reason else message)

    def __reduce__(self) -> tuple[Any, ...]:
        """Support copying and pickling, so that a process pool can pass the error on."""
        return copyreg.__newobj__, (type(self), *self.args), self.__dict__  # type: ignore[attr-defined]


class ConnectionLost(ClientError):
    """A node did not answer because it is down or unreachable, or the call was interrupted."""


class TlsFailed(ConnectionLost):
    """The TLS handshake failed: a certificate is not trusted, or only one side uses TLS."""


class AuthenticationFailed(ClientError):
    """The client has no credentials, or they are wrong, expired or revoked."""


class PermissionDenied(ClientError):
    """The user lacks a permission.

    `metadata` names it with the keys "principal", "operation", "resource_type" and "name".
    """


class VersionNotSupported(ClientError):
    """The client and the node have no protocol version in common. This error is fatal."""

    fatal = True


class TopicUnknown(ClientError):
    """The topic does not exist, or it has no such partition."""


class TopicExists(ClientError):
    """A topic with this name already exists."""


class NotLeader(ClientError):
    """The node does not lead the partition. The client normally finds the leader and retries."""


class RecordRejected(ClientError):
    """A record or batch was refused because it is too large, malformed or out of range, because a
    record for a compacted topic has no key, or because it fails the topic's schema validation.
    """


class ConditionFailed(ClientError):
    """A conditional append stored nothing, because the partition does not end where expected.

    `metadata["end_offset"]` is the actual end.
    """


class SequenceBroken(ClientError):
    """A batch cannot be stored in order, because an earlier batch of this producer was lost.

    The batch was not stored, unless `indefinite` is set. The producer continues with a new producer
    id.
    """


class DeliveryTimedOut(ClientError):
    """A record was not acknowledged within `delivery_timeout_ms`.

    `indefinite` is set if the record had been sent, and so may have been stored.
    """


class RecordsLost(ClientError):
    """Records that were sent without a callback failed, and may not have been stored.

    `Producer.flush` and `Producer.close` raise this error.

    Attributes:
        records: The number of records that failed.
        first_error: The error of the first batch that failed.
    """

    def __init__(self, records: int, first_error: ClientError) -> None:
        self.records = records
        self.first_error = first_error
        super().__init__(
            f"{records} records were not acknowledged; the first error: {first_error}",
            reason=first_error.reason,
            code=first_error.code,
            metadata=first_error.metadata,
            retriable=first_error.retriable,
            indefinite=True,
        )


class OffsetOutOfRange(ClientError):
    """An offset is before the start of the partition or after its end.

    `metadata` has the valid range in "log_start_offset" and "high_watermark". If a consumer raised
    the error, it also has "topic" and "partition". Seek to a valid offset to continue.
    """


class DataCorrupt(ClientError):
    """Records are damaged on disk or in transit: they keep failing their checksum, or are malformed."""


class NotReady(ClientError):
    """The producer did not accept a record. Await `Producer.room`, and send the record again."""


class BufferFull(NotReady):
    """The producer's buffer is full of unacknowledged records, or too many commits are pending."""


class TopicNotLoaded(NotReady):
    """An error that is never raised, and exists only for compatibility.

    Records now wait until their topic's metadata has been loaded.
    """


class ClientClosed(ClientError):
    """The object was used after it had been closed. This error is fatal."""

    fatal = True


class WrongUse(ClientError):
    """The program used the client incorrectly.

    For example, it used an object from another thread, event loop or process than the one that owns
    it, or it waited forever on a consumer that has no partitions.
    """

    def __init__(self, message: str) -> None:
        super().__init__(message, code=FAILED_PRECONDITION)


class PositionUnknown(ClientError):
    """A partition has no start position, and the consumer's `no_position` is "error"."""


class RecordUndecodable(ClientError):
    """A record could not be deserialized. The deserializer's exception is the `__cause__`.

    The consumer's position stays at the record. Seek to `offset + 1` to skip it. A table raises the
    error for one key, until that key gets another value.

    Attributes:
        topic: The name of the topic.
        partition: The number of the partition.
        offset: The offset of the record.
    """

    def __init__(
        self, topic: str, partition: int, offset: int, part: str, remedy: str = ""
    ) -> None:
        self.topic = topic
        self.partition = partition
        self.offset = offset
        super().__init__(
            f"the {part} of {topic}/{partition} at offset {offset} could not be deserialized;"
            f" {remedy or f'seek to {offset + 1} to skip it'}",
            code=INVALID_ARGUMENT,
        )


class TableFull(ClientError):
    """A table needs more memory than its `max_bytes` allows. This error is fatal."""

    fatal = True


class QueueUnknown(ClientError):
    """The queue does not exist."""


class QueueExists(ClientError):
    """A queue with this name already exists and has a different definition."""


class SchemaUnknown(ClientError):
    """The subject, the version or the schema does not exist. `reason` says which of them."""


class SchemaRejected(ClientError):
    """A schema is invalid, too large, or incompatible with its subject. `reason` says which."""


class SchemaMismatch(ValueError):
    """A key or a value does not match its schema, or does not fit the class that it is read into.

    Attributes:
        field: The path of the field at fault, such as "items[2].price". It is empty if the problem
            concerns the whole value.
    """

    def __init__(self, message: str, field: str = "") -> None:
        super().__init__(message)
        self.field = field


class FinalError(Exception):
    """Raise this in a queue's handler to make the message a dead letter without further attempts."""

    def __init__(self, *args: object) -> None:
        super().__init__(*args)


class TimeLimitExceeded(BaseException):
    """The exception that interrupts a non-async handler that has run for longer than its `time_limit`.

    It is not an Exception, so a handler's `except Exception` does not swallow it.
    """

    def __init__(self, message: str = "the handler ran for longer than its time limit") -> None:
        super().__init__(message)


class RequestFailed(ClientError):
    """The handler that served a request raised an error."""


class GroupUnknown(ClientError):
    """The consumer group does not exist."""


class GroupInUse(ClientError):
    """The consumer group has members, or members that read the topic. `metadata` counts them."""


class MembershipRefused(ClientError):
    """The coordinator refused to admit the consumer to its consumer group.

    `reason` gives the cause, such as an invalid group name or pattern, an unknown assignor, an
    instance id that is in use, or a full group.
    """


class CommitRefused(ClientError):
    """A commit was refused, and none of its offsets were stored.

    Either the partitions now belong to another member (the reason is STALE_MEMBER_EPOCH or
    UNKNOWN_MEMBER), or the request is invalid.

    Attributes:
        partitions: The partitions for which the commit was refused.
    """

    def __init__(
        self,
        message: str,
        *,
        reason: str = "",
        code: int = FAILED_PRECONDITION,
        metadata: Mapping[str, str] | None = None,
        retriable: bool = False,
        indefinite: bool = False,
        retry_after_ms: int = 0,
        partitions: Sequence[TopicPartition] = (),
    ) -> None:
        self.partitions = list(partitions)
        super().__init__(
            message,
            reason=reason,
            code=code,
            metadata=metadata,
            retriable=retriable,
            indefinite=indefinite,
            retry_after_ms=retry_after_ms,
        )


class TransactionAborted(ClientError):
    """A transaction was aborted, so none of its records or offsets count.

    The failure that caused this is the `__cause__`. If `retriable` is set, the same work may succeed
    in another transaction of the same producer.
    """


class TransactionOutcomeUnknown(ClientError):
    """A commit was requested but not confirmed, so the transaction may or may not count.

    Do not repeat the work before `Transaction.resolve` has returned False.
    """


class ProducerFenced(ClientError):
    """A newer producer has the same transactional id. This error is fatal.

    Nothing of the transaction that raised it counts.
    """

    fatal = True


class ClientDefect(ClientError):
    """A bug in the client ended one of its tasks. All waiting calls fail with this error."""

    fatal = True


_ERROR_CLASS_BY_REASON: Mapping[str, type[ClientError]] = {
    Reason.UNSUPPORTED_VERSION.name: VersionNotSupported,
    Reason.AUTHENTICATION_REQUIRED.name: AuthenticationFailed,
    Reason.AUTHENTICATION_FAILED.name: AuthenticationFailed,
    Reason.PERMISSION_DENIED.name: PermissionDenied,
    Reason.UNKNOWN_TOPIC.name: TopicUnknown,
    Reason.UNKNOWN_PARTITION.name: TopicUnknown,
    Reason.TOPIC_EXISTS.name: TopicExists,
    Reason.NOT_LEADER.name: NotLeader,
    Reason.INVALID_BATCH.name: RecordRejected,
    Reason.BATCH_TOO_LARGE.name: RecordRejected,
    Reason.INVALID_TIMESTAMP.name: RecordRejected,
    Reason.MESSAGE_TOO_LARGE.name: RecordRejected,
    Reason.CORRUPT_BATCH.name: RecordRejected,
    Reason.SCHEMA_VIOLATION.name: RecordRejected,
    Reason.CORRUPT_LOG.name: DataCorrupt,
    Reason.CONDITION_FAILED.name: ConditionFailed,
    Reason.OUT_OF_ORDER_SEQUENCE.name: SequenceBroken,
    Reason.PRODUCER_FENCED.name: SequenceBroken,
    Reason.OFFSET_OUT_OF_RANGE.name: OffsetOutOfRange,
    Reason.UNKNOWN_QUEUE.name: QueueUnknown,
    Reason.QUEUE_EXISTS.name: QueueExists,
    Reason.UNKNOWN_SUBJECT.name: SchemaUnknown,
    Reason.UNKNOWN_SUBJECT_VERSION.name: SchemaUnknown,
    Reason.UNKNOWN_SCHEMA.name: SchemaUnknown,
    Reason.INVALID_SCHEMA.name: SchemaRejected,
    Reason.SCHEMA_TOO_LARGE.name: SchemaRejected,
    Reason.INCOMPATIBLE_SCHEMA.name: SchemaRejected,
    Reason.UNKNOWN_GROUP.name: GroupUnknown,
    Reason.GROUP_NOT_EMPTY.name: GroupInUse,
    Reason.GROUP_SUBSCRIBED.name: GroupInUse,
    Reason.INVALID_GROUP_NAME.name: MembershipRefused,
    Reason.INCONSISTENT_GROUP_PROTOCOL.name: MembershipRefused,
    Reason.INVALID_PATTERN.name: MembershipRefused,
    Reason.UNKNOWN_ASSIGNOR.name: MembershipRefused,
    Reason.INSTANCE_ID_IN_USE.name: MembershipRefused,
    Reason.GROUP_FULL.name: MembershipRefused,
    Reason.TOO_MANY_GROUPS.name: MembershipRefused,
    Reason.TOO_MANY_TOPICS.name: MembershipRefused,
    Reason.TOO_MANY_PATTERNS.name: MembershipRefused,
    Reason.STALE_MEMBER_EPOCH.name: CommitRefused,
    Reason.UNKNOWN_MEMBER.name: CommitRefused,
    Reason.METADATA_TOO_LARGE.name: CommitRefused,
    Reason.TOO_MANY_COMMITS.name: CommitRefused,
}


def error_from_proto(error: Error) -> ClientError:
    """Convert a protobuf `Error` from a node's response to the matching subclass of ClientError."""
    return _ERROR_CLASS_BY_REASON.get(error.reason, ClientError)(
        error.message,
        reason=error.reason,
        code=error.code,
        metadata=dict(error.metadata),
        retriable=error.retriable,
        indefinite=error.indefinite,
        retry_after_ms=error.retry_after_ms,
    )


def error_from_transport(error: TransportError, address: str) -> ClientError:
    """Convert a failed gRPC call to a ClientError, by its status details or else by its status code.

    Without details, a call that was sent counts as `indefinite`, because the code does not say whether
    it took effect.
    """
    details = status_details.decode(error.details)
    was_sent = not isinstance(error, NotSent)
    if details is None or not details.reason:
        message = f"{address}: {error.message or 'the call failed'}"
        retriable = error.code in _RETRIABLE_CODES or error.code == CANCELLED
        error_class = ConnectionLost if retriable else ClientError
        if isinstance(error, TlsError):
            error_class = TlsFailed
        return error_class(message, code=error.code, retriable=retriable, indefinite=was_sent)
    known_reason = Reason.__members__.get(details.reason)
    return _ERROR_CLASS_BY_REASON.get(details.reason, ClientError)(
        details.message or error.message,
        reason=details.reason,
        code=details.code or error.code,
        metadata=details.metadata,
        retriable=known_reason.info.retriable if known_reason else error.code in _RETRIABLE_CODES,
        indefinite=was_sent and (known_reason is None or known_reason.info.indefinite),
        retry_after_ms=details.retry_after_ms,
    )


def local_error(
    reason: Reason, message: str, metadata: Mapping[str, str] | None = None
) -> ClientError:
    """Return the exception for an error that the client detects before it sends anything."""
    return _ERROR_CLASS_BY_REASON.get(reason.name, ClientError)(
        message,
        reason=reason.name,
        code=reason.info.code,
        metadata=metadata,
        retriable=reason.info.retriable,
    )


def as_client_error(error: Exception) -> ClientError:
    """Return a ClientError unchanged, and wrap any other exception in RecordRejected.

    This is for a record that fails after `send` has returned. Its error cannot be raised any more, and
    goes to the delivery callback, which expects a ClientError.
    """
    if isinstance(error, ClientError):
        return error
    type_prefix = "" if isinstance(error, ValueError | TypeError) else f"{type(error).__name__}: "
    rejection = RecordRejected(
        f"{type_prefix}{error}", reason=Reason.INVALID_REQUEST.name, code=INVALID_ARGUMENT
    )
    rejection.__cause__ = error
    return rejection


def client_defect_error(what: str, error: BaseException) -> ClientDefect:
    """Build the ClientDefect that waiting calls raise after `error` has ended a background task."""
    message = f"the {what} failed: {type(error).__name__}: {error}; close it and make another"
    failure = ClientDefect(message, code=INTERNAL, indefinite=True)
    failure.__cause__ = error
    return failure


def copy_error(error: ClientError, *, indefinite: bool | None = None) -> ClientError:
    """Copy an error that goes to several callers or callbacks, because each of them may modify it."""
    error_copy = copy.copy(error)
    if indefinite is not None:
        error_copy.indefinite = indefinite
    return error_copy


def is_access_error(error: ClientError) -> bool:
    """Return whether the error lasts until credentials, permissions or listeners change."""
    access_error_classes = (AuthenticationFailed, PermissionDenied, TlsFailed)
    return isinstance(error, access_error_classes) and not error.retriable


def with_topic_name(error: ClientError, topic: str) -> ClientError:
    """Add the topic's name to a PermissionDenied that lacks it. Return any other error unchanged.

    A leader leaves the name out if the request named the topic by its id.
    """
    if not isinstance(error, PermissionDenied) or error.metadata.get("name"):
        return error
    id_match = re.search(r"the topic with the id \d+", error.message)
    if id_match and topic:
        message = error.message.replace(id_match[0], f"topic {topic!r}")
    else:
        message = f"{error.message} ({topic!r})"
    metadata = {**error.metadata, "name": topic}
    return PermissionDenied(message, reason=error.reason, code=error.code, metadata=metadata)


def no_leader_error(message: str) -> ConnectionLost:
    """Return the retriable error for a partition or a coordinator whose leader is unknown."""
    return ConnectionLost(
        message, reason=Reason.LEADER_NOT_AVAILABLE.name, code=UNAVAILABLE, retriable=True
    )


def closed_error(what: str) -> ClientClosed:
    """Return the error for a call on a closed object."""
    return ClientClosed(f"the {what} is closed", code=FAILED_PRECONDITION)


def message_without_grpc_prefix(error: ClientError) -> str:
    """Return an error's message without gRPC's boilerplate about a failed connection."""
    return _GRPC_PREAMBLE.sub("", error.message)
