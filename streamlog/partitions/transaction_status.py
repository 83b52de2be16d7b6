"""Describes the transactions in a replica, for DescribeReplicas and the metrics. It does no I/O."""

from __future__ import annotations

from dataclasses import dataclass
from typing import cast

from replication.group import ReplicatedGroup
from streamlog.partitions import transactions
from streamlog.storage.group.group_log import GroupLog


@dataclass(frozen=True, slots=True)
class TransactionStatus:
    """The open and aborted transactions of one replica, for operators.

    `ReplicaTransactions` in admin_service.proto describes the fields.
    """

    open_count: int
    oldest_id: str
    oldest_offset: int
    oldest_open_ms: int
    aborted_count: int
    aborted_limit: int


def transaction_status(group: ReplicatedGroup, wall_ms: int) -> TransactionStatus | None:
    """Describe a replica's open and aborted transactions.

    Return None if the replica has no usable log, or has never had a transaction.
    """
    log = cast("GroupLog", group.log)
    if log.needs_install or (transaction_table := log.records.transactions) is None:
        return None
    oldest_transaction = transaction_table.oldest
    return TransactionStatus(
        open_count=len(transaction_table.open),
        oldest_id=oldest_transaction.transactional_id if oldest_transaction else "",
        oldest_offset=group.creation.offset_at(oldest_transaction.position)
        if oldest_transaction
        else 0,
        oldest_open_ms=max(1, wall_ms - oldest_transaction.began_at_ms)
        if oldest_transaction
        else 0,
        aborted_count=transaction_table.aborted_count,
        aborted_limit=transactions.ABORTED_MAX,
    )
