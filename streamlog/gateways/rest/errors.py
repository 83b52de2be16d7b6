"""Defines the refusal of a REST request, and words the client's errors for its caller."""

from __future__ import annotations

from http import HTTPStatus

from streamlog.client import ClientError, ConnectionLost
from streamlog.client.errors import message_without_grpc_prefix


class HttpRefusal(Exception):
    """An error response of a REST API, with a message for the caller."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.message = message


def explain_client_error(error: ClientError) -> str:
    """Return the message with which a gateway passes on an error of its cluster client."""
    message = message_without_grpc_prefix(error)
    if isinstance(error, ConnectionLost) and not error.indefinite:
        message = f"the gateway cannot reach the cluster: {message}"
    message = message[:1].upper() + message[1:]
    return (
        f"The request may or may not have taken effect. {message}" if error.indefinite else message
    )
