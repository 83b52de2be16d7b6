"""The `streamlog topic list`, `streamlog topic describe` and `streamlog offsets` commands."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.completion import TopicArgument
from streamlog.cli.operators.cluster import partition_row
from streamlog.cli.operators.replicas import fetch_replicas, result_or_none, total_size_bytes
from streamlog.cli.output import (
    Cell,
    OutputFormat,
    OutputOption,
    echo,
    format_count,
    format_size,
    format_table,
    print_note,
    print_result,
    print_rows,
)
from streamlog.cli.places import fetch_log_bounds
from streamlog.cli.records.positions import parse_time
from streamlog.cli.topics.change import RETENTION_IGNORED_NOTE
from streamlog.cli.transactions.holds import blocking_transactions_json, find_blocking_transactions
from streamlog.model.internal_topics import is_internal
from streamlog.model.position_specs import TIME_FORMS_HELP
from streamlog.model.settings.setting import format_for_display
from streamlog.model.settings.topic import CLEANUP_POLICY, TOPIC_SETTINGS
from streamlog.model.text import format_record_count
from streamlog.tools.doctor.cleaning import (
    cleaning_remarks,
    cleaning_state,
    is_postponed_by_queue,
    queues_holding_retention,
)
from streamlog.tools.doctor.replicas import (
    group_by_partition,
    has_exact_record_counts,
    in_sync_node_ids,
    remote_size_of,
)

if TYPE_CHECKING:
    from streamlog.client import Admin, ReplicaDescription, TopicDescription

_DENSE_OFFSETS_TEXT: Final = "dense offsets: yes (they begin at 0, and only records take offsets)"
_OFFSET_HOLES_TEXT: Final = (
    "\nThe counts are upper bounds, because removed records leave holes in the offsets."
)
_REWRITTEN_RECORDS_TEXT: Final = (
    "\nThe counts are upper bounds, because the cleaner has rewritten records. Merging removes no"
    " record,\nbut a node cannot tell it from an erasure or an earlier compaction, which leave holes."
)
_NO_DENSE_OFFSETS_TEXT: Final = "dense offsets: no (elections and trims take offsets too)"


async def list_topics(
    admin: Admin,
    size: Annotated[
        bool, typer.Option("--size", help="Also show the disk usage, summed over all nodes.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List topics.

    The cluster keeps its own state in internal topics, whose names begin with two underscores. You
    cannot write to, change or delete them.
    """
    topics = await admin.list_topics()
    sizes_by_topic: dict[str, list[int]] = {}
    for replica in await fetch_replicas(admin) if size and topics else ():
        sizes_by_topic.setdefault(replica.topic, []).append(replica.size_bytes)
    rows = []
    for topic in topics:
        row: dict[str, Any] = {
            "topic": topic.name,
            "partitions": topic.partition_count,
            "replicas": topic.replication_factor,
            "id": topic.topic_id,
        }
        if size:
            replica_sizes = sizes_by_topic.get(topic.name)
            row["size_bytes"] = replica_sizes and sum(replica_sizes)
            row["largest_replica_bytes"] = replica_sizes and max(replica_sizes)
        row["internal"] = Cell(True, "yes") if is_internal(topic.name) else Cell(False, "no")
        rows.append(row)
    print_rows(rows, output, none="no topics; make one: streamlog topic create NAME")


