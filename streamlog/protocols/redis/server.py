"""Serves the commands about the connection and the node, which clients send when they connect."""

from __future__ import annotations

import re
from typing import Final

from streamlog.protocols.messaging.errors import HangUp
from streamlog.protocols.redis.commands import (
    SYNTAX_ERROR,
    RedisCommand,
    RedisCommandContext,
    parse_integer,
    to_printable_text,
    wrong_arity_error,
)
from streamlog.protocols.redis.pubsub import RedisSubscriptions
from streamlog.protocols.redis.resp import OK, RedisError, Reply, status_reply, verbatim_reply

REDIS_VERSION: Final = "7.2.0"
"""The version of Redis that the node reports and imitates. Clients choose their commands by it."""
NAME_BYTES_MAX: Final = 255


async def _handle_auth(client: RedisCommandContext, arguments: list[bytes]) -> Reply:
    if len(arguments) > 2:
        raise RedisError(SYNTAX_ERROR)
    await _log_in(client, [b"default", *arguments][-2:])
    return OK


async def _log_in(client: RedisCommandContext, credentials: list[bytes]) -> None:
    await client.log_in(*(credential.decode(errors="replace") for credential in credentials))


async def _handle_hello(client: RedisCommandContext, arguments: list[bytes]) -> Reply:
    version = client.resp_version
    client_name = client.details["name"]
    credentials = []
    index = 1
    if arguments:
        version = parse_integer(
            arguments[0], "ERR Protocol version is not an integer or out of range"
        )
    if version not in (2, 3):
        raise RedisError("NOPROTO unsupported protocol version")
    while index < len(arguments):
        match arguments[index].lower(), *arguments[index + 1 : index + 3]:
            case b"auth", user, secret:
                credentials = [user, secret]
                index = index + 3
            case b"setname", word, *_:
                client_name = _parse_client_name_or_info(word, "Client names")
                index = index + 2
            case _:
                raise RedisError(
                    f"ERR Syntax error in HELLO option '{to_printable_text(arguments[index])}'"
                )
    await _log_in(client, credentials)
    client.resp_version = version
    client.details |= {"protocol": f"Redis RESP{version}", "name": client_name}
    return {
        "server": "redis",
        "version": REDIS_VERSION,
        "proto": version,
        "id": await _handle_client_id(client, []),
        "mode": "standalone",
        "role": "master",
        "modules": [],
    }


async def _handle_ping(client: RedisCommandContext, arguments: list[bytes]) -> Reply:
    if len(arguments) > 1:
        raise wrong_arity_error("ping")
    if client.subscription_count and not client.is_in_exec:
        await client.get_or_create_state(RedisSubscriptions).deliveries.wait_until_sent()
    if client.subscription_count and client.resp_version == 2:
        return ["pong", b"".join(arguments)]
    return arguments[0] if arguments else status_reply("PONG")


async def _handle_echo(_: RedisCommandContext, arguments: list[bytes]) -> Reply:
    return arguments[0]


async def _handle_quit(client: RedisCommandContext, _: list[bytes]) -> Reply:
    client.output.add(OK.resp2)
    raise HangUp


async def _handle_reset(client: RedisCommandContext, _: list[bytes]) -> Reply:
    client.reset()
    return status_reply("RESET")


async def _handle_select(_: RedisCommandContext, arguments: list[bytes]) -> Reply:
    if database_index := parse_integer(arguments[0]):
        raise RedisError(
            f"ERR DB index is out of range: streamlog has only database 0, not {database_index}. To keep"
            " applications apart, log in to a virtual host with the user name VHOST:USER."
        )
    return OK


async def _handle_time(client: RedisCommandContext, _: list[bytes]) -> Reply:
    return [
        str(time_part)
        for time_part in divmod(int(client.session.core.clock.wall_ms() * 1_000), 10**6)
    ]


async def _handle_info(_: RedisCommandContext, arguments: list[bytes]) -> Reply:
    sections = {
        "Server": f"redis_version:{REDIS_VERSION} server_name:streamlog redis_mode:standalone"
        " arch_bits:64",
        "Memory": "maxmemory_policy:noeviction",
        "Persistence": "loading:0",
        "Replication": "role:master connected_slaves:0",
        "Cluster": "cluster_enabled:0",
    }
    requested_sections = {to_printable_text(argument).title() for argument in arguments}
    return verbatim_reply(
        "\r\n".join(
            "\r\n".join([f"# {name}", *fields.split(), ""])
            for name, fields in sections.items()
            if not requested_sections or requested_sections & {name, "All", "Default", "Everything"}
        )
    )


