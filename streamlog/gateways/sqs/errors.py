"""Defines errors with the names and HTTP statuses that AWS uses, and maps client errors to them."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Final, TypeVar

from streamlog.client import ClientError
from streamlog.client.errors import AuthenticationFailed, PermissionDenied
from streamlog.model.errors import INVALID_ARGUMENT, RESOURCE_EXHAUSTED, Reason

_HTTP_STATUS_BY_NAME: Final = {
    "AccessDenied": 403,
    "FilterPolicyLimitExceeded": 403,
    "InvalidClientTokenId": 403,
    "MissingAuthenticationToken": 403,
    "OverLimit": 403,
    "PurgeQueueInProgress": 403,
    "SignatureDoesNotMatch": 403,
    "SubscriptionLimitExceeded": 403,
    "NotFound": 404,
    "ResourceNotFound": 404,
    "ResourceNotFoundException": 404,
    "RequestEntityTooLarge": 413,
    "RequestThrottled": 429,
    "InternalFailure": 500,
    "ServiceUnavailable": 503,
}
_SQS_CODE_PREFIX: Final = "AWS.SimpleQueueService."
_QUERY_ERROR_CODES: Final = {
    "sqs": {
        "QueueDoesNotExist": f"{_SQS_CODE_PREFIX}NonExistentQueue",
        "QueueNameExists": "QueueAlreadyExists",
        **{
            name: _SQS_CODE_PREFIX + name
            for name in (
                "BatchEntryIdsNotDistinct",
                "BatchRequestTooLong",
                "EmptyBatchRequest",
                "InvalidBatchEntryId",
                "MessageNotInflight",
                "PurgeQueueInProgress",
                "TooManyEntriesInBatchRequest",
                "UnsupportedOperation",
            )
        },
    },
    "sns": {
        "AccessDenied": "AuthorizationError",
        "InternalFailure": "InternalError",
        "InvalidParameterValue": "InvalidParameter",
        "MissingParameter": "InvalidParameter",
        "OverLimit": "TopicLimitExceeded",
        "QueueDoesNotExist": "NotFound",
        "RequestThrottled": "Throttled",
    },
}
T = TypeVar("T")


class AwsError(Exception):
    """An error response to a request. `name` is the error's name in the JSON protocol."""

    def __init__(self, name: str, message: str) -> None:
        super().__init__(f"{name}: {message}")
        self.name = name
        self.message = message
        self.status = _HTTP_STATUS_BY_NAME.get(name, 400)
        self.fault = "Sender" if self.status < 500 else "Receiver"

    def code(self, service: str) -> str:
        """Return the error's code in AWS's query protocol, which is the name that most programs see."""
        return _QUERY_ERROR_CODES.get(service, {}).get(self.name, self.name)


def invalid_parameter(name: str, value: object, reason: str) -> AwsError:
    """Return the error for a parameter with an invalid value."""
    error_message = f"Value {value!s:.300} for parameter {name} is invalid. Reason: {reason}."
    return AwsError("InvalidParameterValue", error_message)


def missing_parameter(name: str) -> AwsError:
    """Return the error for a missing parameter."""
    return AwsError("MissingParameter", f"The request must contain the parameter {name}.")


def no_queue_error() -> AwsError:
    """Return the error for a queue that does not exist."""
    return AwsError("QueueDoesNotExist", "The specified queue does not exist.")


async def result_or_error(awaitable: Awaitable[T]) -> T | ClientError:
    """Await a call, and return its result, or the ClientError that it raised."""
    try:
        return await awaitable
    except ClientError as error:
        return error


def as_aws_error(error: AwsError | ClientError) -> AwsError:
    """Convert a client error to the corresponding AWS error.

    The choice matters, because SDKs retry only calls that were throttled or met an unavailable
    service.
    """
    if isinstance(error, AwsError):
        return error
    if error.reason in (Reason.UNKNOWN_QUEUE.name, Reason.UNKNOWN_TOPIC.name):
        return no_queue_error()
    if isinstance(error, PermissionDenied):
        error_name = "AccessDenied"
    elif isinstance(error, AuthenticationFailed):
        error_name = "InvalidClientTokenId"
    elif error.reason == Reason.QUOTA_EXCEEDED.name:
        error_name = "RequestThrottled"
    elif error.code == INVALID_ARGUMENT:
        error_name = "InvalidParameterValue"
    elif error.code == RESOURCE_EXHAUSTED and not error.retriable:
        error_name = "OverLimit"
    else:
        error_name = "ServiceUnavailable"
    return AwsError(error_name, str(error))
