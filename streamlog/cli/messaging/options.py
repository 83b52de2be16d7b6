"""The options, lookups and table rows that the messaging commands share."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Any, Final, TypeVar

import typer

from streamlog.cli.confirm import confirm
from streamlog.cli.names import unknown_name_hint
from streamlog.cli.output import Cell, OutputFormat, print_note, print_result, print_rows
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import format_count, join_first_few

if TYPE_CHECKING:
    from streamlog.client import ClusterListing, Exchange, MessagingQueue

NamedT = TypeVar("NamedT", "Exchange", "MessagingQueue")

VhostOption = Annotated[str, typer.Option("--vhost", metavar="NAME", help="The virtual host.")]
VhostFilterOption = Annotated[
    str | None,
    typer.Option("--vhost", metavar="NAME", help="Only this virtual host. Default: all of them."),
]
PreviewFlag = Annotated[
    bool, typer.Option("--dry-run", help="Show what would be affected, and change nothing.")
]
DurableFlag = Annotated[
    bool,
    typer.Option(
        "--durable/--no-durable", help="Use the value with which your applications declare it."
    ),
]
AmqpArgumentsOption = Annotated[
    list[str] | None,
    typer.Option(
        "--argument",
        "-a",
        metavar="NAME=VALUE",
        help="An AMQP argument; may be repeated. A value is read as JSON if it is valid JSON, such as"
        " 5000 or true, and otherwise as text.",
    ),
]
_FLAG_FIELDS: Final = (
    "durable",
    "auto_delete",
    "internal",
    "exclusive",
    "exclusive_to",
    "auto_ack",
)


def parse_amqp_arguments(
    argument_texts: list[str] | None, allowed_names: Sequence[str] = ()
) -> dict[str, Any]:
    """Parse the NAME=VALUE pairs of `--argument`. If `allowed_names` is not empty, refuse all other names."""
    arguments: dict[str, Any] = {}
    for argument_text in argument_texts or ():
        name, equals_sign, value_text = argument_text.partition("=")
        if not (name and equals_sign) or name in arguments:
            error_message = (
                f"--argument is {argument_text!r}; give NAME=VALUE, and each name only once"
            )
            raise CommandFailed(error_message, EXIT_USAGE)
        if allowed_names and name not in allowed_names:
            error_message = (
                f"the argument {name!r} would have no effect; use {', '.join(allowed_names)}"
            )
            raise CommandFailed(error_message, EXIT_USAGE)
        try:
            arguments[name] = json.loads(value_text, parse_constant=str)
        except (ValueError, RecursionError):
            arguments[name] = value_text
    return arguments


async def find_exchange_or_queue(
    kind: str, list_entities: Callable[..., Awaitable[list[NamedT]]], vhost: str, name: str
) -> NamedT:
    """Look up an exchange or a queue by its name in a virtual host.

    If there is none, raise CommandFailed, which suggests a similar name or another virtual host.
    """
    for match in await list_entities(vhost=vhost, name=name):
        return match
    all_entities = await list_entities()
    advice = unknown_name_hint(
        f"messaging {kind}", name, [entity.name for entity in all_entities if entity.vhost == vhost]
    )
    if other_vhosts := [repr(entity.vhost) for entity in all_entities if entity.name == name]:
        advice = f"it exists in {join_first_few(other_vhosts)}, so give --vhost"
    raise CommandFailed(
        f"the virtual host {vhost!r} has no {kind} {name!r} that you may see; {advice}"
    )


def description_to_row(description: Any) -> dict[str, Any]:
    """Convert the description of an exchange, a queue or a similar object into an output row.

    Fields such as `durable` and `auto_delete` are summarized in the column `flags`. In a table, the
    arguments and the problems each appear as one string.
    """
    row = asdict(description)
    if row.keys() & _FLAG_FIELDS:
        flags = [
            name.removesuffix("_to").replace("_", "-") for name in _FLAG_FIELDS if row.get(name)
        ]
        row["flags"] = Cell(flags, flags or None)
    if "arguments" in row:
        argument_texts = [
            f"{name}={json.dumps(value, ensure_ascii=False)}"
            for name, value in row["arguments"].items()
        ]
        row["arguments"] = Cell(row["arguments"], " ".join(argument_texts) or None)
    if "problems" in row:
        row["problems"] = Cell(row["problems"], "; ".join(row["problems"].values()) or None)
    return {name: Cell("", None) if value == "" else value for name, value in row.items()}


def print_listing(
    found: Sequence[Any], output: OutputFormat, noun: str, columns: Sequence[str]
) -> None:
    """Print exchanges, queues or similar objects as a table or a JSON list.

    The table has a `problems` column only if one of the objects has a problem.
    """
    problem_columns = ["problems"] * any(
        getattr(description, "problems", None) for description in found
    )
    rows = list(map(description_to_row, found))
    print_rows(rows, output, none=f"there are no {noun}", columns=[*columns, *problem_columns])


def format_total_count(counts: Sequence[int | None], noun: str) -> str:
    """Format the sum of `counts`, such as "at least 3 messages". None stands for an unknown count."""
    total = sum(count or 0 for count in counts)
    if None not in counts:
        return format_count(total, noun)
    return f"at least {format_count(total, noun)}" if total else f"an unknown number of {noun}s"


async def confirm_or_preview(
    action: str, target: TargetCluster, output: OutputFormat, *, dry_run: bool, yes: bool
) -> bool:
    """Ask the user to confirm a destructive action, and return whether to perform it.

    In a dry run, only print the action and return False.
    """
    if dry_run:
        print_result(f"would {action}", {"action": action, "dry_run": True}, output)
    else:
        await confirm(f"{action} at {target.bootstrap}?", yes=yes)
    return not dry_run


def print_declaration_result(
    what: str, output: OutputFormat, *, created: bool, owners: Sequence[str] = ()
) -> None:
    """Print whether a `create` command created its exchange, queue or other object, or found it there.

    `owners` holds the object's owner before and after the command, to report a change of owner.
    """
    if not created and len(set(owners)) == 2:
        old_owner, new_owner = (repr(owner) if owner else "the anonymous user" for owner in owners)
        text = f"{what} already exists, and its owner is now {new_owner} instead of {old_owner}"
        print_result(
            text, {"created": False, "previous_owner": owners[0], "owner": owners[1]}, output
        )
    else:
        print_result(
            f"created {what}" if created else f"{what} already exists", {"created": created}, output
        )


def note_unreachable_nodes(listing: ClusterListing[Any], noun: str) -> None:
    """Print a note for each node that did not answer, and whose items are missing from the listing."""
    for node_id in listing.unreachable_node_ids:
        print_note(f"node {node_id} does not answer, so its {noun} are not listed")
