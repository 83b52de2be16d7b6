"""The `streamlog queue create`, `alter`, `seek`, `purge` and `delete` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.completion import QueueArgument, complete_topics
from streamlog.cli.confirm import confirm
from streamlog.cli.options import PARTITIONS_MAX, DryRunFlag, YesFlag, number_option
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    format_count,
    format_utc_time,
    print_result,
)
from streamlog.cli.queues.describe import format_queue_definition, queue_definition
from streamlog.cli.queues.filters import FilterOptions
from streamlog.cli.records.positions import parse_time
from streamlog.cli.target import TargetCluster
from streamlog.cli.topics.change import parse_setting_pairs
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.queue import QUEUE_SETTINGS

if TYPE_CHECKING:
    from streamlog.client import Admin

_TOPIC_OPTION = typer.Option(
    "--topic",
    "-t",
    metavar="TOPIC",
    help="A topic whose records become the queue's messages; may be repeated. The filters "
    "apply to each topic.",
    autocompletion=complete_topics,
)
SettingsOption = Annotated[
    list[str] | None,
    typer.Option(
        "--set",
        "--config",
        "-c",
        metavar="KEY=VALUE",
        help=f"A setting, such as lease.ms=2m; may be repeated. Keys: {', '.join(QUEUE_SETTINGS)}.",
    ),
]
LabelsOption = Annotated[
    list[str] | None,
    typer.Option(
        "--label", metavar="NAME=VALUE", help="A label for your own use; may be repeated."
    ),
]
FromEndFlag = Annotated[
    bool, typer.Option("--from-end", help="Skip the existing records of a newly added topic.")
]


async def create_queue(
    admin: Admin,
    queue: Annotated[
        str, typer.Argument(metavar="QUEUE", help="1 to 200 characters of [a-zA-Z0-9._-].")
    ],
    topics: Annotated[list[str] | None, _TOPIC_OPTION] = None,
    *,
    filters: FilterOptions,
    settings: SettingsOption = None,
    labels: LabelsOption = None,
    from_end: FromEndFlag = False,
    create_topic: Annotated[
        bool, typer.Option("--create-topic", help="Create the topics of --topic that are missing.")
    ] = False,
    partitions: Annotated[
        int | None,
        number_option(
            "--partitions",
            "-p",
            high=PARTITIONS_MAX,
            meaning="How many partitions a created topic gets. Default: the cluster's.",
        ),
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create a queue on one or more topics.

    Without --topic, the queue reads the topic of the same name, which is created if it is missing.

    Each message goes to one worker, and is redelivered if it fails. After its last attempt it moves
    to the topic QUEUE.dlq, which is created for that purpose. Use --set dead.letter.topic=TOPIC for
    an existing topic, or leave the value empty for none. Consumer groups and other queues can read the
    same topics independently.
    """
    from streamlog.client import Binding

    filter_arguments = filters.as_arguments()
    parsed_settings = parse_setting_pairs(settings or [], QUEUE_SETTINGS)
    parsed_labels = parse_setting_pairs(labels or [], {})
    create_topic = create_topic or not topics
    if partitions and not create_topic:
        raise CommandFailed("--partitions is for a new topic; add --create-topic", EXIT_USAGE)
    bindings = [Binding(topic, **filter_arguments) for topic in dict.fromkeys(topics or [queue])]
    was_created = await admin.create_queue(
        queue,
        bindings=bindings,
        settings=parsed_settings,
        labels=parsed_labels,
        from_end=from_end,
        create_topic=create_topic,
        partitions=partitions or 0,
    )
    text = f"created {queue}" if was_created else f"{queue} exists already, with this definition"
    print_result(text, {"queue": queue, "created": was_created}, output)


