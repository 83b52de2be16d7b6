"""Serves the commands on lists, which are queues of the messaging core."""

from __future__ import annotations

import math
from functools import partial
from typing import Final

from streamlog.messaging.session import End, Pop
from streamlog.protocols.redis import resp
from streamlog.protocols.redis.commands import (
    WRONG_TYPE,
    Client,
    Command,
    Later,
    integer,
    text,
    wrong_arity,
)
from streamlog.protocols.redis.resp import NO_REPLY, NULL_ARRAY, RedisError, Reply

KEYS_MAX: Final = 100
UNREAD_POPS_MAX: Final = 1_000
REFUSED: Final = (
    *("lmove", "blmove", "rpoplpush", "brpoplpush", "lmpop", "blmpop"),
    *("lrem", "ltrim", "lindex", "lpos", "lset", "linsert"),
)
WHY_REFUSED: Final = (
    "because a list is only a queue here. Use RPUSH with LPOP or BLPOP. For jobs that must survive"
    " their worker, use a stream with XREADGROUP and XACK."
)
_NOT_POSITIVE: Final = "ERR value is out of range, must be positive"


async def _list(client: Client, key: bytes, verb: str) -> str:
    """Check the permission and the type of a key, and return it as text."""
    lists, streams = client.session.lists, client.session.streams
    lists.queues.check(name := text(key, "key"), verb)
    if streams.exists(key):
        is_declared = (queue := lists.queues.get(name)) and not queue.ends_when_empty
        if not (is_declared or await lists.exists(key)) and await streams.exists_now(key):
            raise RedisError(WRONG_TYPE)
    return name


async def _push(end: End, client: Client, arguments: list[bytes]) -> Later:
    name = await _list(client, arguments[0], "send to")
    if client.bundle and (lists := client.session.lists).may_join(name):
        return Later.of(await lists.push_in(client.bundle, name, end, arguments[1:]))
    length = await client.session.lists.push(name, end, arguments[1:])
    return Later(lambda: length)


async def _push_if_exists(end: End, client: Client, arguments: list[bytes]) -> Reply | Later:
    name = await _list(client, arguments[0], "send to")
    return await client.session.lists.length(name) and await _push(end, client, arguments)


async def _pop(end: End, client: Client, arguments: list[bytes]) -> Reply:
    key, *counts = arguments
    if len(counts) > 1:
        raise wrong_arity(f"{end[0]}pop")
    if (count := integer(counts[0], _NOT_POSITIVE) if counts else 1) < 0:
        raise RedisError(_NOT_POSITIVE)
    name = await _list(client, key, "take from")
    if not count:
        return [] if await client.session.lists.length(name) else NULL_ARRAY
    with _begin(client, end) as pop:
        await pop.take([name], count)
    if not pop.elements:
        return NULL_ARRAY if counts else None
    return _send(client, pop, pop.elements if counts else pop.elements[0])


async def _blocking_pop(end: End, client: Client, arguments: list[bytes]) -> Reply:
    timeout_s = _seconds(arguments[-1])
    names = [await _list(client, key, "take from") for key in limited(arguments[:-1])]
    with _begin(client, end) as pop:
        await pop.take(names, 1)
        if not (pop.elements or client.is_in_batch):
            async with client.blocking(timeout_s):
                await pop.wait(names)
    return _send(client, pop, [pop.name, *pop.elements]) if pop.elements else NULL_ARRAY


def limited(keys: list[bytes]) -> list[bytes]:
    """Return a command's keys, or raise RedisError if there are more than KEYS_MAX.

    The limit exists because each key may need a call to another node.
    """
    if len(keys) > KEYS_MAX:
        raise RedisError(f"ERR the command names {len(keys):,} keys, and the limit is {KEYS_MAX}")
    return keys


def _begin(client: Client, end: End) -> Pop:
    if len(client.session.channels) > UNREAD_POPS_MAX:
        raise RedisError(f"ERR read the replies to your last {UNREAD_POPS_MAX:,} pops first")
    return client.session.lists.pop(end)


def _send(client: Client, pop: Pop, reply: Reply) -> Reply:
    """Write a pop's reply, and remove its elements from the list only once the reply is sent.

    All earlier replies have been sent already.
    """
    client.output.add_tracked(resp.encode(reply, client.version), pop.acknowledge)
    pop.elements.clear()
    return NO_REPLY


def _seconds(word: bytes) -> float:
    try:
        seconds = float(word) if word == word.strip() and b"_" not in word else math.nan
    except ValueError:
        seconds = math.nan
    if math.isnan(seconds):
        raise RedisError("ERR timeout is not a float or out of range")
    if not 0 <= seconds * 1_000 < 1 << 63:
        raise RedisError(f"ERR timeout is {'negative' if seconds < 0 else 'out of range'}")
    return seconds


async def _length(client: Client, arguments: list[bytes]) -> Reply:
    return await client.session.lists.length(await _list(client, arguments[0], "look at"))


async def _range(client: Client, arguments: list[bytes]) -> Reply:
    start, stop = map(integer, arguments[1:])
    name = await _list(client, arguments[0], "take from")
    return await client.session.lists.range(name, start, stop)


_write = partial(Command, flags="write", keys=(1, 1, 1))
_block = partial(Command, flags="write blocking", keys=(1, -2, 1))
COMMANDS: Final = {
    "lpush": _write(partial(_push, "left"), -3, pipeline="push", is_transactional=True),
    "rpush": _write(partial(_push, "right"), -3, pipeline="push", is_transactional=True),
    "lpushx": _write(partial(_push_if_exists, "left"), -3),
    "rpushx": _write(partial(_push_if_exists, "right"), -3),
    "lpop": _write(partial(_pop, "left"), -2),
    "rpop": _write(partial(_pop, "right"), -2),
    "blpop": _block(partial(_blocking_pop, "left"), -3),
    "brpop": _block(partial(_blocking_pop, "right"), -3),
    "llen": Command(_length, 2, flags="readonly", keys=(1, 1, 1)),
    "lrange": Command(_range, 4, flags="readonly", keys=(1, 1, 1)),
}
