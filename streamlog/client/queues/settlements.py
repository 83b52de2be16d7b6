"""Acknowledges, nacks, rejects, releases and extends the messages of one `Queue`.

Each such action is a settlement, and also updates the lease and the flags of its `Message`. A
settlement travels on the queue's stream if that is open, and by a call of Settle otherwise.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from functools import partial
from typing import Any, Final

from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.errors import ClientClosed, ClientError
from streamlog.client.log import LOG
from streamlog.client.queues.consume_stream import ConsumeStream, SettlementFuture
from streamlog.client.queues.message import (
    Message,
    error_text,
    log_lost_lease,
    message_log_fields,
)
from streamlog.client.queues.settler import GONE_WHEN_REPEATED, UnarySettler
from streamlog.client.unclosed import report_at_exit
from streamlog.model.settings.queue import (
    SETTLE_RECEIPTS_MAX,
)
from streamlog.v1 import queue_service_pb2 as pb

CLOSE_TIMEOUT_S: Final = 3.0
"""How long `close` waits for the cluster to confirm outstanding acks, nacks and releases.

Messages that are still unconfirmed then are redelivered when their leases end.
"""
_SUCCESSFUL_SETTLE_RESULTS: Final = (pb.SETTLE_RESULT_OK, GONE_WHEN_REPEATED)
HANDLED_RESULTS_WAIT_MS: Final = 100
"""How long a node may delay confirming the acknowledgement that follows a handler's return.

