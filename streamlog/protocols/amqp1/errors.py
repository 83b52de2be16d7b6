"""Defines the error conditions, from which Qpid JMS chooses the class of its exception."""

from __future__ import annotations

from enum import Enum
from typing import Final

from streamlog.model import errors
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.messaging.errors import MessagingProtocolError


class Amqp1Condition(Enum):
    """An error condition (AMQP 1.0, sections 2.8.15 to 2.8.18 and 4.5.8)."""

    INTERNAL_ERROR = "amqp:internal-error"
    NOT_FOUND = "amqp:not-found"
    UNAUTHORIZED_ACCESS = "amqp:unauthorized-access"
    DECODE_ERROR = "amqp:decode-error"
    RESOURCE_LIMIT_EXCEEDED = "amqp:resource-limit-exceeded"
    INVALID_FIELD = "amqp:invalid-field"
    NOT_IMPLEMENTED = "amqp:not-implemented"
    RESOURCE_LOCKED = "amqp:resource-locked"
    PRECONDITION_FAILED = "amqp:precondition-failed"
    RESOURCE_DELETED = "amqp:resource-deleted"
    ILLEGAL_STATE = "amqp:illegal-state"
    FRAME_SIZE_TOO_SMALL = "amqp:frame-size-too-small"
    CONNECTION_FORCED = "amqp:connection:forced"
    FRAMING_ERROR = "amqp:connection:framing-error"
    HANDLE_IN_USE = "amqp:session:handle-in-use"
    UNATTACHED_HANDLE = "amqp:session:unattached-handle"
    MESSAGE_SIZE_EXCEEDED = "amqp:link:message-size-exceeded"
    UNKNOWN_TRANSACTION = "amqp:transaction:unknown-id"
    ROLLBACK = "amqp:transaction:rollback"
    NOT_ALLOWED = "amqp:not-allowed"
    # Only the clients of Azure Service Bus get the following conditions.
    ARGUMENT_ERROR = "com.microsoft:argument-error"
    ENTITY_ALREADY_EXISTS = "com.microsoft:entity-already-exists"
    MESSAGE_LOCK_LOST = "com.microsoft:message-lock-lost"
    MESSAGE_NOT_FOUND = "com.microsoft:message-not-found"
    SERVER_BUSY = "com.microsoft:server-busy"
    SESSION_CANNOT_BE_LOCKED = "com.microsoft:session-cannot-be-locked"
    SESSION_LOCK_LOST = "com.microsoft:session-lock-lost"
    TIMEOUT = "com.microsoft:timeout"


_CONDITION_BY_REASON: Final = {
    Reason.INVALID_REQUEST: Amqp1Condition.INVALID_FIELD,
    Reason.QUEUE_LOCKED: Amqp1Condition.RESOURCE_LOCKED,
    Reason.QUEUE_FULL: Amqp1Condition.RESOURCE_LIMIT_EXCEEDED,
    Reason.QUOTA_EXCEEDED: Amqp1Condition.RESOURCE_LIMIT_EXCEEDED,
    Reason.UNSUPPORTED_VERSION: Amqp1Condition.NOT_IMPLEMENTED,
    Reason.INTERNAL_ERROR: Amqp1Condition.INTERNAL_ERROR,
}
_CONDITION_BY_STATUS: Final = {
    errors.NOT_FOUND: Amqp1Condition.NOT_FOUND,
    errors.PERMISSION_DENIED: Amqp1Condition.UNAUTHORIZED_ACCESS,
    errors.UNAUTHENTICATED: Amqp1Condition.UNAUTHORIZED_ACCESS,
    errors.RESOURCE_EXHAUSTED: Amqp1Condition.RESOURCE_LIMIT_EXCEEDED,
}


class Amqp1Error(MessagingProtocolError):
    """A reason to reject a message, or to end a link or a connection."""

    code: Amqp1Condition

    def __init__(self, code: Amqp1Condition, text: str, field: str = "") -> None:
        super().__init__(text)
        self.code = code
        self.field = field

    @classmethod
    def from_error(cls, error: Amqp1Error | StreamlogError) -> Amqp1Error:
        """Convert an error to a new Amqp1Error. The result has no traceback, so it is cheap to keep."""
        if isinstance(error, Amqp1Error):
            return cls(error.code, str(error), error.field)
        reason_info = error.reason.info
        is_temporary = reason_info.retriable or reason_info.indefinite
        fallback_condition = (
            Amqp1Condition.CONNECTION_FORCED if is_temporary else Amqp1Condition.PRECONDITION_FAILED
        )
        return cls(
            _CONDITION_BY_REASON.get(error.reason)
            or _CONDITION_BY_STATUS.get(reason_info.code, fallback_condition),
            error.message,
        )


REFUSAL_ERRORS: Final = (Amqp1Error, StreamlogError)


def malformed_error(error_message: str) -> Amqp1Error:
    """Return the error for bytes that cannot be decoded."""
    return Amqp1Error(Amqp1Condition.DECODE_ERROR, error_message)


def unsupported_error(error_message: str) -> Amqp1Error:
    """Return the `amqp:not-implemented` error, for an AMQP feature that streamlog does not support."""
    return Amqp1Error(Amqp1Condition.NOT_IMPLEMENTED, error_message)


def limit_exceeded_error(limit: int, limited_items: str) -> Amqp1Error:
    """Return the error for an exceeded limit. `limited_items` names what the limit counts."""
    return Amqp1Error(
        Amqp1Condition.RESOURCE_LIMIT_EXCEEDED, f"the limit is {limit:,} {limited_items}"
    )
