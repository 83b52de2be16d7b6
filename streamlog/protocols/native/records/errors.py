"""Translates errors of the node's internal client for the callers of RecordService."""

from __future__ import annotations

from replication.background import report_defect
from streamlog.client.errors import ClientDefect, ClientError
from streamlog.model.errors import INTERNAL, Reason, StreamlogError
from streamlog.serving import error_mapping
from streamlog.v1 import error_pb2


def to_proto(error: ClientError) -> error_pb2.Error:
    """Convert an error of the node's internal producer to the protobuf error in a record's result.

    An error that indicates a bug also stops the node, because the producer would never recover from it.
    """
    if isinstance(error, ClientDefect):
        report_defect(error, "producer of RecordService")
    return error_pb2.Error(
        code=error.code or INTERNAL,
        reason=error.reason or Reason.METADATA_UNAVAILABLE.name,
        message=error.message,
        metadata=dict(error.metadata),
        retriable=error.retriable,
        retry_after_ms=error.retry_after_ms,
        indefinite=error.indefinite,
    )


def from_value_error(error: ValueError) -> error_pb2.Error:
    """Convert a ValueError from the client library, about a bad argument, to an INVALID_REQUEST error."""
    return error_mapping.to_proto(StreamlogError(Reason.INVALID_REQUEST, str(error)))


def to_streamlog_error(error: ClientError) -> StreamlogError:
    """Convert an error of the node's internal client to a StreamlogError that fails the whole call."""
    reason = Reason.__members__.get(error.reason, Reason.METADATA_UNAVAILABLE)
    return StreamlogError(
        reason, error.message, dict(error.metadata), retry_after_ms=error.retry_after_ms
    )
