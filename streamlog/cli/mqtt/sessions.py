"""The `streamlog mqtt session` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.messaging.options import AnyVhost, Preview, Vhost, proceeds, row_of
from streamlog.cli.options import Yes
from streamlog.cli.output import Cell, Output, OutputOption, say, show, table
from streamlog.cli.target import Target
from streamlog.model.command_failure import CommandFailed
from streamlog.model.text import counted, first_of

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

ClientId = Annotated[str, typer.Argument(metavar="CLIENT_ID", help="The session's client id.")]
Owner = Annotated[
    str | None, typer.Option("--owner", metavar="USER", help="Only the sessions of this user.")
]


async def list_sessions(
    admin: Admin,
    vhost: AnyVhost = None,
    owner: Owner = None,
    full: Annotated[
        bool, typer.Option("--full", help="Only sessions that are nearly full or drop messages.")
    ] = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """List the sessions of connected and offline clients."""
    found = await admin.list_mqtt_sessions(vhost=vhost, user=owner, only_full=full)
    none = f"there are no {'such ' if vhost or owner or full else ''}MQTT sessions"
    columns = (*_COLUMNS, "subscriptions", "expires_at_ms")
    show(list(map(_row, found)), output, none=none, columns=columns)


async def describe(
    admin: Admin,
    client_id: ClientId,
    vhost: Vhost = "/",
    owner: Owner = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Show a session with its subscriptions."""
    row = _row(session := await _find(admin, vhost, owner, client_id))
    filters = [{"subscription": text, "qos": qos} for text, qos in session.subscriptions.items()]
    parts = (
        table([row], _COLUMNS),
        table([row], ("node_id", "partition", "expiry_ms", "expires_at_ms", "will_topic")),
        table(filters) if filters else "it has no subscriptions",
    )
    say(parts[0] if session.state == "shared" else "\n\n".join(parts), row, output)


async def delete(
    admin: Admin,
    target: Target,
    client_id: ClientId,
    vhost: Vhost = "/",
    owner: Owner = None,
    dry_run: Preview = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Delete a session with its subscriptions and messages.

    Its connection is closed, and its will is published. The client may connect again.
    """
    session = await _find(admin, vhost, owner, client_id)
    if session.state == "shared":
        raise CommandFailed(
            f"{client_id!r} is a shared subscription; it ends with its last session"
        )
    what = (
        f"the session {client_id!r} with {counted(session.waiting + session.in_flight, 'message')}"
    )
    if await proceeds(f"delete {what}", target, output, dry_run=dry_run, yes=yes):
        deleted = await admin.delete_mqtt_session(client_id, user=session.user, vhost=vhost)
        say(f"deleted {what}" if deleted else "the session had ended", {"deleted": deleted}, output)


async def _find(admin: Admin, vhost: str, owner: str | None, client_id: str) -> MqttSession:
    found = await admin.list_mqtt_sessions(vhost=vhost, client_id=client_id)
    if len(matching := [each for each in found if owner in (None, each.user)]) == 1:
        return matching[0]
    if users := [repr(each.user) for each in found]:
        raise CommandFailed(
            f"the client id {client_id!r} is used by {first_of(users)}; name one user with --owner"
        )
    raise CommandFailed(
        f"the virtual host {vhost!r} has no session {client_id!r}; 'streamlog mqtt session list'"
        " lists them"
    )


def _row(session: MqttSession) -> dict[str, Any]:
    return row_of(session) | {
        "node_id": session.node_id or Cell(0, None),
        "subscriptions": Cell(session.subscriptions, len(session.subscriptions)),
        "expiry_ms": Cell(None, "never") if session.expiry_ms is None else session.expiry_ms,
    }


COMMANDS = Group(
    "session",
    "Inspect and delete the sessions of MQTT clients.",
    Command(
        "list", list_sessions, "streamlog mqtt session list", "streamlog mqtt session list --full"
    ),
    Command(
        "describe",
        describe,
        "streamlog mqtt session describe lamp-7",
        "streamlog mqtt session describe lamp-7 -o json",
    ),
    Command(
        "delete",
        delete,
        "streamlog mqtt session delete lamp-7",
        "streamlog mqtt session delete lamp-7 --owner lamps -y",
    ),
)
