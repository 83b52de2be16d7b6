"""Serves the commands that take a key of any type.

Other protocols can give a queue and a topic the same name. The key is then the list for as long as that
has elements. A user needs permissions only for the type that a key has.
"""

from __future__ import annotations

from typing import Final

from streamlog.model.access.rules import Usage
from streamlog.model.messaging.entries import QUEUE
from streamlog.model.messaging.values import to_text
from streamlog.protocols.redis.commands import Client, Command
from streamlog.protocols.redis.lists import limited
from streamlog.protocols.redis.resp import RedisError, Reply, status


async def _type_of(client: Client, key: bytes) -> str:
    session, name = client.session, to_text(key[:1_000])
    await session.guard.wait(Usage.CALL, 1)
    if await session.lists.exists(key):
        session.guard.check("look at", QUEUE, name)
        return "list"
    is_stream = await session.streams.exists_now(key)
    if is_stream or not session.guard.may("look at", QUEUE, name):
        session.streams.check_visible(key)
    return "stream" if is_stream else "none"


async def _type(client: Client, arguments: list[bytes]) -> Reply:
    return status(await _type_of(client, arguments[0]))


async def _exists(client: Client, keys: list[bytes]) -> Reply:
    return sum([await _type_of(client, key) != "none" for key in limited(keys)])


async def _delete(client: Client, keys: list[bytes]) -> Reply:
    lists, streams, count = client.session.lists, client.session.streams, 0
    types = {key: await _type_of(client, key) for key in limited(keys)}
    for key, type_ in types.items():  # If one key is refused, none is deleted.
        if type_ == "list":
            lists.queues.check(key.decode(), "take from")
        elif type_ == "stream":
            await streams.deletable(key)
    for key, type_ in types.items():
        if type_ != "none":
            count += await (lists.clear(key.decode()) if type_ == "list" else streams.delete(key))
    return count


async def _flush(_client: Client, _arguments: list[bytes]) -> Reply:
    raise RedisError(
        "ERR FLUSHDB and FLUSHALL are refused, because they would delete the topics and queues of"
        " other clients. Name the keys with DEL."
    )


COMMANDS: Final = {
    "del": Command(_delete, -2, flags="write", keys=(1, -1, 1)),
    "unlink": Command(_delete, -2, flags="write", keys=(1, -1, 1)),
    "exists": Command(_exists, -2, flags="readonly", keys=(1, -1, 1)),
    "type": Command(_type, 2, flags="readonly", keys=(1, 1, 1)),
    "flushdb": Command(_flush, -1, flags="write"),
    "flushall": Command(_flush, -1, flags="write"),
}
