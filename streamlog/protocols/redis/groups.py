"""Serves the Redis commands for a stream's consumer groups, such as XGROUP, XREADGROUP and XACK.

`streamlog.messaging.connection.streams.groups` does the work.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from itertools import takewhile
from math import inf
from typing import Any, Final

from streamlog.messaging.session import (
    STREAMS_MAX,
    ClaimOptions,
    EntryId,
    GroupNotFound,
    StreamEntry,
    StreamGroupHandle,
    StreamGroupReader,
    describe_stream_groups,
)
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import StreamlogError
from streamlog.protocols.redis.commands import (
    SYNTAX_ERROR,
    DeferredReply,
    RedisCommand,
    RedisCommandContext,
    parse_integer,
    to_printable_text,
)
from streamlog.protocols.redis.resp import NULL_ARRAY, OK, RedisError, Reply
from streamlog.protocols.redis.streams import entry_reply, find_stream, parse_id, parse_range

RETURN_ENTRIES_WAIT_S: Final = 1.0
"""The most seconds that a failed group read waits for its entries to be returned to the group.

The client gets the read's error only after this wait.
"""
_COUNT_MAX: Final = (1 << 32) - 1
_NO_KEY_ERROR: Final = (
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use"
    " the MKSTREAM option to create an empty stream automatically."
)
_NO_GROUP_ERROR: Final = "NOGROUP No such consumer group '{group}' for key name '{key}'"
_NO_KEY_OR_GROUP_ERROR: Final = "NOGROUP No such key '{key}' or consumer group '{group}'"
_DOLLAR_ID_ERROR: Final = (
    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this"
    " consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just"
    " return an empty result set."
)

_Handler = Callable[[RedisCommandContext, list[bytes]], Awaitable[Reply]]


def _with_missing_group_reply(
    inner_handler: _Handler, missing_group_reply: str | int, missing_key_error: str = ""
) -> _Handler:
    """Wrap a command handler so that it gives Redis's reply if the consumer group does not exist.

    `missing_group_reply` is that reply: an integer, or the text of an error. `missing_key_error`, if given, is the error to use
    if the stream does not exist either.
    """

    async def handler(client: RedisCommandContext, words: list[bytes]) -> Reply:
        try:
            return await inner_handler(client, words)
        except GroupNotFound as error:
            await find_stream(client, error.key, "look at")  # The key may be that of a list.
            reply = (
                missing_key_error
                if missing_key_error and not error.has_stream
                else missing_group_reply
            )
            if isinstance(reply, int):
                return reply
            error_message = reply.format(
                key=to_printable_text(error.key), group=to_printable_text(error.name)
            )
            raise RedisError(error_message) from None

    return handler


def _consumer_group_handle(
    client: RedisCommandContext, key: bytes, group_name: bytes
) -> StreamGroupHandle:
    return StreamGroupHandle(
        client.session.core, client.session.streams, client.session.guard, key, group_name
    )


def _bad_option_error(option: bytes, fallback_message: str = SYNTAX_ERROR) -> RedisError:
    is_redis_option = option.upper() in (b"ENTRIESREAD", b"FORCE", b"LASTID", b"CLAIM")
    return RedisError(
        f"ERR the option {to_printable_text(option)} is not supported"
        if is_redis_option
        else fallback_message
    )


# Managing groups.


def _parse_last_delivered_id(word: bytes, options: list[bytes]) -> EntryId | None:
    if options:
        raise _bad_option_error(options[0])
    return None if word == b"$" else parse_id(word)


async def _handle_xgroup_create(client: RedisCommandContext, words: list[bytes]) -> Reply:
    last_delivered_id = _parse_last_delivered_id(
        words[2], [word for word in words[3:] if word.upper() != b"MKSTREAM"]
    )
    await find_stream(client, words[0], "take from")
    if not await _consumer_group_handle(client, *words[:2]).create(
        last_delivered_id, makes_stream=len(words) > 3
    ):
        raise RedisError("BUSYGROUP Consumer Group name already exists")
    return OK


async def _handle_xgroup_setid(client: RedisCommandContext, words: list[bytes]) -> Reply:
    await _consumer_group_handle(client, *words[:2]).set_id(
        _parse_last_delivered_id(words[2], words[3:])
    )
    return OK


async def _handle_xgroup_destroy(client: RedisCommandContext, words: list[bytes]) -> Reply:
    await _consumer_group_handle(client, *words).destroy()
    return 1


async def _handle_xgroup_createconsumer(client: RedisCommandContext, words: list[bytes]) -> Reply:
    return await _consumer_group_handle(client, *words[:2]).add_consumer(words[2])


async def _handle_xgroup_delconsumer(client: RedisCommandContext, words: list[bytes]) -> Reply:
    return await _consumer_group_handle(client, *words[:2]).delete_consumer(words[2])


# Reading, claiming and acknowledging.


@asynccontextmanager
async def _open_group_reader(
    client: RedisCommandContext, consumer: bytes
) -> AsyncIterator[StreamGroupReader]:
    await client.session.guard.wait_for_quota(QuotaKind.FETCH)
    reader = StreamGroupReader(
        client.session.core, client.session.guard, consumer, client.held_memory.reserve
    )
    try:
        yield reader
    except BaseException as error:
        if (return_task := reader.return_entries()) and isinstance(error, Exception):
            await asyncio.wait([return_task], timeout=RETURN_ENTRIES_WAIT_S)
        raise
    finally:
        client.held_memory.release(reader.reserved_bytes)


def _entries_reply(entries: list[StreamEntry], *, ids_only: bool = False) -> Reply:
    if ids_only:
        return [bytes(entry.id) for entry in entries]
    return [
        entry_reply(entry) if entry.fields else [bytes(entry.id), NULL_ARRAY] for entry in entries
    ]


def _parse_xreadgroup_options(
    words: list[bytes],
) -> tuple[dict[bytes, list[bytes]], list[bytes], list[bytes]]:
    """Parse XREADGROUP's arguments into its options, its stream keys, and the id for each key."""
    options = {}
    index = 0
    while (option := words[index].upper() if index + 1 < len(words) else b"") != b"STREAMS":
        if not (
            option_word_count := {b"GROUP": 3, b"COUNT": 2, b"BLOCK": 2, b"NOACK": 1}.get(option)
        ):
            raise _bad_option_error(option)
        options[option], index = (
            words[index + 1 : index + option_word_count],
            index + option_word_count,
        )
    stream_count, is_odd = divmod(len(words) - index - 1, 2)
    if is_odd:
        requirement = "for each stream key an ID or '>' must be specified."
        raise RedisError(f"ERR Unbalanced 'xreadgroup' list of streams: {requirement}")
    if stream_count > STREAMS_MAX:
        raise RedisError(
            f"ERR XREADGROUP names {stream_count} streams, and the limit is {STREAMS_MAX}"
        )
    if b"GROUP" not in options:
        raise RedisError("ERR Missing GROUP option for XREADGROUP")
    if b"$" in words[-stream_count:]:
        raise RedisError(_DOLLAR_ID_ERROR)
    return options, words[index + 1 : -stream_count], words[-stream_count:]


