"""Checks of transactions.

The partitions' leaders report what holds their readers up, so that is found even while a coordinator
is down. The coordinators add why the transaction has not ended.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from streamlog.model.text import format_count, format_duration
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom, command, join_first_names

if TYPE_CHECKING:
    from streamlog.client import ReplicaDescription, ReplicaTransactions

LONG_TRANSACTION_MS: Final = 300_000
"""A transaction that has been open for this long needs attention."""
ABORTED_SHARE_MAX: Final = 0.5
"""The doctor warns when a partition has more than this share of its limit of aborted transactions."""


def _leaders_with_transactions(
    facts: ClusterFacts,
) -> list[tuple[ReplicaDescription, ReplicaTransactions]]:
    """Return the partition leaders that report transactions, sorted by their oldest open transaction."""
    found = [(r, r.transactions) for r in facts.replicas if r.transactions and r.role == "leader"]
    return sorted(found, key=lambda each: -each[1].oldest_open_ms)


def _leaders_by_blocking_transaction(
    facts: ClusterFacts,
) -> dict[str, list[tuple[ReplicaDescription, ReplicaTransactions]]]:
    """Group the partition leaders by the transactional id of their oldest open transaction."""
    found: dict[str, list[tuple[ReplicaDescription, ReplicaTransactions]]] = {}
    for replica, transactions in _leaders_with_transactions(facts):
        if transactions.oldest_id:
            found.setdefault(transactions.oldest_id, []).append((replica, transactions))
    return found


def _partition_names(leaders: Iterable[tuple[ReplicaDescription, ReplicaTransactions]]) -> str:
    return join_first_names(f"{replica.topic}/{replica.partition}" for replica, _ in leaders)


def lagging_reader_advice(facts: ClusterFacts, topics: Iterable[str], otherwise: str) -> str:
    """Return advice to end the transaction that has long blocked readers of one of these topics.

    Return `otherwise` if there is no such transaction.
    """
    read = set(topics)
    for replica, each in _leaders_with_transactions(facts):
        if replica.topic in read and each.oldest_open_ms >= LONG_TRANSACTION_MS:
            return f"End the transaction of {each.oldest_id}, which holds the readers up."
    return otherwise


def transaction_lost(facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the transactions that are open in partitions or groups, but lost by their coordinator."""
    for each in sorted(facts.transactions, key=lambda each: -each.open_ms):
        if each.state == "lost":
            counts = ((each.partition_count, "partition"), (each.group_count, "consumer group"))
            places = " and ".join(format_count(count, noun) for count, noun in counts if count)
            yield Symptom(
                f"a transaction of {each.transactional_id} has been open in {places} for"
                f" {format_duration(each.open_ms)}, and its coordinator has lost it",
                "End it. A forced recovery causes this, and the transaction may have been committed"
                " in other partitions, so check the application's data afterwards.",
                command("transaction abort --lost", each.transactional_id),
            )


def transaction_holds_readers(facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the transactions that have blocked read-committed consumers for minutes."""
    known = {each.transactional_id: each for each in facts.transactions}
    lost = {each.transactional_id for each in facts.transactions if each.state == "lost"}
    for name, leaders in _leaders_by_blocking_transaction(facts).items():
        if (open_ms := leaders[0][1].oldest_open_ms) < LONG_TRANSACTION_MS or name in lost:
            continue
        problem = (
            f"the transaction of {name} has held up the committed readers of {_partition_names(leaders)} for"
            f" {format_duration(open_ms)}"
        )
        if (listed := known.get(name)) is not None and listed.state != "open":
            yield Symptom(
                f"{problem}, and is {listed.state}",
                "Its outcome is decided, and it ends as soon as its coordinator reaches the leaders of"
                " these partitions. Check the network between the nodes, and their disks.",
                command("transaction describe", name),
            )
            continue
        timeout = "If its coordinator has no leader, fix that first."
        if listed is not None:
            left = format_duration(max(0, listed.timeout_ms - listed.open_ms))
            timeout = f"Otherwise it times out in {left}."
        yield Symptom(
            problem,
            "Look at its producer. If that is gone or hangs, restart it with the same transactional"
            f" id, or abort the transaction, which discards its records. {timeout}",
            command("transaction abort", name),
        )


def aborted_transactions_near_limit(facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the partitions whose cleaner does not remove aborted transactions fast enough."""
    for replica, each in _leaders_with_transactions(facts):
        if each.aborted_count > ABORTED_SHARE_MAX * each.aborted_limit:
            yield Symptom(
                f"{replica.topic}/{replica.partition} has {each.aborted_count:,} of at most"
                f" {each.aborted_limit:,} aborted transactions",
                "The cleaner removes their records, so find out what delays it. If it is only too slow,"
                " raise cleaner.bytes.per.second. Also find out why producers abort so often.",
                command("topic describe", replica.topic),
            )
