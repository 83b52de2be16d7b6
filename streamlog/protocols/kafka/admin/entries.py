"""Requests whose entries are carried out one after the other, and refused each by itself."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable, Iterable
from contextlib import asynccontextmanager
from typing import Any, Protocol, TypeVar

from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.errors import ErrorCode, code_of


class Result(Protocol):
    """Of an entry, or of a whole request."""

    error_code: int
    error_message: str | None


EntryT = TypeVar("EntryT")
KeyT = TypeVar("KeyT", bound=Hashable)
ResultT = TypeVar("ResultT", bound=Result)


def invalid(text: str) -> StreamlogError:
    """For what Kafka's protocol can say and ours can not."""
    return StreamlogError(Reason.INVALID_REQUEST, text)


def failed(result: ResultT, error: StreamlogError) -> ResultT:
    """The result, with the error in it."""
    result.error_code, result.error_message = code_of(error), error.message
    return result


def as_a_whole(response: Callable[[], ResultT]) -> Callable[[Any, StreamlogError], ResultT]:
    """`Api.refused`, where the response has an error of its own."""
    return lambda _, error: failed(response(), error)


@asynccontextmanager
async def refusing(
    result: Result, if_invalid: ErrorCode = ErrorCode.INVALID_REQUEST
) -> AsyncIterator[None]:
    """Lets the event loop do other work first, and puts a StreamlogError into the result."""
    await asyncio.sleep(0)
    try:
        yield
    except StreamlogError as error:
        if failed(result, error).error_code == ErrorCode.INVALID_REQUEST:
            result.error_code = if_invalid


def grouped(entries: Iterable[EntryT], key: Callable[[EntryT], KeyT]) -> dict[KeyT, list[EntryT]]:
    """In the order of their first appearance."""
    groups: dict[KeyT, list[EntryT]] = {}
    for entry in entries:
        groups.setdefault(key(entry), []).append(entry)
    return groups


def only(name: str, entries: list[EntryT]) -> EntryT:
    """The one entry of a group. Raises INVALID_REQUEST."""
    if len(entries) > 1:
        raise invalid(f"{name[:255]!r} is named {len(entries)} times in the request: name it once")
    return entries[0]
