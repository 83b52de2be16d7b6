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
"""A page token holds the coordinator's partition number, a bucket, and the last id returned."""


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
        unary = {
            "ListTransactions": handlers.unary_with_call(
                pb.ListTransactionsRequest, self.list_page
            ),
            "DescribeTransaction": handlers.unary_with_call(
                pb.DescribeTransactionRequest, self.describe
            ),
            "AbortTransaction": handlers.unary_with_call(pb.AbortTransactionRequest, self.abort),
        }
        return Service(SERVICE, unary, {})

    async def list_page(
        self, call: IncomingCall, request: pb.ListTransactionsRequest
    ) -> pb.ListTransactionsResponse:
        """Return a page of transactions. This does not create `__transactions` if it is missing."""
        size = effective_page_size(request.page_size, PAGE_SIZE_MAX)
        response = pb.ListTransactionsResponse()
        token = decode_token(request.page_token, "ListTransactions") or "0/0/"
        if (start := _PAGE_TOKEN.fullmatch(token)) is None:
            why = f"page_token {request.page_token[:100]!r} was not returned by ListTransactions"
            raise StreamlogError(Reason.INVALID_REQUEST, why)
        if (topic := self._transactions.topic.known_topic) is None:
            return response
        page_request = PageRequest(
            bucket=int(start[2]), after=start[3], include_idle=request.include_idle
        )
        for number in range(int(start[1]), len(topic.partitions)):
            page_request.limit = size - len(response.transactions)
            page = await self._inspector.list_page(
                (topic.topic_id, number), page_request, owner_of(call)
            )
            response.transactions.extend(page.transactions)
            if len(response.transactions) == size:
                last = page.transactions[-1].transactional_id
                response.next_page_token = encode_token(f"{number}/{page.bucket}/{last}")
                return response
            page_request.bucket = 0
            page_request.after = ""
        lost = self._lost_summaries(await self._inspector.find())
        response.transactions.extend(e for e in lost if call.permit.allows(e.transactional_id))
        return response

    async def describe(
        self, call: IncomingCall, request: pb.DescribeTransactionRequest
    ) -> pb.DescribeTransactionResponse:
        """Describe a transactional id. Raises UNKNOWN_TRANSACTIONAL_ID."""
        name = request.transactional_id
        return self._build_description(name, await self._find_transactions(name), owner_of(call))

    async def abort(
        self, call: IncomingCall, request: pb.AbortTransactionRequest
    ) -> pb.AbortTransactionResponse:
        """Abort the running transaction of a transactional id, for an operator.

        Also end the id's transactions that are open in a partition or a consumer group but unknown to
        the coordinator, as after a forced recovery. Raises UNKNOWN_TRANSACTIONAL_ID, or
        INVALID_TRANSACTION_STATE if the transaction is being committed.
        """
        name = request.transactional_id
        found = await self._find_transactions(name)
        response = pb.AbortTransactionResponse(
            before=self._build_description(name, found, owner_of(call))
        )
        entry = found.entries.get(name)
        # A running transaction must not commit once one of its own parts has been aborted.
        is_wanted = any(each.belongs_to(entry) for each in found.lost) or (
            not request.lost_only and entry is not None and request.serial in {0, entry.serial}
        )
        if entry is not None and is_wanted and entry.phase is Phase.COMMITTING and not found.lost:
            raise StreamlogError(
                Reason.INVALID_TRANSACTION_STATE,
                f"the transaction of {name!r} is committed, so it cannot be aborted any more; it ends"
                " as soon as all its partitions and groups have leaders",
            )
        response.aborted = entry is not None and is_wanted and entry.phase is Phase.OPEN
        if request.validate_only:
            return response
        if response.aborted:
            assert entry is not None
            assert entry.writer is not None
            interrupt = self._transactions.writes.interrupt
            response.aborted = await interrupt(name, entry.writer.producer_id, entry.serial)
            if found.lost and not response.aborted:  # Its producer has just ended it, either way.
                why = f"the transaction of {name!r} has ended meanwhile; try again"
                raise StreamlogError(Reason.CONCURRENT_TRANSACTIONS, why, retry_after_ms=20)
        endings = [
            partial(self._send_marker, each, _is_known_committed(each, entry))
            for each in found.lost
        ]
        failures = await gather_bounded(endings, MARKERS_AT_ONCE)
        if (failure := next(filter(None, failures), None)) is not None:
            raise StreamlogError(
                Reason.REQUEST_TIMED_OUT,
                f"the lost transaction of {name!r} may still be open in"
                f" {sum(map(bool, failures))} of {len(failures)} places ({failure.message}); abort it"
                " again",
            )
        return response

    async def _send_marker(self, place: TransactionPart, commit: bool) -> StreamlogError | None:
        marker = MarkerRequest(
            producer_id=place.producer_id, serial=place.serial, committed=commit, group=place.group
        )
        try:
            await self._calls.call(place.partition, markers.MARKER_METHOD, marker, MarkerResponse)
        except StreamlogError as error:
            return error
        return None

    async def _find_transactions(self, name: str) -> TransactionSearchResult:
        self._transactions.check_id(name)
        if self._transactions.topic.known_topic is not None:
            found = await self._inspector.find(name)
            if found.entries or found.lost:
                return found
        raise StreamlogError(
            Reason.UNKNOWN_TRANSACTIONAL_ID,
            f"the transactional id {name!r} is not known: it was never used, or has expired",
        )

    def _build_description(
        self, name: str, found: TransactionSearchResult, owner: Owner | None
    ) -> pb.DescribeTransactionResponse:
        entry = found.entries.get(name)
        member = partial(self._describe_member, owner)
        response = pb.DescribeTransactionResponse(
            unchecked_partition_count=found.unchecked_partitions
        )
        if entry is None:
            response.transaction.CopyFrom(self._lost_summaries(found)[0])
        else:
            response.transaction.CopyFrom(summary_of(entry, self._clock.wall_ms()))
            firsts = {
                place.partition: opening.first_offset
                for place, opening in found.openings.items()
                if place.belongs_to(entry)
            }
            response.members.extend(
                member(at, "", firsts.get(at)) for at in sorted(entry.partitions)
            )
            response.members.extend(member((0, 0), group, None) for group in sorted(entry.groups))
        for place in sorted(found.lost, key=lambda each: (each.group, each.partition)):
            lost = member(place.partition, place.group, found.openings[place].first_offset)
            lost.lost, lost.commits = True, _is_known_committed(place, entry)
            response.members.append(lost)
        return response

    def _describe_member(
        self, owner: Owner | None, at: PartitionId, group: str, first_offset: int | None
    ) -> pb.TransactionMember:
        """Describe a partition or a consumer group of a transaction.

        Its name is left out if the caller may not describe that topic or group.
        """
        hidden = partial(why_owner_denied, self._view, owner, Operation.DESCRIBE)
        if group:
            return pb.TransactionMember(group="" if hidden(ResourceType.GROUP, group) else group)
        if (topic := self._view.topic_by_id(at[0])) is None or hidden(
            ResourceType.TOPIC, topic.name
        ):
            return pb.TransactionMember()
        return pb.TransactionMember(topic=topic.name, partition=at[1], first_offset=first_offset)

    def _lost_summaries(self, found: TransactionSearchResult) -> list[pb.TransactionSummary]:
        """Summarize each transactional id with open transactions that its coordinator does not know."""
        by_id: dict[str, list[TransactionPart]] = {}
        for place in sorted(found.lost, key=lambda each: found.openings[each].began_at_ms):
            by_id.setdefault(place.transactional_id, []).append(place)
        now_ms = self._clock.wall_ms()
        return [
            pb.TransactionSummary(
                transactional_id=name,
                state=pb.TRANSACTION_STATE_LOST,
                producer_id=places[0].producer_id,
                serial=places[0].serial,
                open_ms=max(1, now_ms - found.openings[places[0]].began_at_ms),
                partition_count=len(places) - _group_count(places),
                group_count=_group_count(places),
            )
            for name, places in by_id.items()
        ]


def _group_count(places: Iterable[TransactionPart]) -> int:
    return sum(bool(each.group) for each in places)


def _is_known_committed(place: TransactionPart, entry: Entry | None) -> bool:
    """Return whether the coordinator's state shows that the transaction open at `place` committed."""
    return entry is not None and place.belongs_to(entry) and entry.phase.is_commit
