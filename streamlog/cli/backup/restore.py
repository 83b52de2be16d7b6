"""The `streamlog backup restore` command."""

from __future__ import annotations

import secrets
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.backup.session import Excluded, Location, Number, calls_to, repository_at, shown
from streamlog.cli.options import DryRun, replicas_option
from streamlog.cli.output import Output, OutputOption, counted, note, say, time_text
from streamlog.cli.remote import run
from streamlog.cli.target import Target
from streamlog.cli.topics.change import parse_pairs
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.topic import RESTORE_SETTINGS, TOPIC_SETTINGS
from streamlog.tools.backup.tally import Tally

if TYPE_CHECKING:
    from streamlog.tools.backup.plan import Plan


class Kind(StrEnum):
    """The kinds of state that a restore can apply besides the records and settings of topics."""

    GROUPS = "groups"
    QUEUES = "queues"
    SCHEDULED = "scheduled"
    SCHEMAS = "schemas"
    ACCESS = "access"
    MESSAGING = "messaging"
    ERASURES = "erasures"


_OF_TOPICS: Final = frozenset({Kind.GROUPS, Kind.QUEUES, Kind.SCHEDULED, Kind.MESSAGING})


def restore(
    target: Target,
    location: Location,
    number: Number = None,
    topics: Annotated[
        list[str] | None,
        typer.Option(
            "--topic",
            metavar="PATTERN",
            help="Restore only the topics with this name or shell pattern. You can repeat it.",
        ),
    ] = None,
    excluded: Excluded = None,
    new_name: Annotated[
        str | None,
        typer.Option(
            "--as",
            metavar="NAME",
            help="Restore the records and settings of one topic under this name.",
        ),
    ] = None,
    added: Annotated[
        list[Kind] | None,
        typer.Option(
            "--with",
            metavar="KIND",
            help="Also restore 'schemas' or 'access' (users, ACLs and quotas), which --topic leaves out.",
        ),
    ] = None,
    omitted: Annotated[
        list[Kind] | None,
        typer.Option(
            "--without",
            metavar="KIND",
            help="Leave out 'groups', 'queues', 'scheduled', 'schemas', 'access' or 'messaging' (exchanges, their queues, bindings, MQTT sessions and retained messages). Without 'erasures', erased records come back. You can repeat it.",
        ),
    ] = None,
    replication_factor: Annotated[
        int | None,
        replicas_option("The number of replicas of each topic. Default: as in the backup."),
    ] = None,
    settings: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            metavar="KEY=VALUE",
            help="Give every restored topic this setting, such as remote.storage.enable=false. You can repeat it.",
        ),
    ] = None,
    keep_retention: Annotated[
        bool,
        typer.Option(
            "--keep-retention",
            help="Keep each topic's retention.ms, even if restored records then expire at once.",
        ),
    ] = False,
    verify: Annotated[
        bool,
        typer.Option(
            "--verify/--no-verify", help="Read the whole backup once before changing anything."
        ),
    ] = True,
    dry_run: DryRun = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Restore a whole cluster, or some topics, from a backup.

    Records get their original offsets, and keys that were erased since the backup are left out. With
    --topic, the topics come back with their group offsets, queues and scheduled messages.

    A restore only adds to the cluster, and refuses to begin if a topic or a queue exists already. The
    topics refuse producers until it has finished. If it is interrupted, run it again.
    """
    from streamlog.tools.backup.housekeeping import held
    from streamlog.tools.backup.plan import Choice
    from streamlog.tools.backup.repository import Damaged
    from streamlog.tools.backup.restoring import Restorer

    kinds = _kinds(bool(topics), new_name, set(added or ()), set(omitted or ()))
    chosen = parse_pairs(settings or [], TOPIC_SETTINGS)
    for key in chosen.keys() & RESTORE_SETTINGS:
        raise CommandFailed(f"--set cannot change {key}, which the restore itself sets", EXIT_USAGE)
    choice = Choice(
        topics or (),
        excluded or (),
        new_name or "",
        sorted(kinds - {Kind.ERASURES}),
        replication_factor,
        keep_retention,
        chosen,
        ignores_schemas=Kind.SCHEMAS in (omitted or ()),
    )

    async def work() -> None:
        tally, store = Tally(), repository.store
        async with calls_to(target) as calls:
            restorer = Restorer(calls, repository, tally)
            try:
                manifest = await repository.choose(number)
                async with (
                    held(store, manifest.number, secrets.token_hex(8)),
                    shown(tally, lambda: calls.trouble),
                ):
                    plan = await restorer.prepare(
                        manifest, choice, verify=verify, erase=Kind.ERASURES in kinds
                    )
            except Damaged as error:
                advice = "choose another backup with --backup, or leave that out with --exclude or --without"
                raise CommandFailed(f"nothing was restored, because {error}; {advice}") from None
            for each in ["continuing an interrupted restore"] * plan.is_resumed + plan.notes:
                note(each)
            if not dry_run:
                try:
                    async with (
                        held(store, manifest.number, "restore", until_success=True),
                        shown(tally, lambda: calls.trouble),
                    ):
                        await restorer.run(plan)
                except Damaged as error:
                    advice = "put the object back and repeat the command, or delete the unfinished topics and choose another --backup"
                    raise CommandFailed(
                        f"the restore is not finished, because {error}; {advice}"
                    ) from None
                except BaseException:
                    note(
                        f"the restore is not finished; to continue it, run the same command with --backup {manifest.number}"
                    )
                    raise
        _report(plan, restorer.erased_records, output, dry_run=dry_run)

    with repository_at(location) as repository:
        run(work(), target)


def _kinds(
    has_topics: bool, new_name: str | None, added: set[Kind], omitted: set[Kind]
) -> set[Kind]:
    """Return the kinds of state that `--topic`, `--as`, `--with` and `--without` select together."""
    if both := added & omitted:
        raise CommandFailed(f"{min(both)} is given to both --with and --without", EXIT_USAGE)
    if new_name is None:
        usual = {*_OF_TOPICS, Kind.ERASURES} if has_topics else set(Kind)
        return (usual | added) - omitted
    if not (new_name and has_topics):
        raise CommandFailed("--as needs a name, and the --topic that gets it", EXIT_USAGE)
    if bound := added & _OF_TOPICS:
        raise CommandFailed(
            f"--with {min(bound)} cannot be used with --as, because that state belongs to the old name",
            EXIT_USAGE,
        )
    return ({Kind.ERASURES} | added) - omitted


def _report(plan: Plan, erased: int, output: Output, *, dry_run: bool) -> None:
    from streamlog.messaging.catalog.state import decode_entry
    from streamlog.messaging.v1.catalog_pb2 import Entry
    from streamlog.model.messaging.entries import Queue

    manifest, state = plan.manifest, plan.state
    entries = [Entry.FromString(each).WhichOneof("kind") for each in state.messaging]
    # Users know the queue that feeds an exchange from a topic as a binding.
    stored = [each for each in map(decode_entry, state.messaging) if isinstance(each, Queue)]
    sources = sum(bool(each.source_topic) for each in stored)
    queues = {each.head.name for each in state.queues} | {each.stored_name for each in stored}
    partitions = (each for topic in plan.topics for each in topic.saved.partitions)
    counts = {
        "topic": len(plan.topics),
        "record": sum(chunk.records for each in partitions for chunk in each.chunks) - erased,
        "consumer group": len({each.name for each in state.groups}),
        "queue": len(queues) - sources,
        "virtual host": entries.count("vhost"),
        "exchange": entries.count("exchange"),
        "binding": entries.count("binding") + sources,
        "MQTT session": sum(each.HasField("session") for each in state.hub),
        "retained message": sum(each.HasField("retained") for each in state.hub),
        "scheduled message": len(state.scheduled),
        "schema": sum(len(each.schemas) for each in state.schemas),
        "user": sum(each.HasField("user") for each in state.access),
        "API key": sum(each.HasField("api_key") for each in state.access),
        "ACL": sum(each.HasField("acl") for each in state.access),
        "quota": sum(each.HasField("quota") for each in state.access),
    }
    listed = ", ".join(
        counted(count, noun, grouped=True) for noun, count in counts.items() if count
    )
    if not listed and any(each.copies for each in state.hub):
        listed = "any waiting MQTT messages that an interrupted restore had left out"
    text = (
        f"{'would restore' if dry_run else 'restored'} backup {manifest.number} of"
        f" {time_text(manifest.taken_at_ms)}: {listed or 'nothing that the cluster lacks'}"
    )
    if dry_run:
        text += "; that includes any records of erased keys, which are left out"
    elif erased:
        text += f"; left out {counted(erased, 'record', grouped=True)} of erased keys"
    content = {
        "backup": manifest.number,
        "taken_at_ms": manifest.taken_at_ms,
        "dry_run": dry_run,
        **{f"{noun.lower().replace(' ', '_')}s": count for noun, count in counts.items()},
        "erased_records": erased,
    }
    say(text, content, output)
