"""Defines MQTT's reason codes, and maps the errors of the messaging core to them."""

from __future__ import annotations

from enum import IntEnum
from typing import Final

from streamlog.messaging.session import CLOSED_BY_OPERATOR, STOPPING_MESSAGE
from streamlog.model import errors
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.messaging.errors import MessagingProtocolError


class MqttReasonCode(IntEnum):
    """An MQTT 5 reason code (section 2.4 of the specification). Codes of 0x80 and above are failures."""

    SUCCESS = 0x00
    NO_MATCHING_SUBSCRIBERS = 0x10
    NO_SUBSCRIPTION_EXISTED = 0x11
    UNSPECIFIED_ERROR = 0x80
    MALFORMED_PACKET = 0x81
    PROTOCOL_ERROR = 0x82
    IMPLEMENTATION_SPECIFIC_ERROR = 0x83
    UNSUPPORTED_PROTOCOL_VERSION = 0x84
    CLIENT_IDENTIFIER_NOT_VALID = 0x85
    BAD_USER_NAME_OR_PASSWORD = 0x86
    NOT_AUTHORIZED = 0x87
    SERVER_UNAVAILABLE = 0x88
    SERVER_BUSY = 0x89
    SERVER_SHUTTING_DOWN = 0x8B
    BAD_AUTHENTICATION_METHOD = 0x8C
    KEEP_ALIVE_TIMEOUT = 0x8D
    SESSION_TAKEN_OVER = 0x8E
    TOPIC_FILTER_INVALID = 0x8F
    TOPIC_NAME_INVALID = 0x90
    PACKET_IDENTIFIER_NOT_FOUND = 0x92
    RECEIVE_MAXIMUM_EXCEEDED = 0x93
    TOPIC_ALIAS_INVALID = 0x94
    PACKET_TOO_LARGE = 0x95
    QUOTA_EXCEEDED = 0x97
    ADMINISTRATIVE_ACTION = 0x98
    PAYLOAD_FORMAT_INVALID = 0x99
    MAXIMUM_CONNECT_TIME = 0xA0


_CODE_BY_REASON: Final = {
    Reason.AUTHENTICATION_FAILED: MqttReasonCode.BAD_USER_NAME_OR_PASSWORD,
    Reason.SESSION_EXPIRED: MqttReasonCode.MAXIMUM_CONNECT_TIME,
    Reason.SESSION_TAKEN_OVER: MqttReasonCode.SESSION_TAKEN_OVER,
    Reason.UNKNOWN_VIRTUAL_HOST: MqttReasonCode.NOT_AUTHORIZED,
    Reason.RESOURCE_RESERVED: MqttReasonCode.NOT_AUTHORIZED,
    Reason.QUOTA_EXCEEDED: MqttReasonCode.QUOTA_EXCEEDED,
    Reason.QUEUE_FULL: MqttReasonCode.QUOTA_EXCEEDED,
    Reason.HUB_FULL: MqttReasonCode.QUOTA_EXCEEDED,
    Reason.CATALOG_FULL: MqttReasonCode.QUOTA_EXCEEDED,
    Reason.SCHEMA_VIOLATION: MqttReasonCode.PAYLOAD_FORMAT_INVALID,
    Reason.OVERLOADED: MqttReasonCode.SERVER_BUSY,
    Reason.INTERNAL_ERROR: MqttReasonCode.UNSPECIFIED_ERROR,
}
_CODE_BY_MESSAGE: Final = {
    STOPPING_MESSAGE: MqttReasonCode.SERVER_SHUTTING_DOWN,
    CLOSED_BY_OPERATOR: MqttReasonCode.ADMINISTRATIVE_ACTION,
}
"""The codes for temporary failures that only their message text tells apart."""


class MqttError(MessagingProtocolError):
    """A reason to refuse a packet, or to close a connection."""

    code: MqttReasonCode

    def __init__(self, code: MqttReasonCode, text: str) -> None:
        super().__init__(text)
        self.code = code

    @classmethod
    def from_error(cls, error: MqttError | StreamlogError) -> MqttError:
        """Convert an error of the messaging core to an MqttError."""
        if isinstance(error, MqttError):
            return error
        reason_info = error.reason.info
        fallback_code = MqttReasonCode.IMPLEMENTATION_SPECIFIC_ERROR
        if reason_info.code in (errors.PERMISSION_DENIED, errors.UNAUTHENTICATED):
            fallback_code = MqttReasonCode.NOT_AUTHORIZED
        elif reason_info.retriable or reason_info.indefinite:
            fallback_code = _CODE_BY_MESSAGE.get(
                error.message.partition(":")[0], MqttReasonCode.SERVER_UNAVAILABLE
            )
        return cls(_CODE_BY_REASON.get(error.reason, fallback_code), error.message)


def malformed_error(message: str) -> MqttError:
    """Return the error for a packet that cannot be parsed."""
    return MqttError(MqttReasonCode.MALFORMED_PACKET, message)


def protocol_error(message: str) -> MqttError:
    """Return the error for a packet that can be parsed, but that the protocol does not allow."""
    return MqttError(MqttReasonCode.PROTOCOL_ERROR, message)