async def _handle_xreadgroup(client: RedisCommandContext, words: list[bytes]) -> Reply:
    options, keys, ids = _parse_xreadgroup_options(words)
    (group_name, consumer), read_clock_s, deadline_s = (
        options[b"GROUP"],
        asyncio.get_running_loop().time,
        -inf,
    )
    entry_count_max = max(0, parse_integer(options.get(b"COUNT", [b"0"])[0])) or _COUNT_MAX
    for word in options.get(b"BLOCK", ()):
        if (block_ms := parse_integer(word, "ERR timeout is not an integer or out of range")) < 0:
            raise RedisError("ERR timeout is negative")
        deadline_s = read_clock_s() + (block_ms / 1_000 or inf)
    groups_to_read = groups = [_consumer_group_handle(client, key, group_name) for key in keys]
    after_id_by_group = {
        group: parse_id(word) for group, word in zip(groups, ids, strict=True) if word != b">"
    }
    entries_by_group: dict[StreamGroupHandle, list[StreamEntry]] = {}
    async with _open_group_reader(client, consumer) as reader:
        while groups_to_read:
            for group in groups_to_read:
                if group in after_id_by_group:
                    entries_by_group[group] = await reader.read_pending(
                        group, after_id_by_group[group], entry_count_max
                    )
                elif entries := await reader.read_new(group, entry_count_max):
                    entries_by_group[group] = entries
            groups_to_read = []
            if (
                not (entries_by_group or client.is_in_exec)
                and (remaining_s := deadline_s - read_clock_s()) > 0
            ):
                async with client.blocking(remaining_s if remaining_s < inf else 0):
                    groups_to_read = await reader.wait_for_entries(groups)
        if client.has_disconnected:
            raise RedisError("ERR the client has closed its side of the connection")
        for group in entries_by_group if b"NOACK" in options else ():
            if group not in after_id_by_group:
                await group.acknowledge([entry.id for entry in entries_by_group[group]])
    if client.resp_version == 3:
        entries_by_key: dict[bytes, list[StreamEntry]] = {}
        for group, entries in entries_by_group.items():  # A key may have been named twice.
            entries_by_key.setdefault(group.key, []).extend(entries)
        return {
            key: _entries_reply(entries) for key, entries in entries_by_key.items()
        } or NULL_ARRAY
    return [
        [group.key, _entries_reply(entries)] for group, entries in entries_by_group.items()
    ] or NULL_ARRAY