`Queue.run` waits for these confirmations when it stops.
"""
UNAWAITED_RESULTS_WAIT_MS: Final = 1_000
"""How long a node may delay the results of `ack_nowait`, to send them with the next delivery."""


AnyMessage = Message[Any]


class MessageSettler:
    """Acknowledges, rejects, releases and extends the messages of one `Queue`.

    It owns the `ConsumeStream`, which the `Prefetcher` also uses.
    """

    _loop: asyncio.AbstractEventLoop | None = None
    """The event loop, from the first call of `ack_nowait` until the queue is closed."""

    def __init__(self, metadata: ClusterMetadata, start: pb.ConsumeStart) -> None:
        # A reject can be refused, which must not take other settlements with it.
        self._unary_settler, self._reject_settler = (
            UnarySettler(metadata, start.queue) for _ in range(2)
        )
        self.stream = ConsumeStream(metadata, start, self._unary_settler.resend)
        self._unsent_nowait_acks: list[AnyMessage] = []
        """The messages that `ack_nowait` has collected in this turn of the event loop."""
        self._pending_nowait_results: dict[SettlementFuture, None] = {}
        self._maybe_acked_receipts: set[bytes] = set()
        """The receipts of the messages in `_unsent_nowait_acks` that are being acknowledged a second time.

        Their earlier acknowledgement may have succeeded.
        """
        self._queue = start.queue
        self._unconfirmed_ack_count = 0
        """The number of messages given to `ack_nowait` whose outcome is not known yet."""

    def __del__(self) -> None:
        """Report unconfirmed acknowledgements to the event loop if the queue was never closed."""
        loop = self._loop
        self._loop = None
        if loop is not None and self._unconfirmed_ack_count:
            message = (
                f"the Queue {self._queue} was not closed, and {self._unconfirmed_ack_count} of its"
                " acknowledgements were not confirmed, so those messages may be delivered again;"
                " await queue.close(), or leave its `async with` block"
            )
            loop.call_exception_handler({"message": message})

    async def settle(
        self,
        messages: list[AnyMessage],
        how: pb.Disposition,
        for_ms: int | None,
        error: object,
        *,
        results_wait_ms: int,
    ) -> bool:
        """Acknowledge, nack, reject, release or extend messages, as `how` says, and await the result.

        Return False if this worker had lost the lease of any of them. Raises ClientError.
        """
        if (self._unsent_nowait_acks or self._pending_nowait_results) and any(
            message.may_be_acknowledged for message in messages
        ):  # The earlier acknowledgement comes first, and its result decides this one.
            self._send_nowait_acks()
            self.stream.request_results_now()
            await asyncio.wait(list(self._pending_nowait_results))
        sent_at_s = asyncio.get_running_loop().time()
        if how == pb.DISPOSITION_EXTEND:
            results = await _await_results(self._send(messages, how, for_ms, ""))
            for message, result in zip(messages, results, strict=True):
                if result == pb.SETTLE_RESULT_OK:
                    message.leased_at_s = sent_at_s
                    message.lease_ms = message.lease_ms if for_ms is None else for_ms
                else:
                    log_lost_lease(message, "it had ended before it was extended")
            return set(results) <= {pb.SETTLE_RESULT_OK}
        # An extension that this settlement overtakes has lost nothing.
        lease_watched_flags = [message.is_lease_watched for message in messages]
        is_ack = how == pb.DISPOSITION_ACK
        repeated_ack_flags = []
        for message in messages:
            repeated_ack_flags.append(is_ack and message.may_be_acknowledged)
            message.may_be_acknowledged |= is_ack
            message.is_lease_watched = False
        try:
            results = await _await_results(
                self._send(messages, how, for_ms, error_text(error), results_wait_ms)
            )
        finally:
            for message, was_watched in zip(messages, lease_watched_flags, strict=True):
                message.is_lease_watched = was_watched
        _log_late_settlements(messages, results, sent_at_s)
        are_all_settled = True
        for message, result, is_repeated_ack in zip(
            messages, results, repeated_ack_flags, strict=True
        ):
            message.is_settled = True
            message.is_lease_watched = False
            if result not in _SUCCESSFUL_SETTLE_RESULTS and not (
                is_repeated_ack and result == pb.SETTLE_RESULT_GONE
            ):
                are_all_settled = False
                message.may_be_acknowledged &= not is_ack
        return are_all_settled

    def release(self, messages: Iterable[AnyMessage]) -> list[SettlementFuture]:
        """Start to return prefetched messages to the queue, and return futures for the results."""
        return self._send(messages, pb.DISPOSITION_RELEASE, None, "")

    def ack_nowait(self, messages: list[AnyMessage]) -> None:
        """Acknowledge messages in the next turn of the event loop, together with any others."""
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
            report_at_exit(self, self._loop)
        if not self._unsent_nowait_acks:
            self._loop.call_soon(self._send_nowait_acks)
        for message in messages:
            if message.may_be_acknowledged:
                self._maybe_acked_receipts.add(message.receipt)
            message.is_settled = message.may_be_acknowledged = True
        self._unsent_nowait_acks += messages
        self._unconfirmed_ack_count += len(messages)

    async def close(self) -> None:
        """Wait up to `CLOSE_TIMEOUT_S` for the outstanding settlements, and end the stream."""
        self._send_nowait_acks()
        self.stream.request_results_now()
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + CLOSE_TIMEOUT_S
        if result_futures := [
            result_future
            for _, result_future in self.stream.unconfirmed
            if not result_future.done()
        ]:
            await asyncio.wait(result_futures, timeout=CLOSE_TIMEOUT_S / 2)
        await self.stream.close()
        if tasks := [
            settler.send_task
            for settler in (self._unary_settler, self._reject_settler)
            if settler.send_task
        ]:
            await asyncio.wait(tasks, timeout=max(0, deadline_s - loop.time()))
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        self._loop = None
        self._unconfirmed_ack_count = 0

    def _send_nowait_acks(self) -> None:
        messages = self._unsent_nowait_acks
        self._unsent_nowait_acks = []
        repeated_receipts = self._maybe_acked_receipts
        self._maybe_acked_receipts = set()
        sent_at_s = asyncio.get_running_loop().time()
        chunk_size = SETTLE_RECEIPTS_MAX
        result_futures = self._send(
            messages, pb.DISPOSITION_ACK, None, "", UNAWAITED_RESULTS_WAIT_MS
        )
        for chunk_index, result_future in enumerate(result_futures):
            message_chunk = messages[chunk_index * chunk_size : (chunk_index + 1) * chunk_size]
            self._pending_nowait_results[result_future] = None
            result_future.add_done_callback(
                partial(self._on_nowait_ack_results, message_chunk, repeated_receipts, sent_at_s)
            )

    def _on_nowait_ack_results(
        self,
        messages: list[AnyMessage],
        repeated_receipts: set[bytes],
        sent_at_s: float,
        result_future: SettlementFuture,
    ) -> None:
        del self._pending_nowait_results[result_future]
        if isinstance(results := result_future.result(), ClientError):
            LOG.warning(
                "queue_call_failed",
                extra={**message_log_fields(messages[0]), "error": str(results)},
            )
        elif results.count(pb.SETTLE_RESULT_OK) < len(results):
            _log_late_settlements(messages, results, sent_at_s)
            for message, result in zip(messages, results, strict=True):
                if (
                    result not in _SUCCESSFUL_SETTLE_RESULTS
                    and message.receipt not in repeated_receipts
                ):
                    message.may_be_acknowledged = False
        # The end of the event loop also causes ClientClosed.
        if self._loop is not None and not isinstance(results, ClientClosed):
            self._unconfirmed_ack_count -= len(messages)

    def _send(
        self,
        messages: Iterable[AnyMessage],
        disposition: pb.Disposition,
        delay_or_lease_ms: int | None,
        error: str,
        results_wait_ms: int = 0,
    ) -> list[SettlementFuture]:
        receipts = [message.receipt for message in messages]
        chunk_size = SETTLE_RECEIPTS_MAX
        create_future = asyncio.get_running_loop().create_future
        pending_settlements = [
            (
                pb.Settlement(
                    receipts=receipt_chunk,
                    disposition=disposition,
                    duration_ms=delay_or_lease_ms,
                    error=error,
                ),
                create_future(),
            )
            for receipt_chunk in (
                receipts[start_index : start_index + chunk_size]
                for start_index in range(0, len(receipts), chunk_size)
            )
        ]
        if disposition == pb.DISPOSITION_REJECT:
            self._reject_settler.add(pending_settlements)
        elif (
            self.stream.is_open and self._unary_settler.send_task is None
        ):  # This keeps their order.
            for pending_settlement in pending_settlements:
                self.stream.settle(pending_settlement, results_wait_ms)
        else:
            self._unary_settler.add(pending_settlements)
        return [result_future for _, result_future in pending_settlements]


async def _await_results(result_futures: list[SettlementFuture]) -> list[pb.SettleResult]:
    results: list[pb.SettleResult] = []
    for result_future in result_futures:
        if isinstance(results_or_error := await result_future, ClientError):
            raise results_or_error
        results += results_or_error
    return results


def _log_late_settlements(
    messages: list[AnyMessage], results: list[pb.SettleResult], sent_at_s: float
) -> None:
    """Log a warning for each message whose lease had ended before it was settled."""
    if results.count(pb.SETTLE_RESULT_OK) == len(results):
        return
    for message, result in zip(messages, results, strict=True):
        # GONE is also the answer to a settlement that had to be sent twice.
        is_late = sent_at_s >= message.leased_at_s + message.lease_ms / 1_000
        if result == pb.SETTLE_RESULT_LEASE_ENDED or (result != pb.SETTLE_RESULT_OK and is_late):
            log_lost_lease(message, "it had ended before the message was settled")
