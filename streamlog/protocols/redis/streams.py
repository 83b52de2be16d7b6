"""Serves the commands that add to, read and trim streams.

`streamlog.messaging.connection.streams` does the work.
"""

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
    EntryId,
    StreamCursor,
    StreamEntry,
    StreamReplyReader,
    StreamTrim,
    TopicStream,
    describe_stream_groups,
)
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.redis.commands import (
    SYNTAX_ERROR,
    WRONG_TYPE_ERROR,
    DeferredReply,
    RedisCommand,
    RedisCommandContext,
    parse_integer,
    to_printable_text,
    wrong_arity_error,
)
from streamlog.protocols.redis.resp import NULL_ARRAY, EncodedReply, RedisError, Reply

INVALID_ID_ERROR: Final = "ERR Invalid stream ID specified as stream command argument"
_ENTRY_ID_PATTERN: Final = re.compile(rb"(\d{1,20})(?:-(\d{1,20}))?")
_SPECIAL_IDS: Final = {b"-": FIRST_ID, b"+": LAST_ID}


def parse_id(word: bytes, missing_offset: int = 0) -> EntryId:
    """Parse a stream entry id such as "1700000000000-3". Raises RedisError.

    If the part after the dash is left out, it is `missing_offset`.
    """
    found = _ENTRY_ID_PATTERN.fullmatch(word)
    parsed = found and EntryId(int(found[1]), int(found[2] or missing_offset))
    if not parsed or max(parsed) > LAST_ID.offset:
        raise RedisError(INVALID_ID_ERROR)
    return parsed


def parse_range(low: bytes, high: bytes) -> tuple[EntryId, EntryId]:
    """Parse the start and end of a range of stream ids, as in XRANGE, into inclusive bounds.

    "-" and "+" are the lowest and highest id, and the prefix "(" excludes an id. Raises RedisError.
    """
    first = _SPECIAL_IDS.get(low) or parse_id(low.removeprefix(b"(")).plus(
        1 if low.startswith(b"(") else 0
    )
    if first > LAST_ID:
        raise RedisError("ERR invalid start ID for the interval")
    last = _SPECIAL_IDS.get(high) or parse_id(high.removeprefix(b"("), LAST_ID.offset)
    if (last := last.plus(-1 if high.startswith(b"(") else 0)) < FIRST_ID:
        raise RedisError("ERR invalid end ID for the interval")
    return first, last


def entry_reply(entry: StreamEntry) -> Reply:
    """Encode a stream entry as a RESP array of its id and its fields.

    This builds the bytes directly for speed, because one reply can have many entries.
    """
    at = bytes(entry.id)
    fields = [b"$%d\r\n%b\r\n" % (len(each), each) for each in entry.fields]
    return EncodedReply(
        b"*2\r\n$%d\r\n%b\r\n*%d\r\n%b" % (len(at), at, len(fields), b"".join(fields))
    )


async def find_stream(client: RedisCommandContext, key: bytes, verb: str) -> TopicStream | None:
    """Return the stream with this key, or None. Raises RedisError if the key belongs to a list."""
    if (stream := await client.session.streams.find(key, verb)) is None:
        await _check_is_not_list(client, key)
    return stream


async def _check_is_not_list(client: RedisCommandContext, key: bytes) -> None:
    is_pushed = client.bundle and client.bundle.has_queue(key.decode(errors="replace"))
    if is_pushed or await client.session.lists.exists(key):
        raise RedisError(WRONG_TYPE_ERROR)


# Writing.


