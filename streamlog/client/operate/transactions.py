"""The methods of `Admin` that inspect and abort transactions, and the values that they return."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Final

from streamlog.client.arguments import check_text, checked_int
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.connection import fetch_all_pages
from streamlog.client.operate.views import dataclass_from_proto
from streamlog.client.queues.calls import COORDINATOR_WAIT_MS
from streamlog.v1 import transaction_admin_service_pb2 as pb

_STATES: Final = {
    number: name.removeprefix("TRANSACTION_STATE_").lower()
    for name, number in pb.TransactionState.items()[1:]
}


@dataclass(frozen=True, slots=True)
class TransactionListing:
    """The summary of a transactional id's latest transaction, or of its lost transactions.

    A transaction is lost if a forced recovery has left it open where its coordinator will never end it.

    Attributes:
        transactional_id: The transactional id.
        state: "open" while it runs, then "committing" or "aborting" until all its partitions and
            groups know the outcome, and then "committed" or "aborted". It is "empty" if the id has
            had no transaction, and "lost" for a lost transaction.
        producer_id: The id of its producer.
        serial: Its number among the transactions of the id, or 0 if there has been none.
        open_ms: How long ago it began, or 0 if it has ended everywhere.
        timeout_ms: The time after which the coordinator aborts it, or 0 if it is lost.
        partition_count: The number of its partitions, or 0 if it has ended everywhere.
        group_count: The number of its consumer groups, or 0 likewise.
        user: The user who first initialized the id, or "" if that is not known.
    """

    transactional_id: str
    state: str
    producer_id: int
    serial: int
    open_ms: int
    timeout_ms: int
    partition_count: int
    group_count: int
    user: str


@dataclass(frozen=True, slots=True)
class TransactionMember:
    """A partition or a consumer group that belongs to a transaction.

    Both names are "" if you may not describe it, or if its topic was deleted.

    Attributes:
        topic: The name of the partition's topic, or "" for a consumer group.
        partition: The number of the partition.
        group: The name of the consumer group, or "" for a partition.
        first_offset: The offset at which the transaction began in the partition, which committed
            readers cannot pass. It is None if the transaction is not known to be open there.
        lost: Whether the coordinator will never end the transaction here.
        commits: Whether it is lost, but the transaction is known to be committed.
            `Admin.abort_transaction` then completes the commit here.
    """

    topic: str
    partition: int
    group: str
    first_offset: int | None
    lost: bool
    commits: bool


@dataclass(frozen=True, slots=True)
class TransactionDescription:
    """The state of a transactional id, as `Admin.describe_transaction` returns it.

    A transaction is lost if a forced recovery has left it open where its coordinator will never end it.

    Attributes:
        transaction: The latest transaction that the coordinator knows, or else a lost one.
        members: Its partitions and consumer groups, followed by those of lost transactions.
        unchecked_partition_count: The number of partitions in the cluster that could not be searched
            for lost transactions, because their leaders did not answer.
    """

    transaction: TransactionListing
    members: tuple[TransactionMember, ...]
    unchecked_partition_count: int


@dataclass(frozen=True, slots=True)
class TransactionAbort:
    """The result of `Admin.abort_transaction`.

    Attributes:
        before: The state of the transactional id before the call. The call has ended the
            transaction in the partitions and consumer groups that are marked as `lost` here.
        aborted: Whether the running transaction was aborted.
    """

    before: TransactionDescription
    aborted: bool


class TransactionAdminMethods:
    """The methods of `Admin` for transactions."""

    _metadata: ClusterMetadata

    async def list_transactions(self, *, include_idle: bool = False) -> list[TransactionListing]:
        """List the transactions that have not ended everywhere, and that you may describe.

        A transaction begins in the cluster with its first record. This method, `describe_transaction`
        and `abort_transaction` therefore first send what the open transactions of the same `Client`
        have buffered. They wait up to 5 s for that.

        Args:
            include_idle: If True, also list the transactional ids without such a transaction.

        Returns:
            The transactions, sorted by transactional id. An id that has lost transactions has one
            more entry for them.
        """
        request = pb.ListTransactionsRequest(include_idle=include_idle)
        await self._send_own_transactions()
        fetch_page = partial(
            self._metadata.call_any_node,
            request,
            pb.ListTransactionsResponse,
            idempotent=True,
            wait_ms=COORDINATOR_WAIT_MS,
        )
        transactions = (
            transaction
            for page in await fetch_all_pages(request, fetch_page)
            for transaction in page.transactions
        )
        return sorted(
            map(_listing_from_proto, transactions), key=lambda listing: listing.transactional_id
        )

    async def describe_transaction(self, transactional_id: str) -> TransactionDescription:
        """Describe the latest transaction of a transactional id, and any of its lost transactions.

        A transaction is lost if a forced recovery has left it open where its coordinator will never end it.

        Args:
            transactional_id: The transactional id.

        Returns:
            The transaction, with the partitions and consumer groups in which it is open.

        Raises:
            ClientError: The id was never used or has expired (UNKNOWN_TRANSACTIONAL_ID).
        """
        check_text(transactional_id=transactional_id)
        request = pb.DescribeTransactionRequest(transactional_id=transactional_id)
        await self._send_own_transactions()
        return _description_from_proto(
            await self._metadata.call_any_node(
                request,
                pb.DescribeTransactionResponse,
                idempotent=True,
                wait_ms=COORDINATOR_WAIT_MS,
            )
        )

    async def abort_transaction(
        self,
        transactional_id: str,
        *,
        serial: int | None = None,
        lost_only: bool = False,
        validate_only: bool = False,
    ) -> TransactionAbort:
        """Abort the running transaction of a transactional id, and end its lost transactions.

        A transaction is lost if a forced recovery has left it open where its coordinator will never end it.
        The records and offsets of an aborted transaction never count. Its producer gets the same error as
        after a timeout.

        Args:
            transactional_id: The transactional id.
            serial: Abort the running transaction only if it has this number among the id's
                transactions, so that a later one is spared.
            lost_only: If True, spare the running transaction, unless it is itself lost in one of its
                partitions or consumer groups.
            validate_only: If True, report what would be ended, and change nothing.

        Returns:
            What was ended, which may be nothing.

        Raises:
            ClientError: The id is not known (UNKNOWN_TRANSACTIONAL_ID), or its transaction is already
                being committed (INVALID_TRANSACTION_STATE).
        """
        check_text(transactional_id=transactional_id)
        request = pb.AbortTransactionRequest(
            transactional_id=transactional_id,
            serial=0 if serial is None else checked_int("serial", serial, 1, 2**63 - 1),
            lost_only=lost_only,
            validate_only=validate_only,
        )
        await self._send_own_transactions()
        response = await self._metadata.call_any_node(
            request,
            pb.AbortTransactionResponse,
            idempotent=validate_only,
            wait_ms=COORDINATOR_WAIT_MS,
        )
        return TransactionAbort(_description_from_proto(response.before), response.aborted)

    async def _send_own_transactions(self) -> None:
        """Send the buffered records of the same client's transactions, so that the cluster knows them."""
        if (open_transactions := self._metadata.environment.open_transactions) is not None:
            await open_transactions.send_buffered_records()


def _listing_from_proto(summary: pb.TransactionSummary) -> TransactionListing:
    return dataclass_from_proto(
        TransactionListing, summary, state=_STATES.get(summary.state, "unknown")
    )


def _description_from_proto(response: pb.DescribeTransactionResponse) -> TransactionDescription:
    members = tuple(
        dataclass_from_proto(
            TransactionMember,
            member,
            first_offset=member.first_offset if member.HasField("first_offset") else None,
        )
        for member in response.members
    )
    return TransactionDescription(
        _listing_from_proto(response.transaction), members, response.unchecked_partition_count
    )
