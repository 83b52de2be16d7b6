"""Serves one Consume stream, on which a worker receives and settles a queue's messages.

The stream runs at the queue's coordinator. Its reading task applies the worker's settlements and
credit (how many more messages it accepts) as they arrive. The queue's main loop leases messages up
to that credit. The writing task sends each delivery as soon as its leases allow, together with the
settlement results that are committed by then. Results get a response of their own only if they
have waited for as long as the worker allows.

Invariant: the result of a settlement is sent only after its commit. So is a lease, unless the
queue's reservation covers it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf
from typing import Final

from replication.ports import ServerStream
from replication.wakeup import Wakeup
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings import queue as limits
from streamlog.queues.core.definition import check_range
from streamlog.queues.core.dispatcher import RowLease
from streamlog.queues.core.state import PRECOMMIT_LEASE_NUMBER
from streamlog.queues.deliveries import UNREADABLE_DELAY_MS
from streamlog.queues.receivers import QueueReceiver
from streamlog.queues.workers import QueueWorkers
from streamlog.serving.duplex import run_duplex
from streamlog.serving.error_mapping import parse
from streamlog.v1 import queue_service_pb2 as pb

UNSENT_RESULTS_MAX: Final = 10_000
"""The most settlement results that may wait to be sent before a Consume stream stops reading requests."""
UNSENT_DELIVERIES_MAX: Final = 2
"""The most deliveries that may wait to be sent before a Consume stream is leased no more messages."""
UNSENT_CREDIT_ENDS_MAX: Final = 100
"""The most responses that may wait to be sent before a Consume stream stops reading requests.

Only responses that tell the worker that its credit for messages has ended can pile up this far.
"""


@dataclass(slots=True)
class _PendingDelivery:
    """The leased messages that wait to be sent in one response of a Consume stream.

    It has no leases if the response only tells the worker that its credit has ended.
    """

    revision: int
    """The revision of the queue's state that must be committed before this delivery is sent, or 0."""
    leases: Sequence[RowLease] = ()
    lease_ms: int = 0
    lease_revision: int = 0
    """The revision of the queue's state whose commit stores these leases."""
    request_number: int = 0
    waited_ms: int = 0
    ends_credit: bool = False
    credit_epoch: int = -1


@dataclass(slots=True)
class _UnsentSettleResults:
    """The settlement results of one request that are not sent yet."""

    revision: int
    results: list[pb.SettleResult]
    due_s: float


