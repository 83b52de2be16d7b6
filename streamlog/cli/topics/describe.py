"""The `streamlog topic list`, `streamlog topic describe` and `streamlog offsets` commands."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.completion import TopicName
from streamlog.cli.operators.cluster import partition_row
from streamlog.cli.operators.replicas import answer_of, replicas_of, size_of
from streamlog.cli.output import (
    Cell,
    Output,
    OutputOption,
    counted,
    echo,
    note,
    say,
    show,
    size_text,
    table,
)
from streamlog.cli.places import bounds_of
from streamlog.cli.records.positions import parse_time
from streamlog.cli.topics.change import NO_RETENTION
from streamlog.cli.transactions.holds import find_holds, holds_field
from streamlog.model.places import TIMES
from streamlog.model.settings.setting import readable
from streamlog.model.settings.topic import POLICY, TOPIC_SETTINGS
from streamlog.model.text import records_text
from streamlog.tools.doctor.cleaning import holders_of, is_held, remarks, state_of
from streamlog.tools.doctor.replicas import by_partition, counts_records, in_sync, remote_size_of

if TYPE_CHECKING:
    from streamlog.client import Admin, ReplicaDescription, TopicDescription

_DENSE: Final = "dense offsets: yes (they begin at 0, and only records take offsets)"
_HOLES: Final = "\nThe counts are upper bounds, because removed records leave holes in the offsets."
_REWRITTEN: Final = (
    "\nThe counts are upper bounds, because the cleaner has rewritten records. Merging removes no"
    " record,\nbut a node cannot tell it from an erasure or an earlier compaction, which leave holes."
)
_NOT_DENSE: Final = "dense offsets: no (elections and trims take offsets too)"


async def list_topics(
    admin: Admin,
    size: Annotated[
        bool, typer.Option("--size", help="Also show the disk usage, summed over all nodes.")
    ] = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """List topics."""
    topics = await admin.list_topics()
    sizes: dict[str, list[int]] = {}
    for replica in await replicas_of(admin) if size and topics else ():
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
    show(rows, output, none="no topics; make one: streamlog topic create NAME")


async def describe(admin: Admin, topic: TopicName, output: OutputOption = Output.TABLE) -> None:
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

    described = await admin.describe_topic(topic)
    rows = await _partition_rows(admin, described)
    try:
        stored = await replicas_of(admin, topic)
    except PermissionDenied as error:
        note(f"replicas and sizes are left out: {error.message}")
        stored = []
    held = by_partition(stored)
    is_exact = counts_records(stored)
    under_replicated = 0
    for row in rows:
        replicas = held.get((topic, row["partition"]), ())
        ready = [node for node in in_sync(replicas) if node in row["replicas"]]
        under_replicated += len(ready) < len(row["replicas"])
        row["in_sync"] = ready if stored else None
        row["size_bytes"] = size_of(replicas)
        row["records"] = row["records_at_most"] if is_exact else None
    counts = [row["records_at_most"] for row in rows]
    records = None if None in counts else sum(counts)
    size_bytes = size_of(stored)
    replica_rows = [_replica_row(each) for each in stored]
    settings = _setting_rows(described)
    count = "records" if is_exact else "records_at_most"
    columns = [
        count if name == "records_at_most" else name for name in rows[0] if name != "records"
    ]
    policy = next((each.value for each in described.config if each.key == POLICY), "delete")
    may_be_held = not stored or any(r.transactions and r.transactions.open_count for r in stored)
    holds = await find_holds(admin, lambda name, _: name == topic) if may_be_held else []
    parts = ["\n".join([table(rows, columns), *(each.line for each in holds)])]
    if stored:
        parts.append(
            f"{table(replica_rows)}\n"
            + ("" if records is None else f"{records_text(records, not is_exact)}, ")
            + f"{size_text(size_bytes or 0)} on disk, all replicas together,"
            f" {counted(under_replicated, 'partition')} under-replicated"
        )
    parts.append(_DENSE if described.dense_offsets else _NOT_DENSE)
    if described.dense_offsets and stored and not is_exact:
        parts[-1] += _HOLES if "compact" in policy else _REWRITTEN
    queues = await answer_of(admin.list_queues()) if is_held(stored) else None
    parts += _cleaning_text(stored, holders_of(topic, queues or ()))
    parts += _tier_text(stored)
    parts.append(table(settings, ["setting", "value", "from"]))
    if policy == "compact":
        parts.append(NO_RETENTION)
    say(
        "\n\n".join(parts),
        {
            "topic": topic,
            "id": described.topic_id,
            "size_bytes": size_bytes,
            "dense_offsets": described.dense_offsets,
            "records": records if is_exact else None,
            "records_at_most": records,
            "under_replicated_partitions": under_replicated if stored else None,
            "partitions": rows,
            "replicas": replica_rows,
            "cleaning": [
                {"partition": r.partition, "node": r.node_id}
                | {"state": state_of(r, held[topic, r.partition])}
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
            **holds_field(holds),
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


def _cleaning_text(replicas: list[ReplicaDescription], holders: list[str]) -> list[str]:
    """Return the table of the cleaned replicas with its remarks, or nothing if there are none."""
    peers = by_partition(replicas)
    cleaned = [(each, each.cleaning) for each in replicas if each.cleaning]
    rows = [
        {
            "partition": replica.partition,
            "node": replica.node_id,
            "cleaner": state_of(replica, peers[replica.topic, replica.partition]),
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
        if (found := remarks(cleaning, holders))
    ]
    return ["\n".join([table(rows), *lines])] if rows else []


def _tier_text(replicas: list[ReplicaDescription]) -> list[str]:
    """Return the table of the tiered replicas with their failures, or nothing if there are none."""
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
        f"{size_text(remote_size_of(replicas) or 0)} in the object store, shared by all replicas"
    )
    failures = [
        f"partition {r.partition}, node {r.node_id}: {t.failure}" for r, t in tiered if t.failure
    ]
    return ["\n".join([table(rows), total, *failures])] if rows else []


def _setting_rows(topic: TopicDescription) -> list[dict[str, Any]]:
    return [
        {
            "setting": entry.key,
            "value": Cell(entry.value, readable(TOPIC_SETTINGS, entry.key, entry.value)),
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
        bounds = await bounds_of(admin, pairs) if pairs else {}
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


async def offsets(
    admin: Admin,
    topic: TopicName,
    at: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help=f"Also show the first offset at or after this time: {TIMES}.",
        ),
    ] = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Show the start and end offset of each partition.

    The end is exclusive. The difference is the number of records if the topic has dense offsets and
    is not compacted. Otherwise it is an upper bound.
    """
    moment = None if at is None else parse_time("--at", at)
    pairs = [(topic, each.partition) for each in (await admin.describe_topic(topic)).partitions]
    bounds = await bounds_of(admin, pairs)
    rows = {
        pair: {"partition": pair[1], "start": bounds[pair][0], "end": bounds[pair][1]}
        for pair in bounds
    }
    if moment is not None:
        for pair, at_time in (await admin.list_offsets(pairs, moment)).items():
            rows[pair]["at_time"] = at_time.offset
    show(list(rows.values()), output, none="no partitions")
