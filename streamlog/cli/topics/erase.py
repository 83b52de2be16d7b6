"""The commands `streamlog topic erase` and `streamlog topic check-erasure`, and their report."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.completion import TopicName
from streamlog.cli.confirm import confirm
from streamlog.cli.options import DryRun, Wait, Yes, timeout_option
from streamlog.cli.output import Output, OutputOption, counted, note, say, table, time_text
from streamlog.cli.progress import Progress, StatusLine
from streamlog.cli.remote import client_of
from streamlog.cli.target import Target
from streamlog.cli.topics.erase_keys import KeyEncoding, read_keys
from streamlog.model.cluster_version import COMPACTION, version_needed
from streamlog.model.command_failure import CommandFailed
from streamlog.model.internal_topics import is_internal
from streamlog.model.text import first_of

if TYPE_CHECKING:
    from streamlog.client import Admin, ErasureReport

POLL_S: Final = 0.5
_STUCK: Final = frozenset({"away", "blocked"})
"""The states of a node that do not pass without an operator."""
_AGAIN: Final = "some partitions may have the order, and it is safe to run the command again"

Patience = Annotated[
    int | None,
    timeout_option(
        "How long to wait, even for nodes that are away. The cluster continues the erasure anyway. "
        "Default: as long as the nodes that answer have work left."
    ),
]


async def erase(
    admin: Admin,
    target: Target,
    topic: TopicName,
    key: Annotated[
        list[str] | None,
        typer.Option("--key", "-k", metavar="KEY", help="A key to erase; may be repeated."),
    ] = None,
    keys_from: Annotated[
        str | None,
        typer.Option(
            metavar="PATH",
            help="A file with one key per line, or - for standard input. Unlike --key, it keeps "
            "the keys out of the shell's history.",
        ),
    ] = None,
    key_encoding: Annotated[
        KeyEncoding, typer.Option(help="How the keys are written. Binary keys need hex or base64.")
    ] = KeyEncoding.TEXT,
    count: Annotated[
        bool,
        typer.Option(
            "--count/--no-count",
            help="First read the whole topic and count the records of the keys, which reveals a "
            "misspelt key.",
        ),
    ] = True,
    dry_run: DryRun = False,
    yes: Yes = False,
    wait: Wait = True,
    timeout: Patience = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Erase all records of some keys from every replica.

    The records of up to 1,000 keys are removed permanently from all partitions and from the nodes'
    journals. Other records keep their offsets, and later records of the keys are kept. The command
    prints a report for an auditor, which never contains the keys. It exits with code 1 unless the
    erasure is complete.
    """
    from streamlog.client import ClientError

    keys = read_keys(key or (), keys_from, key_encoding)
    await _check_erasable(admin, topic)
    found = await _count(target, topic, keys) if count else None
    counts = {
        "records_found": None if found is None else found.total(),
        "keys_not_found": None if found is None else [keys[k] for k in keys if not found[k]],
    }
    what = f"all records of {counted(len(keys), 'key')} from {topic}"
    if dry_run:
        content = {"topic": topic, "dry_run": True, "key_count": len(keys), **counts}
        say(f"would erase {what}; {_found_text(counts)}", content, output)
        return
    if not yes or counts["keys_not_found"]:
        note(_found_text(counts))
    await confirm(f"permanently erase {what} at {target.bootstrap}?", yes=yes)
    try:
        receipt = await admin.erase_keys(topic, keys)
    except asyncio.CancelledError:
        note(f"interrupted; {_AGAIN}")
        raise
    except ClientError as error:
        if error.retriable or error.indefinite:
            note(f"the erasure was not confirmed by all partitions; {_AGAIN}")
        raise
    note(
        f"the erasure is ordered, and continues without this command: {_check_line(topic, receipt)}"
    )
    await _follow(admin, topic, receipt, timeout if wait else 0, output, counts)


