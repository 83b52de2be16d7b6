"""Builds the AMQP errors of Service Bus, with the conditions that Azure's SDKs map to exceptions."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.amqp1.errors import Amqp1Condition, Amqp1Error

DEFERRAL_UNSUPPORTED_MESSAGE: Final = (
    "deferral is not supported; schedule a copy and complete the message instead"
)
NO_TRANSACTIONS: Final = "transactions are not supported; send and settle without one"


def argument_error(message: str) -> Amqp1Error:
    """Return Service Bus's `argument-error`, for an invalid argument in a request or a message."""
    return Amqp1Error(Amqp1Condition.ARGUMENT_ERROR, message)


def not_allowed_error(message: str) -> Amqp1Error:
    """Return the `not-allowed` error, for an operation such as sending to a subscription."""
    return Amqp1Error(Amqp1Condition.NOT_ALLOWED, message)


def lock_lost_error() -> Amqp1Error:
    """Return the error for settling or renewing a message whose lock the connection does not hold."""
    error_message = (
        "the message's lock has expired, or the message was settled, or its receiver was closed"
    )
    return Amqp1Error(Amqp1Condition.MESSAGE_LOCK_LOST, error_message)


@contextmanager
def translate_missing_entity(entity: str, *, is_topic: bool = False) -> Iterator[None]:
    """Convert UNKNOWN_QUEUE from the `with` block into the not-found error that Azure's SDKs recognize.

    With `is_topic`, the error says instead that a client must receive from one of the topic's
    subscriptions.
    """
    try:
        yield
    except StreamlogError as error:
        if error.reason is not Reason.UNKNOWN_QUEUE:
            raise
        if is_topic:
            error_message = f"{entity!a:.260} is a topic; receive from one of its subscriptions"
            raise not_allowed_error(error_message) from None
        error_message = f"The messaging entity {entity!a:.260} could not be found."
        hint = "Create it with `streamlog servicebus apply`."
        raise Amqp1Error(Amqp1Condition.NOT_FOUND, f"{error_message} {hint}") from None
