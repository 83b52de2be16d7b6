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
    PendingAddition,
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
    match = _ENTRY_ID_PATTERN.fullmatch(word)
    entry_id = match and EntryId(int(match[1]), int(match[2] or missing_offset))
    if not entry_id or max(entry_id) > LAST_ID.offset:
        raise RedisError(INVALID_ID_ERROR)
    return entry_id


def parse_range(start_argument: bytes, end_argument: bytes) -> tuple[EntryId, EntryId]:
    """Parse the start and end of a range of stream ids, as in XRANGE, into inclusive bounds.

    "-" and "+" are the lowest and highest id, and the prefix "(" excludes an id. Raises RedisError.
    """
    first_id = _SPECIAL_IDS.get(start_argument) or parse_id(start_argument.removeprefix(b"(")).plus(
        1 if start_argument.startswith(b"(") else 0
    )
    if first_id > LAST_ID:
        raise RedisError("ERR invalid start ID for the interval")
    last_id = _SPECIAL_IDS.get(end_argument) or parse_id(
        end_argument.removeprefix(b"("), LAST_ID.offset
    )
    if (last_id := last_id.plus(-1 if end_argument.startswith(b"(") else 0)) < FIRST_ID:
        raise RedisError("ERR invalid end ID for the interval")
    return first_id, last_id


def entry_reply(entry: StreamEntry) -> Reply:
    """Encode a stream entry as a RESP array of its id and its fields.

    This builds the bytes directly for speed, because one reply can have many entries.
    """
    encoded_id = bytes(entry.id)
    fields = [b"$%d\r\n%b\r\n" % (len(field), field) for field in entry.fields]
    return EncodedReply(
        b"*2\r\n$%d\r\n%b\r\n*%d\r\n%b"
        % (len(encoded_id), encoded_id, len(fields), b"".join(fields))
    )


async def find_stream(
    client: RedisCommandContext, key: bytes, permission_verb: str
) -> TopicStream | None:
    """Return the stream with this key, or None. Raises RedisError if the key belongs to a list."""
    if (stream := await client.session.streams.find(key, permission_verb)) is None:
        await _check_is_not_list(client, key)
    return stream


async def _check_is_not_list(client: RedisCommandContext, key: bytes) -> None:
    is_pushed_in_transaction = client.bundle and client.bundle.has_queue(
        key.decode(errors="replace")
    )
    if is_pushed_in_transaction or await client.session.lists.exists(key):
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
    index = 1
    while index < len(words):
        option = words[index].upper()
        has_value = index + 1 < len(words)
        if option in (b"MAXLEN", b"MINID") and has_value:
            if trim is not None:
                conflict_message = "MAXLEN and MINID options at the same time are not compatible"
                raise RedisError(f"{SYNTAX_ERROR}, {conflict_message}")
            has_modifier = words[index + 1] in (b"~", b"=") and index + 2 < len(words)
            index += 2 if has_modifier else 1
            threshold = (
                parse_id(words[index])
                if option == b"MINID"
                else _parse_non_negative("MAXLEN", words[index])
            )
            trim = StreamTrim(threshold, is_exact=words[index - 1] != b"~")
        elif option == b"LIMIT" and has_value:
            limit = _parse_non_negative("LIMIT", words[index := index + 1])
        elif option == b"NOMKSTREAM":
            may_create = False
        elif option in (b"DELREF", b"ACKED"):
            raise RedisError(
                f"ERR {to_printable_text(option)} is not supported: trimming works as with KEEPREF"
            )
        elif option != b"KEEPREF":
            break
        index += 1
    if limit is not None:
        if trim is None or trim.is_exact:
            missing_option = "the special ~ option" if trim else "specifying a trimming strategy"
            raise RedisError(f"{SYNTAX_ERROR}, LIMIT cannot be used without {missing_option}")
        trim = trim._replace(limit=limit)
    return trim, may_create, words[index:]


