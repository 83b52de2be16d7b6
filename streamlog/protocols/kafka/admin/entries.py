"""Helpers for requests whose entries run in sequence and fail independently."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable, Iterable
from contextlib import asynccontextmanager
from typing import Any, Protocol, TypeVar

from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code


class ResultWithError(Protocol):
    """The error fields of an entry's result, or of a whole response."""

    error_code: int
    error_message: str | None


EntryT = TypeVar("EntryT")
KeyT = TypeVar("KeyT", bound=Hashable)
ResultT = TypeVar("ResultT", bound=ResultWithError)


def invalid_request_error(text: str) -> StreamlogError:
    """Return an INVALID_REQUEST error, for a request that has no native equivalent."""
    return StreamlogError(Reason.INVALID_REQUEST, text)


def with_error(result: ResultT, error: StreamlogError) -> ResultT:
    """Put the error into the result, and return the result."""
    result.error_code = kafka_error_code(error)
    result.error_message = error.message
    return result


def top_level_error_builder(
    response: Callable[[], ResultT],
) -> Callable[[Any, StreamlogError], ResultT]:
    """Return an `Api.error_response` function for a response that has its own error fields."""
    return lambda _, error: with_error(response(), error)


@asynccontextmanager
async def capture_error_in(
    result: ResultWithError, if_invalid: ErrorCode = ErrorCode.INVALID_REQUEST
) -> AsyncIterator[None]:
    """Yield to the event loop, run the block, and put its StreamlogError into the result."""
    await asyncio.sleep(0)
    try:
        yield
    except StreamlogError as error:
        if with_error(result, error).error_code == ErrorCode.INVALID_REQUEST:
            result.error_code = if_invalid


def group_by(entries: Iterable[EntryT], key: Callable[[EntryT], KeyT]) -> dict[KeyT, list[EntryT]]:
    """Group entries by key, with the keys in the order of their first appearance."""
    groups: dict[KeyT, list[EntryT]] = {}
    for entry in entries:
        groups.setdefault(key(entry), []).append(entry)
    return groups


def single_entry(name: str, entries: list[EntryT]) -> EntryT:
    """Return the only entry for a name. Raises INVALID_REQUEST if there are several."""
    if len(entries) > 1:
        raise invalid_request_error(
            f"{name[:255]!r} is named {len(entries)} times in the request: name it once"
        )
    return entries[0]
