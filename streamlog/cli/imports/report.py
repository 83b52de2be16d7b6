"""Prints the plan, the progress and the result of an import from Kafka."""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence

from streamlog.cli.output import (
    Cell,
    OutputFormat,
    Row,
    echo,
    format_count,
    format_table,
    print_result,
)
from streamlog.cli.progress import REPORT_INTERVAL_S, ProgressDisplay
from streamlog.cli.remote import command_call_policy
from streamlog.cli.target import TargetCluster
from streamlog.model.settings.setting import format_for_display
from streamlog.model.settings.topic import TOPIC_SETTINGS, TopicConfig
from streamlog.tools.kafka_import.checkpoints import checkpoint_topic
from streamlog.tools.kafka_import.importer import KafkaImporter
from streamlog.tools.kafka_import.session import ImportRequest, plan_import
from streamlog.tools.kafka_import.topics import TopicImportPlan


class _ImportProgress(ProgressDisplay):
    """A progress display that includes the lag, and logs periodically if there is no terminal."""

    def __init__(self, importer: KafkaImporter) -> None:
        super().__init__()
        self._importer = importer
        self._last_logged_at_s = time.monotonic()
        self.trouble = importer.stall_reason

    def render_line(self, now_s: float) -> str:
        partition_copies = self._importer.copies.values()
        self.records = sum(partition_copy.records for partition_copy in partition_copies)
        self.size_bytes = sum(copy.size_bytes for copy in partition_copies)
        line = f"lag {self._importer.lag:,}; {super().render_line(now_s)}"
        if (
            not sys.stderr.isatty()
            and now_s - self._last_logged_at_s >= REPORT_INTERVAL_S
            and not self.trouble()
        ):
            self._last_logged_at_s = now_s
            echo(line, err=True)
        return line


async def run_import(
    request: ImportRequest,
    target: TargetCluster,
    *,
    dry_run: bool,
    follow: bool,
    finish: bool,
    output: OutputFormat,
) -> None:
    """Run `streamlog import kafka`. Raises CommandFailed or ClientError."""
    print_import_note = request.tolerance.note
    async with plan_import(
        request, target.client_arguments(), command_call_policy()
    ) as import_plan:
        importer = import_plan.importer
        rows = list(map(_topic_plan_row, import_plan.plans))
        text = f"{format_table(rows)}\ngroups: {', '.join(import_plan.groups) or 'none'}"
        if dry_run:
            print_result(
                text, {"dry_run": True, "topics": rows, "groups": import_plan.groups}, output
            )
        else:
            echo(text, err=True)
        for topic_plan in import_plan.plans:
            for remark in topic_plan.settings.notes:
                print_import_note(f"{topic_plan.name}: {remark}")
        if dry_run:
            return
        async with _ImportProgress(importer):
            await (importer.finish() if finish else importer.catch_up())
        _print_result(importer, request.topics, finish, output)
        if follow and not finish:
            print_import_note("following the source; after Ctrl-C, run the same command to resume")
            async with _ImportProgress(importer):
                await importer.follow()


def _topic_plan_row(plan: TopicImportPlan) -> Row:
    settings = TopicConfig.from_overrides(plan.settings.final).overrides()
    settings_text = " ".join(
        f"{key}={format_for_display(TOPIC_SETTINGS, key, value)}" for key, value in settings.items()
    )
    return {
        "topic": plan.name,
        "partitions": plan.source_topic.partitions,
        "action": "resume" if plan.resumes else "begin",
        "lag": plan.lag,
        "settings": Cell(settings, settings_text or None),
    }


def _print_result(
    importer: KafkaImporter, topics: Sequence[str], is_finished: bool, output: OutputFormat
) -> None:
    record_count = sum(partition_copy.records for partition_copy in importer.copies.values())
    lines = [f"copied {format_count(record_count, 'record')}; lag {importer.lag}"]
    lines += [f"group {name!r} is {state}" for name, state in importer.groups.items()]
    if is_finished:
        lines += [
            "finished: start producers and consumers here",
            f"when Kafka is gone: streamlog topic delete {' '.join(map(checkpoint_topic, topics))}",
        ]
    else:
        lines += ["to switch: stop Kafka's producers and consumers, and run this with --finish"]
    states_by_group = {name: state.name.lower() for name, state in importer.groups.items()}
    json_result = {
        "records": record_count,
        "lag": importer.lag,
        "groups": states_by_group,
        "finished": is_finished,
    }
    print_result("\n".join(lines), json_result, output)