async def alter_queue(
    admin: Admin,
    target: TargetCluster,
    queue: QueueArgument,
    settings: SettingsOption = None,
    unset: Annotated[
        list[str] | None,
        typer.Option(
            "--unset", metavar="KEY", help="Reset a setting to its default; may be repeated."
        ),
    ] = None,
    topics: Annotated[list[str] | None, _TOPIC_OPTION] = None,
    *,
    filters: FilterOptions,
    unbind: Annotated[
        list[str] | None,
        typer.Option(
            "--unbind",
            metavar="TOPIC",
            help="Stop reading this topic and drop its messages, after a confirmation.",
        ),
    ] = None,
    labels: LabelsOption = None,
    remove_labels: Annotated[
        list[str] | None,
        typer.Option("--remove-label", metavar="NAME", help="Remove this label; may be repeated."),
    ] = None,
    from_end: FromEndFlag = False,
    take_ownership: Annotated[
        bool,
        typer.Option(
            "--take-ownership",
            help="Become the queue's owner. A queue runs with its owner's permissions.",
        ),
    ] = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Change a queue while its workers keep running.

    If one change is refused, none is made. --topic adds a topic, or replaces that topic's filter
    for records that have not been read yet. The queue's other topics are not affected.
    """
    from streamlog.client import Binding

    filter_arguments = filters.as_arguments()
    topics = topics or []
    unbind = unbind or []
    parsed_settings = parse_setting_pairs(settings or [], QUEUE_SETTINGS)
    parsed_labels = parse_setting_pairs(labels or [], {})
    if not topics and (from_end or any(filter_arguments.values())):
        raise CommandFailed("filters and --from-end need --topic", EXIT_USAGE)
    if not (
        parsed_settings
        or unset
        or topics
        or unbind
        or parsed_labels
        or remove_labels
        or take_ownership
    ):
        raise CommandFailed("nothing to change: give --set KEY=VALUE or --topic TOPIC", EXIT_USAGE)
    if conflicting_names := (set(topics) & set(unbind)) | (set(parsed_settings) & set(unset or ())):
        raise CommandFailed(f"{min(conflicting_names)} cannot be both set and removed", EXIT_USAGE)
    if unbind:
        question = f"drop the messages of {', '.join(unbind)} from {queue} at {target.bootstrap}?"
        await confirm(question, yes=yes)
    bindings = []
    if topics or unbind:
        current_bindings = (await admin.describe_queue(queue)).bindings
        bound_topics = {binding.topic for binding in current_bindings}
        if unknown_topics := set(unbind) - bound_topics:
            raise CommandFailed(
                f"{queue} reads {', '.join(sorted(bound_topics))}, not {min(unknown_topics)!r}"
            )
        bindings = [binding for binding in current_bindings if binding.topic not in topics + unbind]
        bindings += (Binding(topic, **filter_arguments) for topic in dict.fromkeys(topics))
        if not bindings:
            raise CommandFailed(
                f"{queue} would have no topics left; give another --topic, or delete the queue"
            )
    await admin.alter_queue(
        queue,
        settings=parsed_settings,
        reset=unset or (),
        bindings=bindings,
        labels=parsed_labels,
        remove_labels=remove_labels or (),
        from_end=from_end,
        take_ownership=take_ownership,
    )
    new_definition = queue_definition(await admin.describe_queue(queue))
    new_definition["settings"] = [
        row for row in new_definition["settings"] if row["from"] == "queue"
    ]
    print_result(
        f"altered {queue}\n\n{format_queue_definition(new_definition)}",
        {"queue": queue, **new_definition},
        output,
    )


async def seek_queue(
    admin: Admin,
    target: TargetCluster,
    queue: QueueArgument,
    to: Annotated[
        str,
        typer.Option(
            "--to", metavar="TIME", help="The time, such as -2h, 2026-03-01T08:00Z or @now."
        ),
    ],
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Restart a queue at a time.

    The queue skips all earlier messages, and delivers all later ones, even if they were acknowledged.
    A time in the future skips only the messages that exist now.
    """
    time_ms = parse_time("--to", to)
    await admin.describe_queue(queue)  # A misspelt name is reported before the question.
    description = f"{queue} from {format_utc_time(time_ms)}"
    if not dry_run:
        await confirm(
            f"restart queue {description} at {target.bootstrap}, and drop its earlier messages?",
            yes=yes,
        )
        await admin.seek_queue(queue, time_ms)
    text = f"would restart {description}" if dry_run else f"restarted {description}"
    print_result(text, {"queue": queue, "timestamp_ms": time_ms, "dry_run": dry_run}, output)


async def purge_queue(
    admin: Admin,
    target: TargetCluster,
    queue: QueueArgument,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Drop all messages that are in a queue now.

    This includes leased messages. The topics keep their records, and dead letters are kept.
    """
    await _purge_or_delete("purge", admin, target, queue, output, yes=yes, dry_run=dry_run)


async def delete_queue(
    admin: Admin,
    target: TargetCluster,
    queue: QueueArgument,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a queue and its delivery state.

    Its topics are kept, including the dead-letter topic.
    """
    await _purge_or_delete("delete", admin, target, queue, output, yes=yes, dry_run=dry_run)


async def _purge_or_delete(
    verb: str,
    admin: Admin,
    target: TargetCluster,
    queue: str,
    output: OutputFormat,
    *,
    yes: bool,
    dry_run: bool,
) -> None:
    queue_description = await admin.describe_queue(queue)
    message_count = (
        queue_description.ready
        + queue_description.leased
        + queue_description.delayed
        + queue_description.dead
        + queue_description.unread
    )
    upper_bound_prefix = (
        "up to " if queue_description.unread or queue_description.ready_is_upper_bound else ""
    )
    description = f"{queue} with {upper_bound_prefix}{format_count(message_count, 'message')}"
    if not dry_run:
        await confirm(f"{verb} queue {description} at {target.bootstrap}?", yes=yes)
        await (admin.purge_queue if verb == "purge" else admin.delete_queue)(queue)
    text = f"would {verb} {description}" if dry_run else f"{verb}d {description}"
    print_result(
        text, {"queue": queue, "messages_at_most": message_count, "dry_run": dry_run}, output
    )