async def _handle_xautoclaim(client: RedisCommandContext, words: list[bytes]) -> Reply:
    claim_options = ClaimOptions(
        max(0, parse_integer(words[3], "ERR Invalid min-idle-time argument for XAUTOCLAIM"))
    )
    (cursor_id, _), count, options = parse_range(words[4], b"+"), 100, iter(words[5:])
    for option in map(bytes.upper, options):
        if option == b"JUSTID":
            claim_options = claim_options._replace(ids_only=True)
        elif option != b"COUNT" or (value := next(options, None)) is None:
            raise RedisError(SYNTAX_ERROR)
        elif (count := parse_integer(value, "ERR COUNT must be > 0")) < 1:
            raise RedisError("ERR COUNT must be > 0")
    async with _open_group_reader(client, words[2]) as reader:
        entries, cursor_id = await reader.auto_claim(
            _consumer_group_handle(client, *words[:2]), cursor_id, count, claim_options
        )
    return [
        bytes(cursor_id),
        _entries_reply(entries, ids_only=claim_options.ids_only),
        [*map(bytes, reader.deleted_ids)],
    ]


async def _handle_xclaim(client: RedisCommandContext, words: list[bytes]) -> Reply:
    claim_options = ClaimOptions(
        max(0, parse_integer(words[3], "ERR Invalid min-idle-time argument for XCLAIM"))
    )
    ids = list(map(parse_id, [words[4], *takewhile(lambda word: word[:1].isdigit(), words[5:])]))
    for word in (options := iter(words[4 + len(ids) :])):
        if (option := word.upper()) == b"JUSTID":
            claim_options = claim_options._replace(ids_only=True)
            continue
        if option not in (b"IDLE", b"TIME", b"RETRYCOUNT"):
            raise _bad_option_error(
                word, f"ERR Unrecognized XCLAIM option '{to_printable_text(word)}'"
            )
        value = parse_integer(
            next(options, b""),
            f"ERR Invalid {to_printable_text(option)} option argument for XCLAIM",
        )
        if option == b"RETRYCOUNT":
            claim_options = claim_options._replace(
                deliveries=min(value, _COUNT_MAX) if value >= 0 else None
            )
        else:
            idle_ms = value if option == b"IDLE" else client.session.core.clock.wall_ms() - value
            claim_options = claim_options._replace(idle_ms=max(0, idle_ms))
    async with _open_group_reader(client, words[2]) as reader:
        entries = await reader.claim(_consumer_group_handle(client, *words[:2]), ids, claim_options)
    return _entries_reply(entries, ids_only=claim_options.ids_only)


async def _handle_xack(client: RedisCommandContext, words: list[bytes]) -> DeferredReply | int:
    """Handle XACK. The work begins at once, so that pipelined acknowledgements share a commit."""
    group = _consumer_group_handle(client, *words[:2])
    ids = list(map(parse_id, words[2:]))
    if client.bundle:
        try:
            return DeferredReply.from_count(
                await group.acknowledge_in_transaction(client.bundle, ids)
            )
        except GroupNotFound:
            await find_stream(client, words[0], "look at")  # The key may be that of a list.
            return 0
    reply_holder: list[Reply] = [RedisError("ERR the node is stopping")]

    async def work() -> None:
        try:
            reply_holder[0] = await _with_missing_group_reply(lambda *_: group.acknowledge(ids), 0)(
                client, words
            )
        except (RedisError, StreamlogError) as error:
            reply_holder[0] = RedisError.from_error(error)

    task = client.session.core.tasks.start(work(), "acknowledge entries")

    async def result() -> Reply:
        if task is not None:
            await asyncio.wait([task])
        return reply_holder[0]

    return DeferredReply(result)


# Describing groups.


def _format_entry_id(stored_id: Any) -> bytes:
    return bytes(EntryId(stored_id.time_ms, stored_id.offset))


