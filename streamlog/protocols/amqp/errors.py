"""Defines AMQP's reply codes, and chooses the one that RabbitMQ would send for each refusal."""

from __future__ import annotations

from enum import IntEnum
from typing import Final

from streamlog.model import errors
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.messaging.errors import (
    MemoryExceeded,
    MessagingProtocolError,
    TooManyConnections,
)


class AmqpReplyCode(IntEnum):
    """An AMQP 0-9-1 reply code.

    If a channel's method fails with a code from 403 to 406, only that channel is closed.
    """

    NO_ROUTE = 312
    CONNECTION_FORCED = 320
    ACCESS_REFUSED = 403
    NOT_FOUND = 404
    RESOURCE_LOCKED = 405
    PRECONDITION_FAILED = 406
    FRAME_ERROR = 501
    COMMAND_INVALID = 503
    CHANNEL_ERROR = 504
    UNEXPECTED_FRAME = 505
    RESOURCE_ERROR = 506
    NOT_ALLOWED = 530
    NOT_IMPLEMENTED = 540
    INTERNAL_ERROR = 541


_CODE_BY_ERROR_TYPE: Final[dict[type, AmqpReplyCode]] = {
    MemoryExceeded: AmqpReplyCode.RESOURCE_ERROR,
    TooManyConnections: AmqpReplyCode.NOT_ALLOWED,
}
_CODE_BY_REASON: Final = {
    Reason.UNKNOWN_VIRTUAL_HOST: AmqpReplyCode.NOT_ALLOWED,
    Reason.UNSUPPORTED_VERSION: AmqpReplyCode.NOT_ALLOWED,
    Reason.QUEUE_LOCKED: AmqpReplyCode.RESOURCE_LOCKED,
    Reason.RESOURCE_RESERVED: AmqpReplyCode.ACCESS_REFUSED,
    Reason.INTERNAL_ERROR: AmqpReplyCode.INTERNAL_ERROR,
}
_CODE_BY_STATUS: Final = {
    errors.NOT_FOUND: AmqpReplyCode.NOT_FOUND,
    errors.PERMISSION_DENIED: AmqpReplyCode.ACCESS_REFUSED,
    errors.UNAUTHENTICATED: AmqpReplyCode.CONNECTION_FORCED,
}


class AmqpError(MessagingProtocolError):
    """A reason to close a channel or a connection."""

    code: AmqpReplyCode

    def __init__(self, code: AmqpReplyCode, text: str) -> None:
        super().__init__(f"{code.name} - {text}")
        self.code = code

    @classmethod
    def from_error(cls, error: AmqpError | StreamlogError) -> AmqpError:
        """Convert an error of the messaging core to an AmqpError.

        A temporary failure becomes CONNECTION_FORCED (320), because clients reconnect after that code,
        but give up after a channel error.
        """
        if isinstance(error, AmqpError):
            return error
        if code := _CODE_BY_ERROR_TYPE.get(type(error)):
            return cls(code, error.message)
        reason_info = error.reason.info
        fallback_code = (
            AmqpReplyCode.CONNECTION_FORCED
            if reason_info.retriable or reason_info.indefinite
            else AmqpReplyCode.PRECONDITION_FAILED
        )
        return cls(
            _CODE_BY_REASON.get(error.reason)
            or _CODE_BY_STATUS.get(reason_info.code, fallback_code),
            error.message,
        )

    @property
    def closes_only_channel(self) -> bool:
        """Whether this error closes only the channel on which it occurred, and not the connection."""
        return AmqpReplyCode.ACCESS_REFUSED <= self.code <= AmqpReplyCode.PRECONDITION_FAILED

    def to_close_arguments(self, method_id: int) -> tuple[int, str, int, int]:
        """Return the arguments of the `channel.close` or `connection.close` that reports this error.

        `method_id` identifies the AMQP method that failed, or is 0 if there is none.
        """
        text = str(self).encode(errors="replace")[:255].decode(errors="ignore")
        return self.code, text, method_id >> 16, method_id & 0xFFFF
