"""The `streamlog backup restore` command."""

from __future__ import annotations

import secrets
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.backup.session import (
    BackupNumberOption,
    ExcludeOption,
    LocationArgument,
    connect_for_backup,
    open_backup_repository,
    showing_progress,
)
from streamlog.cli.options import DryRunFlag, replication_factor_option
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    format_count,
    format_utc_time,
    print_note,
    print_result,
)
from streamlog.cli.remote import run_command
from streamlog.cli.target import TargetCluster
from streamlog.cli.topics.change import parse_setting_pairs
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.topic import RESTORE_SETTINGS, TOPIC_SETTINGS
from streamlog.tools.backup.progress import BackupProgress

if TYPE_CHECKING:
    from streamlog.tools.backup.plan import RestorePlan


class RestorableState(StrEnum):
    """The kinds of state that a restore can apply besides the records and settings of topics."""

    GROUPS = "groups"
    QUEUES = "queues"
    SCHEDULED = "scheduled"
    SCHEMAS = "schemas"
    ACCESS = "access"
    MESSAGING = "messaging"
    ERASURES = "erasures"


_TOPIC_BOUND_STATES: Final = frozenset(
    {
        RestorableState.GROUPS,
        RestorableState.QUEUES,
        RestorableState.SCHEDULED,
        RestorableState.MESSAGING,
    }
)


