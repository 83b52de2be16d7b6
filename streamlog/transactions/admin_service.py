"""Implements TransactionAdminService. Any node accepts a call, and gathers the answer from the others."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import partial
from typing import Final

from replication.intervals import gather_bounded
from replication.ports import Clock, IncomingCall, Service
from streamlog.access.owners import owner_of, why_owner_denied
from streamlog.cluster.view import ClusterView
from streamlog.groups.groups import GroupCoordinators
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.data_plane import DataPlane
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.serving.handlers import HandlerFactory
from streamlog.serving.page_tokens import decode_token, effective_page_size, encode_token
from streamlog.transactions import markers
from streamlog.transactions.inspection import (
    TransactionInspector,
    TransactionPart,
    TransactionSearchResult,
    summary_of,
)
from streamlog.transactions.state import Entry, Phase
from streamlog.transactions.transactions import TransactionCoordinators
from streamlog.transactions.v1.inspection_pb2 import PageRequest
from streamlog.transactions.v1.transactions_pb2 import MarkerRequest, MarkerResponse
from streamlog.v1 import transaction_admin_service_pb2 as pb

SERVICE: Final = "streamlog.v1.TransactionAdminService"
PAGE_SIZE_MAX: Final = 1_000
MARKERS_AT_ONCE: Final = 64
_PAGE_TOKEN: Final = re.compile(r"([0-9]{1,5})/([0-9]{1,5})/(.*)")
"""Matches a decoded page token of ListTransactions, which says where the previous page ended.