async def check_erasure(
    admin: Admin,
    topic: TopicName,
    receipt: Annotated[
        str, typer.Argument(metavar="RECEIPT", help="The receipt that 'topic erase' printed.")
    ],
    wait: Wait = False,
    timeout: Patience = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Print the report of an earlier erasure.

    The command asks every node, and erases nothing. It exits with code 1 unless the erasure is complete.
    """
    await _follow(admin, topic, receipt, timeout if wait or timeout else 0, output, {})


async def _check_erasable(admin: Admin, topic: str) -> None:
    """Report what the nodes would refuse, before the user is asked. Raises CommandFailed."""
    from streamlog.client import PermissionDenied

    if is_internal(topic):
        raise CommandFailed(f"topic {topic!r} is internal, so keys cannot be erased from it")
    await admin.describe_topic(topic)
    try:
        version = (await admin.describe_cluster()).cluster_version
    except PermissionDenied:
        return
    if version < COMPACTION:
        raise CommandFailed(version_needed("erasures", COMPACTION, version))


async def _count(target: Target, topic: str, keys: Mapping[bytes, str]) -> Counter[bytes] | None:
    """Count the records of each key, or return None if the user may not read the topic."""
    from streamlog.client import ClientError, PermissionDenied

    found: Counter[bytes] = Counter()
    try:
        async with client_of(target) as client, Progress() as progress:
            async for record in client.read(topic):
                progress.records += 1
                if record.key in keys:
                    found[record.key] += 1
    except PermissionDenied:
        return None
    except ClientError:
        note("nothing was erased, because the topic could not be read; --no-count skips that step")
        raise
    return found


async def _follow(
    admin: Admin,
    topic: str,
    receipt: str,
    timeout_s: float | None,
    output: Output,
    counts: Mapping[str, Any],
) -> None:
    """Poll the nodes, and print the last report. Raises CommandFailed if it is incomplete."""
    began_s = time.monotonic()
    report = await admin.check_erasure(topic, receipt)
    try:
        with StatusLine() as status:
            while not report.complete and (
                _is_advancing(report)
                if timeout_s is None
                else time.monotonic() < began_s + timeout_s
            ):
                status.show("; ".join(_remaining(report)))
                await asyncio.sleep(POLL_S)
                report = await admin.check_erasure(topic, receipt)
    finally:  # After Ctrl-C, or if the cluster stops answering, the last report is still true.
        say(_text(report, counts), {**asdict(report), **counts}, output)
    if not report.complete:
        raise CommandFailed(f"the erasure is not complete: {'; '.join(_remaining(report))}")


def _is_advancing(report: ErasureReport) -> bool:
    """Return whether a node that answers has work left that it can do by itself."""
    stuck = {node.node_id for node in report.nodes if node.state in _STUCK}
    leaderless = _without_majority(report)
    replicas = [each for each in report.replicas if each.node_id not in stuck]
    # A replica without a leader cannot learn that the order is committed, and its journal waits too.
    stuck |= {each.node_id for each in replicas if each.partition in leaderless}
    return any(
        each.state not in {"erased", "recovered"} and each.partition not in leaderless
        for each in replicas
    ) or any(node.state != "clean" and node.node_id not in stuck for node in report.nodes)


def _without_majority(report: ErasureReport) -> set[int]:
    """Return the partitions of which at most half of the replicas can vote."""
    states: dict[int, list[str]] = {}
    for each in report.replicas:
        states.setdefault(each.partition, []).append(each.state)
    return {
        partition
        for partition, found in states.items()
        if 2 * sum(state not in {"away", "damaged", "missing"} for state in found) <= len(found)
    }


def _remaining(report: ErasureReport) -> list[str]:
    """Describe what keeps the erasure from being complete."""
    states = Counter(each.state for each in report.replicas)
    parts = [
        f"{counted(number, 'replica')} {state}"
        for state, number in states.items()
        if state != "erased"
    ]
    parts += [f"node {node.node_id} {node.state}" for node in report.nodes if node.state != "clean"]
    if states["recovered"]:
        parts.append("a forced recovery may have lost the order, so erase the keys again")
    return parts


def _text(report: ErasureReport, counts: Mapping[str, Any]) -> str:
    outcome = "COMPLETE" if report.complete else f"NOT COMPLETE ({'; '.join(_remaining(report))})"
    lines = [
        f"Erasure of {counted(report.key_count, 'key')} from topic {report.topic}: {outcome}",
        f"Cluster: {report.cluster_id}, topic id {report.topic_id}",
        f"Ordered: {time_text(report.ordered_at_ms)}",
        f"Checked: {time_text(report.checked_at_ms)}",
    ]
    if counts:
        lines.append(f"Before the erasure, {_found_text(counts)}.")
    return "\n".join(
        [
            *lines,
            "",
            table([asdict(each) for each in report.replicas]),
            "",
            table([asdict(each) for each in report.nodes]),
            "",
            "This erasure does not cover:",
            *(f"- {sentence}" for sentence in report.not_covered),
            "",
            f"To check again without erasing: {_check_line(report.topic, report.receipt)}",
        ]
    )


def _found_text(counts: Mapping[str, Any]) -> str:
    if counts["records_found"] is None:
        return "the records were not counted (that needs --count and the READ permission)"
    text = f"the topic had {counted(counts['records_found'], 'record')} of the keys"
    missing: Sequence[str] = counts["keys_not_found"]
    return f"{text}, and none for {first_of(missing)}" if missing else text


def _check_line(topic: str, receipt: str) -> str:
    return f"streamlog topic check-erasure {topic} {receipt}"
