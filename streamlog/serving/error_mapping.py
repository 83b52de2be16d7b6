"""Translates the errors of lower layers into the errors that clients receive.

Within a stream, an error is a `streamlog.v1.Error`. A call that fails as a whole ends with the
canonical status code and google.rpc.Status details (ErrorInfo and RetryInfo), which
`streamlog.cluster.calls.to_call_failed` adds.
"""

from __future__ import annotations

import logging
from typing import Final, TypeVar

from google.protobuf.message import DecodeError, Message

from consumer_groups.errors import GroupError
from replication import errors as replication_errors
from streamlog.model.errors import Reason, StreamlogError
from streamlog.v1 import error_pb2

logger = logging.getLogger(__name__)

PARTITIONS_NAMED_MAX: Final = 100
"""The most partitions that an error's metadata lists, because that must fit into a gRPC trailer."""

MessageT = TypeVar("MessageT", bound=Message)


def to_streamlog_error(error: BaseException) -> StreamlogError:
    """Convert any exception to a StreamlogError. An unexpected one is logged, and is INTERNAL_ERROR."""
    match error:
        case StreamlogError():
            return error
        case GroupError():
            message = error.args[0] if error.args else str(error)
            # Each error of consumer groups has a public reason of the same name.
            return StreamlogError(
                Reason[error.reason.name], str(message), _group_error_metadata(error)
            )
        case replication_errors.NotLeader():
            # Callers that know the leader's address add it themselves.
            reason = Reason.NOT_LEADER if error.leader else Reason.LEADER_NOT_AVAILABLE
            return StreamlogError(reason, str(error))
        case replication_errors.LeadershipLost():
            return StreamlogError(Reason.LEADERSHIP_LOST, str(error))
        case replication_errors.OffsetOutOfRange():
            return StreamlogError(
                Reason.OFFSET_OUT_OF_RANGE,
                str(error),
                {"log_start_offset": str(error.start), "high_watermark": str(error.end)},
            )
        case replication_errors.Overloaded():
            return StreamlogError(Reason.OVERLOADED, str(error), retry_after_ms=100)
        case replication_errors.DiskFull():
            return StreamlogError(Reason.DISK_FULL, str(error), retry_after_ms=1_000)
        case replication_errors.StorageFailed():
            return StreamlogError(Reason.STORAGE_FAILED, str(error))
        case replication_errors.LogCorrupt():
            return StreamlogError(Reason.CORRUPT_LOG, str(error))
        case replication_errors.StateMachineFailed():
            return StreamlogError(Reason.CORRUPT_LOG, str(error))
        case replication_errors.CommitTimedOut():
            return StreamlogError(Reason.REQUEST_TIMED_OUT, str(error))
        case replication_errors.UnknownGroup():
            return StreamlogError(Reason.LEADER_NOT_AVAILABLE, str(error))
        case TimeoutError():
            return StreamlogError(Reason.REQUEST_TIMED_OUT, "no majority answered in time")
        case _:
            logger.error("defect", exc_info=error)
            return StreamlogError(Reason.INTERNAL_ERROR, f"{type(error).__name__}; see the log")


def _group_error_metadata(error: GroupError) -> dict[str, str]:
    """Return a consumer group error's details as metadata, such as an invalid value and its range.

    Up to PARTITIONS_NAMED_MAX affected partitions are listed as "topic_id/partition", separated by
    commas.
    """
    metadata = dict(error.values)
    if error.partitions:
        listed_partitions = error.partitions[:PARTITIONS_NAMED_MAX]
        metadata["partitions"] = ",".join(
            f"{topic_id}/{partition_index}" for topic_id, partition_index in listed_partitions
        )
    return metadata


def to_proto(error: StreamlogError) -> error_pb2.Error:
    """Convert a StreamlogError to a protobuf `Error`, for a response that reports it in a field."""
    info = error.reason.info
    return error_pb2.Error(
        code=info.code,
        reason=error.reason.name,
        message=error.message,
        metadata=dict(error.metadata),
        retriable=info.retriable,
        retry_after_ms=error.retry_after_ms,
        indefinite=info.indefinite,
    )


def from_proto(error: error_pb2.Error) -> StreamlogError:
    """Convert an error that another node has sent to a StreamlogError."""
    metadata = dict(sorted(error.metadata.items()))
    retry_after_ms = error.retry_after_ms
    return StreamlogError(
        Reason[error.reason], error.message, metadata, retry_after_ms=retry_after_ms
    )


def parse(kind: type[MessageT], data: bytes) -> MessageT:
    """Parse a protobuf message. Raises StreamlogError(MALFORMED_MESSAGE)."""
    try:
        return kind.FromString(data)
    except DecodeError as error:
        raise StreamlogError(
            Reason.MALFORMED_MESSAGE,
            f"{len(data)} bytes are not a {kind.DESCRIPTOR.full_name}: {error}",
        ) from error
