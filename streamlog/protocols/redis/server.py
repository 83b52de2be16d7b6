"""Serves the commands about the connection and the node, which clients send when they connect."""

from __future__ import annotations

import re
from typing import Final

from streamlog.protocols.messaging.errors import HangUp
from streamlog.protocols.redis.commands import SYNTAX, Client, Command, integer, shown, wrong_arity
from streamlog.protocols.redis.pubsub import Subscriptions
from streamlog.protocols.redis.resp import OK, RedisError, Reply, status, verbatim

REDIS_VERSION: Final = "7.2.0"
"""The version of Redis that the node reports and imitates. Clients choose their commands by it."""
NAME_BYTES_MAX: Final = 255


async def _auth(client: Client, arguments: list[bytes]) -> Reply:
    if len(arguments) > 2:
        raise RedisError(SYNTAX)
    await _log_in(client, [b"default", *arguments][-2:])
    return OK


async def _log_in(client: Client, credentials: list[bytes]) -> None:
    await client.log_in(*(each.decode(errors="replace") for each in credentials))


async def _hello(client: Client, arguments: list[bytes]) -> Reply:
    version, name, credentials, at = client.version, client.details["name"], [], 1
    if arguments:
        version = integer(arguments[0], "ERR Protocol version is not an integer or out of range")
    if version not in (2, 3):
        raise RedisError("NOPROTO unsupported protocol version")
    while at < len(arguments):
        match arguments[at].lower(), *arguments[at + 1 : at + 3]:
            case b"auth", user, secret:
                credentials, at = [user, secret], at + 3
            case b"setname", word, *_:
                name, at = _label(word, "Client names"), at + 2
            case _:
                raise RedisError(f"ERR Syntax error in HELLO option '{shown(arguments[at])}'")
    await _log_in(client, credentials)
    client.version = version
    client.details |= {"protocol": f"Redis RESP{version}", "name": name}
    return {
        "server": "redis",
        "version": REDIS_VERSION,
        "proto": version,
        "id": await _id(client, []),
        "mode": "standalone",
        "role": "master",
        "modules": [],
    }


async def _ping(client: Client, arguments: list[bytes]) -> Reply:
    if len(arguments) > 1:
        raise wrong_arity("ping")
    if client.subscriptions and not client.is_in_batch:
        await client.state(Subscriptions).deliveries.until_sent()
    if client.subscriptions and client.version == 2:
        return ["pong", b"".join(arguments)]
    return arguments[0] if arguments else status("PONG")


async def _echo(_: Client, arguments: list[bytes]) -> Reply:
    return arguments[0]


async def _quit(client: Client, _: list[bytes]) -> Reply:
    client.output.add(OK.resp2)
    raise HangUp


async def _reset(client: Client, _: list[bytes]) -> Reply:
    client.reset()
    return status("RESET")


async def _select(_: Client, arguments: list[bytes]) -> Reply:
    if number := integer(arguments[0]):
        raise RedisError(
            f"ERR DB index is out of range: streamlog has only database 0, not {number}. To keep"
            " applications apart, log in to a virtual host with the user name VHOST:USER."
        )
    return OK


async def _time(client: Client, _: list[bytes]) -> Reply:
    return [str(each) for each in divmod(int(client.session.core.clock.wall_ms() * 1_000), 10**6)]


async def _info(_: Client, arguments: list[bytes]) -> Reply:
    sections = {
        "Server": f"redis_version:{REDIS_VERSION} server_name:streamlog redis_mode:standalone"
        " arch_bits:64",
        "Memory": "maxmemory_policy:noeviction",
        "Persistence": "loading:0",
        "Replication": "role:master connected_slaves:0",
        "Cluster": "cluster_enabled:0",
    }
    wanted = {shown(each).title() for each in arguments}
    return verbatim(
        "\r\n".join(
            "\r\n".join([f"# {name}", *fields.split(), ""])
            for name, fields in sections.items()
            if not wanted or wanted & {name, "All", "Default", "Everything"}
        )
    )