def _parse_non_negative(option: str, word: bytes) -> int:
    if (amount := parse_integer(word)) < 0:
        raise RedisError(f"ERR The {option} argument must be >= 0.")
    return amount


def parse_xadd(words: list[bytes]) -> tuple[StreamTrim | None, bool, list[bytes]]:
    """Parse XADD's arguments into three values. Raises RedisError.

    They are the MAXLEN or MINID limit (or None), whether a missing stream may be created, and the
    entry's alternating field names and values.
    """
    trim, may_create, id_and_fields = _parse_trim_options(words)
    if id_and_fields and id_and_fields[0] != b"*":
        parse_id(id_and_fields[0].removesuffix(b"-*"))
        raise RedisError(
            f"ERR the explicit ID {to_printable_text(id_and_fields[0])} is not supported: use * instead"
        )
    if len(id_and_fields) < 3 or not len(id_and_fields) % 2:
        raise wrong_arity_error("xadd")
    return trim, may_create, id_and_fields[1:]


def xadd_reply(addition: PendingAddition) -> Reply:
    """Return the reply to an XADD whose entry has been stored or refused."""
    assert addition.result is not None
    if not isinstance(result := addition.result, StreamlogError):
        return bytes(result)
    is_absent = result.reason is Reason.UNKNOWN_TOPIC and addition.create is None
    return None if is_absent else RedisError.from_error(result)


async def _handle_xadd(client: RedisCommandContext, words: list[bytes]) -> DeferredReply | None:
    trim, may_create, fields = parse_xadd(words)
    if (stream := await find_stream(client, words[0], "send to")) is None and not may_create:
        return None
    pending_add = await client.session.streams.add(
        words[0], stream, fields, trim, may_create=may_create, bundle=client.bundle
    )

    async def result() -> Reply:
        return xadd_reply(await pending_add)

    return DeferredReply(result)


async def _handle_xtrim(client: RedisCommandContext, words: list[bytes]) -> Reply:
    trim, may_create, extra_arguments = _parse_trim_options(words)
    if trim is None or extra_arguments or not may_create:
        raise RedisError(SYNTAX_ERROR)
    stream = await find_stream(client, words[0], "delete")
    return await client.session.streams.trim(stream, trim) if stream else 0


async def _refuse_command(reason: str, *_: object) -> Reply:
    raise RedisError(f"ERR {reason}")


# Reading.


@asynccontextmanager
async def _open_stream_reader(client: RedisCommandContext) -> AsyncIterator[StreamReplyReader]:
    session = client.session
    connection_memory = client.held_memory
    await session.guard.wait_for_quota(QuotaKind.FETCH)
    reader = StreamReplyReader(
        session.core, session.streams, session.guard, connection_memory.reserve
    )
    try:
        yield reader
    finally:
        connection_memory.release(reader.reserved_bytes)


async def _handle_xrange(
    client: RedisCommandContext, words: list[bytes], *, backwards: bool = False
) -> Reply:
    start_argument, end_argument = (words[2], words[1]) if backwards else (words[1], words[2])
    (first_id, last_id), count = parse_range(start_argument, end_argument), None
    for index in range(3, len(words), 2):
        if words[index].upper() != b"COUNT" or index + 1 == len(words):
            raise RedisError(SYNTAX_ERROR)
        count = max(0, parse_integer(words[index + 1]))
    async with _open_stream_reader(client) as reader:
        if (stream := await find_stream(client, words[0], "take from")) is None or count == 0:
            return NULL_ARRAY if stream else []
        bounds = await stream.read_bounds()
        start_offset, end_offset = [
            await stream.first_offset_from_id(entry_id, bounds)
            for entry_id in (first_id, last_id.plus(1))
        ]
        bounds = bounds._replace(start=start_offset, end=end_offset)
        entries = await reader.read_entries(stream, bounds, count or 0, backwards=backwards)
    return list(map(entry_reply, entries))


