"""Sends a queue's acks, nacks and other settlements with unary Settle calls, one call at a time.

Settlements that arrive during a call are sent together in the next one.
"""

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
"""The result that the client substitutes for GONE (no such message) if it sent a settlement twice.

It counts as a success, because the first attempt may be what removed the message.
"""


class UnarySettler:
    """Sends one queue's acknowledgements and other settlements in batches, with unary Settle calls.

    A background task sends them, so they go out even if their callers have been cancelled.
    """

    def __init__(self, metadata: ClusterMetadata, queue: str) -> None:
        self._metadata = metadata
        self._queue = queue
        self._waiting: deque[PendingSettlement] = deque()
        self._possibly_applied_settlements: set[SettlementFuture] = set()
        """The result futures of the queued settlements, such as acks, that are being sent again.

        The cluster may have applied their earlier attempt already.
        """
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
        self._possibly_applied_settlements.update(result_future for _, result_future in pending)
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
            self._possibly_applied_settlements.update(
                result_future for _, result_future in sent_settlements
            )

        response = await call_queue_service(self._metadata, request, pb.SettleResponse, note_repeat)
        results = iter(response.results)
        for settlement in request.settlements:
            self._complete_oldest_settlement(list(islice(results, len(settlement.receipts))))

    def _complete_oldest_settlement(self, result: list[pb.SettleResult] | ClientError) -> None:
        _, result_future = self._waiting.popleft()
        if result_future in self._possibly_applied_settlements and not isinstance(
            result, ClientError
        ):
            result = [
                GONE_WHEN_REPEATED if receipt_result == pb.SETTLE_RESULT_GONE else receipt_result
                for receipt_result in result
            ]
        self._possibly_applied_settlements.discard(result_future)
        if not result_future.done():
            result_future.set_result(result)
