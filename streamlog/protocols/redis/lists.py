"""Serves the commands on lists, which are queues of the messaging core."""

from __future__ import annotations

import math
from functools import partial
from typing import Final

from streamlog.messaging.session import ListEnd, ListPop
from streamlog.protocols.redis import resp
from streamlog.protocols.redis.commands import (
    WRONG_TYPE_ERROR,
    DeferredReply,
    RedisCommand,
    RedisCommandContext,
    decode_utf8,
    parse_integer,
    wrong_arity_error,
)
from streamlog.protocols.redis.resp import NO_REPLY, NULL_ARRAY, RedisError, Reply

KEYS_MAX: Final = 100
UNREAD_POPS_MAX: Final = 1_000
UNSUPPORTED_COMMANDS: Final = (
    *("lmove", "blmove", "rpoplpush", "brpoplpush", "lmpop", "blmpop"),
    *("lrem", "ltrim", "lindex", "lpos", "lset", "linsert"),
)
WHY_UNSUPPORTED: Final = (
    "because a list is only a queue here. Use RPUSH with LPOP or BLPOP. For jobs that must survive"
    " their worker, use a stream with XREADGROUP and XACK."
)
_NOT_POSITIVE_ERROR: Final = "ERR value is out of range, must be positive"


async def _checked_list_name(client: RedisCommandContext, key: bytes, permission_verb: str) -> str:
    """Return a list's key as text, after checking the user's permission and that it is no stream."""
    lists = client.session.lists
    streams = client.session.streams
    lists.queues.check(name := decode_utf8(key, "key"), permission_verb)
    if streams.exists(key):
        is_declared = (queue := lists.queues.get(name)) and not queue.ends_when_empty
        if not (is_declared or await lists.exists(key)) and await streams.exists_in_latest_metadata(
            key
        ):
            raise RedisError(WRONG_TYPE_ERROR)
    return name


async def _handle_push(
    end: ListEnd, client: RedisCommandContext, arguments: list[bytes]
) -> DeferredReply:
    name = await _checked_list_name(client, arguments[0], "send to")
    if client.bundle and (lists := client.session.lists).may_join_transaction(name):
        return DeferredReply.from_count(
            await lists.push_in_transaction(client.bundle, name, end, arguments[1:])
        )
    pending_length = await client.session.lists.push(name, end, arguments[1:])
    return DeferredReply(lambda: pending_length)


async def _handle_pushx(
    end: ListEnd, client: RedisCommandContext, arguments: list[bytes]
) -> Reply | DeferredReply:
    name = await _checked_list_name(client, arguments[0], "send to")
    return await client.session.lists.length(name) and await _handle_push(end, client, arguments)


async def _handle_pop(end: ListEnd, client: RedisCommandContext, arguments: list[bytes]) -> Reply:
    key, *count_arguments = arguments
    if len(count_arguments) > 1:
        raise wrong_arity_error(f"{end[0]}pop")
    if (
        count := parse_integer(count_arguments[0], _NOT_POSITIVE_ERROR) if count_arguments else 1
    ) < 0:
        raise RedisError(_NOT_POSITIVE_ERROR)
    name = await _checked_list_name(client, key, "take from")
    if not count:
        return [] if await client.session.lists.length(name) else NULL_ARRAY
    with _begin_pop(client, end) as pop:
        await pop.take([name], count)
    if not pop.elements:
        return NULL_ARRAY if count_arguments else None
    return _send_pop_reply(client, pop, pop.elements if count_arguments else pop.elements[0])


async def _handle_blocking_pop(
    end: ListEnd, client: RedisCommandContext, arguments: list[bytes]
) -> Reply:
    timeout_s = _parse_timeout_s(arguments[-1])
    names = [
        await _checked_list_name(client, key, "take from")
        for key in check_key_count(arguments[:-1])
    ]
    with _begin_pop(client, end) as pop:
        await pop.take(names, 1)
        if not (pop.elements or client.is_in_exec):
            async with client.blocking(timeout_s):
                await pop.wait(names)
    return _send_pop_reply(client, pop, [pop.name, *pop.elements]) if pop.elements else NULL_ARRAY


def check_key_count(keys: list[bytes]) -> list[bytes]:
    """Return a command's keys, or raise RedisError if there are more than KEYS_MAX.

    The limit exists because each key may need a call to another node.
    """
    if len(keys) > KEYS_MAX:
        raise RedisError(f"ERR the command names {len(keys):,} keys, and the limit is {KEYS_MAX}")
    return keys


def _begin_pop(client: RedisCommandContext, end: ListEnd) -> ListPop:
    if len(client.session.channels) > UNREAD_POPS_MAX:
        raise RedisError(f"ERR read the replies to your last {UNREAD_POPS_MAX:,} pops first")
    return client.session.lists.begin_pop(end)


def _send_pop_reply(client: RedisCommandContext, pop: ListPop, reply: Reply) -> Reply:
    """Send the reply of an LPOP or similar, and remove its elements from the list once it is sent.

    This writes directly to the output, which is safe because all earlier replies have been sent.
    """
    client.output.add_with_callback(resp.encode(reply, client.resp_version), pop.acknowledge)
    pop.elements.clear()
    return NO_REPLY


def _parse_timeout_s(word: bytes) -> float:
    try:
        seconds = float(word) if word == word.strip() and b"_" not in word else math.nan
    except ValueError:
        seconds = math.nan
    if math.isnan(seconds):
        raise RedisError("ERR timeout is not a float or out of range")
    if not 0 <= seconds * 1_000 < 1 << 63:
        raise RedisError(f"ERR timeout is {'negative' if seconds < 0 else 'out of range'}")
    return seconds


async def _handle_llen(client: RedisCommandContext, arguments: list[bytes]) -> Reply:
    return await client.session.lists.length(
        await _checked_list_name(client, arguments[0], "look at")
    )


async def _handle_lrange(client: RedisCommandContext, arguments: list[bytes]) -> Reply:
    start, stop = map(parse_integer, arguments[1:])
    name = await _checked_list_name(client, arguments[0], "take from")
    return await client.session.lists.read_range(name, start, stop)


_write_command = partial(RedisCommand, flags="write", key_positions=(1, 1, 1))
_blocking_command = partial(RedisCommand, flags="write blocking", key_positions=(1, -2, 1))
COMMANDS: Final = {
    "lpush": _write_command(
        partial(_handle_push, "left"), -3, pipeline_group="push", is_transactional=True
    ),
    "rpush": _write_command(
        partial(_handle_push, "right"), -3, pipeline_group="push", is_transactional=True
    ),
    "lpushx": _write_command(partial(_handle_pushx, "left"), -3),
    "rpushx": _write_command(partial(_handle_pushx, "right"), -3),
    "lpop": _write_command(partial(_handle_pop, "left"), -2),
    "rpop": _write_command(partial(_handle_pop, "right"), -2),
    "blpop": _blocking_command(partial(_handle_blocking_pop, "left"), -3),
    "brpop": _blocking_command(partial(_handle_blocking_pop, "right"), -3),
    "llen": RedisCommand(_handle_llen, 2, flags="readonly", key_positions=(1, 1, 1)),
    "lrange": RedisCommand(_handle_lrange, 4, flags="readonly", key_positions=(1, 1, 1)),
}
