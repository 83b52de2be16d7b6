"""Formats the report on the erasure of record keys for an auditor, who need not know streamlog."""

from __future__ import annotations

import textwrap
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Final

from streamlog.cli.output import format_count, format_table, format_utc_time

if TYPE_CHECKING:
    from streamlog.client import ErasureReport

NOT_COUNTED_TEXT: Final = (
    "The records were not counted, so a misspelt key would go unnoticed. They are counted only"
    " by 'streamlog topic erase' without --no-count, and only if the user may read the topic."
)
_COMPLETE_TEXT: Final = (
    "COMPLETE means that every node (server) of the cluster has confirmed that its files no longer"
    " hold any record that this topic had under these exact keys when the erasure was ordered."
)
_NOT_COMPLETE_TEXT: Final = (
    "NOT COMPLETE means that some nodes (servers) of the cluster may still hold records of these"
    " keys."
)
_REPLICAS_EXPLANATION: Final = (
    "A topic is divided into partitions, and a replica is one node's copy of a partition. A replica"
    " is 'erased' when its files hold none of the records."
)
_NODES_EXPLANATION: Final = (
    "A node also writes records to a recovery file, its journal. A node is 'clean' when neither its"
    " journal nor a leftover replica holds any of the records."
)


def format_erasure_report(report: ErasureReport, unmatched_text: str) -> str:
    """Format the report of an erasure for an auditor.

    `unmatched_text` names the input lines and options whose keys matched no record.
    """
    outcome = (
        "COMPLETE"
        if report.complete
        else f"NOT COMPLETE ({'; '.join(describe_remaining_work(report))})"
    )
    if report.records_found is None:
        outcome += ", records not counted"
    elif report.records_found == 0:
        outcome += ", but NO RECORD MATCHED"
    elif report.unmatched_key_count:
        conjunction = "but" if report.complete else "and"
        outcome += (
            f", {conjunction} {format_count(report.unmatched_key_count, 'key')} MATCHED NO RECORD"
        )
    ordered_by_suffix = f" by {report.ordered_by}" if report.ordered_by else ""
    steps = (
        []
        if report.complete
        else ["", "What to do:", *map(_bullet_item, _steps_to_complete_erasure(report))]
    )
    return "\n".join(
        [
            f"Erasure of {format_count(report.key_count, 'key')} from topic {report.topic}: {outcome}",
            *([f"Reference: {report.reference}"] if report.reference else []),
            f"Cluster: {report.cluster_id}, topic id {report.topic_id}",
            f"Ordered: {format_utc_time(report.ordered_at_ms)}{ordered_by_suffix}",
            f"Checked: {format_utc_time(report.checked_at_ms)}",
            "",
            _wrap_text(_matched_records_text(report, unmatched_text)),
            _wrap_text(_COMPLETE_TEXT if report.complete else _NOT_COMPLETE_TEXT),
            *steps,
            "",
            _wrap_text(_REPLICAS_EXPLANATION),
            format_table(
                [asdict(replica) for replica in report.replicas], ["partition", "node_id", "state"]
            ),
            "",
            _wrap_text(_NODES_EXPLANATION),
            format_table([asdict(node) for node in report.nodes]),
            "",
            "This erasure does not cover:",
            *map(_bullet_item, report.not_covered),
            "",
            f"To check again without erasing: {format_check_erasure_command(report.topic, report.receipt)}",
        ]
    )


def describe_remaining_work(report: ErasureReport) -> list[str]:
    """Describe what keeps the erasure from being complete."""
    counts_by_state = Counter(replica.state for replica in report.replicas)
    parts = [
        f"{format_count(count, 'replica')} {state}"
        for state, count in counts_by_state.items()
        if state != "erased"
    ]
    parts += [f"node {node.node_id} {node.state}" for node in report.nodes if node.state != "clean"]
    if counts_by_state["recovered"]:
        parts.append("a forced recovery may have lost the order, so erase the keys again")
    return parts


def format_check_erasure_command(topic: str, receipt: str) -> str:
    """Return the `streamlog topic check-erasure` command line for this receipt."""
    return f"streamlog topic check-erasure {topic} {receipt}"


def last_record_warning(topic: str, partitions: Sequence[int] | None) -> str:
    """Return a warning that erasing the keys removes the last record of these partitions.

    `partitions` is None if they are not known. Without that last record, Faust and Quix Streams wait
    until another one is produced, so the warning includes a command that produces one. The new record's
    key is JSON because Faust decodes each key as JSON, and it has the header `__column_family__`
    because Quix Streams requires that.
    """
    if partitions is None:
        effect_text = "may remove the last record of a partition"
        target_text = "each partition"
    elif len(partitions) == 1:
        effect_text = f"removes the last record of partition {partitions[0]}"
        target_text = "that partition"
    else:
        numbers_text = ", ".join(map(str, partitions))
        effect_text = f"removes the last record of partitions {numbers_text}"
        target_text = "each of them"
    return (
        f"{topic} is compacted, and the erasure {effect_text}. A program that restores its state from the"
        " topic, such as Faust or Quix Streams, then waits until another record is produced. To"
        f" prevent that, produce any other record to {target_text}, such as a tombstone of an unused key:"
        f"\n  echo NULL | streamlog produce {topic} --partition {partitions[0] if partitions else 0}"
        " --key '\"unused\"' --null NULL --header __column_family__=default"
    )


def _matched_records_text(report: ErasureReport, unmatched_text: str) -> str:
    if report.records_found is None:
        return NOT_COUNTED_TEXT
    text = f"Before the erasure, the topic had {format_count(report.records_found, 'record')} of the keys."
    if not report.unmatched_key_count:
        return f"{text} Every key had at least one."
    origins_note = f" ({unmatched_text})" if unmatched_text else ""
    return (
        f"{text} {format_count(report.unmatched_key_count, 'key')} had none{origins_note}. If such a key was"
        " misspelt, the records of the intended key are still there."
    )


def _steps_to_complete_erasure(report: ErasureReport) -> list[str]:
    steps = []
    for node in report.nodes:
        if node.state == "away":
            steps.append(
                f"Start node {node.node_id}, or make it reachable. It then erases the records by"
                " itself. If it is gone for good, remove it from the cluster and destroy its disk."
            )
        elif node.state == "blocked":
            steps.append(f"Attend to node {node.node_id}: {node.detail}.")
    states = {replica.state for replica in report.replicas}
    if "waiting" in states:
        steps.append(
            "The erasure waits for the transactions that were open when it was ordered. Let them"
            " end, or find them with 'streamlog transaction list' and abort them."
        )
    if "remote" in states:
        steps.append(
            "The leaders are reading and rewriting the topic's records in the object store. Run"
            " 'streamlog doctor' to see whether the store is failing."
        )
    if "damaged" in states:
        steps.append("Run 'streamlog doctor' if a damaged replica is not replaced soon.")
    if "recovered" in states:
        return [*steps, "Erase the keys again with --allow-unmatched, and keep both reports."]
    lead_in = "Then" if steps else "Wait for the nodes to finish. Then"
    return [*steps, f"{lead_in} check again with the command at the end of this report."]


def _bullet_item(text: str) -> str:
    return _wrap_text(f"- {text}", indent="  ")


def _wrap_text(text: str, indent: str = "") -> str:
    return textwrap.fill(text, 100, subsequent_indent=indent, break_on_hyphens=False)
