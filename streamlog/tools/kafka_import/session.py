"""Connects to both clusters, checks what the user asked for, and plans the import."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, replace
from typing import Any, Final

from streamlog.client import Admin, CallPolicy, Client
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.kafka_ids import cluster_id_text
from streamlog.model.settings.topic import DAY_MS
from streamlog.tools.concurrency import map_concurrently
from streamlog.tools.kafka_import.checkpoints import ImportDestination
from streamlog.tools.kafka_import.importer import KafkaImporter
from streamlog.tools.kafka_import.partition_copy import ToleratedImportProblems
from streamlog.tools.kafka_import.source import KafkaSource
from streamlog.tools.kafka_import.topics import TopicImportPlan, plan_topic

OUTAGE_TIMEOUT_MS: Final = DAY_MS
"""How long an import waits for the destination cluster. It is long because imports run unattended.
"""


@dataclass(frozen=True, slots=True)
class ImportRequest:
    """The options of an import: what to import, and from which Kafka cluster."""

    addresses: str
    security: Mapping[str, str]
    """The TLS and SASL settings for Kafka, with librdkafka's names."""
    topics: Sequence[str]
    groups: Sequence[str]
    """The consumer groups to copy. If it is empty, all are copied."""
    settings: Mapping[str, str]
    replication_factor: int
    tolerance: ToleratedImportProblems


@dataclass(frozen=True, slots=True)
class PlannedImport:
    """An import that is ready to run, and has changed nothing yet."""

    importer: KafkaImporter
    plans: list[TopicImportPlan]
    groups: list[str]
    """The consumer groups that have offsets in the topics at the source."""


@asynccontextmanager
async def plan_import(
    request: ImportRequest, client_options: Mapping[str, Any], policy: CallPolicy
) -> AsyncIterator[PlannedImport]:
    """Connect to both clusters and yield a planned import. The connections last until the block ends.

    `client_options` holds the client's arguments for the destination. The timeouts of `policy` apply only
    while planning. Raises CommandFailed or ClientError.
    """
    async with Admin(**client_options, policy=policy) as admin:
        cluster_id = (await admin.describe_cluster()).cluster_id
    planning_timeout_ms = policy.total_timeout_ms
    outage_policy = replace(
        policy, total_timeout_ms=OUTAGE_TIMEOUT_MS, unknown_topic_wait_ms=planning_timeout_ms
    )
    with closing(KafkaSource(request.addresses, request.security)) as source:
        await source.connect()
        if source.cluster_id in (cluster_id, cluster_id_text(int(cluster_id, 16))):
            raise CommandFailed(
                f"--from {request.addresses} is the destination cluster itself; change --from or "
                "--bootstrap",
                EXIT_USAGE,
            )
        await source.check_topics_exist(request.topics)
        async with Client(**client_options, policy=policy) as client:
            destination = ImportDestination(client, planning_timeout_ms)
            plans_by_topic = await map_concurrently(
                request.topics,
                lambda name: plan_topic(
                    source, destination, name, request.settings, request.replication_factor
                ),
            )
        async with Client(**client_options, policy=outage_policy) as client:
            destination = ImportDestination(client, OUTAGE_TIMEOUT_MS)
            plans = list(plans_by_topic.values())
            importer = KafkaImporter(source, destination, plans, request.groups, request.tolerance)
            source_groups = list(await importer.source_group_offsets())
            for group in request.groups:
                if group not in source_groups:
                    raise CommandFailed(
                        f"group {group!r} has no offsets in these topics at the source; "
                        "--dry-run without --group lists the groups that do"
                    )
            yield PlannedImport(importer, plans, source_groups)
