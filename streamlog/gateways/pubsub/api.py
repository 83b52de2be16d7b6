"""Provides the messages of Google's API, and the checks that all its methods share."""

from __future__ import annotations

import warnings
from collections.abc import Collection, Iterable
from types import SimpleNamespace
from typing import Any, Final, TypeAlias

from google.protobuf.unknown_fields import UnknownFieldSet
from grpc import StatusCode

with warnings.catch_warnings():
    # On import, Google's packages announce which versions their future releases will need.
    warnings.simplefilter("ignore", FutureWarning)
    from google.pubsub_v1.types import pubsub

Proto: TypeAlias = Any
"""A message of google.pubsub.v1. Its class is built at run time, so it has no static type."""
pb: Final = SimpleNamespace(**{name: getattr(pubsub, name).pb() for name in pubsub.__all__})
"""The plain protobuf classes, without the slower wrappers that Google's client uses."""
PAGE_SIZE_MAX: Final = 100


class PubSubError(Exception):
    """The gRPC status with which a call fails. `details` is a serialized google.rpc.Status, or empty."""

    def __init__(self, code: StatusCode, message: str, details: bytes = b"") -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.details = details


def invalid_argument(message: str) -> PubSubError:
    """Return the INVALID_ARGUMENT error for a malformed request."""
    return PubSubError(StatusCode.INVALID_ARGUMENT, message)


def unsupported_error(feature: str) -> PubSubError:
    """Return the error for a feature of Pub/Sub that the gateway does not have."""
    error_message = f"The Pub/Sub gateway of streamlog does not support {feature}."
    return PubSubError(StatusCode.UNIMPLEMENTED, error_message)


def require_in_range(name: str, value: int, minimum: int, maximum: int) -> int:
    """Return the value, or raise PubSubError if it is outside the inclusive bounds."""
    if not minimum <= value <= maximum:
        raise invalid_argument(
            f"{name} is {value:,}, but it must be from {minimum:,} to {maximum:,}."
        )
    return value


def duration_ms(name: str, duration: Proto, minimum_s: int, maximum_s: int) -> int:
    """Convert a protobuf Duration to milliseconds, or raise PubSubError if it is out of range."""
    require_in_range(f"{name}.seconds", duration.seconds, minimum_s, maximum_s)
    require_in_range(f"{name}.nanos", duration.nanos, 0, 999_999_999)
    return int(duration.ToMilliseconds())


def check_supported(resource: Proto, supported_fields: Collection[str]) -> None:
    """Raise PubSubError if a topic or subscription sets a field that is not in `supported_fields`.

    An empty protobuf message counts as unset, because some clients send one for an unset field.
    """
    resource_type_name = resource.DESCRIPTOR.name
    for field, value in resource.ListFields():
        if field.name not in supported_fields and (
            not hasattr(value, "ByteSize") or value.ByteSize()
        ):
            raise unsupported_error(f"{resource_type_name}.{field.name}")
    if unknown_fields := UnknownFieldSet(resource):
        raise unsupported_error(
            f"field number {unknown_fields[0].field_number} of {resource_type_name}"
        )


def paginate_names(names: Iterable[str], request: Proto) -> tuple[list[str], str]:
    """Return the names on the requested page, and the token of the next page.

    A token is the last name of its page, so it is valid at every gateway and after any change.
    """
    page_size = require_in_range("page_size", request.page_size, 0, 2**31 - 1)
    page_size = min(page_size or PAGE_SIZE_MAX, PAGE_SIZE_MAX)
    if (page_token := request.page_token) and not page_token.startswith("projects/"):
        raise invalid_argument(
            f"The page_token {page_token[:100]!r} is not the next_page_token of a response."
        )
    remaining_names = sorted(name for name in names if name > page_token)
    return remaining_names[:page_size], remaining_names[page_size - 1] if len(
        remaining_names
    ) > page_size else ""
