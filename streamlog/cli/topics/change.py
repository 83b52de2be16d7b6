"""The `streamlog topic create`, `alter`, `add-partitions` and `delete` commands."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.completion import (
    TopicArgument,
    complete_setting_keys,
    complete_settings,
    complete_topics,
)
from streamlog.cli.confirm import confirm
from streamlog.cli.operators.assignments import assignments_to_json
from streamlog.cli.operators.waiting import wait_for_moves
from streamlog.cli.options import (
    PARTITIONS_MAX,
    DryRunFlag,
    TimeoutOption,
    WaitFlag,
    YesFlag,
    number_argument,
    number_option,
    replication_factor_option,
)
from streamlog.cli.output import OutputFormat, OutputOption, format_count, print_note, print_result
from streamlog.cli.target import TargetCluster
from streamlog.cli.topics.leaders import (
    LEADERS_TIMEOUT_S,
    LeadersTimeoutOption,
    LeadersWaitFlag,
    await_leaders,
    note_dead_nodes,
)
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.setting import IntegerSetting, Setting, format_for_display
from streamlog.model.settings.topic import CLEANUP_POLICY, TOPIC_SETTINGS, UNLIMITED, TopicConfig

RETENTION_IGNORED_NOTE = (
    "retention.ms and retention.bytes do not apply, because cleanup.policy is compact."
    " To apply them too, set it to compact,delete."
)
_KAFKA_UNLIMITED_VALUE = str(2**63 - 1)
"""The value that Kafka's tools print for a setting without a limit. Users copy it from there."""

if TYPE_CHECKING:
    from streamlog.client import Admin