def _parse_trim_options(words: list[bytes]) -> tuple[StreamTrim | None, bool, list[bytes]]:
    """Parse the options that follow the key in XADD or XTRIM.

    Return the MAXLEN or MINID limit (or None), whether a missing stream may be created, and the remaining
    arguments.
    """
    trim = None
    limit = None
    may_create = True
    at = 1
    while at < len(words):
        option = words[at].upper()
        has_value = at + 1 < len(words)
        if option in (b"MAXLEN", b"MINID") and has_value:
            if trim is not None:
                both = "MAXLEN and MINID options at the same time are not compatible"
                raise RedisError(f"{SYNTAX_ERROR}, {both}")
            has_modifier = words[at + 1] in (b"~", b"=") and at + 2 < len(words)
            at += 2 if has_modifier else 1
            keep = (
                parse_id(words[at])
                if option == b"MINID"
                else _parse_non_negative("MAXLEN", words[at])
            )
            trim = StreamTrim(keep, is_exact=words[at - 1] != b"~")
        elif option == b"LIMIT" and has_value:
            limit = _parse_non_negative("LIMIT", words[at := at + 1])
        elif option == b"NOMKSTREAM":
            may_create = False
        elif option in (b"DELREF", b"ACKED"):
            raise RedisError(
                f"ERR {to_printable_text(option)} is not supported: trimming works as with KEEPREF"
            )
        elif option != b"KEEPREF":
            break
        at += 1
    if limit is not None:
        if trim is None or trim.is_exact:
            lacking = "the special ~ option" if trim else "specifying a trimming strategy"
            raise RedisError(f"{SYNTAX_ERROR}, LIMIT cannot be used without {lacking}")
        trim = trim._replace(limit=limit)
    return trim, may_create, words[at:]


def _parse_non_negative(option: str, word: bytes) -> int:
    if (amount := parse_integer(word)) < 0:
        raise RedisError(f"ERR The {option} argument must be >= 0.")
    return amount


async def _handle_xadd(client: RedisCommandContext, words: list[bytes]) -> DeferredReply | None:
    (trim, may_create, rest), key, streams = (
        _parse_trim_options(words),
        words[0],
        client.session.streams,
    )
    if rest and rest[0] != b"*":
        parse_id(rest[0].removesuffix(b"-*"))
        raise RedisError(
            f"ERR the explicit ID {to_printable_text(rest[0])} is not supported: use * instead"
        )
    if len(rest) < 3 or not len(rest) % 2:
        raise wrong_arity_error("xadd")
    if (stream := await find_stream(client, key, "send to")) is None and not may_create:
        return None
    added = await streams.add(
        key, stream, rest[1:], trim, may_create=may_create, bundle=client.bundle
    )

    async def result() -> Reply:
        if not isinstance(outcome := await added, StreamlogError):
            return bytes(outcome)
        is_absent = outcome.reason is Reason.UNKNOWN_TOPIC and not may_create
        return None if is_absent else RedisError.from_error(outcome)

    return DeferredReply(result)


async def _handle_xtrim(client: RedisCommandContext, words: list[bytes]) -> Reply:
    trim, may_create, rest = _parse_trim_options(words)
    if trim is None or rest or not may_create:
        raise RedisError(SYNTAX_ERROR)
    stream = await find_stream(client, words[0], "delete")
    return await client.session.streams.trim(stream, trim) if stream else 0


async def _refuse_command(why: str, *_: object) -> Reply:
    raise RedisError(f"ERR {why}")


# Reading.


@asynccontextmanager
async def _open_stream_reader(client: RedisCommandContext) -> AsyncIterator[StreamReplyReader]:
    session = client.session
    holding = client.held_memory
    await session.guard.wait_for_quota(QuotaKind.FETCH)
    reading = StreamReplyReader(session.core, session.streams, session.guard, holding.reserve)
    try:
        yield reading
    finally:
        holding.release(reading.reserved_bytes)


async def _handle_xrange(
    client: RedisCommandContext, words: list[bytes], *, backwards: bool = False
) -> Reply:
    low, high = (words[2], words[1]) if backwards else (words[1], words[2])
    (first, last), count = parse_range(low, high), None
    for at in range(3, len(words), 2):
        if words[at].upper() != b"COUNT" or at + 1 == len(words):
            raise RedisError(SYNTAX_ERROR)
        count = max(0, parse_integer(words[at + 1]))
    async with _open_stream_reader(client) as reading:
        if (stream := await find_stream(client, words[0], "take from")) is None or count == 0:
            return NULL_ARRAY if stream else []
        bounds = await stream.read_bounds()
        start, end = [
            await stream.first_offset_from_id(each, bounds) for each in (first, last.plus(1))
        ]
        bounds = bounds._replace(start=start, end=end)
        found = await reading.read_entries(stream, bounds, count or 0, backwards=backwards)
    return list(map(entry_reply, found))


def _parse_xread_cursors(words: list[bytes]) -> list[StreamCursor]:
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
        StreamCursor(key, "end" if after == b"$" else "last" if after == b"+" else parse_id(after))
        for key, after in zip(words[:count], words[count:], strict=True)
    ]


