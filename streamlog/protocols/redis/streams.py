"""Serves the commands that add to, read and trim streams. `streamlog.messaging.streams` does the work."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

from streamlog.messaging.session import (
    FIRST_ID,
    LAST_ID,
    STREAMS_MAX,
    Cursor,
    Entry,
    EntryId,
    Reading,
    Stream,
    Trim,
    groups_of,
)
from streamlog.model.access.rules import Usage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.redis.commands import (
    SYNTAX,
    WRONG_TYPE,
    Client,
    Command,
    Later,
    integer,
    shown,
    wrong_arity,
)
from streamlog.protocols.redis.resp import NULL_ARRAY, Encoded, RedisError, Reply

INVALID_ID: Final = "ERR Invalid stream ID specified as stream command argument"
_ID: Final = re.compile(rb"(\d{1,20})(?:-(\d{1,20}))?")
_ENDS: Final = {b"-": FIRST_ID, b"+": LAST_ID}


def parse_id(word: bytes, missing_offset: int = 0) -> EntryId:
    """Return an id, whose second part may be missing. Raises RedisError."""
    found = _ID.fullmatch(word)
    parsed = found and EntryId(int(found[1]), int(found[2] or missing_offset))
    if not parsed or max(parsed) > LAST_ID.offset:
        raise RedisError(INVALID_ID)
    return parsed


def parse_range(low: bytes, high: bytes) -> tuple[EntryId, EntryId]:
    """Return the inclusive bounds of a range, in which "(" excludes an id. Raises RedisError."""
    first = _ENDS.get(low) or parse_id(low.removeprefix(b"(")).plus(
        1 if low.startswith(b"(") else 0
    )
    if first > LAST_ID:
        raise RedisError("ERR invalid start ID for the interval")
    last = _ENDS.get(high) or parse_id(high.removeprefix(b"("), LAST_ID.offset)
    if (last := last.plus(-1 if high.startswith(b"(") else 0)) < FIRST_ID:
        raise RedisError("ERR invalid end ID for the interval")
    return first, last


def entry_reply(entry: Entry) -> Reply:
    """Encode a stream entry as its id and its fields. This skips `encode`, because replies have many."""
    at, fields = bytes(entry.id), [b"$%d\r\n%b\r\n" % (len(each), each) for each in entry.fields]
    return Encoded(b"*2\r\n$%d\r\n%b\r\n*%d\r\n%b" % (len(at), at, len(fields), b"".join(fields)))


async def find_stream(client: Client, key: bytes, verb: str) -> Stream | None:
    """Return the stream with this key, or None. Raises RedisError if the key belongs to a list."""
    if (stream := await client.session.streams.find(key, verb)) is None:
        await _check_no_list(client, key)
    return stream


async def _check_no_list(client: Client, key: bytes) -> None:
    is_pushed = client.bundle and client.bundle.has_queue(key.decode(errors="replace"))
    if is_pushed or await client.session.lists.exists(key):
        raise RedisError(WRONG_TYPE)


# Writing.


def _options(words: list[bytes]) -> tuple[Trim | None, bool, list[bytes]]:
    """Parse the options after a key. Return the trim, whether NOMKSTREAM is absent, and the rest."""
    trim, limit, may_create, at = None, None, True, 1
    while at < len(words):
        option, has_value = words[at].upper(), at + 1 < len(words)
        if option in (b"MAXLEN", b"MINID") and has_value:
            if trim is not None:
                both = "MAXLEN and MINID options at the same time are not compatible"
                raise RedisError(f"{SYNTAX}, {both}")
            has_modifier = words[at + 1] in (b"~", b"=") and at + 2 < len(words)
            at += 2 if has_modifier else 1
            keep = parse_id(words[at]) if option == b"MINID" else _amount("MAXLEN", words[at])
            trim = Trim(keep, is_exact=words[at - 1] != b"~")
        elif option == b"LIMIT" and has_value:
            limit = _amount("LIMIT", words[at := at + 1])
        elif option == b"NOMKSTREAM":
            may_create = False
        elif option in (b"DELREF", b"ACKED"):
            raise RedisError(
                f"ERR {shown(option)} is not supported: trimming works as with KEEPREF"
            )
        elif option != b"KEEPREF":
            break
        at += 1
    if limit is not None:
        if trim is None or trim.is_exact:
            lacking = "the special ~ option" if trim else "specifying a trimming strategy"
            raise RedisError(f"{SYNTAX}, LIMIT cannot be used without {lacking}")
        trim = trim._replace(limit=limit)
    return trim, may_create, words[at:]


def _amount(option: str, word: bytes) -> int:
    if (amount := integer(word)) < 0:
        raise RedisError(f"ERR The {option} argument must be >= 0.")
    return amount


async def _add(client: Client, words: list[bytes]) -> Later | None:
    (trim, may_create, rest), key, streams = _options(words), words[0], client.session.streams
    if rest and rest[0] != b"*":
        parse_id(rest[0].removesuffix(b"-*"))
        raise RedisError(f"ERR the explicit ID {shown(rest[0])} is not supported: use * instead")
    if len(rest) < 3 or not len(rest) % 2:
        raise wrong_arity("xadd")
    if (stream := await find_stream(client, key, "send to")) is None and not may_create:
        return None
    added = await streams.add(
        key, stream, rest[1:], trim, may_create=may_create, bundle=client.bundle
    )

    async def result() -> Reply:
        if not isinstance(outcome := await added, StreamlogError):
            return bytes(outcome)
        is_absent = outcome.reason is Reason.UNKNOWN_TOPIC and not may_create
        return None if is_absent else RedisError.of(outcome)

    return Later(result)


async def _trim(client: Client, words: list[bytes]) -> Reply:
    trim, may_create, rest = _options(words)
    if trim is None or rest or not may_create:
        raise RedisError(SYNTAX)
    stream = await find_stream(client, words[0], "delete")
    return await client.session.streams.trim(stream, trim) if stream else 0


async def _refuse(why: str, *_: object) -> Reply:
    raise RedisError(f"ERR {why}")


# Reading.


@asynccontextmanager
async def _reading(client: Client) -> AsyncIterator[Reading]:
    session, holding = client.session, client.holding
    await session.guard.wait(Usage.FETCH)
    reading = Reading(session.core, session.streams, session.guard, holding.take)
    try:
        yield reading
    finally:
        holding.give(reading.held_bytes)


async def _range(client: Client, words: list[bytes], *, backwards: bool = False) -> Reply:
    low, high = (words[2], words[1]) if backwards else (words[1], words[2])
    (first, last), count = parse_range(low, high), None
    for at in range(3, len(words), 2):
        if words[at].upper() != b"COUNT" or at + 1 == len(words):
            raise RedisError(SYNTAX)
        count = max(0, integer(words[at + 1]))
    async with _reading(client) as reading:
        if (stream := await find_stream(client, words[0], "take from")) is None or count == 0:
            return NULL_ARRAY if stream else []
        bounds = await stream.bounds()
        start, end = [await stream.offset_from(each, bounds) for each in (first, last.plus(1))]
        bounds = bounds._replace(start=start, end=end)
        found = await reading.entries(stream, bounds, count or 0, backwards=backwards)
    return list(map(entry_reply, found))


def _cursors(words: list[bytes]) -> list[Cursor]:
    count, is_odd = divmod(len(words), 2)
    if is_odd:
        needs = "for each stream key an ID, '+', or '$' must be specified."
        raise RedisError(f"ERR Unbalanced 'xread' list of streams: {needs}")
    if count > STREAMS_MAX:
        raise RedisError(f"ERR XREAD names {count} streams, and the limit is {STREAMS_MAX}")
    if b">" in words[count:]:
        when = "when calling XREADGROUP using the GROUP <group> <consumer> option."
        raise RedisError(f"ERR The > ID can be specified only {when}")
    return [
        Cursor(key, "end" if after == b"$" else "last" if after == b"+" else parse_id(after))
        for key, after in zip(words[:count], words[count:], strict=True)
    ]


async def _read(client: Client, words: list[bytes]) -> Reply:
    count, block_ms, at = 0, None, 0
    while (option := words[at].upper() if at + 1 < len(words) else b"") != b"STREAMS":
        if option == b"COUNT":
            count = max(0, integer(words[at + 1]))
        elif option == b"BLOCK":
            block_ms = integer(words[at + 1], "ERR timeout is not an integer or out of range")
            if block_ms < 0:
                raise RedisError("ERR timeout is negative")
        else:
            raise RedisError(SYNTAX)
        at += 2
    cursors = _cursors(words[at + 1 :])
    async with _reading(client) as reading:
        found = await reading.advance(cursors, count)
        for cursor in cursors:
            if cursor.stream is None:
                await _check_no_list(client, cursor.key)
        if block_ms is not None and not found:
            async with client.blocking(block_ms / 1_000):
                while not found:
                    found = await reading.advance(await reading.until_changed(cursors), count)
            # The timeout may have interrupted a read, whose entries the client's next $ would skip.
            found = found or await reading.advance(cursors, count)
    pairs = [(key, list(map(entry_reply, entries))) for key, entries in found]
    return NULL_ARRAY if not pairs else dict(pairs) if client.version == 3 else pairs


async def _length(client: Client, words: list[bytes]) -> Reply:
    stream = await find_stream(client, words[0], "look at")
    return await stream.length(await stream.bounds()) if stream else 0


async def _describe(client: Client, words: list[bytes]) -> Reply:
    async with _reading(client) as reading:
        if (stream := await find_stream(client, words[0], "take from")) is None:
            raise RedisError("ERR no such key")
        if words[1:]:
            raise RedisError(f"ERR XINFO STREAM supports no options, such as '{shown(words[1])}'")
        bounds = await stream.bounds()
        first = await reading.entries(stream, bounds, 1)
        last = await reading.entries(stream, bounds, 1, backwards=True)
    return {
        "length": await stream.length(bounds),
        "radix-tree-keys": 0,
        "radix-tree-nodes": 0,
        "last-generated-id": bytes(last[0].id if last else FIRST_ID),
        "max-deleted-entry-id": bytes(FIRST_ID),
        "entries-added": bounds.end,
        "recorded-first-entry-id": bytes(first[0].id if first else FIRST_ID),
        "groups": len(await groups_of(client.session.core, client.session.guard, stream)),
        "first-entry": entry_reply(first[0]) if first else None,
        "last-entry": entry_reply(last[0]) if last else None,
    }


_KEY: Final = (1, 1, 1)
_NO_XDEL: Final = "XDEL is not supported, because a stream is a log: use XTRIM or XADD with MAXLEN"
COMMANDS: Final = {
    "xadd": Command(_add, -5, pipeline="xadd", is_transactional=True, flags="write", keys=_KEY),
    "xtrim": Command(_trim, -4, flags="write", keys=_KEY),
    "xdel": Command(partial(_refuse, _NO_XDEL), -3, flags="write", keys=_KEY),
    "xrange": Command(_range, -4, flags="readonly", keys=_KEY),
    "xrevrange": Command(partial(_range, backwards=True), -4, flags="readonly", keys=_KEY),
    "xread": Command(_read, -4, flags="readonly blocking movablekeys"),
    "xlen": Command(_length, 2, flags="readonly", keys=_KEY),
    "xinfo|stream": Command(_describe, -3, flags="readonly", keys=(2, 2, 1)),
}