async def create_topic(
    admin: Admin,
    name: Annotated[
        str, typer.Argument(metavar="TOPIC", help="1 to 249 characters of [a-zA-Z0-9._-].")
    ],
    partitions: Annotated[
        int,
        number_option(
            "--partitions",
            "-p",
            low=0,
            high=PARTITIONS_MAX,
            meaning="The number of partitions, 1 to 10,000. 0 uses the cluster's default.",
        ),
    ] = 0,
    replication_factor: Annotated[
        int,
        replication_factor_option(
            "Replicas per partition, 1 to 7. 0 uses the cluster's default.", low=0
        ),
    ] = 0,
    config: Annotated[
        list[str] | None,
        typer.Option(
            "--config",
            "--set",
            "-c",
            metavar="KEY=VALUE",
            help="A setting, such as retention.ms=7d; may be repeated. Keys: "
            f"{', '.join(TOPIC_SETTINGS)}.",
            autocompletion=complete_settings,
        ),
    ] = None,
    wait: LeadersWaitFlag = True,
    timeout: LeadersTimeoutOption = LEADERS_TIMEOUT_S,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create a topic.

    The cluster places the replicas on live nodes, and spreads them over nodes and racks. The
    command ends when every partition has a leader.
    """
    settings = parse_setting_pairs(config or [], TOPIC_SETTINGS)
    topic = await admin.create_topic(
        name,
        partitions=partitions,
        replication_factor=replication_factor,
        config=settings,
        validate_only=dry_run,
    )
    replica_count = len(topic.partitions[0].replica_node_ids)
    print_result(
        f"{'would create' if dry_run else 'created'} {name}: "
        f"{format_count(len(topic.partitions), 'partition')}, {format_count(replica_count, 'replica')}",
        {
            "topic": name,
            "id": None if dry_run else topic.topic_id,
            "partitions": len(topic.partitions),
            "replicas": replica_count,
            "dry_run": dry_run,
        },
        output,
    )
    _note_suspicious_retention(settings, settings)
    await note_dead_nodes(admin, topic)
    if wait and not dry_run:
        await await_leaders(admin, topic, timeout)


async def alter_topic(
    admin: Admin,
    topic: TopicArgument,
    set_: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            "--config",
            "-c",
            metavar="KEY=VALUE",
            help="Change a setting; may be repeated.",
            autocompletion=complete_settings,
        ),
    ] = None,
    unset: Annotated[
        list[str] | None,
        typer.Option(
            "--unset",
            metavar="KEY",
            help="Reset a setting to its default; may be repeated.",
            autocompletion=complete_setting_keys,
        ),
    ] = None,
    replication_factor: Annotated[
        int | None,
        replication_factor_option(
            "Replicas per partition, 1 to 7. The data is copied to new replicas."
        ),
    ] = None,
    wait: WaitFlag = True,
    timeout: TimeoutOption = None,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Change a topic's settings or replication factor.

    If one setting is refused, none is changed. With --replication-factor, the command waits until
    each partition has that many replicas. Clients are not interrupted. The command asks for
    confirmation only if retention would begin to delete the keys of a compacted topic.
    """
    changed_settings = parse_setting_pairs(set_ or [], TOPIC_SETTINGS)
    has_settings = bool(changed_settings or unset)
    if not has_settings and replication_factor is None:
        raise CommandFailed(
            "nothing to change: give --set KEY=VALUE, --unset KEY or --replication-factor N",
            EXIT_USAGE,
        )

    lines: list[str] = []
    json_result: dict[str, Any] = {"topic": topic}
    if replication_factor is not None:  # Validate this before changing any setting.
        await admin.set_replication_factor(topic, replication_factor, validate_only=True)
    if (
        CLEANUP_POLICY in (*changed_settings, *(unset or ()))
        and await fetch_cleanup_policy(admin, topic) == "compact"
    ):
        wanted_config = await admin.alter_topic(
            topic, config=changed_settings, unset=unset or [], validate_only=True
        )
        await _confirm_retention_of_compacted(topic, wanted_config, yes=yes or dry_run)
    if has_settings:
        config = await admin.alter_topic(
            topic, config=changed_settings, unset=unset or [], validate_only=dry_run
        )
        _note_suspicious_retention(changed_settings, config)
        setting_lines = [
            f"{key} = {format_for_display(TOPIC_SETTINGS, key, config[key])}"
            for key in sorted(config)
        ]
        differs_verb = "would differ" if dry_run else "differs"
        lines += [
            f"{topic} {differs_verb} from the defaults in:",
            *(f"  {setting_line}" for setting_line in setting_lines or ["nothing"]),
        ]
        json_result["differs_from_defaults"] = dict(sorted(config.items()))
    if replication_factor is not None:
        assignments = await admin.set_replication_factor(
            topic, replication_factor, validate_only=dry_run
        )
        should_wait = wait and not dry_run
        if should_wait:
            await wait_for_moves(admin, assignments, timeout)
        verb = "has" if should_wait else "would have" if dry_run else "is about to have"
        lines.append(f"{topic} {verb} {format_count(replication_factor, 'replica')}")
        json_result["replication_factor"] = replication_factor
        json_result["assignments"] = assignments_to_json(assignments)
    print_result("\n".join(lines), {**json_result, "dry_run": dry_run}, output)


async def add_partitions(
    admin: Admin,
    target: TargetCluster,
    topic: TopicArgument,
    partitions: Annotated[
        int,
        number_argument(
            "N",
            high=PARTITIONS_MAX,
            meaning="The new total number of partitions. It must be higher than now, and at most "
            "10,000.",
        ),
    ],
    wait: LeadersWaitFlag = True,
    timeout: LeadersTimeoutOption = LEADERS_TIMEOUT_S,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Add partitions to a topic.

    Partitions cannot be removed again. New records with a given key may go to a different partition
    than its earlier records.
    """
    partitions_text = format_count(partitions, "partition")
    await confirm(
        f"give {topic} at {target.bootstrap} {partitions_text}? Keys will map to other partitions.",
        yes=yes or dry_run,
    )
    extended_topic = await admin.add_partitions(topic, partitions, validate_only=dry_run)
    print_result(
        f"{topic} {'would have' if dry_run else 'has'} {partitions_text}",
        {"topic": topic, "partitions": partitions, "dry_run": dry_run},
        output,
    )
    if "compact" in await fetch_cleanup_policy(admin, topic):
        print_note(
            f"{topic} is compacted, and compaction works within a partition: a key that maps to"
            " another partition keeps its last record in the former one, even if it is deleted"
        )
    await note_dead_nodes(admin, extended_topic)
    if wait and not dry_run:
        await await_leaders(admin, extended_topic, timeout)


async def delete_topics(
    admin: Admin,
    target: TargetCluster,
    topics: Annotated[
        list[str],
        typer.Argument(
            metavar="TOPIC...", help="The topics to delete.", autocompletion=complete_topics
        ),
    ],
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete topics and their data.

    If one of the topics does not exist, none is deleted.
    """
    names = list(dict.fromkeys(topics))
    if not dry_run:
        topics_label = "topic" if len(names) == 1 else f"{len(names)} topics:"
        question = (
            f"delete {topics_label} {', '.join(names)} and all records at {target.bootstrap}?"
        )
        await confirm(question, yes=yes)

    rows: list[dict[str, Any]] = [{"topic": name} for name in names]
    if dry_run or len(names) > 1:  # Check that all exist before deleting any.
        partition_counts = [len((await admin.describe_topic(name)).partitions) for name in names]
    if dry_run:
        for row, partition_count in zip(rows, partition_counts, strict=True):
            row["partitions"] = partition_count
        lines = [
            f"would delete {row['topic']}: {format_count(row['partitions'], 'partition')}"
            for row in rows
        ]
    else:
        await _delete_topics_one_by_one(admin, names)
        lines = [f"deleted {name}" for name in names]
    # For a single topic, the JSON also has its fields at the top level.
    single_topic_fields = rows[0] if len(rows) == 1 else {}
    print_result(
        "\n".join(lines), {**single_topic_fields, "topics": rows, "dry_run": dry_run}, output
    )


async def _delete_topics_one_by_one(admin: Admin, names: list[str]) -> None:
    """Delete the topics one after another, and stop at the first error.

    Raises ClientError, or CommandFailed if some topics have already been deleted.
    """
    from streamlog.client import ClientError

    for deleted_count, name in enumerate(names):
        try:
            await admin.delete_topic(name)
        except ClientError as error:
            if not deleted_count:
                raise
            deleted_names = ", ".join(names[:deleted_count])
            raise CommandFailed(f"{error}; already deleted: {deleted_names}") from error


def parse_setting_pairs(
    setting_texts: Sequence[str], setting_definitions: Mapping[str, Setting[Any]]
) -> dict[str, str]:
    """Parse KEY=VALUE pairs, and convert values with units to plain numbers.

    Unknown keys are passed on, because the cluster may be newer. Raises CommandFailed.
    """
    values_by_key: dict[str, str] = {}
    for setting_text in setting_texts:
        key, equals_sign, value = setting_text.partition("=")
        if not equals_sign or not key:
            raise CommandFailed(f"{setting_text!r} is not key=value", EXIT_USAGE)
        if key in values_by_key:
            raise CommandFailed(f"{key} is given twice", EXIT_USAGE)
        setting = setting_definitions.get(key)
        if value == _KAFKA_UNLIMITED_VALUE and isinstance(setting, IntegerSetting):
            value = value if setting.unlimited is None else str(setting.unlimited)
        try:
            values_by_key[key] = value if setting is None else setting.format(setting.parse(value))
        except StreamlogError as error:
            raise CommandFailed(error.message, EXIT_USAGE) from error
    return values_by_key


async def fetch_cleanup_policy(admin: Admin, topic: str) -> str:
    """Return the topic's cleanup policy, or "" if the user may change it but not see it."""
    from streamlog.client import PermissionDenied

    try:
        config = (await admin.describe_topic(topic)).config
    except PermissionDenied:
        return ""
    return next((setting.value for setting in config if setting.key == CLEANUP_POLICY), "delete")


async def _confirm_retention_of_compacted(
    topic: str, overrides: Mapping[str, str], *, yes: bool
) -> None:
    """Ask for confirmation if a compacted topic's new settings would let retention delete its records."""
    config = TopicConfig.from_stored(overrides)
    retention_limit_texts = [
        f"{key} = {format_for_display(TOPIC_SETTINGS, key, config.value_text(key))}"
        for key in ("retention.ms", "retention.bytes")
        if config.has_delete_policy and config.value_text(key) != str(UNLIMITED)
    ]
    if retention_limit_texts:
        limits_text = " or ".join(retention_limit_texts)
        print_note(
            f"with this policy, even the latest record of a key is deleted beyond {limits_text}"
        )
        await confirm(f"let retention delete the records of {topic}?", yes=yes)


def _note_suspicious_retention(
    changed_settings: Mapping[str, str], overrides: Mapping[str, str]
) -> None:
    """Print a note if a new retention setting is probably a mistake.

    That is the case if the topic is only compacted, so that retention has no effect, or if the value is
    so small that its unit was probably forgotten.
    """
    if overrides.get(CLEANUP_POLICY) == "compact":
        if any(key.startswith("retention.") for key in changed_settings):
            print_note(RETENTION_IGNORED_NOTE)
        return
    for key, unit, example_unit in (
        ("retention.ms", "ms", "d"),
        ("retention.bytes", "bytes", "GiB"),
    ):
        if re.fullmatch("[1-9][0-9]{0,2}", text := changed_settings.get(key, "")):
            print_note(
                f"{key}={text} means {text} {unit}, so records will be deleted almost at once;"
                f" for more, add a unit, as in {key}={text}{example_unit}"
            )
