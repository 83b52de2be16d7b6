"""Collects all commands, and finds the one that a client has sent."""

from __future__ import annotations

from typing import Final

from streamlog.protocols.redis import batches, groups, keys, lists, pubsub, server, streams
from streamlog.protocols.redis.commands import RedisCommand, to_printable_text, wrong_arity_error
from streamlog.protocols.redis.resp import RedisError

COMMANDS: Final[dict[str, RedisCommand]] = {
    **batches.COMMANDS,
    **pubsub.COMMANDS,
    **keys.COMMANDS,
    **lists.COMMANDS,
    **groups.COMMANDS,
    **server.COMMANDS,
    **streams.COMMANDS,
}
_COMMANDS_WITH_SUBCOMMANDS: Final = {name.partition("|")[0] for name in COMMANDS if "|" in name}


def find_command(words: list[bytes]) -> tuple[str, list[bytes]]:
    """Identify a command and check its number of arguments. Raises RedisError.

    Return its key in COMMANDS, such as "xgroup|create", and the arguments after its name.
    """
    name = top_level_name = to_printable_text(words[0]).lower()
    if top_level_name in _COMMANDS_WITH_SUBCOMMANDS and len(words) > 1:
        if (name := f"{top_level_name}|{to_printable_text(words[1]).lower()}") not in COMMANDS:
            subcommands = [
                command_name.partition("|")[2]
                for command_name in COMMANDS
                if command_name.startswith(f"{top_level_name}|")
            ]
            hint = f"{top_level_name.upper()} supports {', '.join(sorted(subcommands)).upper()}"
            raise RedisError(f"ERR unknown subcommand '{to_printable_text(words[1])}'. {hint}.")
    elif top_level_name in _COMMANDS_WITH_SUBCOMMANDS and top_level_name not in COMMANDS:
        raise wrong_arity_error(top_level_name)
    elif top_level_name in lists.UNSUPPORTED_COMMANDS:
        raise RedisError(f"ERR {top_level_name.upper()} is not supported, {lists.WHY_UNSUPPORTED}")
    elif top_level_name not in COMMANDS or "|" in top_level_name:
        raise RedisError(
            f"ERR unknown command '{to_printable_text(words[0])}', streamlog is not a key-value store. It serves"
            " pub/sub, lists as queues, and streams. COMMAND LIST shows its commands."
        )
    if len(words) != (arity := COMMANDS[name].arity) and not 0 < -arity <= len(words):
        raise wrong_arity_error(name)
    return name, words[1:] if name == top_level_name else words[2:]


def check_allowed_for_subscriber(name: str) -> None:
    """Raise RedisError if a RESP2 client with subscriptions may not run this command.

    In RESP2 such a client could mistake the command's reply for a published message.
    """
    if not name.endswith("subscribe") and name not in ("ping", "quit", "reset"):
        raise RedisError(
            f"ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT /"
            " RESET are allowed in this context"
        )