def _label(word: bytes, what: str) -> str:
    if len(word) > NAME_BYTES_MAX:
        raise RedisError(f"ERR {what} may have {NAME_BYTES_MAX} bytes, not {len(word):,}")
    if not re.fullmatch(rb"[!-~]*", word):
        raise RedisError(f"ERR {what} cannot contain spaces, newlines or special characters.")
    return word.decode()


async def _id(client: Client, _: list[bytes]) -> int:
    return client.session.id >> 11  # JavaScript's numbers have only 53 bits.


async def _get_name(client: Client, _: list[bytes]) -> Reply:
    return client.details["name"] or None


async def _set_name(client: Client, arguments: list[bytes]) -> Reply:
    client.details["name"] = _label(arguments[0], "Client names")
    return OK


def _library(client: Client) -> dict[str, str]:
    name, _, version = client.details["client"].partition(" ")
    return {"lib-name": name, "lib-ver": version}


async def _set_info(client: Client, arguments: list[bytes]) -> Reply:
    if (option := shown(arguments[0])).lower() not in (library := _library(client)):
        raise RedisError(f"ERR Unrecognized option '{option}'")
    library[option.lower()] = _label(arguments[1], option)
    client.details["client"] = " ".join(library.values()).rstrip()
    return OK


async def _client_info(client: Client, _: list[bytes]) -> Reply:
    session = client.session
    fields = {
        "id": await _id(client, []),
        "addr": client.call.peer.partition(":")[2],
        "name": client.details["name"],
        "age": int(session.core.clock.wall_ms() - session.opened_at_ms) // 1_000,
        "db": 0,
        "user": session.guard.user or "default",
        "resp": client.version,
        **_library(client),
    }
    return verbatim(" ".join(f"{name}={value}" for name, value in fields.items()) + "\n")


async def _command_list(client: Client, _: list[bytes]) -> Reply:
    return sorted({*client.commands, *_top_names(client)})


async def _command_count(client: Client, _: list[bytes]) -> Reply:
    return len(_top_names(client))


async def _command_info(client: Client, arguments: list[bytes]) -> Reply:
    if len(arguments) > (most := 2 * len(client.commands)):
        raise RedisError(f"ERR COMMAND INFO takes at most {most} names, not {len(arguments):,}")
    names = [shown(each).lower() for each in arguments] or _top_names(client)
    return [_described(client, each) for each in names]


def _top_names(client: Client) -> list[str]:
    return sorted({each.partition("|")[0] for each in client.commands})


def _described(client: Client, name: str) -> Reply:
    below = [_described(client, each) for each in client.commands if each.startswith(f"{name}|")]
    if (command := client.commands.get(name)) is None:
        return [name, -2, [], 0, 0, 0, [], [], [], below] if below else None
    flags = [status(each) for each in command.flags.split()]
    return [name, command.arity, flags, *command.keys, [], [], [], below]


# COMMAND DOCS is left out on purpose. When it is refused, redis-cli uses its built-in help.
COMMANDS: Final = {
    "auth": Command(_auth, -2, flags="no_auth no_multi"),
    "hello": Command(_hello, -1, flags="no_auth no_multi"),
    "quit": Command(_quit, -1, flags="no_auth"),
    "reset": Command(_reset, 1, flags="no_auth"),
    "ping": Command(_ping, -1),
    "echo": Command(_echo, 2),
    "select": Command(_select, 2),
    "time": Command(_time, 1),
    "info": Command(_info, -1),
    "client|id": Command(_id, 2),
    "client|info": Command(_client_info, 2),
    "client|getname": Command(_get_name, 2),
    "client|setname": Command(_set_name, 3),
    "client|setinfo": Command(_set_info, 4),
    "command": Command(_command_info, -1),
    "command|count": Command(_command_count, 2),
    "command|info": Command(_command_info, -2),
    "command|list": Command(_command_list, 2),
}