async def describe_topic(
    admin: Admin, topic: TopicArgument, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Show a topic's partitions, replicas, sizes and settings.

    Each setting shows whether its value is the topic's own or the default. A replica whose node
    does not answer is left out of the list and the sizes, and does not count as in sync.

    The output says whether the topic has dense offsets. If it does, the record counts are exact,
    unless the topic is compacted, or its records were merged, erased or aborted. Otherwise they are
    upper bounds.

    For a topic that is compacted or otherwise cleaned, a further table shows how far each replica
    is, and what delays it. For a tiered topic, a table shows what is in the object store. All other
    sizes count only the nodes' disks.
    """
    from streamlog.client import PermissionDenied

    description = await admin.describe_topic(topic)
    rows = await _partition_rows(admin, description)
    try:
        topic_replicas = await fetch_replicas(admin, topic)
    except PermissionDenied as error:
        print_note(f"replicas and sizes are left out: {error.message}")
        topic_replicas = []
    replicas_by_partition = group_by_partition(topic_replicas)
    are_record_counts_exact = has_exact_record_counts(topic_replicas)
    under_replicated_count = 0
    for row in rows:
        replicas = replicas_by_partition.get((topic, row["partition"]), ())
        in_sync_nodes = [node for node in in_sync_node_ids(replicas) if node in row["replicas"]]
        under_replicated_count += len(in_sync_nodes) < len(row["replicas"])
        row["in_sync"] = in_sync_nodes if topic_replicas else None
        row["size_bytes"] = total_size_bytes(replicas)
        row["records"] = row["records_at_most"] if are_record_counts_exact else None
    record_counts = [row["records_at_most"] for row in rows]
    record_count = None if None in record_counts else sum(record_counts)
    size_bytes = total_size_bytes(topic_replicas)
    replica_rows = [_replica_row(replica) for replica in topic_replicas]
    setting_rows = _setting_rows(description)
    count_column = "records" if are_record_counts_exact else "records_at_most"
    columns = [
        count_column if name == "records_at_most" else name for name in rows[0] if name != "records"
    ]
    cleanup_policy = next(
        (setting.value for setting in description.config if setting.key == CLEANUP_POLICY), "delete"
    )
    may_have_open_transactions = not topic_replicas or any(
        replica.transactions and replica.transactions.open_count for replica in topic_replicas
    )
    blocking_transactions = (
        await find_blocking_transactions(admin, lambda name, _: name == topic)
        if may_have_open_transactions
        else []
    )
    sections = [
        "\n".join(
            [
                format_table(rows, columns),
                *(transaction.warning_line for transaction in blocking_transactions),
            ]
        )
    ]
    if topic_replicas:
        sections.append(
            f"{format_table(replica_rows)}\n"
            + (
                ""
                if record_count is None
                else f"{format_record_count(record_count, not are_record_counts_exact)}, "
            )
            + f"{format_size(size_bytes or 0)} on disk, all replicas together,"
            f" {format_count(under_replicated_count, 'partition')} under-replicated"
        )
    sections.append(_DENSE_OFFSETS_TEXT if description.dense_offsets else _NO_DENSE_OFFSETS_TEXT)
    if description.dense_offsets and topic_replicas and not are_record_counts_exact:
        sections[-1] += (
            _OFFSET_HOLES_TEXT if "compact" in cleanup_policy else _REWRITTEN_RECORDS_TEXT
        )
    queues = (
        await result_or_none(admin.list_queues()) if is_postponed_by_queue(topic_replicas) else None
    )
    sections += _cleaner_progress_section(
        topic_replicas, queues_holding_retention(topic, queues or ())
    )
    sections += _tiered_storage_section(topic_replicas)
    sections.append(format_table(setting_rows, ["setting", "value", "from"]))
    if cleanup_policy == "compact":
        sections.append(RETENTION_IGNORED_NOTE)
    print_result(
        "\n\n".join(sections),
        {
            "topic": topic,
            "id": description.topic_id,
            "size_bytes": size_bytes,
            "dense_offsets": description.dense_offsets,
            "records": record_count if are_record_counts_exact else None,
            "records_at_most": record_count,
            "under_replicated_partitions": under_replicated_count if topic_replicas else None,
            "partitions": rows,
            "replicas": replica_rows,
            "cleaning": [
                {"partition": replica.partition, "node": replica.node_id}
                | {
                    "state": cleaning_state(
                        replica, replicas_by_partition[topic, replica.partition]
                    )
                }
                | asdict(replica.cleaning)
                for replica in topic_replicas
                if replica.cleaning
            ],
            "tiers": [
                {"partition": replica.partition, "node": replica.node_id} | asdict(replica.tier)
                for replica in topic_replicas
                if replica.tier
            ],
            "settings": setting_rows,
            **blocking_transactions_json(blocking_transactions),
        },
        output,
    )


def _replica_row(replica: ReplicaDescription) -> dict[str, Any]:
    return {
        "partition": replica.partition,
        "node": replica.node_id,
        "role": "lost" if replica.lost else replica.role,
        "start": replica.start_offset,
        "end_term": replica.end_term,
        "end": replica.end_offset,
        "segments": replica.segments,
        "size_bytes": replica.size_bytes,
    }


def _cleaner_progress_section(
    replicas: list[ReplicaDescription], queues_delaying_retention: list[str]
) -> list[str]:
    """Return a table of each replica's progress in compaction and other cleaning, with remarks below.

    The result is a list of one string, or is empty if no replica is being cleaned.
    """
    replicas_by_partition = group_by_partition(replicas)
    cleaned_replicas = [(replica, replica.cleaning) for replica in replicas if replica.cleaning]
    rows = [
        {
            "partition": replica.partition,
            "node": replica.node_id,
            "cleaner": cleaning_state(
                replica, replicas_by_partition[replica.topic, replica.partition]
            ),
            "compacted_below": cleaning_progress.compacted_offset
            if cleaning_progress.compacts
            else None,
            "cleaned_bytes": cleaning_progress.cleaned_bytes,
            "uncleaned_bytes": cleaning_progress.uncleaned_bytes,
            "due_for_ms": cleaning_progress.due_ms or None,
        }
        for replica, cleaning_progress in cleaned_replicas
    ]
    lines = [
        f"partition {replica.partition}, node {replica.node_id}: {' '.join(remarks)}"
        for replica, cleaning_progress in cleaned_replicas
        if (remarks := cleaning_remarks(cleaning_progress, queues_delaying_retention))
    ]
    return ["\n".join([format_table(rows), *lines])] if rows else []


def _tiered_storage_section(replicas: list[ReplicaDescription]) -> list[str]:
    """Return a table of what each replica has in the object store, with any failures below.

    The result is a list of one string, or is empty if no replica uses tiered storage.
    """
    tiered_replicas = [(replica, replica.tier) for replica in replicas if replica.tier]
    rows = [
        {
            "partition": replica.partition,
            "node": replica.node_id,
            "on_disk_from": tier.local_start_offset,
            "in_store_below": tier.remote_end_offset,
            "objects": tier.object_count,
            "in_store_bytes": tier.remote_bytes,
            "to_upload_bytes": tier.due_bytes or None,
        }
        for replica, tier in tiered_replicas
    ]
    total_line = (
        f"{format_size(remote_size_of(replicas) or 0)} in the object store, shared by all replicas"
    )
    failures = [
        f"partition {replica.partition}, node {replica.node_id}: {tier.failure}"
        for replica, tier in tiered_replicas
        if tier.failure
    ]
    return ["\n".join([format_table(rows), total_line, *failures])] if rows else []


def _setting_rows(topic: TopicDescription) -> list[dict[str, Any]]:
    return [
        {
            "setting": entry.key,
            "value": Cell(entry.value, format_for_display(TOPIC_SETTINGS, entry.key, entry.value)),
            "unit": TOPIC_SETTINGS[entry.key].unit if entry.key in TOPIC_SETTINGS else "",
            "from": "topic" if entry.overridden else "default",
        }
        for entry in topic.config
    ]


async def _partition_rows(admin: Admin, topic: TopicDescription) -> list[dict[str, Any]]:
    """Return one row per partition. The offsets are None if no leader answers."""
    from streamlog.client import ClientError

    partition_keys = [
        (topic.name, partition.partition)
        for partition in topic.partitions
        if partition.leader_node_id
    ]
    try:
        bounds = await fetch_log_bounds(admin, partition_keys) if partition_keys else {}
    except ClientError as error:
        if not error.retriable:
            raise
        echo(f"the offsets are not known now: {error}", err=True)
        bounds = {}
    rows = []
    for partition in topic.partitions:
        start, end = bounds.get((topic.name, partition.partition), (None, None))
        records_at_most = None if start is None or end is None else end - start
        rows.append(
            {
                **partition_row(partition),
                "start": start,
                "end": end,
                "records_at_most": records_at_most,
            }
        )
    return rows


async def show_offsets(
    admin: Admin,
    topic: TopicArgument,
    at: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help=f"Also show the first offset at or after this time: {TIME_FORMS_HELP}.",
        ),
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show the start and end offset of each partition.

    The end is exclusive. The difference is the number of records if the topic has dense offsets and
    is not compacted. Otherwise it is an upper bound.
    """
    time_ms = None if at is None else parse_time("--at", at)
    partition_keys = [
        (topic, partition.partition) for partition in (await admin.describe_topic(topic)).partitions
    ]
    bounds = await fetch_log_bounds(admin, partition_keys)
    rows = {
        partition_key: {
            "partition": partition_key[1],
            "start": bounds[partition_key][0],
            "end": bounds[partition_key][1],
        }
        for partition_key in bounds
    }
    if time_ms is not None:
        for partition_key, offset_at_time in (
            await admin.list_offsets(partition_keys, time_ms)
        ).items():
            rows[partition_key]["at_time"] = offset_at_time.offset
    print_rows(list(rows.values()), output, none="no partitions")
