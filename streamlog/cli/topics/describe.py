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
from streamlog.cli.topics.change import NO_RETENTION_NOTE
from streamlog.cli.transactions.holds import blocking_transactions_json, find_blocking_transactions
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
    """List topics."""
    topics = await admin.list_topics()
    sizes: dict[str, list[int]] = {}
    for replica in await fetch_replicas(admin) if size and topics else ():
        sizes.setdefault(replica.topic, []).append(replica.size_bytes)
    rows = []
    for topic in topics:
        row: dict[str, Any] = {
            "topic": topic.name,
            "partitions": topic.partition_count,
            "replicas": topic.replication_factor,
            "id": topic.topic_id,
        }
        if size:
            stored = sizes.get(topic.name)
            row["size_bytes"] = stored and sum(stored)
            row["largest_replica_bytes"] = stored and max(stored)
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
        stored = await fetch_replicas(admin, topic)
    except PermissionDenied as error:
        print_note(f"replicas and sizes are left out: {error.message}")
        stored = []
    replicas_by_partition = group_by_partition(stored)
    is_exact = has_exact_record_counts(stored)
    under_replicated = 0
    for row in rows:
        replicas = replicas_by_partition.get((topic, row["partition"]), ())
        ready = [node for node in in_sync_node_ids(replicas) if node in row["replicas"]]
        under_replicated += len(ready) < len(row["replicas"])
        row["in_sync"] = ready if stored else None
        row["size_bytes"] = total_size_bytes(replicas)
        row["records"] = row["records_at_most"] if is_exact else None
    counts = [row["records_at_most"] for row in rows]
    records = None if None in counts else sum(counts)
    size_bytes = total_size_bytes(stored)
    replica_rows = [_replica_row(each) for each in stored]
    settings = _setting_rows(description)
    count = "records" if is_exact else "records_at_most"
    columns = [
        count if name == "records_at_most" else name for name in rows[0] if name != "records"
    ]
    policy = next(
        (each.value for each in description.config if each.key == CLEANUP_POLICY), "delete"
    )
    may_be_held = not stored or any(r.transactions and r.transactions.open_count for r in stored)
    holds = (
        await find_blocking_transactions(admin, lambda name, _: name == topic)
        if may_be_held
        else []
    )
    parts = ["\n".join([format_table(rows, columns), *(each.warning_line for each in holds)])]
    if stored:
        parts.append(
            f"{format_table(replica_rows)}\n"
            + ("" if records is None else f"{format_record_count(records, not is_exact)}, ")
            + f"{format_size(size_bytes or 0)} on disk, all replicas together,"
            f" {format_count(under_replicated, 'partition')} under-replicated"
        )
    parts.append(_DENSE_OFFSETS_TEXT if description.dense_offsets else _NO_DENSE_OFFSETS_TEXT)
    if description.dense_offsets and stored and not is_exact:
        parts[-1] += _OFFSET_HOLES_TEXT if "compact" in policy else _REWRITTEN_RECORDS_TEXT
    queues = await result_or_none(admin.list_queues()) if is_postponed_by_queue(stored) else None
    parts += _cleaner_progress_section(stored, queues_holding_retention(topic, queues or ()))
    parts += _tiered_storage_section(stored)
    parts.append(format_table(settings, ["setting", "value", "from"]))
    if policy == "compact":
        parts.append(NO_RETENTION_NOTE)
    print_result(
        "\n\n".join(parts),
        {
            "topic": topic,
            "id": description.topic_id,
            "size_bytes": size_bytes,
            "dense_offsets": description.dense_offsets,
            "records": records if is_exact else None,
            "records_at_most": records,
            "under_replicated_partitions": under_replicated if stored else None,
            "partitions": rows,
            "replicas": replica_rows,
            "cleaning": [
                {"partition": r.partition, "node": r.node_id}
                | {"state": cleaning_state(r, replicas_by_partition[topic, r.partition])}
                | asdict(r.cleaning)
                for r in stored
                if r.cleaning
            ],
            "tiers": [
                {"partition": r.partition, "node": r.node_id} | asdict(r.tier)
                for r in stored
                if r.tier
            ],
            "settings": settings,
            **blocking_transactions_json(holds),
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


def _cleaner_progress_section(replicas: list[ReplicaDescription], holders: list[str]) -> list[str]:
    """Return a table of each replica's progress in compaction and other cleaning, with remarks below.

    The result is a list of one string, or is empty if no replica is being cleaned.
    """
    peers = group_by_partition(replicas)
    cleaned = [(each, each.cleaning) for each in replicas if each.cleaning]
    rows = [
        {
            "partition": replica.partition,
            "node": replica.node_id,
            "cleaner": cleaning_state(replica, peers[replica.topic, replica.partition]),
            "compacted_below": cleaning.compacted_offset if cleaning.compacts else None,
            "cleaned_bytes": cleaning.cleaned_bytes,
            "uncleaned_bytes": cleaning.uncleaned_bytes,
            "due_for_ms": cleaning.due_ms or None,
        }
        for replica, cleaning in cleaned
    ]
    lines = [
        f"partition {replica.partition}, node {replica.node_id}: {' '.join(found)}"
        for replica, cleaning in cleaned
        if (found := cleaning_remarks(cleaning, holders))
    ]
    return ["\n".join([format_table(rows), *lines])] if rows else []


def _tiered_storage_section(replicas: list[ReplicaDescription]) -> list[str]:
    """Return a table of what each replica has in the object store, with any failures below.

    The result is a list of one string, or is empty if no replica uses tiered storage.
    """
    tiered = [(each, each.tier) for each in replicas if each.tier]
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
        for replica, tier in tiered
    ]
    total = (
        f"{format_size(remote_size_of(replicas) or 0)} in the object store, shared by all replicas"
    )
    failures = [
        f"partition {r.partition}, node {r.node_id}: {t.failure}" for r, t in tiered if t.failure
    ]
    return ["\n".join([format_table(rows), total, *failures])] if rows else []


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

    pairs = [(topic.name, p.partition) for p in topic.partitions if p.leader_node_id]
    try:
        bounds = await fetch_log_bounds(admin, pairs) if pairs else {}
    except ClientError as error:
        if not error.retriable:
            raise
        echo(f"the offsets are not known now: {error}", err=True)
        bounds = {}
    rows = []
    for partition in topic.partitions:
        start, end = bounds.get((topic.name, partition.partition), (None, None))
        records = None if start is None or end is None else end - start
        rows.append(
            {**partition_row(partition), "start": start, "end": end, "records_at_most": records}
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
    moment = None if at is None else parse_time("--at", at)
    pairs = [(topic, each.partition) for each in (await admin.describe_topic(topic)).partitions]
    bounds = await fetch_log_bounds(admin, pairs)
    rows = {
        pair: {"partition": pair[1], "start": bounds[pair][0], "end": bounds[pair][1]}
        for pair in bounds
    }
    if moment is not None:
        for pair, at_time in (await admin.list_offsets(pairs, moment)).items():
            rows[pair]["at_time"] = at_time.offset
    print_rows(list(rows.values()), output, none="no partitions")