class ConsumeStreamServer(QueueReceiver):
    """Serves one worker's Consume stream at the queue's coordinator."""

    def __init__(
        self, workers: QueueWorkers, stream: ServerStream, start: pb.ConsumeStart, consumer_id: int
    ) -> None:
        if start.HasField("lease_ms"):
            check_range("lease_ms", start.lease_ms, limits.LEASE_MS_MIN, limits.DURATION_MS_MAX)
        self.consumer_id = consumer_id
        self.lease_ms = start.lease_ms if start.HasField("lease_ms") else None
        self.several_per_key = start.several_per_key
        self.has_session_leases = start.session_leases
        self._workers = workers
        self._commits = workers.commits
        self._stream = stream
        self._permit = stream.call.permit
        self._loop = asyncio.get_running_loop()
        self._deliveries: deque[_PendingDelivery] = deque()
        self._unsent_results: deque[_UnsentSettleResults] = deque()
        self._unsent_result_count = self._request_count = self._awaited_revision = 0
        self._results_timer: asyncio.TimerHandle | None = None
        self._results_due_s = 0.0
        self._writer_wakeup = Wakeup()
        self._reader_wakeup = Wakeup()
        self._credit_epoch = 0
        """A counter that grows each time the worker's credit for messages is reset to zero.

        It shows whether a delivery was made under the current credit.
        """
        self._last_credit_request = 0, 0.0
        """The number of the latest request that gave credit, and the time of its arrival."""
        self._credit_timer: asyncio.TimerHandle | None = None
        """The timer that cancels the worker's remaining credit when its request's `wait_ms` has passed.

        While this timer exists, the next delivery also cancels the remaining credit.
        """
        self._quota_wait_task: asyncio.Task[None] | None = None
        self._uncommitted_deliveries: deque[tuple[int, int]] = deque()
        """The revision and the message count of each delivery that was sent before its commit."""
        self._is_closing = self._is_abandoned = False

    async def serve(self, first_request: pb.ConsumeRequest) -> None:
        """Run the stream, whose first request has been read. Raises StreamlogError or CallFailed."""
        self._check_permissions()
        self._permit.watch(self._check_permissions)
        with self._workers.attach_receiver(
            self, self._stream.call.principal.user, self._writer_wakeup.notify
        ):
            try:
                results = await self._workers.start_stream(self, first_request.start)
                confirmation = pb.ConsumeResponse(consumer_id=self.consumer_id, results=results)
                await self._stream.send(confirmation.SerializeToString())
                await run_duplex(
                    self._read_requests(first_request), self._write_responses(), drain=True
                )
            finally:
                self._stop_waiting()
                if self._results_timer is not None:
                    self._results_timer.cancel()
                for delivery in self._deliveries:
                    self._workers.deliveries.release(delivery.leases)

    def accept_leases(self, leases: Sequence[RowLease], lease_ms: int, now_ms: float) -> None:
        revision, (request_number, credit_granted_at_ms) = (
            self._commits.next_revision,
            self._last_credit_request,
        )
        may_send_before_commit = leases[0].delivery.lease == PRECOMMIT_LEASE_NUMBER
        waited_ms = int(now_ms - credit_granted_at_ms)
        ends_credit = self._credit_timer is not None
        self._deliveries.append(
            _PendingDelivery(
                0 if may_send_before_commit else revision,
                leases,
                lease_ms,
                revision,
                request_number,
                waited_ms,
                ends_credit,
                self._credit_epoch,
            )
        )
        self._writer_wakeup.notify()
        if ends_credit:
            self._stop_waiting()
        else:
            self.credit -= sum([lease.message.length for lease in leases])
            self._join_waiting_receivers()

    def abandon(self) -> None:
        self._stop_waiting()
        self._is_abandoned = True
        self._writer_wakeup.notify()

    # Reading.

    async def _read_requests(self, request: pb.ConsumeRequest) -> None:
        while True:
            await self._apply_request(request)
            while (
                len(self._deliveries) >= UNSENT_CREDIT_ENDS_MAX
                or self._unsent_result_count >= UNSENT_RESULTS_MAX
            ):
                await self._reader_wakeup.wait()
            if (data := await self._stream.receive()) is None:
                break
            if (request := parse(pb.ConsumeRequest, data)).HasField("start"):
                raise StreamlogError(
                    Reason.INVALID_REQUEST, "only the first request may have start"
                )
        self._stop_waiting()
        self._is_closing = True
        self._flush_results()

    async def _apply_request(self, request: pb.ConsumeRequest) -> None:
        """Apply the settlements and the credit in a worker's request. An invalid one changes nothing."""
        self._request_count += 1
        remaining_credit = 0 if request.withdraw_credit else self.credit
        check_range("the stream's credit", remaining_credit + request.credit, 0, limits.CREDIT_MAX)
        check_range("wait_ms", request.wait_ms, 0, limits.RECEIVE_WAIT_MS_MAX)
        check_range("results_wait_ms", request.results_wait_ms, 0, limits.RESULTS_WAIT_MS_MAX)
        self._check_permissions()
        if settlements := request.settlements:
            results = await self._workers.apply_settlements(settlements)
            self._unsent_result_count += len(results)
            self._unsent_results.append(
                _UnsentSettleResults(self._commits.next_revision, results, inf)
            )
            if self._workers.needs_round():
                self._commits.request_commit()
        if self._unsent_results and (settlements or request.HasField("results_wait_ms")):
            self._send_results_within(request.results_wait_ms)
        if request.withdraw_credit and self.credit:
            self._end_credit()
        if request.credit:
            self._add_credit(request.credit, request.wait_ms)

    def _send_results_within(self, wait_ms: int) -> None:
        """Make sure that the worker gets the results of all settlements so far within `wait_ms`."""
        newest_results = self._unsent_results[-1]
        newest_results.due_s = min(newest_results.due_s, self._loop.time() + wait_ms / 1_000)
        if not wait_ms or self._unsent_result_count >= UNSENT_RESULTS_MAX:
            self._flush_results()
        elif self._results_timer is None or newest_results.due_s < self._results_due_s:
            self._set_results_timer(newest_results.due_s)

    def _set_results_timer(self, due_s: float) -> None:
        if self._results_timer is not None:
            self._results_timer.cancel()
        self._results_due_s = due_s
        self._results_timer = self._loop.call_at(due_s, self._on_results_timer)

    def _on_results_timer(self) -> None:
        self._results_timer = None
        if not self._unsent_results:
            return
        if (due_s := min(results.due_s for results in self._unsent_results)) > self._results_due_s:
            self._set_results_timer(due_s)
        else:
            self._flush_results()

    def _flush_results(self) -> None:
        """Have the results of all settlements sent to the worker as soon as they are committed."""
        if self._unsent_results:
            self._awaited_revision = self._unsent_results[-1].revision
            if self._awaited_revision == self._commits.next_revision:
                self._commits.request_commit(at_once=True)
        self._writer_wakeup.notify()

    def _add_credit(self, credit: int, wait_ms: int) -> None:
        if self._credit_timer is not None:
            self._credit_timer.cancel()
        self._credit_timer = (
            self._loop.call_later(wait_ms / 1_000, self._end_credit) if wait_ms else None
        )
        self.credit += credit
        self._last_credit_request = self._request_count, self._workers.current_time().monotonic_ms
        self._join_waiting_receivers()

    def _join_waiting_receivers(self) -> None:
        """Add this stream to the receivers that wait for the queue's messages, if it has credit.

        The stream does not wait while too many of its deliveries are unsent, or its user is over its
        quota.
        """
        if (
            not self.credit
            or self._quota_wait_task
            or len(self._deliveries) >= UNSENT_DELIVERIES_MAX
        ):
            return
        if self._workers.is_waiting(self) or self._permit.take_turn_now():
            self._workers.join(self)
        else:
            self._quota_wait_task = self._workers.start_task(
                self._join_after_quota(), "wait for a quota"
            )

    async def _join_after_quota(self) -> None:
        await self._permit.take_turn()
        self._quota_wait_task = None
        self._workers.join(self)

    def _end_credit(self) -> None:
        self._stop_waiting()
        self._deliveries.append(_PendingDelivery(0, ends_credit=True))
        self._writer_wakeup.notify()

    def _stop_waiting(self) -> None:
        for timer_or_task in (self._credit_timer, self._quota_wait_task):
            if timer_or_task is not None:
                timer_or_task.cancel()
        self.credit = 0
        self._credit_timer = None
        self._quota_wait_task = None
        self._credit_epoch += 1
        self._workers.leave(self)

    def _check_permissions(self) -> None:
        for topic in self._workers.topics:
            self._permit.require(topic)

    # Writing.

    async def _write_responses(self) -> None:
        commits = self._commits
        deliveries = self._deliveries
        results = self._unsent_results
        while (deliveries or results or not self._is_closing) and not self._is_abandoned:
            commits.check_running()
            revision = deliveries[0].revision if deliveries else inf
            if results and results[0].revision <= self._awaited_revision:
                revision = min(revision, results[0].revision)
            if revision <= commits.committed_revision:
                await self._stream.send((await self._next_response()).SerializeToString())
                self._reader_wakeup.notify()
                continue
            if isinstance(revision, int):
                commits.call_when_committed(revision, self._writer_wakeup.notify)
            await self._writer_wakeup.wait()

    async def _next_response(self) -> pb.ConsumeResponse:
        """Build the stream's next response from its next delivery and all committed settlement results.

        The delivery is left out if its leases must still be committed.
        """
        response = pb.ConsumeResponse()
        commits = self._commits
        if self._deliveries and self._deliveries[0].revision <= commits.committed_revision:
            await self._add_delivery(self._deliveries.popleft(), response)
        while (
            self._unsent_results and self._unsent_results[0].revision <= commits.committed_revision
        ):
            response.results.extend(self._unsent_results.popleft().results)
        self._unsent_result_count -= len(response.results)
        while (
            self._uncommitted_deliveries
            and self._uncommitted_deliveries[0][0] <= commits.committed_revision
        ):
            self._uncommitted_deliveries.popleft()
        response.uncommitted = sum([count for _, count in self._uncommitted_deliveries])
        return response

    async def _add_delivery(self, delivery: _PendingDelivery, response: pb.ConsumeResponse) -> None:
        try:
            delivered_runs = await self._workers.deliveries.load_messages(delivery.leases)
            self._check_permissions()
        except BaseException as error:
            delay_ms = UNREADABLE_DELAY_MS if isinstance(error, Exception) else 0
            self._workers.deliveries.release(delivery.leases, delay_ms)
            raise
        for run in delivered_runs:
            response.messages.add(**run._asdict())
        if delivered_count := sum([len(run.receipts) for run in delivered_runs]):
            self._uncommitted_deliveries.append((delivery.lease_revision, delivered_count))
        response.lease_ms = delivery.lease_ms
        response.waited_ms = delivery.waited_ms
        response.request_number = delivery.request_number
        response.credit_ended = delivery.ends_credit
        if delivery.credit_epoch == self._credit_epoch:  # Deleted messages use no credit.
            self.credit += (
                sum([lease.message.length for lease in delivery.leases]) - delivered_count
            )
        self._join_waiting_receivers()
