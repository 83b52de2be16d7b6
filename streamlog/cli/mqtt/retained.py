"""The `streamlog mqtt retained` commands."""

from __future__ import annotations

from base64 import b64encode
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.messaging.options import AnyVhost, Preview, Vhost, proceeds, row_of
from streamlog.cli.options import Yes
from streamlog.cli.output import Output, OutputOption, say, show, table
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import counted

if TYPE_CHECKING:
    from streamlog.client import Admin, RetainedMessage

_COLUMNS: Final = ("vhost", "topic", "qos", "size_bytes", "client_id", "expires_at_ms")
_FILTER: Final = "An MQTT topic, or a filter such as 'sensors/#'."


async def list_retained(
    admin: Admin,
    topic_filter: Annotated[str, typer.Argument(metavar="[FILTER]", help=_FILTER)] = "#",
    vhost: AnyVhost = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """List retained messages with their first bytes."""
    found = await admin.list_retained_messages(topic_filter, vhost=vhost, payload_bytes=48)
    show(list(map(_row, found)), output, none=_none(topic_filter), columns=(*_COLUMNS, "payload"))


async def describe(
    admin: Admin,
    topic: Annotated[str, typer.Argument(metavar="MQTT_TOPIC", help="The message's MQTT topic.")],
    vhost: Vhost = "/",
    output: OutputOption = Output.TABLE,
) -> None:
    """Show a retained message with up to 1 MiB of payload."""
    if "+" in topic or "#" in topic:
        raise CommandFailed(
            f"{topic!r} is a filter; use 'streamlog mqtt retained list'", EXIT_USAGE
        )
    if not (found := await admin.list_retained_messages(topic, vhost=vhost, payload_bytes=1 << 20)):
        raise CommandFailed(_none(topic))
    row = _row(found[0])
    say(f"{table([row], _COLUMNS)}\n\n{row['payload']}", row, output)


async def delete(
    admin: Admin,
    target: Target,
    topic_filter: Annotated[str, typer.Argument(metavar="FILTER", help=_FILTER)],
    vhost: Vhost = "/",
    dry_run: Preview = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Delete the retained messages that match a filter.

    Subscribers are not notified, and bound topics keep their records.
    """
    count = await admin.delete_retained_messages(topic_filter, vhost=vhost, validate_only=True)
    if not count:
        raise CommandFailed(
            f"no retained message in the virtual host {vhost!r} matches {topic_filter!r}"
        )
    action = f"delete {counted(count, 'retained message')} of {topic_filter!r}"
    if await proceeds(action, target, output, dry_run=dry_run, yes=yes):
        count = await admin.delete_retained_messages(topic_filter, vhost=vhost)
        say(f"deleted {counted(count, 'retained message')}", {"messages": count}, output)


def _none(topic_filter: str) -> str:
    return f"no retained message that you may read matches {topic_filter!r}"


def _row(message: RetainedMessage) -> dict[str, Any]:
    data = message.payload
    text = data.decode(errors="backslashreplace") + "…" * (len(data) < message.size_bytes)
    return row_of(message) | {"payload": text, "payload_base64": b64encode(data).decode()}


COMMANDS = Group(
    "retained",
    "Inspect and delete retained messages.",
    Command(
        "list",
        list_retained,
        "streamlog mqtt retained list",
        "streamlog mqtt retained list 'sensors/+/state'",
    ),
    Command(
        "describe",
        describe,
        "streamlog mqtt retained describe sensors/d1/state",
        "streamlog mqtt retained describe sensors/d1/state -o json",
    ),
    Command(
        "delete",
        delete,
        "streamlog mqtt retained delete sensors/d1/state",
        "streamlog mqtt retained delete 'sensors/d1/#' --dry-run",
    ),
)