def _parse_xread_cursors(words: list[bytes]) -> list[StreamCursor]:
    stream_count, is_odd = divmod(len(words), 2)
    if is_odd:
        requirement = "for each stream key an ID, '+', or '$' must be specified."
        raise RedisError(f"ERR Unbalanced 'xread' list of streams: {requirement}")
    if stream_count > STREAMS_MAX:
        raise RedisError(f"ERR XREAD names {stream_count} streams, and the limit is {STREAMS_MAX}")
    if b">" in words[stream_count:]:
        condition = "when calling XREADGROUP using the GROUP <group> <consumer> option."
        raise RedisError(f"ERR The > ID can be specified only {condition}")
    return [
        StreamCursor(
            key,
            "end"
            if id_argument == b"$"
            else "last"
            if id_argument == b"+"
            else parse_id(id_argument),
        )
        for key, id_argument in zip(words[:stream_count], words[stream_count:], strict=True)
    ]


async def _handle_xread(client: RedisCommandContext, words: list[bytes]) -> Reply:
    count = 0
    block_ms = None
    index = 0
    while (option := words[index].upper() if index + 1 < len(words) else b"") != b"STREAMS":
        if option == b"COUNT":
            count = max(0, parse_integer(words[index + 1]))
        elif option == b"BLOCK":
            block_ms = parse_integer(
                words[index + 1], "ERR timeout is not an integer or out of range"
            )
            if block_ms < 0:
                raise RedisError("ERR timeout is negative")
        else:
            raise RedisError(SYNTAX_ERROR)
        index += 2
    cursors = _parse_xread_cursors(words[index + 1 :])
    async with _open_stream_reader(client) as reader:
        keyed_entries = await reader.read_after_cursors(cursors, count)
        for cursor in cursors:
            if cursor.stream is None:
                await _check_is_not_list(client, cursor.key)
        if block_ms is not None and not keyed_entries:
            async with client.blocking(block_ms / 1_000):
                while not keyed_entries:
                    keyed_entries = await reader.read_after_cursors(
                        await reader.wait_for_entries(cursors), count
                    )
            # The timeout may have interrupted a read, whose entries the client's next $ would skip.
            keyed_entries = keyed_entries or await reader.read_after_cursors(cursors, count)
    stream_replies = [(key, list(map(entry_reply, entries))) for key, entries in keyed_entries]
    return (
        NULL_ARRAY
        if not stream_replies
        else dict(stream_replies)
        if client.resp_version == 3
        else stream_replies
    )


async def _handle_xlen(client: RedisCommandContext, words: list[bytes]) -> Reply:
    stream = await find_stream(client, words[0], "look at")
    return await stream.length(await stream.read_bounds()) if stream else 0


async def _handle_xinfo_stream(client: RedisCommandContext, words: list[bytes]) -> Reply:
    async with _open_stream_reader(client) as reader:
        if (stream := await find_stream(client, words[0], "take from")) is None:
            raise RedisError("ERR no such key")
        if words[1:]:
            raise RedisError(
                f"ERR XINFO STREAM supports no options, such as '{to_printable_text(words[1])}'"
            )
        bounds = await stream.read_bounds()
        first_entries = await reader.read_entries(stream, bounds, 1)
        last_entries = await reader.read_entries(stream, bounds, 1, backwards=True)
    return {
        "length": await stream.length(bounds),
        "radix-tree-keys": 0,
        "radix-tree-nodes": 0,
        "last-generated-id": bytes(last_entries[0].id if last_entries else FIRST_ID),
        "max-deleted-entry-id": bytes(FIRST_ID),
        "entries-added": bounds.end,
        "recorded-first-entry-id": bytes(first_entries[0].id if first_entries else FIRST_ID),
        "groups": len(
            await describe_stream_groups(client.session.core, client.session.guard, stream)
        ),
        "first-entry": entry_reply(first_entries[0]) if first_entries else None,
        "last-entry": entry_reply(last_entries[0]) if last_entries else None,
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
