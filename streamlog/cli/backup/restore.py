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


_STATES_RESTORED_WITH_TOPIC: Final = frozenset(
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

    states_to_restore = _states_to_restore(
        bool(topics), new_name, set(added or ()), set(omitted or ())
    )
    setting_overrides = parse_setting_pairs(settings or [], TOPIC_SETTINGS)
    for key in setting_overrides.keys() & RESTORE_SETTINGS:
        raise CommandFailed(f"--set cannot change {key}, which the restore itself sets", EXIT_USAGE)
    restore_options = RestoreOptions(
        topics or (),
        excluded or (),
        new_name or "",
        sorted(states_to_restore - {RestorableState.ERASURES}),
        replication_factor,
        keep_retention,
        setting_overrides,
        ignores_schemas=RestorableState.SCHEMAS in (omitted or ()),
    )

    async def work() -> None:
        progress = BackupProgress()
        store = repository.store
        async with connect_for_backup(target) as backup_client:
            restorer = Restorer(backup_client, repository, progress)
            try:
                manifest = await repository.choose_manifest(number)
                async with (
                    protect_from_pruning(store, manifest.number, secrets.token_hex(8)),
                    showing_progress(progress, lambda: backup_client.retry_cause),
                ):
                    plan = await restorer.prepare(
                        manifest,
                        restore_options,
                        verify=verify,
                        erase=RestorableState.ERASURES in states_to_restore,
                    )
            except BackupDamaged as error:
                advice = "choose another backup with --backup, or leave that out with --exclude or --without"
                raise CommandFailed(f"nothing was restored, because {error}; {advice}") from None
            for note in ["continuing an interrupted restore"] * plan.is_resumed + plan.notes:
                print_note(note)
            if not dry_run:
                try:
                    async with (
                        protect_from_pruning(store, manifest.number, "restore", until_success=True),
                        showing_progress(progress, lambda: backup_client.retry_cause),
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
    added_states: set[RestorableState],
    omitted_states: set[RestorableState],
) -> set[RestorableState]:
    """Return the kinds of state that `--topic`, `--as`, `--with` and `--without` select together."""
    if conflicting_states := added_states & omitted_states:
        raise CommandFailed(
            f"{min(conflicting_states)} is given to both --with and --without", EXIT_USAGE
        )
    if new_name is None:
        default_states = (
            {*_STATES_RESTORED_WITH_TOPIC, RestorableState.ERASURES}
            if has_topics
            else set(RestorableState)
        )
        return (default_states | added_states) - omitted_states
    if not (new_name and has_topics):
        raise CommandFailed("--as needs a name, and the --topic that gets it", EXIT_USAGE)
    if topic_bound_states := added_states & _STATES_RESTORED_WITH_TOPIC:
        raise CommandFailed(
            f"--with {min(topic_bound_states)} cannot be used with --as, because that state belongs to the old name",
            EXIT_USAGE,
        )
    return ({RestorableState.ERASURES} | added_states) - omitted_states


def _print_restore_summary(
    plan: RestorePlan, erased_count: int, output: OutputFormat, *, dry_run: bool
) -> None:
    from streamlog.messaging.catalog.state import decode_entry
    from streamlog.messaging.v1.catalog_pb2 import Entry
    from streamlog.model.messaging.entries import CatalogQueue

    manifest = plan.manifest
    state = plan.state
    entry_kinds = [
        Entry.FromString(encoded_entry).WhichOneof("kind") for encoded_entry in state.messaging
    ]
    # Users know the queue that feeds an exchange from a topic as a binding.
    catalog_queues = [
        entry for entry in map(decode_entry, state.messaging) if isinstance(entry, CatalogQueue)
    ]
    source_queue_count = sum(bool(queue.source_topic) for queue in catalog_queues)
    queue_names = {queue.head.name for queue in state.queues} | {
        queue.stored_name for queue in catalog_queues
    }
    partitions = (partition for topic in plan.topics for partition in topic.saved.partitions)
    counts_by_noun = {
        "topic": len(plan.topics),
        "record": sum(chunk.records for partition in partitions for chunk in partition.chunks)
        - erased_count,
        "consumer group": len({group.name for group in state.groups}),
        "queue": len(queue_names) - source_queue_count,
        "virtual host": entry_kinds.count("vhost"),
        "exchange": entry_kinds.count("exchange"),
        "binding": entry_kinds.count("binding") + source_queue_count,
        "MQTT session": sum(hub_piece.HasField("session") for hub_piece in state.hub),
        "retained message": sum(hub_piece.HasField("retained") for hub_piece in state.hub),
        "scheduled message": len(state.scheduled),
        "schema": sum(len(registry_snapshot.schemas) for registry_snapshot in state.schemas),
        "user": sum(entry.HasField("user") for entry in state.access),
        "API key": sum(entry.HasField("api_key") for entry in state.access),
        "ACL": sum(entry.HasField("acl") for entry in state.access),
        "quota": sum(entry.HasField("quota") for entry in state.access),
    }
    counts_text = ", ".join(
        format_count(count, noun, grouped=True) for noun, count in counts_by_noun.items() if count
    )
    if not counts_text and any(hub_piece.copies for hub_piece in state.hub):
        counts_text = "any waiting MQTT messages that an interrupted restore had left out"
    text = (
        f"{'would restore' if dry_run else 'restored'} backup {manifest.number} of"
        f" {format_utc_time(manifest.taken_at_ms)}: {counts_text or 'nothing that the cluster lacks'}"
    )
    if dry_run and plan.has_erasures:
        text += "; the restore skips the records of erased keys, so it may store fewer"
    elif erased_count:
        text += f"; left out {format_count(erased_count, 'record', grouped=True)} of erased keys"
    json_result = {
        "backup": manifest.number,
        "taken_at_ms": manifest.taken_at_ms,
        "dry_run": dry_run,
        **{f"{noun.lower().replace(' ', '_')}s": count for noun, count in counts_by_noun.items()},
        "erased_records": erased_count,
    }
    print_result(text, json_result, output)
