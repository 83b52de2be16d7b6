"""Defines Confluent's error codes, and converts the client's errors to them."""

from __future__ import annotations

from enum import IntEnum
from http import HTTPStatus
from typing import Final

from streamlog.client import ClientError
from streamlog.gateways.rest.errors import HttpRefusal, explain_client_error
from streamlog.model.errors import Reason


class ConfluentErrorCode(IntEnum):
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
    def http_status(self) -> int:
        """The HTTP status of a response with this error code, which is the code's first three digits."""
        return int(str(self.value)[:3])


_MESSAGE_PREFIXES: Final = {
    ConfluentErrorCode.SUBJECT_NOT_FOUND: "Subject not found.",
    ConfluentErrorCode.VERSION_NOT_FOUND: "Version not found.",
    ConfluentErrorCode.SCHEMA_NOT_FOUND: "Schema not found.",
    ConfluentErrorCode.INCOMPATIBLE_SCHEMA: "Schema being registered is incompatible with an earlier schema.",
    ConfluentErrorCode.INVALID_SCHEMA: "Invalid schema.",
    ConfluentErrorCode.INVALID_VERSION: "The specified version is not a valid version id.",
    ConfluentErrorCode.INVALID_COMPATIBILITY: "Invalid compatibility level.",
}
"""Confluent's wording for some errors. Messages begin with it, because programs look for it."""


class RestError(HttpRefusal):
    """An error response of the REST API, with Confluent's error code."""

    def __init__(self, code: ConfluentErrorCode, message: str) -> None:
        if code in _MESSAGE_PREFIXES:
            message = f"{_MESSAGE_PREFIXES[code]} {message}"
        super().__init__(HTTPStatus(code.http_status), message)
        self.code = code


_CODES_BY_REASON: Final = {
    Reason.INVALID_REQUEST.name: ConfluentErrorCode.UNPROCESSABLE,
    Reason.PERMISSION_DENIED.name: ConfluentErrorCode.FORBIDDEN,
    Reason.UNKNOWN_SUBJECT.name: ConfluentErrorCode.SUBJECT_NOT_FOUND,
    Reason.UNKNOWN_SUBJECT_VERSION.name: ConfluentErrorCode.VERSION_NOT_FOUND,
    Reason.UNKNOWN_SCHEMA.name: ConfluentErrorCode.SCHEMA_NOT_FOUND,
    Reason.ALREADY_SOFT_DELETED.name: ConfluentErrorCode.SUBJECT_SOFT_DELETED,
    Reason.NOT_SOFT_DELETED.name: ConfluentErrorCode.SUBJECT_NOT_SOFT_DELETED,
    Reason.INCOMPATIBLE_SCHEMA.name: ConfluentErrorCode.INCOMPATIBLE_SCHEMA,
    Reason.INVALID_SCHEMA.name: ConfluentErrorCode.INVALID_SCHEMA,
    Reason.INVALID_SUBJECT_NAME.name: ConfluentErrorCode.INVALID_SUBJECT,
    Reason.SCHEMA_TOO_LARGE.name: ConfluentErrorCode.SCHEMA_TOO_LARGE,
    Reason.MESSAGE_TOO_LARGE.name: ConfluentErrorCode.SCHEMA_TOO_LARGE,
    Reason.SCHEMA_REFERENCED.name: ConfluentErrorCode.REFERENCE_EXISTS,
    Reason.SCHEMA_CONFLICT.name: ConfluentErrorCode.NOT_PERMITTED,
    Reason.WRONG_SUBJECT_MODE.name: ConfluentErrorCode.NOT_PERMITTED,
    Reason.REGISTRY_FULL.name: ConfluentErrorCode.NOT_PERMITTED,
    Reason.UNSUPPORTED_VERSION.name: ConfluentErrorCode.NOT_PERMITTED,
    Reason.QUOTA_EXCEEDED.name: ConfluentErrorCode.TOO_MANY_REQUESTS,
    Reason.OVERLOADED.name: ConfluentErrorCode.TOO_MANY_REQUESTS,
    Reason.LEADER_NOT_AVAILABLE.name: ConfluentErrorCode.UNKNOWN_LEADER,
    "": ConfluentErrorCode.FORWARDING_FAILED,
}
"""Confluent's error code for each error reason of the cluster.

The empty reason means that no node answered.
"""
_VERSION_CODE_BY_SUBJECT_CODE: Final = {
    ConfluentErrorCode.SUBJECT_SOFT_DELETED: ConfluentErrorCode.VERSION_SOFT_DELETED,
    ConfluentErrorCode.SUBJECT_NOT_SOFT_DELETED: ConfluentErrorCode.VERSION_NOT_SOFT_DELETED,
}


def as_rest_error(error: HttpRefusal | ClientError) -> RestError:
    """Convert a refusal, or an error of the cluster client, to an error of Confluent's REST API.

    If it is unknown whether the request took effect, the HTTP status is always 500 or above.
    """
    if isinstance(error, RestError):
        return error
    if isinstance(error, HttpRefusal):
        codes = (code for code in ConfluentErrorCode if code.http_status == error.status)
        return RestError(min(codes), error.message)
    message = explain_client_error(error)
    if error.indefinite:
        return RestError(ConfluentErrorCode.TIMEOUT, message)
    code = _CODES_BY_REASON.get(error.reason, ConfluentErrorCode.STORE_ERROR)
    if error.metadata.get("version"):
        code = _VERSION_CODE_BY_SUBJECT_CODE.get(code, code)
    return RestError(code, message)
