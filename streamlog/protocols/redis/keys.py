"""Serves the Redis commands that take a key of any type: DEL, UNLINK, EXISTS and TYPE.

A Redis list is a queue and a stream is a topic, and other protocols can give both the same name.
Such a key counts as the list for as long as the list has elements. A user needs permissions only
for the type that a key has.
"""

from __future__ import annotations

from typing import Final

from streamlog.model.access.rules import QuotaKind
from streamlog.model.messaging.entries import QUEUE
from streamlog.model.messaging.values import to_text
from streamlog.protocols.redis.commands import RedisCommand, RedisCommandContext
from streamlog.protocols.redis.lists import check_key_count
from streamlog.protocols.redis.resp import RedisError, Reply, status_reply


async def _type_of(client: RedisCommandContext, key: bytes) -> str:
    session = client.session
    name = to_text(key[:1_000])
    await session.guard.wait_for_quota(QuotaKind.CALL, 1)
    if await session.lists.exists(key):
        session.guard.check("look at", QUEUE, name)
        return "list"
    is_stream = await session.streams.exists_in_latest_metadata(key)
    if is_stream or not session.guard.is_allowed("look at", QUEUE, name):
        session.streams.check_visible(key)
    return "stream" if is_stream else "none"


async def _handle_type(client: RedisCommandContext, arguments: list[bytes]) -> Reply:
    return status_reply(await _type_of(client, arguments[0]))


async def _handle_exists(client: RedisCommandContext, keys: list[bytes]) -> Reply:
    return sum([await _type_of(client, key) != "none" for key in check_key_count(keys)])


async def _handle_del(client: RedisCommandContext, keys: list[bytes]) -> Reply:
    lists = client.session.lists
    streams = client.session.streams
    deleted_count = 0
    types_by_key = {key: await _type_of(client, key) for key in check_key_count(keys)}
    for key, key_type in types_by_key.items():  # If one key is refused, none is deleted.
        if key_type == "list":
            lists.queues.check(key.decode(), "take from")
        elif key_type == "stream":
            await streams.find_deletable(key)
    for key, key_type in types_by_key.items():
        if key_type != "none":
            deleted_count += await (
                lists.clear(key.decode()) if key_type == "list" else streams.delete(key)
            )
    return deleted_count


async def _refuse_flush(_client: RedisCommandContext, _arguments: list[bytes]) -> Reply:
    raise RedisError(
        "ERR FLUSHDB and FLUSHALL are refused, because they would delete the topics and queues of"
        " other clients. Name the keys with DEL."
    )


COMMANDS: Final = {
    "del": RedisCommand(_handle_del, -2, flags="write", key_positions=(1, -1, 1)),
    "unlink": RedisCommand(_handle_del, -2, flags="write", key_positions=(1, -1, 1)),
    "exists": RedisCommand(_handle_exists, -2, flags="readonly", key_positions=(1, -1, 1)),
    "type": RedisCommand(_handle_type, 2, flags="readonly", key_positions=(1, 1, 1)),
    "flushdb": RedisCommand(_refuse_flush, -1, flags="write"),
    "flushall": RedisCommand(_refuse_flush, -1, flags="write"),
}
