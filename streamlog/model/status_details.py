"""Encodes and decodes the google.rpc.Status that describes a failed unary call.

gRPC carries it in the `grpc-status-details-bin` trailer, where clients in any language can read it.
Following AIP-193, it has two details. `google.rpc.ErrorInfo` holds the stable reason, the domain
"streamlog" and the metadata. `google.rpc.RetryInfo` says how long to wait.

The three messages are small and never change, so they are declared here instead of being imported
from googleapis-common-protos. The wire format is the same. They live in a private descriptor pool,
which cannot collide with that package if a program has loaded it.

Source: google/rpc/status.proto, google/rpc/error_details.proto, google/protobuf/any.proto.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

from streamlog.model.errors import Reason

DOMAIN: Final = "streamlog"
"""The value of `ErrorInfo.domain` in streamlog's gRPC errors. Reasons from other domains are ignored."""

ERROR_INFO_URL: Final = "type.googleapis.com/google.rpc.ErrorInfo"
RETRY_INFO_URL: Final = "type.googleapis.com/google.rpc.RetryInfo"

BYTES_MAX: Final = 4_200
"""The size limit of an encoded status. Clients accept 8 KiB of trailers, base64 adds a third, and
the trailers also hold the message.
"""
TRUNCATION_MARK: Final = "…"
"""The mark at the end of a truncated text."""


@dataclass(frozen=True, slots=True)
class StatusDetails:
    """The decoded status of a failed call. `reason` is empty if the status has no streamlog reason."""

    code: int
    message: str
    reason: str
    metadata: Mapping[str, str]
    retry_after_ms: int


def encode(
    reason: Reason,
    message: str,
    metadata: Mapping[str, str] | None = None,
    retry_after_ms: int = 0,
) -> bytes:
    """Serialize a google.rpc.Status for a reason. The same arguments always give the same bytes.

    If the result would exceed BYTES_MAX, the longest texts are truncated.
    """
    metadata_values = dict(metadata or {})
    encoded_status = _encode_untruncated(reason, message, metadata_values, retry_after_ms)
    characters_max = max(map(len, (message, *metadata_values.values())))
    while len(encoded_status) > BYTES_MAX and characters_max:
        characters_max //= 2
        truncated_metadata = {
            key: _truncate(value, characters_max) for key, value in metadata_values.items()
        }
        encoded_status = _encode_untruncated(
            reason, _truncate(message, characters_max), truncated_metadata, retry_after_ms
        )
    return encoded_status


def _truncate(text: str, characters_max: int) -> str:
    return text if len(text) <= characters_max else text[:characters_max] + TRUNCATION_MARK


def _encode_untruncated(
    reason: Reason, message: str, metadata: Mapping[str, str], retry_after_ms: int
) -> bytes:
    status = _STATUS()
    status.code = reason.info.code
    status.message = message
    error_info = _ERROR_INFO(reason=reason.name, domain=DOMAIN)
    error_info.metadata.update(metadata)
    status.details.add(
        type_url=ERROR_INFO_URL, value=error_info.SerializeToString(deterministic=True)
    )
    if retry_after_ms > 0:
        retry_info = _RETRY_INFO()
        retry_info.retry_delay.seconds, remainder_ms = divmod(retry_after_ms, 1000)
        retry_info.retry_delay.nanos = remainder_ms * 1_000_000
        status.details.add(
            type_url=RETRY_INFO_URL, value=retry_info.SerializeToString(deterministic=True)
        )
    encoded_status: bytes = status.SerializeToString(deterministic=True)
    return encoded_status


def decode(details: bytes) -> StatusDetails | None:
    """Parse a serialized google.rpc.Status. Return None if the bytes are empty or malformed."""
    if not details:
        return None
    try:
        status = _STATUS.FromString(details)
        reason = ""
        metadata = {}
        retry_after_ms = 0
        for detail in status.details:
            if detail.type_url == ERROR_INFO_URL:
                info = _ERROR_INFO.FromString(detail.value)
                if info.domain == DOMAIN:
                    reason = info.reason
                    metadata = dict(info.metadata)
            elif detail.type_url == RETRY_INFO_URL:
                delay = _RETRY_INFO.FromString(detail.value).retry_delay
                retry_after_ms = max(0, delay.seconds * 1000 + delay.nanos // 1_000_000)
    except (DecodeError, UnicodeDecodeError):
        return None
    return StatusDetails(status.code, status.message, reason, metadata, retry_after_ms)


def _build_message_classes() -> tuple[Any, Any, Any]:
    """Build the message classes: Status, ErrorInfo, RetryInfo."""
    field_descriptor = descriptor_pb2.FieldDescriptorProto
    file_descriptor = descriptor_pb2.FileDescriptorProto(
        name="streamlog/google_rpc_subset.proto", package="google.rpc", syntax="proto3"
    )

    def add(
        message: descriptor_pb2.DescriptorProto,
        name: str,
        number: int,
        kind: int,
        of: str = "",
        *,
        repeated: bool = False,
    ) -> None:
        message.field.add(
            name=name,
            number=number,
            type=field_descriptor.Type.ValueType(kind),
            type_name=of or None,
            label=field_descriptor.LABEL_REPEATED if repeated else field_descriptor.LABEL_OPTIONAL,
        )

    detail = file_descriptor.message_type.add(name="Detail")  # google.protobuf.Any on the wire
    add(detail, "type_url", 1, field_descriptor.TYPE_STRING)
    add(detail, "value", 2, field_descriptor.TYPE_BYTES)

    status = file_descriptor.message_type.add(name="Status")
    add(status, "code", 1, field_descriptor.TYPE_INT32)
    add(status, "message", 2, field_descriptor.TYPE_STRING)
    add(status, "details", 3, field_descriptor.TYPE_MESSAGE, ".google.rpc.Detail", repeated=True)

    info = file_descriptor.message_type.add(name="ErrorInfo")
    add(info, "reason", 1, field_descriptor.TYPE_STRING)
    add(info, "domain", 2, field_descriptor.TYPE_STRING)
    entry = info.nested_type.add(name="MetadataEntry")
    entry.options.map_entry = True
    add(entry, "key", 1, field_descriptor.TYPE_STRING)
    add(entry, "value", 2, field_descriptor.TYPE_STRING)
    add(
        info,
        "metadata",
        3,
        field_descriptor.TYPE_MESSAGE,
        ".google.rpc.ErrorInfo.MetadataEntry",
        repeated=True,
    )

    delay = file_descriptor.message_type.add(name="Delay")  # google.protobuf.Duration on the wire
    add(delay, "seconds", 1, field_descriptor.TYPE_INT64)
    add(delay, "nanos", 2, field_descriptor.TYPE_INT32)
    retry = file_descriptor.message_type.add(name="RetryInfo")
    add(retry, "retry_delay", 1, field_descriptor.TYPE_MESSAGE, ".google.rpc.Delay")

    pool = descriptor_pool.DescriptorPool()
    pool.Add(file_descriptor)
    message_classes = (
        message_factory.GetMessageClass(pool.FindMessageTypeByName(f"google.rpc.{name}"))
        for name in ("Status", "ErrorInfo", "RetryInfo")
    )
    status_class, info_class, retry_class = message_classes
    return status_class, info_class, retry_class


_STATUS, _ERROR_INFO, _RETRY_INFO = _build_message_classes()
