"""Defines Confluent's error codes, and converts the client's errors to them."""

from __future__ import annotations

from enum import IntEnum
from typing import Final

from streamlog.client import ClientError, ConnectionLost
from streamlog.client.errors import plain_message
from streamlog.gateways.logins import is_refused_login
from streamlog.model.errors import Reason


class Code(IntEnum):
    """The `error_code` of a response. Its first three digits are the HTTP status."""

    BAD_REQUEST = 400
    NOT_FOUND = 404
    METHOD_NOT_ALLOWED = 405
    BODY_TOO_LARGE = 413
    UNPROCESSABLE = 422
    DEFECT = 500
    UNAUTHORIZED = 40101
    FORBIDDEN = 40301
    SUBJECT_NOT_FOUND = 40401
    VERSION_NOT_FOUND = 40402
    SCHEMA_NOT_FOUND = 40403
    SUBJECT_SOFT_DELETED = 40404
    SUBJECT_NOT_SOFT_DELETED = 40405
    VERSION_SOFT_DELETED = 40406
    VERSION_NOT_SOFT_DELETED = 40407
    COMPATIBILITY_NOT_CONFIGURED = 40408
    MODE_NOT_CONFIGURED = 40409
    INCOMPATIBLE_SCHEMA = 40901
    INVALID_SCHEMA = 42201
    INVALID_VERSION = 42202
    INVALID_COMPATIBILITY = 42203
    INVALID_MODE = 42204
    NOT_PERMITTED = 42205
    REFERENCE_EXISTS = 42206
    INVALID_SUBJECT = 42208
    SCHEMA_TOO_LARGE = 42209
    INVALID_RULE_SET = 42210
    TOO_MANY_REQUESTS = 42901
    STORE_ERROR = 50001
    TIMEOUT = 50002
    FORWARDING_FAILED = 50003
    UNKNOWN_LEADER = 50004

    @property
    def status(self) -> int:
        """The HTTP status."""
        return int(str(self.value)[:3])


_HEADLINES: Final = {
    Code.SUBJECT_NOT_FOUND: "Subject not found.",
    Code.VERSION_NOT_FOUND: "Version not found.",
    Code.SCHEMA_NOT_FOUND: "Schema not found.",
    Code.INCOMPATIBLE_SCHEMA: "Schema being registered is incompatible with an earlier schema.",
    Code.INVALID_SCHEMA: "Invalid schema.",
    Code.INVALID_VERSION: "The specified version is not a valid version id.",
    Code.INVALID_COMPATIBILITY: "Invalid compatibility level.",
}
"""Confluent's wording for some errors. Messages begin with it, because programs look for it."""


class RestError(Exception):
    """An error response of the REST API, with Confluent's error code."""

    def __init__(self, code: Code, message: str) -> None:
        if code in _HEADLINES:
            message = f"{_HEADLINES[code]} {message}"
        super().__init__(message)
        self.code, self.message = code, message


_CODES: Final = {
    Reason.INVALID_REQUEST.name: Code.UNPROCESSABLE,
    Reason.PERMISSION_DENIED.name: Code.FORBIDDEN,
    Reason.UNKNOWN_SUBJECT.name: Code.SUBJECT_NOT_FOUND,
    Reason.UNKNOWN_SUBJECT_VERSION.name: Code.VERSION_NOT_FOUND,
    Reason.UNKNOWN_SCHEMA.name: Code.SCHEMA_NOT_FOUND,
    Reason.ALREADY_SOFT_DELETED.name: Code.SUBJECT_SOFT_DELETED,
    Reason.NOT_SOFT_DELETED.name: Code.SUBJECT_NOT_SOFT_DELETED,
    Reason.INCOMPATIBLE_SCHEMA.name: Code.INCOMPATIBLE_SCHEMA,
    Reason.INVALID_SCHEMA.name: Code.INVALID_SCHEMA,
    Reason.INVALID_SUBJECT_NAME.name: Code.INVALID_SUBJECT,
    Reason.SCHEMA_TOO_LARGE.name: Code.SCHEMA_TOO_LARGE,
    Reason.MESSAGE_TOO_LARGE.name: Code.SCHEMA_TOO_LARGE,
    Reason.SCHEMA_REFERENCED.name: Code.REFERENCE_EXISTS,
    Reason.SCHEMA_CONFLICT.name: Code.NOT_PERMITTED,
    Reason.WRONG_SUBJECT_MODE.name: Code.NOT_PERMITTED,
    Reason.REGISTRY_FULL.name: Code.NOT_PERMITTED,
    Reason.UNSUPPORTED_VERSION.name: Code.NOT_PERMITTED,
    Reason.QUOTA_EXCEEDED.name: Code.TOO_MANY_REQUESTS,
    Reason.OVERLOADED.name: Code.TOO_MANY_REQUESTS,
    Reason.LEADER_NOT_AVAILABLE.name: Code.UNKNOWN_LEADER,
    "": Code.FORWARDING_FAILED,
}
"""The codes by reason. A failure without a reason means that no node answered."""
_FOR_A_VERSION: Final = {
    Code.SUBJECT_SOFT_DELETED: Code.VERSION_SOFT_DELETED,
    Code.SUBJECT_NOT_SOFT_DELETED: Code.VERSION_NOT_SOFT_DELETED,
}


def as_rest_error(error: ClientError) -> RestError:
    """Convert a client's error. One whose outcome is unknown never gets a status below 500."""
    message = plain_message(error)
    if isinstance(error, ConnectionLost) and not error.indefinite:
        message = f"the gateway cannot reach the cluster: {message}"
    message = message[:1].upper() + message[1:]
    if error.indefinite:
        return RestError(Code.TIMEOUT, f"The request may or may not have taken effect. {message}")
    if is_refused_login(error):
        return RestError(Code.UNAUTHORIZED, message)
    code = _CODES.get(error.reason, Code.STORE_ERROR)
    if error.metadata.get("version"):
        code = _FOR_A_VERSION.get(code, code)
    return RestError(code, message)