def restore_backup(
    target: TargetCluster,
    location: LocationArgument,
    number: BackupNumberOption = None,
    topics: Annotated[
        list[str] | None,
        typer.Option(
            "--topic",
            metavar="PATTERN",
            help="Restore only the topics with this name or shell pattern. You can repeat it.",
        ),
    ] = None,
    excluded: ExcludeOption = None,
    new_name: Annotated[
        str | None,
        typer.Option(
            "--as",
            metavar="NAME",
            help="Restore the records and settings of one topic under this name.",
        ),
    ] = None,
    added: Annotated[
        list[RestorableState] | None,
        typer.Option(
            "--with",
            metavar="KIND",
            help="Also restore 'schemas' or 'access' (users, ACLs and quotas), which --topic leaves out.",
        ),
    ] = None,
    omitted: Annotated[
        list[RestorableState] | None,
        typer.Option(
            "--without",
            metavar="KIND",
            help="Leave out 'groups', 'queues', 'scheduled', 'schemas', 'access' or 'messaging' (exchanges, their queues, bindings, MQTT sessions and retained messages). Without 'erasures', erased records come back. You can repeat it.",
        ),
    ] = None,
    replication_factor: Annotated[
        int | None,
        replication_factor_option(
            "The number of replicas of each topic. Default: as in the backup."
        ),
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
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Restore a whole cluster, or some topics, from a backup.

    Records get their original offsets, and keys that were erased since the backup are left out. With
    --topic, the topics come back with their group offsets, queues and scheduled messages.

    A restore only adds to the cluster, and refuses to begin if a topic or a queue exists already. The
    topics refuse producers until it has finished. If it is interrupted, run it again.
    """
    from streamlog.tools.backup.housekeeping import protect_from_pruning
    from streamlog.tools.backup.plan import RestoreOptions
    from streamlog.tools.backup.repository import BackupDamaged
    from streamlog.tools.backup.restoring import Restorer

    kinds = _states_to_restore(bool(topics), new_name, set(added or ()), set(omitted or ()))
    chosen = parse_setting_pairs(settings or [], TOPIC_SETTINGS)
    for key in chosen.keys() & RESTORE_SETTINGS:
        raise CommandFailed(f"--set cannot change {key}, which the restore itself sets", EXIT_USAGE)
    choice = RestoreOptions(
        topics or (),
        excluded or (),
        new_name or "",
        sorted(kinds - {RestorableState.ERASURES}),
        replication_factor,
        keep_retention,
        chosen,
        ignores_schemas=RestorableState.SCHEMAS in (omitted or ()),
    )

    async def work() -> None:
        tally = BackupProgress()
        store = repository.store
        async with connect_for_backup(target) as calls:
            restorer = Restorer(calls, repository, tally)
            try:
                manifest = await repository.choose_manifest(number)
                async with (
                    protect_from_pruning(store, manifest.number, secrets.token_hex(8)),
                    showing_progress(tally, lambda: calls.retry_cause),
                ):
                    plan = await restorer.prepare(
                        manifest, choice, verify=verify, erase=RestorableState.ERASURES in kinds
                    )
            except BackupDamaged as error:
                advice = "choose another backup with --backup, or leave that out with --exclude or --without"
                raise CommandFailed(f"nothing was restored, because {error}; {advice}") from None
            for each in ["continuing an interrupted restore"] * plan.is_resumed + plan.notes:
                print_note(each)
            if not dry_run:
                try:
                    async with (
                        protect_from_pruning(store, manifest.number, "restore", until_success=True),
                        showing_progress(tally, lambda: calls.retry_cause),
                    ):
                        await restorer.run(plan)
                except BackupDamaged as error:
                    advice = "put the object back and repeat the command, or delete the unfinished topics and choose another --backup"
                    raise CommandFailed(
                        f"the restore is not finished, because {error}; {advice}"
                    ) from None
                except BaseException:
                    print_note(
                        f"the restore is not finished; to continue it, run the same command with --backup {manifest.number}"
                    )
                    raise
        _print_restore_summary(plan, restorer.erased_records, output, dry_run=dry_run)

    with open_backup_repository(location) as repository:
        run_command(work(), target)


def _states_to_restore(
    has_topics: bool,
    new_name: str | None,
    added: set[RestorableState],
    omitted: set[RestorableState],
) -> set[RestorableState]:
    """Return the kinds of state that `--topic`, `--as`, `--with` and `--without` select together."""
    if both := added & omitted:
        raise CommandFailed(f"{min(both)} is given to both --with and --without", EXIT_USAGE)
    if new_name is None:
        usual = (
            {*_TOPIC_BOUND_STATES, RestorableState.ERASURES} if has_topics else set(RestorableState)
        )
        return (usual | added) - omitted
    if not (new_name and has_topics):
        raise CommandFailed("--as needs a name, and the --topic that gets it", EXIT_USAGE)
    if bound := added & _TOPIC_BOUND_STATES:
        raise CommandFailed(
            f"--with {min(bound)} cannot be used with --as, because that state belongs to the old name",
            EXIT_USAGE,
        )
    return ({RestorableState.ERASURES} | added) - omitted


def _print_restore_summary(
    plan: RestorePlan, erased: int, output: OutputFormat, *, dry_run: bool
) -> None:
    from streamlog.messaging.catalog.state import decode_entry
    from streamlog.messaging.v1.catalog_pb2 import Entry
    from streamlog.model.messaging.entries import CatalogQueue

    manifest = plan.manifest
    state = plan.state
    entries = [Entry.FromString(each).WhichOneof("kind") for each in state.messaging]
    # Users know the queue that feeds an exchange from a topic as a binding.
    stored = [each for each in map(decode_entry, state.messaging) if isinstance(each, CatalogQueue)]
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
        format_count(count, noun, grouped=True) for noun, count in counts.items() if count
    )
    if not listed and any(each.copies for each in state.hub):
        listed = "any waiting MQTT messages that an interrupted restore had left out"
    text = (
        f"{'would restore' if dry_run else 'restored'} backup {manifest.number} of"
        f" {format_utc_time(manifest.taken_at_ms)}: {listed or 'nothing that the cluster lacks'}"
    )
    if dry_run:
        text += "; if keys were erased, the restore skips their records, so it stores fewer"
    elif erased:
        text += f"; left out {format_count(erased, 'record', grouped=True)} of erased keys"
    content = {
        "backup": manifest.number,
        "taken_at_ms": manifest.taken_at_ms,
        "dry_run": dry_run,
        **{f"{noun.lower().replace(' ', '_')}s": count for noun, count in counts.items()},
        "erased_records": erased,
    }
    print_result(text, content, output)
