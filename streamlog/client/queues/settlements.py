"""Settles the messages of one `Queue`, and keeps their leases and flags up to date.

A settlement travels on the queue's stream if that is open, and by a call of Settle otherwise.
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
"""How long `close` waits for settlements. Unsettled messages are redelivered after their leases."""
_SUCCESSES: Final = (pb.SETTLE_RESULT_OK, GONE_WHEN_REPEATED)
HANDLED_RESULTS_WAIT_MS: Final = 100
"""How long a node may delay confirming a handler's acknowledgement. A stopping run waits for that."""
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
        """The receipts of those messages in `_unsent_nowait_acks` that may be acknowledged already."""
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
        sent_s = asyncio.get_running_loop().time()
        if how == pb.DISPOSITION_EXTEND:
            results = await _await_results(self._send(messages, how, for_ms, ""))
            for message, result in zip(messages, results, strict=True):
                if result == pb.SETTLE_RESULT_OK:
                    message.leased_at_s = sent_s
                    message.lease_ms = message.lease_ms if for_ms is None else for_ms
                else:
                    log_lost_lease(message, "it had ended before it was extended")
            return set(results) <= {pb.SETTLE_RESULT_OK}
        # An extension that this settlement overtakes has lost nothing.
        lease_watched_flags = [message.is_lease_watched for message in messages]
        is_ack = how == pb.DISPOSITION_ACK
        repeat_flags = []
        for message in messages:
            repeat_flags.append(is_ack and message.may_be_acknowledged)
            message.may_be_acknowledged |= is_ack
            message.is_lease_watched = False
        try:
            results = await _await_results(
                self._send(messages, how, for_ms, error_text(error), results_wait_ms)
            )
        finally:
            for message, was_watched in zip(messages, lease_watched_flags, strict=True):
                message.is_lease_watched = was_watched
        _log_late_settlements(messages, results, sent_s)
        are_all_settled = True
        for message, result, is_repeat in zip(messages, results, repeat_flags, strict=True):
            message.is_settled = True
            message.is_lease_watched = False
            if result not in _SUCCESSES and not (is_repeat and result == pb.SETTLE_RESULT_GONE):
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
        if outcomes := [outcome for _, outcome in self.stream.unconfirmed if not outcome.done()]:
            await asyncio.wait(outcomes, timeout=CLOSE_TIMEOUT_S / 2)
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
        repeats = self._maybe_acked_receipts
        self._maybe_acked_receipts = set()
        sent_s = asyncio.get_running_loop().time()
        step = SETTLE_RECEIPTS_MAX
        outcomes = self._send(messages, pb.DISPOSITION_ACK, None, "", UNAWAITED_RESULTS_WAIT_MS)
        for number, outcome in enumerate(outcomes):
            part = messages[number * step : (number + 1) * step]
            self._pending_nowait_results[outcome] = None
            outcome.add_done_callback(partial(self._on_nowait_ack_results, part, repeats, sent_s))

    def _on_nowait_ack_results(
        self,
        messages: list[AnyMessage],
        repeated_receipts: set[bytes],
        sent_s: float,
        outcome: SettlementFuture,
    ) -> None:
        del self._pending_nowait_results[outcome]
        if isinstance(results := outcome.result(), ClientError):
            LOG.warning(
                "queue_call_failed",
                extra={**message_log_fields(messages[0]), "error": str(results)},
            )
        elif results.count(pb.SETTLE_RESULT_OK) < len(results):
            _log_late_settlements(messages, results, sent_s)
            for message, result in zip(messages, results, strict=True):
                if result not in _SUCCESSES and message.receipt not in repeated_receipts:
                    message.may_be_acknowledged = False
        # The end of the event loop also causes ClientClosed.
        if self._loop is not None and not isinstance(results, ClientClosed):
            self._unconfirmed_ack_count -= len(messages)

    def _send(
        self,
        messages: Iterable[AnyMessage],
        disposition: pb.Disposition,
        for_ms: int | None,
        error: str,
        results_wait_ms: int = 0,
    ) -> list[SettlementFuture]:
        receipts = [message.receipt for message in messages]
        chunk_size = SETTLE_RECEIPTS_MAX
        create_future = asyncio.get_running_loop().create_future
        pending_settlements = [
            (
                pb.Settlement(
                    receipts=receipt_chunk, disposition=disposition, duration_ms=for_ms, error=error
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
        return [outcome for _, outcome in pending_settlements]


async def _await_results(outcomes: list[SettlementFuture]) -> list[pb.SettleResult]:
    results: list[pb.SettleResult] = []
    for outcome in outcomes:
        if isinstance(results_or_error := await outcome, ClientError):
            raise results_or_error
        results += results_or_error
    return results


def _log_late_settlements(
    messages: list[AnyMessage], results: list[pb.SettleResult], sent_s: float
) -> None:
    """Log a warning for each message whose lease had ended before it was settled."""
    if results.count(pb.SETTLE_RESULT_OK) == len(results):
        return
    for message, result in zip(messages, results, strict=True):
        # GONE is also the answer to a settlement that had to be sent twice.
        is_late = sent_s >= message.leased_at_s + message.lease_ms / 1_000
        if result == pb.SETTLE_RESULT_LEASE_ENDED or (result != pb.SETTLE_RESULT_OK and is_late):
            log_lost_lease(message, "it had ended before the message was settled")
