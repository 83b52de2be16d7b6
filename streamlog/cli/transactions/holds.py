"""Finds the open transactions that block the readers of a topic, a queue or a consumer group.

The `describe` commands show them as extra information, so the lookup never fails and has a short
timeout. Without the permission, on an older cluster, or while a coordinator is down, it finds nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Any, Final

from streamlog.cli.escaping import printable
from streamlog.model.text import format_duration, join_first_few
from streamlog.tools.doctor.finding import command
from streamlog.tools.doctor.stalls import TRANSACTION_WAIT_SHOWN_MS

if TYPE_CHECKING:
    from streamlog.client import Admin, TransactionListing, TransactionMember

LOOKUP_TIMEOUT_S: Final = 1.0
TRANSACTIONS_DESCRIBED_MAX: Final = 16
"""The most open transactions that a `describe` command examines to see whether they block readers.

The number is limited because describing one transaction searches the whole cluster.
"""


@dataclass(frozen=True, slots=True)
class BlockingTransaction:
    """An open transaction that blocks the readers of a topic, queue or consumer group.

    The `describe` commands warn about such transactions.
    """

    transactional_id: str
    state: str
    open_ms: int
    partitions: list[str]
    """The partitions in which the transaction blocks committed readers, as in "orders/0"."""
    has_staged_offsets: bool

    @property
    def warning_line(self) -> str:
        """The line that reports this transaction in the output of a `describe` command."""
        effects = []
        if self.partitions:
            effects.append(f"holds back records of {join_first_few(self.partitions)}")
        if self.has_staged_offsets:
            effects.append("has staged offsets, which count only once it commits")
        return printable(
            f"! held: the transaction of {self.transactional_id} ({self.state}, begun"
            f" {format_duration(self.open_ms)} ago) {' and '.join(effects)};"
            f" run: {command('transaction describe', self.transactional_id)}"
        )


def blocking_transactions_json(
    blocking_transactions: Iterable[BlockingTransaction],
) -> dict[str, Any]:
    """Return the field `held_by_transactions` for the JSON output of a `describe` command."""
    return {"held_by_transactions": list(map(asdict, blocking_transactions))}


async def find_blocking_transactions(
    admin: Admin, is_relevant: Callable[[str, int], bool], group: str | None = None
) -> list[BlockingTransaction]:
    """Return the transactions that have blocked readers for a long time, oldest first.

    This includes "lost" transactions, which a forced recovery has left open.

    Args:
        admin: The connection to the cluster.
        is_relevant: Whether to check a partition, given its topic and its number.
        group: The consumer group to check for offsets that an open transaction has staged.
    """
    from streamlog.client import ClientError

    blocking_transactions = []

    async def add_if_blocking(listed: TransactionListing) -> None:
        with suppress(ClientError):
            participants = await _fetch_open_participants(admin, listed)
            partitions = [
                f"{member.topic}/{member.partition}"
                for member in participants
                if member.first_offset is not None and is_relevant(member.topic, member.partition)
            ]
            has_staged_offsets = any(member.group == group for member in participants)
            if partitions or has_staged_offsets:
                transactional_id = listed.transactional_id
                blocking_transactions.append(
                    BlockingTransaction(
                        transactional_id,
                        listed.state,
                        listed.open_ms,
                        partitions,
                        has_staged_offsets,
                    )
                )

    with suppress(ClientError, TimeoutError):
        async with asyncio.timeout(LOOKUP_TIMEOUT_S):
            transactions = sorted(
                await admin.list_transactions(), key=lambda transaction: -transaction.open_ms
            )
            old_transactions = [
                transaction
                for transaction in transactions
                if transaction.state == "lost" or transaction.open_ms >= TRANSACTION_WAIT_SHOWN_MS
            ]
            await asyncio.gather(
                *map(add_if_blocking, old_transactions[:TRANSACTIONS_DESCRIBED_MAX])
            )
    return sorted(blocking_transactions, key=lambda transaction: -transaction.open_ms)


async def _fetch_open_participants(
    admin: Admin, listing: TransactionListing
) -> list[TransactionMember]:
    """Return the partitions and groups where a transaction is still open. Raises ClientError."""
    description = await admin.describe_transaction(listing.transactional_id)
    is_lost = listing.state == "lost"
    if not is_lost and description.transaction.serial != listing.serial:
        return []  # It has ended, and its producer has begun the next one.
    return [member for member in description.members if member.lost == is_lost]
