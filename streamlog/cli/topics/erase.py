"""The commands `streamlog topic erase` and `streamlog topic check-erasure`.

An erasure permanently removes all records with certain keys from every replica of a topic.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.completion import TopicArgument
from streamlog.cli.confirm import confirm
from streamlog.cli.options import DryRunFlag, WaitFlag, YesFlag, timeout_option
from streamlog.cli.output import OutputFormat, OutputOption, format_count, print_note, print_result
from streamlog.cli.progress import ProgressDisplay, StatusLine
from streamlog.cli.remote import new_command_client
from streamlog.cli.target import TargetCluster
from streamlog.cli.topics.change import fetch_cleanup_policy
from streamlog.cli.topics.erase_keys import (
    KeyEncoding,
    KeyOrigin,
    guess_intended_keys,
    json_quoted,
    key_origins_text,
    read_keys,
)
from streamlog.cli.topics.erase_text import (
    NOT_COUNTED_TEXT,
    describe_remaining_work,
    format_check_erasure_command,
    format_erasure_report,
    last_record_warning,
)
from streamlog.model.cluster_version import VERSION_WITH_COMPACTION, version_needed_message
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.erasure import why_reference_is_invalid
from streamlog.model.internal_topics import is_internal

if TYPE_CHECKING:
    from streamlog.client import Admin, ErasureReport

POLL_INTERVAL_S: Final = 0.5
_STUCK_NODE_STATES: Final = frozenset({"away", "blocked"})
"""The node states in an erasure report that last until an operator intervenes."""
_RETRY_ADVICE: Final = (
    "some partitions may have the order, and it is safe to run the command again with"
    " --allow-unmatched"
)

ErasureTimeoutOption = Annotated[
    int | None,
    timeout_option(
        "How long to wait, even for nodes that are away. The cluster continues the erasure anyway. "
        "Default: as long as the nodes that answer have work left."
    ),
]


async def erase(
    admin: Admin,
    target: TargetCluster,
    topic: TopicArgument,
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
    allow_unmatched: Annotated[
        bool,
        typer.Option(
            "--allow-unmatched",
            help="Erase even if some keys match no record. Without it, such a key stops the "
            "command before anything is erased.",
        ),
    ] = False,
    reference: Annotated[
        str,
        typer.Option(
            metavar="TEXT",
            show_default=False,
            help="A text that every report of this erasure repeats, such as the number of a "
            "ticket. It must not contain a key.",
        ),
    ] = "",
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    wait: WaitFlag = True,
    timeout: ErasureTimeoutOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Erase all records of some keys from every replica.

    The records of up to 1,000 keys are removed permanently from all partitions and from the nodes'
    journals. Other records keep their offsets, and later records of the keys are kept. The command
    prints a report for an auditor, which never contains the keys. It exits with code 1 unless the
    erasure is complete.
    """
    from streamlog.client import ClientError
    from streamlog.client.operate.erasure_receipt import ErasureReceipt

    origins_by_key = read_keys(key or (), keys_from, key_encoding)
    if (problem := why_reference_is_invalid(reference, list(origins_by_key))) is not None:
        raise CommandFailed(problem, EXIT_USAGE)
    await _check_erasable(admin, topic)
    intended_key_guesses = (
        {given_key: guess_intended_keys(given_key) for given_key in origins_by_key}
        if key_encoding is KeyEncoding.TEXT
        else {}
    )
    sought_keys = set(origins_by_key).union(
        *intended_key_guesses.values(), map(json_quoted, origins_by_key)
    )
    counts_by_key, last_keys_by_partition = (
        await _count_records_by_key(target, topic, sought_keys) if count else (None, {})
    )
    record_count = (
        None
        if counts_by_key is None
        else sum(counts_by_key[given_key] for given_key in origins_by_key)
    )
    unmatched_origins = (
        None
        if counts_by_key is None
        else [
            origins_by_key[given_key]
            for given_key in origins_by_key
            if not counts_by_key[given_key]
        ]
    )
    _note_suspicious_keys(origins_by_key, intended_key_guesses, counts_by_key)
    description = f"all records of {format_count(len(origins_by_key), 'key')} from {topic}"
    if record_count is not None:
        description += f" ({format_count(record_count, 'record')} found)"
    if unmatched_origins:
        unmatched_message = f"no record matches {format_count(len(unmatched_origins), 'key')}: {key_origins_text(unmatched_origins)}"
        if allow_unmatched:
            print_note(unmatched_message)
    is_refused = bool(unmatched_origins) and not allow_unmatched
    last_record_partitions = (
        None
        if counts_by_key is None
        else sorted(
            partition
            for partition, last_key in last_keys_by_partition.items()
            if last_key in origins_by_key
        )
    )
    if (
        not is_refused
        and last_record_partitions != []
        and "compact" in await fetch_cleanup_policy(admin, topic)
    ):
        print_note(last_record_warning(topic, last_record_partitions))
    if dry_run:
        json_result = {
            "topic": topic,
            "dry_run": True,
            "key_count": len(origins_by_key),
            "records_found": record_count,
            "unmatched_key_count": None if unmatched_origins is None else len(unmatched_origins),
            "unmatched_keys": None
            if unmatched_origins is None
            else list(map(str, unmatched_origins)),
        }
        print_result(
            "would erase nothing" if is_refused else f"would erase {description}",
            json_result,
            output,
        )
    if is_refused:
        raise CommandFailed(
            f"nothing was erased, because {unmatched_message}; correct the input, or add --allow-unmatched to"
            " erase the keys as they are, which also covers the records of aborted transactions"
        )
    if dry_run:
        return
    await confirm(f"permanently erase {description} at {target.bootstrap}?", yes=yes)
    try:
        receipt = await admin.erase_keys(topic, origins_by_key, reference=reference)
    except asyncio.CancelledError:
        print_note(f"interrupted; {_RETRY_ADVICE}")
        raise
    except ClientError as error:
        if error.retriable or error.indefinite:
            print_note(f"the erasure was not confirmed by all partitions; {_RETRY_ADVICE}")
        raise
    if unmatched_origins is not None:
        decoded_receipt = ErasureReceipt.decode(receipt)
        receipt = decoded_receipt._replace(
            records_found=record_count, unmatched_key_count=len(unmatched_origins)
        ).encode()
    print_note(
        f"the erasure is ordered, and continues without this command: {format_check_erasure_command(topic, receipt)}"
    )
    await _wait_and_print_report(
        admin, topic, receipt, timeout if wait else 0, output, unmatched_origins
    )


