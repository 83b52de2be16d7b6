"""The doctor's checks of transactions.

Each partition's leader reports the open transaction that blocks its readers, so such a transaction
is found even while its coordinator is down. The coordinators add why it has not ended.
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
    cluster_facts: ClusterFacts,
) -> list[tuple[ReplicaDescription, ReplicaTransactions]]:
    """Return the partition leaders that report transactions, sorted by their oldest open transaction."""
    leaders = [
        (replica, replica.transactions)
        for replica in cluster_facts.replicas
        if replica.transactions and replica.role == "leader"
    ]
    return sorted(
        leaders, key=lambda leader_and_transactions: -leader_and_transactions[1].oldest_open_ms
    )


def _leaders_by_blocking_transaction(
    cluster_facts: ClusterFacts,
) -> dict[str, list[tuple[ReplicaDescription, ReplicaTransactions]]]:
    """Group the partition leaders by the transactional id of their oldest open transaction."""
    leaders_by_transaction: dict[str, list[tuple[ReplicaDescription, ReplicaTransactions]]] = {}
    for replica, transactions in _leaders_with_transactions(cluster_facts):
        if transactions.oldest_id:
            leaders_by_transaction.setdefault(transactions.oldest_id, []).append(
                (replica, transactions)
            )
    return leaders_by_transaction


def _partition_names(leaders: Iterable[tuple[ReplicaDescription, ReplicaTransactions]]) -> str:
    return join_first_names(f"{replica.topic}/{replica.partition}" for replica, _ in leaders)


def lagging_reader_advice(
    cluster_facts: ClusterFacts, topics: Iterable[str], fallback_advice: str
) -> str:
    """Return advice to end the transaction that has long blocked readers of one of these topics.

    Return `fallback_advice` if there is no such transaction.
    """
    topic_names = set(topics)
    for replica, transactions in _leaders_with_transactions(cluster_facts):
        if replica.topic in topic_names and transactions.oldest_open_ms >= LONG_TRANSACTION_MS:
            return f"End the transaction of {transactions.oldest_id}, which holds the readers up."
    return fallback_advice


def transaction_lost(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the transactions that are open in partitions or groups, but lost by their coordinator."""
    for transaction in sorted(
        cluster_facts.transactions, key=lambda transaction: -transaction.open_ms
    ):
        if transaction.state == "lost":
            counts = (
                (transaction.partition_count, "partition"),
                (transaction.group_count, "consumer group"),
            )
            participants_text = " and ".join(
                format_count(count, noun) for count, noun in counts if count
            )
            yield Symptom(
                f"a transaction of {transaction.transactional_id} has been open in {participants_text} for"
                f" {format_duration(transaction.open_ms)}, and its coordinator has lost it",
                "End it. A forced recovery causes this, and the transaction may have been committed"
                " in other partitions, so check the application's data afterwards.",
                command("transaction abort --lost", transaction.transactional_id),
            )


def transaction_holds_readers(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the transactions that have blocked read-committed consumers for minutes."""
    transactions_by_id = {
        transaction.transactional_id: transaction for transaction in cluster_facts.transactions
    }
    lost_ids = {
        transaction.transactional_id
        for transaction in cluster_facts.transactions
        if transaction.state == "lost"
    }
    for transactional_id, leaders in _leaders_by_blocking_transaction(cluster_facts).items():
        if (
            open_ms := leaders[0][1].oldest_open_ms
        ) < LONG_TRANSACTION_MS or transactional_id in lost_ids:
            continue
        problem = (
            f"the transaction of {transactional_id} has held up the committed readers of {_partition_names(leaders)} for"
            f" {format_duration(open_ms)}"
        )
        if (
            transaction := transactions_by_id.get(transactional_id)
        ) is not None and transaction.state != "open":
            yield Symptom(
                f"{problem}, and is {transaction.state}",
                "Its outcome is decided, and it ends as soon as its coordinator reaches the leaders of"
                " these partitions. Check the network between the nodes, and their disks.",
                command("transaction describe", transactional_id),
            )
            continue
        timeout_advice = "If its coordinator has no leader, fix that first."
        if transaction is not None:
            remaining_time_text = format_duration(
                max(0, transaction.timeout_ms - transaction.open_ms)
            )
            timeout_advice = f"Otherwise it times out in {remaining_time_text}."
        yield Symptom(
            problem,
            "Look at its producer. If that is gone or hangs, restart it with the same transactional"
            f" id, or abort the transaction, which discards its records. {timeout_advice}",
            command("transaction abort", transactional_id),
        )


def aborted_transactions_near_limit(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the partitions whose cleaner does not remove aborted transactions fast enough."""
    for replica, transactions in _leaders_with_transactions(cluster_facts):
        if transactions.aborted_count > ABORTED_SHARE_MAX * transactions.aborted_limit:
            yield Symptom(
                f"{replica.topic}/{replica.partition} has {transactions.aborted_count:,} of at most"
                f" {transactions.aborted_limit:,} aborted transactions",
                "The cleaner removes their records, so find out what delays it. If it is only too slow,"
                " raise cleaner.bytes.per.second. Also find out why producers abort so often.",
                command("topic describe", replica.topic),
            )
