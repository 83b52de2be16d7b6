"""Sends settlements by Settle, one call at a time, and batches those that arrive during a call."""

from __future__ import annotations

import asyncio
from collections import deque
from itertools import islice
from typing import Final

from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.errors import ClientError, closed_error, copy_error
from streamlog.client.queues.calls import call_queue_service
from streamlog.client.queues.consume_stream import PendingSettlement, SettlementFuture
from streamlog.model.settings.queue import SETTLE_RECEIPTS_MAX
from streamlog.v1 import queue_service_pb2 as pb

GONE_WHEN_REPEATED: Final = pb.SETTLE_RESULT_UNSPECIFIED
"""The client's own result for GONE after a retry, where an earlier attempt may have succeeded."""


class UnarySettler:
    """Sends one queue's acknowledgements and other settlements in batches, with unary Settle calls.

    A background task sends them, so they go out even if their callers have been cancelled.
    """

    def __init__(self, metadata: ClusterMetadata, queue: str) -> None:
        self._metadata = metadata
        self._queue = queue
        self._waiting: deque[PendingSettlement] = deque()
        self._possibly_applied_settlements: set[SettlementFuture] = set()
        """The outcomes of the waiting settlements that the cluster may have applied already."""
        self.send_task: asyncio.Task[None] | None = None

    def add(self, pending: list[PendingSettlement]) -> None:
        """Queue settlements for sending, each with the future that will receive its results.

        Each settlement must have 1 to `SETTLE_RECEIPTS_MAX` receipts.
        """
        self._waiting += pending
        if pending and self.send_task is None:
            self.send_task = asyncio.get_running_loop().create_task(self._send_all())

    def resend(self, pending: list[PendingSettlement]) -> None:
        """Queue the settlements that a broken stream has left unanswered."""
        self._possibly_applied_settlements.update(outcome for _, outcome in pending)
        self.add(pending)

    async def _send_all(self) -> None:
        error: ClientError = closed_error("queue")
        try:
            while self._waiting:
                await self._send_next_batch()
        except ClientError as failure:
            error = failure
        finally:
            self.send_task = None
            while self._waiting:
                self._complete_oldest_settlement(copy_error(error))

    async def _send_next_batch(self) -> None:
        request = pb.SettleRequest(queue=self._queue)
        free_receipt_count = SETTLE_RECEIPTS_MAX
        for settlement, _ in self._waiting:
            if (free_receipt_count := free_receipt_count - len(settlement.receipts)) < 0:
                break
            request.settlements.append(settlement)

        def note_repeat() -> None:
            sent_settlements = islice(self._waiting, len(request.settlements))
            self._possibly_applied_settlements.update(outcome for _, outcome in sent_settlements)

        response = await call_queue_service(self._metadata, request, pb.SettleResponse, note_repeat)
        results = iter(response.results)
        for settlement in request.settlements:
            self._complete_oldest_settlement(list(islice(results, len(settlement.receipts))))

    def _complete_oldest_settlement(self, result: list[pb.SettleResult] | ClientError) -> None:
        _, outcome = self._waiting.popleft()
        if outcome in self._possibly_applied_settlements and not isinstance(result, ClientError):
            result = [
                GONE_WHEN_REPEATED if receipt_result == pb.SETTLE_RESULT_GONE else receipt_result
                for receipt_result in result
            ]
        self._possibly_applied_settlements.discard(outcome)
        if not outcome.done():
            outcome.set_result(result)