async def check_erasure(
    admin: Admin,
    topic: TopicArgument,
    receipt: Annotated[
        str, typer.Argument(metavar="RECEIPT", help="The receipt that 'topic erase' printed.")
    ],
    wait: WaitFlag = False,
    timeout: ErasureTimeoutOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Print the report of an earlier erasure.

    The command asks every node, and erases nothing. It exits with code 1 unless the erasure is complete.
    """
    await _wait_and_print_report(
        admin, topic, receipt, timeout if wait or timeout else 0, output, None
    )


async def _check_erasable(admin: Admin, topic: str) -> None:
    """Raise CommandFailed if the nodes would refuse the erasure, so that it fails before the prompt."""
    from streamlog.client import PermissionDenied

    if is_internal(topic):
        raise CommandFailed(f"topic {topic!r} is internal, so keys cannot be erased from it")
    await admin.describe_topic(topic)
    try:
        version = (await admin.describe_cluster()).cluster_version
    except PermissionDenied:
        return
    if version < VERSION_WITH_COMPACTION:
        raise CommandFailed(version_needed_message("erasures", VERSION_WITH_COMPACTION, version))


async def _count_records_by_key(
    target: TargetCluster, topic: str, keys: Collection[bytes]
) -> tuple[Counter[bytes] | None, dict[int, bytes | None]]:
    """Read the topic, and return the record count of each given key, and each partition's last key.

    The counts are None if the user may not read the topic.
    """
    from streamlog.client import ClientError, PermissionDenied

    counts_by_key: Counter[bytes] = Counter()
    last_keys_by_partition: dict[int, bytes | None] = {}
    try:
        async with new_command_client(target) as client, ProgressDisplay() as progress:
            async for record in client.read(topic):
                progress.records += 1
                last_keys_by_partition[record.partition] = record.key
                if record.key in keys:
                    counts_by_key[record.key] += 1
    except PermissionDenied as error:
        print_note(f"the topic could not be read: {error.message}")
        return None, {}
    except ClientError:
        print_note(
            "nothing was erased, because the topic could not be read; --no-count skips that step"
        )
        raise
    return counts_by_key, last_keys_by_partition


def _note_suspicious_keys(
    origins_by_key: Mapping[bytes, KeyOrigin],
    intended_key_guesses: Mapping[bytes, set[bytes]],
    counts_by_key: Counter[bytes] | None,
) -> None:
    """Print notes on keys that seem to have stray characters from a spreadsheet, or to lack quotes."""
    stray_characters_text = "quotes, surrounding spaces, invisible characters or further columns"
    if counts_by_key is None:
        print_note(NOT_COUNTED_TEXT)
        if doubtful_origins := [
            origins_by_key[key]
            for key, guessed_keys in intended_key_guesses.items()
            if guessed_keys
        ]:
            print_note(
                f"{stray_characters_text} are taken as part of the key in {key_origins_text(doubtful_origins)}"
            )
        return
    unmatched_keys = [key for key in intended_key_guesses if not counts_by_key[key]]
    if doubtful_origins := [
        origins_by_key[key]
        for key in unmatched_keys
        if any(map(counts_by_key.get, intended_key_guesses[key]))
    ]:
        print_note(
            f"{key_origins_text(doubtful_origins)} would match records without {stray_characters_text}; correct them, and give"
            " each key its own line or its own --key"
        )
    if doubtful_origins := [
        origins_by_key[key] for key in unmatched_keys if counts_by_key[json_quoted(key)]
    ]:
        print_note(
            f"{key_origins_text(doubtful_origins)} would match records with double quotes around the key, as"
            " JSON has them; add the quotes"
        )


async def _wait_and_print_report(
    admin: Admin,
    topic: str,
    receipt: str,
    timeout_s: float | None,
    output: OutputFormat,
    unmatched_origins: Sequence[KeyOrigin] | None,
) -> None:
    """Poll an erasure until it is complete, stalls or times out, and print the latest report.

    Raises CommandFailed if the erasure is incomplete.
    """
    began_s = time.monotonic()
    report = await admin.check_erasure(topic, receipt)
    try:
        with StatusLine() as status:
            while not report.complete and (
                _can_erasure_progress(report)
                if timeout_s is None
                else time.monotonic() < began_s + timeout_s
            ):
                status.show("; ".join(describe_remaining_work(report)))
                await asyncio.sleep(POLL_INTERVAL_S)
                report = await admin.check_erasure(topic, receipt)
    finally:  # After Ctrl-C, or if the cluster stops answering, the last report is still true.
        origin_texts = None if unmatched_origins is None else list(map(str, unmatched_origins))
        json_result = {**asdict(report), "unmatched_keys": origin_texts}
        print_result(
            format_erasure_report(report, key_origins_text(unmatched_origins or ())),
            json_result,
            output,
        )
    if not report.complete:
        raise CommandFailed(
            f"the erasure is not complete: {'; '.join(describe_remaining_work(report))}"
        )


def _can_erasure_progress(report: ErasureReport) -> bool:
    """Return whether a reachable node still has erasure work that it can finish without an operator."""
    stuck_node_ids = {node.node_id for node in report.nodes if node.state in _STUCK_NODE_STATES}
    leaderless_partitions = _partitions_without_majority(report)
    replicas = [replica for replica in report.replicas if replica.node_id not in stuck_node_ids]
    # A replica without a leader cannot learn that the order is committed, and its journal waits too.
    stuck_node_ids |= {
        replica.node_id for replica in replicas if replica.partition in leaderless_partitions
    }
    return any(
        replica.state not in {"erased", "recovered"}
        and replica.partition not in leaderless_partitions
        for replica in replicas
    ) or any(node.state != "clean" and node.node_id not in stuck_node_ids for node in report.nodes)


def _partitions_without_majority(report: ErasureReport) -> set[int]:
    """Return the partitions of which at most half of the replicas can vote."""
    states_by_partition: dict[int, list[str]] = {}
    for replica in report.replicas:
        states_by_partition.setdefault(replica.partition, []).append(replica.state)
    return {
        partition
        for partition, replica_states in states_by_partition.items()
        if 2 * sum(state not in {"away", "damaged", "missing"} for state in replica_states)
        <= len(replica_states)
    }
