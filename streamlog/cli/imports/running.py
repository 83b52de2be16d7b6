"""Runs an import from Kafka, and prints its plan, progress and result."""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from typing import Final

from streamlog.cli.output import Cell, Output, Row, counted, echo, say, table
from streamlog.cli.progress import REPORT_INTERVAL_S, Progress
from streamlog.cli.remote import PATIENCE_MS, admin_of, policy
from streamlog.cli.target import Target
from streamlog.client import Client
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.kafka_ids import cluster_id_text
from streamlog.model.settings.setting import readable
from streamlog.model.settings.topic import DAY_MS, TOPIC_SETTINGS, TopicConfig
from streamlog.tools.concurrency import for_each
from streamlog.tools.kafka_import.checkpoints import Destination, checkpoint_topic
from streamlog.tools.kafka_import.importer import Importer
from streamlog.tools.kafka_import.partition_copy import Tolerance
from streamlog.tools.kafka_import.source import Source
from streamlog.tools.kafka_import.topics import TopicPlan, plan_topic

OUTAGE_MS: Final = DAY_MS
"""How long an import waits for the destination cluster. It is long because imports run unattended.
"""


class _Progress(Progress):
    """A progress display that includes the lag, and logs periodically if there is no terminal."""

    def __init__(self, importer: Importer, source: Source, here: Destination) -> None:
        super().__init__()
        self._importer = importer
        self._logged_s = time.monotonic()
        self.trouble = lambda: source.trouble() or here.producer.last_error or importer.trouble()

    def line(self, now_s: float) -> str:
        copies = self._importer.copies.values()
        self.records = sum(copy.records for copy in copies)
        self.size_bytes = sum(copy.size_bytes for copy in copies)
        line = f"lag {self._importer.lag:,}; {super().line(now_s)}"
        if (
            not sys.stderr.isatty()
            and now_s - self._logged_s >= REPORT_INTERVAL_S
            and not self.trouble()
        ):
            self._logged_s = now_s
            echo(line, err=True)
        return line


async def run_import(
    addresses: str,
    security: Mapping[str, str],
    target: Target,
    *,
    topics: Sequence[str],
    groups: Sequence[str],
    settings: Mapping[str, str],
    replication_factor: int,
    tolerance: Tolerance,
    dry_run: bool,
    follow: bool,
    finish: bool,
    output: Output,
) -> None:
    """Run `streamlog import kafka`. Raises CommandFailed or ClientError."""
    async with admin_of(target) as admin:
        cluster_id = (await admin.describe_cluster()).cluster_id
    patient = replace(policy(), total_timeout_ms=OUTAGE_MS, unknown_topic_wait_ms=PATIENCE_MS)
    with closing(Source(addresses, security)) as source:
        await source.connect()
        if source.cluster_id in (cluster_id, cluster_id_text(int(cluster_id, 16))):
            raise CommandFailed(
                f"--from {addresses} is the destination cluster itself; change --from or "
                "--bootstrap",
                EXIT_USAGE,
            )
        await source.check_names(topics)
        async with Client(**target.connection(), policy=policy()) as client:
            here = Destination(client, PATIENCE_MS)
            planned = await for_each(
                topics, lambda name: plan_topic(source, here, name, settings, replication_factor)
            )
        async with Client(**target.connection(), policy=patient) as client:
            here, plans = Destination(client, OUTAGE_MS), list(planned.values())
            importer = Importer(source, here, plans, groups, tolerance)
            found = list(await importer.source_groups())
            for group in groups:
                if group not in found:
                    raise CommandFailed(
                        f"group {group!r} has no offsets in these topics at the source; "
                        "--dry-run without --group lists the groups that do"
                    )
            rows = list(map(_row, plans))
            text = f"{table(rows)}\ngroups: {', '.join(found) or 'none'}"
            if dry_run:
                say(text, {"dry_run": True, "topics": rows, "groups": found}, output)
            else:
                echo(text, err=True)
            for plan in plans:
                for note in plan.settings.notes:
                    tolerance.note(f"{plan.name}: {note}")
            if dry_run:
                return
            async with _Progress(importer, source, here):
                await (importer.finish() if finish else importer.catch_up())
            _print_result(importer, topics, finish, output)
            if follow and not finish:
                tolerance.note("following the source; after Ctrl-C, run the same command to resume")
                async with _Progress(importer, source, here):
                    await importer.follow()


def _row(plan: TopicPlan) -> Row:
    settings = TopicConfig.from_overrides(plan.settings.final).overrides()
    words = " ".join(
        f"{key}={readable(TOPIC_SETTINGS, key, value)}" for key, value in settings.items()
    )
    return {
        "topic": plan.name,
        "partitions": plan.origin.partitions,
        "action": "resume" if plan.resumes else "begin",
        "lag": plan.lag,
        "settings": Cell(settings, words or None),
    }


def _print_result(
    importer: Importer, topics: Sequence[str], finished: bool, output: Output
) -> None:
    records = sum(copy.records for copy in importer.copies.values())
    lines = [f"copied {counted(records, 'record')}; lag {importer.lag}"]
    lines += [f"group {name!r} is {state}" for name, state in importer.groups.items()]
    if finished:
        lines += [
            "finished: start producers and consumers here",
            f"when Kafka is gone: streamlog topic delete {' '.join(map(checkpoint_topic, topics))}",
        ]
    else:
        lines += ["to switch: stop Kafka's producers and consumers, and run this with --finish"]
    groups = {name: state.name.lower() for name, state in importer.groups.items()}
    content = {"records": records, "lag": importer.lag, "groups": groups, "finished": finished}
    say("\n".join(lines), content, output)
