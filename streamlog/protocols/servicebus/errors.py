"""Provides refusals in the form from which Azure's SDKs choose the class of their exception."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.amqp1.errors import Amqp1Condition, Amqp1Error

NO_DEFERRAL: Final = "deferral is not supported; schedule a copy and complete the message instead"
NO_TRANSACTIONS: Final = "transactions are not supported; send and settle without one"


def argument_error(why: str) -> Amqp1Error:
    """Return the error for a wrong argument."""
    return Amqp1Error(Amqp1Condition.ARGUMENT_ERROR, why)


def not_allowed_error(why: str) -> Amqp1Error:
    """Return the error for an operation that does not suit its entity."""
    return Amqp1Error(Amqp1Condition.NOT_ALLOWED, why)


def lock_lost_error() -> Amqp1Error:
    """Return the error for settling or renewing a message whose lock the connection does not hold."""
    why = "the message's lock has expired, or the message was settled, or its receiver was closed"
    return Amqp1Error(Amqp1Condition.MESSAGE_LOCK_LOST, why)


@contextmanager
def translate_missing_entity(entity: str, *, is_topic: bool = False) -> Iterator[None]:
    """Translate a missing queue in the block into the error text that Azure's SDKs search for."""
    try:
        yield
    except StreamlogError as error:
        if error.reason is not Reason.UNKNOWN_QUEUE:
            raise
        if is_topic:
            why = f"{entity!a:.260} is a topic; receive from one of its subscriptions"
            raise not_allowed_error(why) from None
        why = f"The messaging entity {entity!a:.260} could not be found."
        hint = "Create it with `streamlog servicebus apply`."
        raise Amqp1Error(Amqp1Condition.NOT_FOUND, f"{why} {hint}") from None
