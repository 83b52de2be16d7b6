"""The `streamlog mqtt session` commands."""

from __future__ import annotations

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
from streamlog.cli.output import (
    Cell,
    OutputFormat,
    OutputOption,
    format_table,
    print_result,
    print_rows,
)
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import CommandFailed
from streamlog.model.text import format_count, join_first_few

if TYPE_CHECKING:
    from streamlog.client import Admin, MqttSession

_COLUMNS: Final = (
    "vhost",
    "user",
    "client_id",
    "state",
    "waiting",
    "in_flight",
    "size_bytes",
    "dropped",
)

ClientIdArgument = Annotated[
    str, typer.Argument(metavar="CLIENT_ID", help="The session's client id.")
]
OwnerOption = Annotated[
    str | None, typer.Option("--owner", metavar="USER", help="Only the sessions of this user.")
]


async def list_sessions(
    admin: Admin,
    vhost: VhostFilterOption = None,
    owner: OwnerOption = None,
    full: Annotated[
        bool, typer.Option("--full", help="Only sessions that are nearly full or drop messages.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the sessions of connected and offline clients."""
    sessions = await admin.list_mqtt_sessions(vhost=vhost, user=owner, only_full=full)
    empty_text = f"there are no {'such ' if vhost or owner or full else ''}MQTT sessions"
    columns = (*_COLUMNS, "subscriptions", "expires_at_ms")
    print_rows(list(map(_session_table_row, sessions)), output, none=empty_text, columns=columns)


async def describe_session(
    admin: Admin,
    client_id: ClientIdArgument,
    vhost: VhostOption = "/",
    owner: OwnerOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show a session with its subscriptions."""
    row = _session_table_row(session := await _find_session(admin, vhost, owner, client_id))
    subscription_rows = [
        {"subscription": topic_filter, "qos": qos}
        for topic_filter, qos in session.subscriptions.items()
    ]
    sections = (
        format_table([row], _COLUMNS),
        format_table([row], ("node_id", "partition", "expiry_ms", "expires_at_ms", "will_topic")),
        format_table(subscription_rows) if subscription_rows else "it has no subscriptions",
    )
    print_result(sections[0] if session.state == "shared" else "\n\n".join(sections), row, output)


async def delete_session(
    admin: Admin,
    target: TargetCluster,
    client_id: ClientIdArgument,
    vhost: VhostOption = "/",
    owner: OwnerOption = None,
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a session with its subscriptions and messages.

    Its connection is closed, and its will is published. The client may connect again.
    """
    session = await _find_session(admin, vhost, owner, client_id)
    if session.state == "shared":
        raise CommandFailed(
            f"{client_id!r} is a shared subscription; it ends with its last session"
        )
    description = f"the session {client_id!r} with {format_count(session.waiting + session.in_flight, 'message')}"
    if await confirm_or_preview(f"delete {description}", target, output, dry_run=dry_run, yes=yes):
        was_deleted = await admin.delete_mqtt_session(client_id, user=session.user, vhost=vhost)
        print_result(
            f"deleted {description}" if was_deleted else "the session had ended",
            {"deleted": was_deleted},
            output,
        )


async def _find_session(admin: Admin, vhost: str, owner: str | None, client_id: str) -> MqttSession:
    sessions = await admin.list_mqtt_sessions(vhost=vhost, client_id=client_id)
    if (
        len(matching_sessions := [session for session in sessions if owner in (None, session.user)])
        == 1
    ):
        return matching_sessions[0]
    if users := [repr(session.user) for session in sessions]:
        raise CommandFailed(
            f"the client id {client_id!r} is used by {join_first_few(users)}; name one user with --owner"
        )
    raise CommandFailed(
        f"the virtual host {vhost!r} has no session {client_id!r}; 'streamlog mqtt session list'"
        " lists them"
    )


def _session_table_row(session: MqttSession) -> dict[str, Any]:
    return description_to_row(session) | {
        "node_id": session.node_id or Cell(0, None),
        "subscriptions": Cell(session.subscriptions, len(session.subscriptions)),
        "expiry_ms": Cell(None, "never") if session.expiry_ms is None else session.expiry_ms,
    }


COMMANDS = CommandGroup(
    "session",
    "Inspect and delete the sessions of MQTT clients.",
    CliCommand(
        "list", list_sessions, "streamlog mqtt session list", "streamlog mqtt session list --full"
    ),
    CliCommand(
        "describe",
        describe_session,
        "streamlog mqtt session describe lamp-7",
        "streamlog mqtt session describe lamp-7 -o json",
    ),
    CliCommand(
        "delete",
        delete_session,
        "streamlog mqtt session delete lamp-7",
        "streamlog mqtt session delete lamp-7 --owner lamps -y",
    ),
)