async def _handle_xread(client: RedisCommandContext, words: list[bytes]) -> Reply:
    count = 0
    block_ms = None
    at = 0
    while (option := words[at].upper() if at + 1 < len(words) else b"") != b"STREAMS":
        if option == b"COUNT":
            count = max(0, parse_integer(words[at + 1]))
        elif option == b"BLOCK":
            block_ms = parse_integer(words[at + 1], "ERR timeout is not an integer or out of range")
            if block_ms < 0:
                raise RedisError("ERR timeout is negative")
        else:
            raise RedisError(SYNTAX_ERROR)
        at += 2
    cursors = _parse_xread_cursors(words[at + 1 :])
    async with _open_stream_reader(client) as reading:
        found = await reading.read_after_cursors(cursors, count)
        for cursor in cursors:
            if cursor.stream is None:
                await _check_is_not_list(client, cursor.key)
        if block_ms is not None and not found:
            async with client.blocking(block_ms / 1_000):
                while not found:
                    found = await reading.read_after_cursors(
                        await reading.wait_for_entries(cursors), count
                    )
            # The timeout may have interrupted a read, whose entries the client's next $ would skip.
            found = found or await reading.read_after_cursors(cursors, count)
    pairs = [(key, list(map(entry_reply, entries))) for key, entries in found]
    return NULL_ARRAY if not pairs else dict(pairs) if client.resp_version == 3 else pairs


async def _handle_xlen(client: RedisCommandContext, words: list[bytes]) -> Reply:
    stream = await find_stream(client, words[0], "look at")
    return await stream.length(await stream.read_bounds()) if stream else 0


async def _handle_xinfo_stream(client: RedisCommandContext, words: list[bytes]) -> Reply:
    async with _open_stream_reader(client) as reading:
        if (stream := await find_stream(client, words[0], "take from")) is None:
            raise RedisError("ERR no such key")
        if words[1:]:
            raise RedisError(
                f"ERR XINFO STREAM supports no options, such as '{to_printable_text(words[1])}'"
            )
        bounds = await stream.read_bounds()
        first = await reading.read_entries(stream, bounds, 1)
        last = await reading.read_entries(stream, bounds, 1, backwards=True)
    return {
        "length": await stream.length(bounds),
        "radix-tree-keys": 0,
        "radix-tree-nodes": 0,
        "last-generated-id": bytes(last[0].id if last else FIRST_ID),
        "max-deleted-entry-id": bytes(FIRST_ID),
        "entries-added": bounds.end,
        "recorded-first-entry-id": bytes(first[0].id if first else FIRST_ID),
        "groups": len(
            await describe_stream_groups(client.session.core, client.session.guard, stream)
        ),
        "first-entry": entry_reply(first[0]) if first else None,
        "last-entry": entry_reply(last[0]) if last else None,
    }


_SINGLE_KEY_POSITIONS: Final = (1, 1, 1)
_NO_XDEL_ERROR: Final = (
    "XDEL is not supported, because a stream is a log: use XTRIM or XADD with MAXLEN"
)
COMMANDS: Final = {
    "xadd": RedisCommand(
        _handle_xadd,
        -5,
        pipeline_group="xadd",
        is_transactional=True,
        flags="write",
        key_positions=_SINGLE_KEY_POSITIONS,
    ),
    "xtrim": RedisCommand(_handle_xtrim, -4, flags="write", key_positions=_SINGLE_KEY_POSITIONS),
    "xdel": RedisCommand(
        partial(_refuse_command, _NO_XDEL_ERROR),
        -3,
        flags="write",
        key_positions=_SINGLE_KEY_POSITIONS,
    ),
    "xrange": RedisCommand(
        _handle_xrange, -4, flags="readonly", key_positions=_SINGLE_KEY_POSITIONS
    ),
    "xrevrange": RedisCommand(
        partial(_handle_xrange, backwards=True),
        -4,
        flags="readonly",
        key_positions=_SINGLE_KEY_POSITIONS,
    ),
    "xread": RedisCommand(_handle_xread, -4, flags="readonly blocking movablekeys"),
    "xlen": RedisCommand(_handle_xlen, 2, flags="readonly", key_positions=_SINGLE_KEY_POSITIONS),
    "xinfo|stream": RedisCommand(
        _handle_xinfo_stream, -3, flags="readonly", key_positions=(2, 2, 1)
    ),
}
