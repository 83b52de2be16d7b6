"""Helpers for Kafka admin requests that list several items, such as topics or users.

The items (entries) are handled in sequence, and each succeeds or fails independently.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable, Iterable
from contextlib import asynccontextmanager
from typing import Any, Protocol, TypeVar

from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code


class ResultWithError(Protocol):
    """Any Kafka response, or part of a response, that has an error code and an error message."""

    error_code: int
    error_message: str | None


EntryT = TypeVar("EntryT")
KeyT = TypeVar("KeyT", bound=Hashable)
ResultT = TypeVar("ResultT", bound=ResultWithError)


def invalid_request_error(text: str) -> StreamlogError:
    """Return an INVALID_REQUEST error, for a Kafka admin request that streamlog cannot carry out."""
    return StreamlogError(Reason.INVALID_REQUEST, text)


def with_error(result: ResultT, error: StreamlogError) -> ResultT:
    """Set a result's Kafka error code and message from `error`, and return the same result."""
    result.error_code = kafka_error_code(error)
    result.error_message = error.message
    return result


def top_level_error_builder(
    response_class: Callable[[], ResultT],
) -> Callable[[Any, StreamlogError], ResultT]:
    """Return a function that builds a response of this class with only its top-level error set.

    The function is meant for `KafkaApi.error_response`.
    """
    return lambda _, error: with_error(response_class(), error)


@asynccontextmanager
async def capture_error_in(
    result: ResultWithError, invalid_request_code: ErrorCode = ErrorCode.INVALID_REQUEST
) -> AsyncIterator[None]:
    """Catch a StreamlogError from the `with` block, and store it as the result's Kafka error.

    `invalid_request_code` replaces the code INVALID_REQUEST. Other tasks get to run before the block starts.
    """
    await asyncio.sleep(0)
    try:
        yield
    except StreamlogError as error:
        if with_error(result, error).error_code == ErrorCode.INVALID_REQUEST:
            result.error_code = invalid_request_code


def group_by(entries: Iterable[EntryT], key: Callable[[EntryT], KeyT]) -> dict[KeyT, list[EntryT]]:
    """Group entries by key, with the keys in the order of their first appearance."""
    groups: dict[KeyT, list[EntryT]] = {}
    for entry in entries:
        groups.setdefault(key(entry), []).append(entry)
    return groups


def require_single_entry(name: str, entries: list[EntryT]) -> EntryT:
    """Return the request's only entry for a name. Raises INVALID_REQUEST if the name is repeated."""
    if len(entries) > 1:
        raise invalid_request_error(
            f"{name[:255]!r} is named {len(entries)} times in the request: name it once"
        )
    return entries[0]
