"""The `streamlog transaction list`, `describe` and `abort` commands."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.confirm import confirm
from streamlog.cli.operators.waiting import with_error_advice
from streamlog.cli.options import DryRunFlag, YesFlag
from streamlog.cli.output import (
    Cell,
    OutputFormat,
    OutputOption,
    format_count,
    format_table,
    print_note,
    print_result,
    print_rows,
)
from streamlog.cli.target import TargetCluster
from streamlog.model.text import format_duration

if TYPE_CHECKING:
    from streamlog.client import (
        Admin,
        TransactionAbort,
        TransactionDescription,
        TransactionListing,
        TransactionMember,
    )

TransactionalIdArgument = Annotated[str, typer.Argument(metavar="ID", help="The transactional id.")]
_UNKNOWN_ID_ADVICE: Final = "'streamlog transaction list --all' shows the transactional ids"
_COLUMNS: Final = (
    "transactional_id",
    "state",
    "open_ms",
    "timeout_ms",
    "partition_count",
    "group_count",
    "user",
)


async def list_transactions(
    admin: Admin,
    everything: Annotated[
        bool, typer.Option("--all", help="Also list the ids that have no open transaction.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the open transactions, oldest first.

    The state is 'open' while a transaction runs. It is 'committing' or 'aborting' until all its
    partitions and consumer groups know the outcome. A 'lost' transaction was left open by a forced
    recovery, and never times out.
    """
    transactions = await admin.list_transactions(include_idle=everything)
    rows = [
        _transaction_row(transaction)
        for transaction in sorted(transactions, key=lambda transaction: -transaction.open_ms)
    ]
    empty_text = "there are no transactional ids" if everything else "no transaction is open"
    print_rows(rows, output, none=empty_text, columns=_COLUMNS)