def _parse_client_name_or_info(word: bytes, field_name: str) -> str:
    if len(word) > NAME_BYTES_MAX:
        raise RedisError(f"ERR {field_name} may have {NAME_BYTES_MAX} bytes, not {len(word):,}")
    if not re.fullmatch(rb"[!-~]*", word):
        raise RedisError(f"ERR {field_name} cannot contain spaces, newlines or special characters.")
    return word.decode()


async def _handle_client_id(client: RedisCommandContext, _: list[bytes]) -> int:
    return client.session.id >> 11  # JavaScript's numbers have only 53 bits.


async def _handle_client_getname(client: RedisCommandContext, _: list[bytes]) -> Reply:
    return client.details["name"] or None


async def _handle_client_setname(client: RedisCommandContext, arguments: list[bytes]) -> Reply:
    client.details["name"] = _parse_client_name_or_info(arguments[0], "Client names")
    return OK


def _client_library_info(client: RedisCommandContext) -> dict[str, str]:
    name, _, version = client.details["client"].partition(" ")
    return {"lib-name": name, "lib-ver": version}


async def _handle_client_setinfo(client: RedisCommandContext, arguments: list[bytes]) -> Reply:
    if (option := to_printable_text(arguments[0])).lower() not in (
        library := _client_library_info(client)
    ):
        raise RedisError(f"ERR Unrecognized option '{option}'")
    library[option.lower()] = _parse_client_name_or_info(arguments[1], option)
    client.details["client"] = " ".join(library.values()).rstrip()
    return OK


async def _handle_client_info(client: RedisCommandContext, _: list[bytes]) -> Reply:
    session = client.session
    fields = {
        "id": await _handle_client_id(client, []),
        "addr": client.call.peer.partition(":")[2],
        "name": client.details["name"],
        "age": int(session.core.clock.wall_ms() - session.opened_at_ms) // 1_000,
        "db": 0,
        "user": session.guard.user or "default",
        "resp": client.resp_version,
        **_client_library_info(client),
    }
    return verbatim_reply(" ".join(f"{name}={value}" for name, value in fields.items()) + "\n")


async def _handle_command_list(client: RedisCommandContext, _: list[bytes]) -> Reply:
    return sorted({*client.commands, *_top_level_command_names(client)})


async def _handle_command_count(client: RedisCommandContext, _: list[bytes]) -> Reply:
    return len(_top_level_command_names(client))


async def _handle_command_info(client: RedisCommandContext, arguments: list[bytes]) -> Reply:
    if len(arguments) > (max_name_count := 2 * len(client.commands)):
        raise RedisError(
            f"ERR COMMAND INFO takes at most {max_name_count} names, not {len(arguments):,}"
        )
    names = [
        to_printable_text(argument).lower() for argument in arguments
    ] or _top_level_command_names(client)
    return [_describe_command(client, name) for name in names]


def _top_level_command_names(client: RedisCommandContext) -> list[str]:
    return sorted({name.partition("|")[0] for name in client.commands})


def _describe_command(client: RedisCommandContext, name: str) -> Reply:
    subcommands = [
        _describe_command(client, candidate_name)
        for candidate_name in client.commands
        if candidate_name.startswith(f"{name}|")
    ]
    if (command := client.commands.get(name)) is None:
        return [name, -2, [], 0, 0, 0, [], [], [], subcommands] if subcommands else None
    flags = [status_reply(flag) for flag in command.flags.split()]
    return [name, command.arity, flags, *command.key_positions, [], [], [], subcommands]


# COMMAND DOCS is left out on purpose. When it is refused, redis-cli uses its built-in help.
COMMANDS: Final = {
    "auth": RedisCommand(_handle_auth, -2, flags="no_auth no_multi"),
    "hello": RedisCommand(_handle_hello, -1, flags="no_auth no_multi"),
    "quit": RedisCommand(_handle_quit, -1, flags="no_auth"),
    "reset": RedisCommand(_handle_reset, 1, flags="no_auth"),
    "ping": RedisCommand(_handle_ping, -1),
    "echo": RedisCommand(_handle_echo, 2),
    "select": RedisCommand(_handle_select, 2),
    "time": RedisCommand(_handle_time, 1),
    "info": RedisCommand(_handle_info, -1),
    "client|id": RedisCommand(_handle_client_id, 2),
    "client|info": RedisCommand(_handle_client_info, 2),
    "client|getname": RedisCommand(_handle_client_getname, 2),
    "client|setname": RedisCommand(_handle_client_setname, 3),
    "client|setinfo": RedisCommand(_handle_client_setinfo, 4),
    "command": RedisCommand(_handle_command_info, -1),
    "command|count": RedisCommand(_handle_command_count, 2),
    "command|info": RedisCommand(_handle_command_info, -2),
    "command|list": RedisCommand(_handle_command_list, 2),
}