async def _handle_xpending(client: RedisCommandContext, words: list[bytes]) -> Reply:
    group = _consumer_group_handle(client, *words[:2])
    arguments = words[2:]
    idle_ms = 0
    if not arguments:
        status = await group.describe()
        pending_counts_by_consumer = [
            (consumer_status.name, b"%d" % consumer_status.pending)
            for consumer_status in status.holders
            if consumer_status.pending
        ]
        if not pending_counts_by_consumer:
            return [0, None, None, NULL_ARRAY]
        return [status.pending, *map(_format_entry_id, status.extremes), pending_counts_by_consumer]
    if arguments[0].upper() == b"IDLE" and arguments[1:]:
        idle_ms = max(0, parse_integer(arguments[1]))
        arguments = arguments[2:]
    if len(arguments) not in (3, 4):
        raise RedisError(SYNTAX_ERROR)
    count = max(0, parse_integer(arguments[2]))
    consumer = arguments[3] if arguments[3:] else None
    pending_entries = await group.list_pending(
        parse_range(*arguments[:2]), count, consumer, idle_ms
    )
    return [
        [bytes(entry.id), entry.consumer, entry.idle_ms, entry.deliveries]
        for entry in pending_entries
    ]


async def _handle_xinfo_groups(client: RedisCommandContext, words: list[bytes]) -> Reply:
    if (stream := await find_stream(client, words[0], "look at")) is None:
        raise RedisError("ERR no such key")
    return [
        {
            "name": (group := status.group).name,
            "consumers": status.holder_count,
            "pending": status.pending,
            "last-delivered-id": _format_entry_id(last_delivered_id := group.last_delivered),
            "entries-read": None
            if last_delivered_id == group.after
            else last_delivered_id.offset + 1,
            "lag": status.lag if status.HasField("lag") else None,
        }
        for status in await describe_stream_groups(
            client.session.core, client.session.guard, stream
        )
    ]


async def _handle_xinfo_consumers(client: RedisCommandContext, words: list[bytes]) -> Reply:
    return [
        {
            "name": consumer_status.name,
            "pending": consumer_status.pending,
            "idle": consumer_status.idle_ms,
            "inactive": consumer_status.inactive_ms,
        }
        for consumer_status in (await _consumer_group_handle(client, *words).describe()).holders
    ]


def _define_xgroup_command(
    handler: _Handler, arity: int, no_group: str | int = _NO_GROUP_ERROR
) -> RedisCommand:
    return RedisCommand(
        _with_missing_group_reply(handler, no_group, _NO_KEY_ERROR),
        arity,
        flags="write",
        key_positions=(2, 2, 1),
    )


COMMANDS: Final = {
    "xgroup|create": _define_xgroup_command(_handle_xgroup_create, -5),
    "xgroup|setid": _define_xgroup_command(_handle_xgroup_setid, -5),
    "xgroup|destroy": _define_xgroup_command(_handle_xgroup_destroy, 4, no_group=0),
    "xgroup|createconsumer": _define_xgroup_command(_handle_xgroup_createconsumer, 5),
    "xgroup|delconsumer": _define_xgroup_command(_handle_xgroup_delconsumer, 5),
    "xreadgroup": RedisCommand(
        _with_missing_group_reply(
            _handle_xreadgroup, f"{_NO_KEY_OR_GROUP_ERROR} in XREADGROUP with GROUP option"
        ),
        -7,
        flags="write blocking movablekeys",
    ),
    "xack": RedisCommand(
        _handle_xack,
        -4,
        pipeline_group="xack",
        is_transactional=True,
        flags="write",
        key_positions=(1, 1, 1),
    ),
    "xclaim": RedisCommand(
        _with_missing_group_reply(_handle_xclaim, _NO_KEY_OR_GROUP_ERROR),
        -6,
        flags="write",
        key_positions=(1, 1, 1),
    ),
    "xautoclaim": RedisCommand(
        _with_missing_group_reply(_handle_xautoclaim, _NO_KEY_OR_GROUP_ERROR),
        -6,
        flags="write",
        key_positions=(1, 1, 1),
    ),
    "xpending": RedisCommand(
        _with_missing_group_reply(_handle_xpending, _NO_KEY_OR_GROUP_ERROR),
        -3,
        flags="readonly",
        key_positions=(1, 1, 1),
    ),
    "xinfo|groups": RedisCommand(
        _handle_xinfo_groups, 3, flags="readonly", key_positions=(2, 2, 1)
    ),
    "xinfo|consumers": RedisCommand(
        _with_missing_group_reply(_handle_xinfo_consumers, _NO_GROUP_ERROR, "ERR no such key"),
        4,
        flags="readonly",
        key_positions=(2, 2, 1),
    ),
}