async def describe_transaction(
    admin: Admin,
    transactional_id: TransactionalIdArgument,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show a transaction with its partitions and groups.

    Committed readers of a partition get no further than the transaction's first offset there. The
    offsets that it has staged in a consumer group count only once it commits.
    """
    with with_error_advice(UNKNOWN_TRANSACTIONAL_ID=_UNKNOWN_ID_ADVICE):
        description = await admin.describe_transaction(transactional_id)
    _note_unchecked_partitions(description)
    tables = [
        format_table(
            [_transaction_row(description.transaction)], (*_COLUMNS, "producer_id", "serial")
        )
    ]
    if description.members:
        tables.append(format_table(list(map(_participant_row, description.members))))
    print_result("\n\n".join(tables), _transaction_json(description), output)


async def abort_transaction(
    admin: Admin,
    target: TargetCluster,
    transactional_id: TransactionalIdArgument,
    lost_only: Annotated[
        bool,
        typer.Option("--lost", help="End only lost transactions, and spare a healthy running one."),
    ] = False,
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Abort a transaction, so that its readers can continue.

    None of its records or offsets will count, and its producer gets the same error as after a
    timeout. Only the transaction that the confirmation names is aborted, and never a later one.

    The command also ends the id's lost transactions. Such a transaction may have been committed in
    other partitions. If its coordinator still knows that, the commit is completed. Otherwise the rest
    is aborted, and you must check the application's data.
    """
    with with_error_advice(UNKNOWN_TRANSACTIONAL_ID=_UNKNOWN_ID_ADVICE):
        abort_result = await admin.abort_transaction(
            transactional_id, lost_only=lost_only, validate_only=True
        )
        if (action_phrases := _describe_abort_actions(abort_result, done=False)) and not dry_run:
            await confirm(f"{' and '.join(action_phrases)} at {target.bootstrap}?", yes=yes)
            abort_result = await admin.abort_transaction(
                transactional_id,
                serial=abort_result.before.transaction.serial if abort_result.aborted else None,
                lost_only=not abort_result.aborted,
            )
            action_phrases = _describe_abort_actions(abort_result, done=True)
    _note_unchecked_partitions(abort_result.before)
    lost_members = [member for member in abort_result.before.members if member.lost]
    if any(not member.commits for member in lost_members):
        print_note(
            "a lost transaction may have been committed elsewhere, so check the application's data"
        )
    text = f"{'would ' if dry_run else ''}{' and '.join(action_phrases)}"
    if not action_phrases:
        transaction_label = "lost transaction" if lost_only else "transaction to abort"
        text = f"{transactional_id} has no {transaction_label}; its state is {abort_result.before.transaction.state}"
    json_result = {
        "transactional_id": transactional_id,
        "aborted": abort_result.aborted,
        "lost": list(map(asdict, lost_members)),
        "dry_run": dry_run,
    }
    print_result(text, json_result, output)


def _describe_abort_actions(result: TransactionAbort, *, done: bool) -> list[str]:
    """Return phrases that say which transactions `transaction abort` aborts or commits.

    They are in the past tense if `done` is set.
    """
    description = result.before
    action_phrases = []
    transactional_id = description.transaction.transactional_id
    abort_verb = "aborted" if done else "abort"
    if result.aborted:
        running_transaction = description.transaction
        participants_text = _participant_counts_text(
            running_transaction.partition_count, running_transaction.group_count
        )
        age = format_duration(running_transaction.open_ms)
        action_phrases.append(
            f"{abort_verb} the transaction of {transactional_id} (open for {age}{f' in {participants_text}' if participants_text else ''})"
        )
    for is_commit, verb in ((False, abort_verb), (True, "committed" if done else "commit")):
        if lost_members := [
            member for member in description.members if member.lost and member.commits == is_commit
        ]:
            action_phrases.append(
                f"{verb} the lost transaction of {transactional_id} in {_participants_text(lost_members)}"
            )
    return action_phrases


def _participants_text(members: Sequence[TransactionMember]) -> str:
    partition_count = sum(bool(member.topic) for member in members)
    group_count = sum(bool(member.group) for member in members)
    if hidden_count := len(members) - partition_count - group_count:
        return format_count(partition_count + group_count + hidden_count, "place")
    return _participant_counts_text(partition_count, group_count)


def _participant_counts_text(partition_count: int, group_count: int) -> str:
    counts = ((partition_count, "partition"), (group_count, "consumer group"))
    return " and ".join(format_count(count, noun) for count, noun in counts if count)


def _note_unchecked_partitions(description: TransactionDescription) -> None:
    if unchecked_partition_count := description.unchecked_partition_count:
        print_note(
            f"{format_count(unchecked_partition_count, 'partition')} could not be searched for lost transactions, for lack of"
            " a leader; 'streamlog doctor' says why"
        )


def _transaction_row(transaction: TransactionListing) -> dict[str, Any]:
    row = asdict(transaction)
    return row | {key: Cell(row[key], None) for key in _COLUMNS if not row[key]}


def _participant_row(member: TransactionMember) -> dict[str, Any]:
    name = (
        f"partition {member.topic}/{member.partition}" if member.topic else f"group {member.group}"
    )
    remark = "lost, but committed" if member.commits else "lost" if member.lost else None
    return {
        "member": name if member.topic or member.group else "(hidden or deleted)",
        "first_offset": member.first_offset,
        "remark": remark,
    }


def _transaction_json(description: TransactionDescription) -> dict[str, Any]:
    return asdict(description.transaction) | {
        "members": list(map(asdict, description.members)),
        "unchecked_partition_count": description.unchecked_partition_count,
    }


TRANSACTION = CommandGroup(
    "transaction",
    "Inspect and abort transactions.",
    CliCommand(
        "list",
        list_transactions,
        "streamlog transaction list",
        "streamlog transaction list --all -o json",
    ),
    CliCommand(
        "describe",
        describe_transaction,
        "streamlog transaction describe payments-1",
        "streamlog transaction describe payments-1 -o json",
    ),
    CliCommand(
        "abort",
        abort_transaction,
        "streamlog transaction abort payments-1 --dry-run",
        "streamlog transaction abort payments-1 --yes",
        "streamlog transaction abort payments-1 --lost --yes",
    ),
)
