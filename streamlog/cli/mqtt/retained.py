"""The `streamlog mqtt retained` commands."""

from __future__ import annotations

from base64 import b64encode
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.messaging.options import (
    PreviewFlag,
    VhostFilterOption,
    VhostOption,
    confirm_or_preview,
    description_to_row,
)
from streamlog.cli.options import YesFlag
from streamlog.cli.output import OutputFormat, OutputOption, format_table, print_result, print_rows
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import format_count

if TYPE_CHECKING:
    from streamlog.client import Admin, RetainedMessage

_COLUMNS: Final = ("vhost", "topic", "qos", "size_bytes", "client_id", "expires_at_ms")
_FILTER_HELP: Final = "An MQTT topic, or a filter such as 'sensors/#'."


async def list_retained(
    admin: Admin,
    topic_filter: Annotated[str, typer.Argument(metavar="[FILTER]", help=_FILTER_HELP)] = "#",
    vhost: VhostFilterOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List retained messages with their first bytes."""
    retained_messages = await admin.list_retained_messages(
        topic_filter, vhost=vhost, payload_bytes=48
    )
    print_rows(
        list(map(_retained_row, retained_messages)),
        output,
        none=_no_match_text(topic_filter),
        columns=(*_COLUMNS, "payload"),
    )


async def describe_retained(
    admin: Admin,
    topic: Annotated[str, typer.Argument(metavar="MQTT_TOPIC", help="The message's MQTT topic.")],
    vhost: VhostOption = "/",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show a retained message with up to 1 MiB of payload."""
    if "+" in topic or "#" in topic:
        raise CommandFailed(
            f"{topic!r} is a filter; use 'streamlog mqtt retained list'", EXIT_USAGE
        )
    if not (
        retained_messages := await admin.list_retained_messages(
            topic, vhost=vhost, payload_bytes=1 << 20
        )
    ):
        raise CommandFailed(_no_match_text(topic))
    row = _retained_row(retained_messages[0])
    print_result(f"{format_table([row], _COLUMNS)}\n\n{row['payload']}", row, output)


async def delete_retained(
    admin: Admin,
    target: TargetCluster,
    topic_filter: Annotated[str, typer.Argument(metavar="FILTER", help=_FILTER_HELP)],
    vhost: VhostOption = "/",
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete the retained messages that match a filter.

    Subscribers are not notified, and bound topics keep their records.
    """
    message_count = await admin.delete_retained_messages(
        topic_filter, vhost=vhost, validate_only=True
    )
    if not message_count:
        raise CommandFailed(
            f"no retained message in the virtual host {vhost!r} matches {topic_filter!r}"
        )
    action = f"delete {format_count(message_count, 'retained message')} of {topic_filter!r}"
    if await confirm_or_preview(action, target, output, dry_run=dry_run, yes=yes):
        message_count = await admin.delete_retained_messages(topic_filter, vhost=vhost)
        print_result(
            f"deleted {format_count(message_count, 'retained message')}",
            {"messages": message_count},
            output,
        )


def _no_match_text(topic_filter: str) -> str:
    return f"no retained message that you may read matches {topic_filter!r}"


def _retained_row(message: RetainedMessage) -> dict[str, Any]:
    data = message.payload
    text = data.decode(errors="backslashreplace") + "…" * (len(data) < message.size_bytes)
    return description_to_row(message) | {
        "payload": text,
        "payload_base64": b64encode(data).decode(),
    }


COMMANDS = CommandGroup(
    "retained",
    "Inspect and delete retained messages.",
    CliCommand(
        "list",
        list_retained,
        "streamlog mqtt retained list",
        "streamlog mqtt retained list 'sensors/+/state'",
    ),
    CliCommand(
        "describe",
        describe_retained,
        "streamlog mqtt retained describe sensors/d1/state",
        "streamlog mqtt retained describe sensors/d1/state -o json",
    ),
    CliCommand(
        "delete",
        delete_retained,
        "streamlog mqtt retained delete sensors/d1/state",
        "streamlog mqtt retained delete 'sensors/d1/#' --dry-run",
    ),
)