Its groups are the partition number in `__transactions`, the index of a hash bucket of that
partition's transactional ids, and the last transactional id that was returned.
"""


class TransactionAdminService:
    """Lists, describes and aborts transactions for operators."""

    def __init__(
        self,
        view: ClusterView,
        data: DataPlane,
        transactions: TransactionCoordinators,
        groups: GroupCoordinators,
        clock: Clock,
    ) -> None:
        self._view = view
        self._calls = data.leader_calls
        self._clock = clock
        self._transactions = transactions
        self._inspector = TransactionInspector(view, data, transactions, groups, clock)

    def service(self, handlers: HandlerFactory) -> Service:
        """Return TransactionAdminService for the listeners."""
        unary_handlers = {
            "ListTransactions": handlers.unary_with_call(
                pb.ListTransactionsRequest, self.list_page
            ),
            "DescribeTransaction": handlers.unary_with_call(
                pb.DescribeTransactionRequest, self.describe
            ),
            "AbortTransaction": handlers.unary_with_call(pb.AbortTransactionRequest, self.abort),
        }
        return Service(SERVICE, unary_handlers, {})

    async def list_page(
        self, call: IncomingCall, request: pb.ListTransactionsRequest
    ) -> pb.ListTransactionsResponse:
        """Return a page of transactions. This does not create `__transactions` if it is missing."""
        page_size = effective_page_size(request.page_size, PAGE_SIZE_MAX)
        response = pb.ListTransactionsResponse()
        decoded_page_token = decode_token(request.page_token, "ListTransactions") or "0/0/"
        if (token_match := _PAGE_TOKEN.fullmatch(decoded_page_token)) is None:
            error_message = (
                f"page_token {request.page_token[:100]!r} was not returned by ListTransactions"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        if (topic := self._transactions.topic.known_topic) is None:
            return response
        page_request = PageRequest(
            bucket=int(token_match[2]), after=token_match[3], include_idle=request.include_idle
        )
        for partition_number in range(int(token_match[1]), len(topic.partitions)):
            page_request.limit = page_size - len(response.transactions)
            page = await self._inspector.list_page(
                (topic.topic_id, partition_number), page_request, owner_of(call)
            )
            response.transactions.extend(page.transactions)
            if len(response.transactions) == page_size:
                last_id = page.transactions[-1].transactional_id
                response.next_page_token = encode_token(
                    f"{partition_number}/{page.bucket}/{last_id}"
                )
                return response
            page_request.bucket = 0
            page_request.after = ""
        lost_summaries = self._lost_summaries(await self._inspector.find())
        response.transactions.extend(
            summary for summary in lost_summaries if call.permit.allows(summary.transactional_id)
        )
        return response

    async def describe(
        self, call: IncomingCall, request: pb.DescribeTransactionRequest
    ) -> pb.DescribeTransactionResponse:
        """Describe a transactional id. Raises UNKNOWN_TRANSACTIONAL_ID."""
        transactional_id = request.transactional_id
        return self._build_description(
            transactional_id, await self._find_transactions(transactional_id), owner_of(call)
        )

    async def abort(
        self, call: IncomingCall, request: pb.AbortTransactionRequest
    ) -> pb.AbortTransactionResponse:
        """Abort the running transaction of a transactional id, for an operator.

        Also end the id's transactions that are open in a partition or a consumer group but unknown to
        the coordinator, as after a forced recovery. Raises UNKNOWN_TRANSACTIONAL_ID, or
        INVALID_TRANSACTION_STATE if the transaction is being committed.
        """
        transactional_id = request.transactional_id
        search_result = await self._find_transactions(transactional_id)
        response = pb.AbortTransactionResponse(
            before=self._build_description(transactional_id, search_result, owner_of(call))
        )
        entry = search_result.entries.get(transactional_id)
        # A running transaction must not commit once one of its own parts has been aborted.
        should_abort = any(part.belongs_to(entry) for part in search_result.lost) or (
            not request.lost_only and entry is not None and request.serial in {0, entry.serial}
        )
        if (
            entry is not None
            and should_abort
            and entry.phase is Phase.COMMITTING
            and not search_result.lost
        ):
            raise StreamlogError(
                Reason.INVALID_TRANSACTION_STATE,
                f"the transaction of {transactional_id!r} is committed, so it cannot be aborted any more; it ends"
                " as soon as all its partitions and groups have leaders",
            )
        response.aborted = entry is not None and should_abort and entry.phase is Phase.OPEN
        if request.validate_only:
            return response
        if response.aborted:
            assert entry is not None
            assert entry.writer is not None
            abort_transaction = self._transactions.writes.interrupt
            response.aborted = await abort_transaction(
                transactional_id, entry.writer.producer_id, entry.serial
            )
            if (
                search_result.lost and not response.aborted
            ):  # Its producer has just ended it, either way.
                error_message = (
                    f"the transaction of {transactional_id!r} has ended meanwhile; try again"
                )
                raise StreamlogError(
                    Reason.CONCURRENT_TRANSACTIONS, error_message, retry_after_ms=20
                )
        marker_calls = [
            partial(self._send_marker, part, _is_known_committed(part, entry))
            for part in search_result.lost
        ]
        failures = await gather_bounded(marker_calls, MARKERS_AT_ONCE)
        if (failure := next(filter(None, failures), None)) is not None:
            raise StreamlogError(
                Reason.REQUEST_TIMED_OUT,
                f"the lost transaction of {transactional_id!r} may still be open in"
                f" {sum(map(bool, failures))} of {len(failures)} places ({failure.message}); abort it"
                " again",
            )
        return response

    async def _send_marker(
        self, transaction_part: TransactionPart, commit: bool
    ) -> StreamlogError | None:
        marker = MarkerRequest(
            producer_id=transaction_part.producer_id,
            serial=transaction_part.serial,
            committed=commit,
            group=transaction_part.group,
        )
        try:
            await self._calls.call(
                transaction_part.partition, markers.MARKER_METHOD, marker, MarkerResponse
            )
        except StreamlogError as error:
            return error
        return None

    async def _find_transactions(self, transactional_id: str) -> TransactionSearchResult:
        self._transactions.check_id(transactional_id)
        if self._transactions.topic.known_topic is not None:
            search_result = await self._inspector.find(transactional_id)
            if search_result.entries or search_result.lost:
                return search_result
        raise StreamlogError(
            Reason.UNKNOWN_TRANSACTIONAL_ID,
            f"the transactional id {transactional_id!r} is not known: it was never used, or has expired",
        )

    def _build_description(
        self, transactional_id: str, search_result: TransactionSearchResult, owner: Owner | None
    ) -> pb.DescribeTransactionResponse:
        entry = search_result.entries.get(transactional_id)
        describe_member = partial(self._describe_member, owner)
        response = pb.DescribeTransactionResponse(
            unchecked_partition_count=search_result.unchecked_partitions
        )
        if entry is None:
            response.transaction.CopyFrom(self._lost_summaries(search_result)[0])
        else:
            response.transaction.CopyFrom(summary_of(entry, self._clock.wall_ms()))
            first_offsets = {
                part.partition: open_transaction.first_offset
                for part, open_transaction in search_result.openings.items()
                if part.belongs_to(entry)
            }
            response.members.extend(
                describe_member(partition_id, "", first_offsets.get(partition_id))
                for partition_id in sorted(entry.partitions)
            )
            response.members.extend(
                describe_member((0, 0), group, None) for group in sorted(entry.groups)
            )
        for lost_part in sorted(search_result.lost, key=lambda part: (part.group, part.partition)):
            lost_member = describe_member(
                lost_part.partition, lost_part.group, search_result.openings[lost_part].first_offset
            )
            lost_member.lost, lost_member.commits = True, _is_known_committed(lost_part, entry)
            response.members.append(lost_member)
        return response

    def _describe_member(
        self, owner: Owner | None, partition_id: PartitionId, group: str, first_offset: int | None
    ) -> pb.TransactionMember:
        """Describe a partition or a consumer group of a transaction.

        Its name is left out if the caller may not describe that topic or group.
        """
        why_denied = partial(why_owner_denied, self._view, owner, Operation.DESCRIBE)
        if group:
            return pb.TransactionMember(
                group="" if why_denied(ResourceType.GROUP, group) else group
            )
        if (topic := self._view.topic_by_id(partition_id[0])) is None or why_denied(
            ResourceType.TOPIC, topic.name
        ):
            return pb.TransactionMember()
        return pb.TransactionMember(
            topic=topic.name, partition=partition_id[1], first_offset=first_offset
        )

    def _lost_summaries(
        self, search_result: TransactionSearchResult
    ) -> list[pb.TransactionSummary]:
        """Summarize each transactional id with open transactions that its coordinator does not know."""
        parts_by_id: dict[str, list[TransactionPart]] = {}
        for lost_part in sorted(
            search_result.lost, key=lambda part: search_result.openings[part].began_at_ms
        ):
            parts_by_id.setdefault(lost_part.transactional_id, []).append(lost_part)
        now_ms = self._clock.wall_ms()
        return [
            pb.TransactionSummary(
                transactional_id=transactional_id,
                state=pb.TRANSACTION_STATE_LOST,
                producer_id=parts[0].producer_id,
                serial=parts[0].serial,
                open_ms=max(1, now_ms - search_result.openings[parts[0]].began_at_ms),
                partition_count=len(parts) - _group_count(parts),
                group_count=_group_count(parts),
            )
            for transactional_id, parts in parts_by_id.items()
        ]


def _group_count(transaction_parts: Iterable[TransactionPart]) -> int:
    return sum(bool(part.group) for part in transaction_parts)


def _is_known_committed(transaction_part: TransactionPart, entry: Entry | None) -> bool:
    """Return whether the coordinator's state shows that the transaction open at `transaction_part` committed."""
    return entry is not None and transaction_part.belongs_to(entry) and entry.phase.is_commit
