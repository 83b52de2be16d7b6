"""Keeps a gRPC Consume stream open to a queue's coordinator, for polls and settlements.

A poll is a request for messages. A settlement acknowledges, nacks, rejects, releases or extends
messages. The stream only makes a worker faster. While there is none, the worker calls Receive and
Settle at any node, and those calls also report why a queue cannot be used. A worker therefore also
works with older nodes, and when it can reach only its bootstrap address.

Invariant: each poll and each settlement that the stream accepts is either answered, or returned to
the caller to be sent again.

Invariant: a stream is no longer read once the next one names it as its predecessor.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

from streamlog.client.connections.backoff import RETRY_MS_FIRST, Backoff
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.connection import NodeConnection, receive_until_closed
from streamlog.client.errors import ClientError, ConnectionLost, QueueUnknown, error_from_transport
from streamlog.client.transport import TransportError, TransportStream
from streamlog.model.settings.queue import SETTLE_RECEIPTS_MAX
from streamlog.v1 import queue_service_pb2 as pb

CONSUME_METHOD: Final = "/streamlog.v1.QueueService/Consume"
SILENCE_TIMEOUT_S: Final = 6
"""How long the coordinator may take to answer, in addition to the time that a poll may wait."""
IDLE_TIMEOUT_S: Final = 10
"""An unused stream is closed after this time."""
RETRY_MS_MAX: Final = 2_000
CONNECT_ATTEMPTS_MAX: Final = 20
"""After this many failed attempts to connect, the next ones wait until the worker polls again."""
PAUSE_AFTER_REFUSAL_S: Final = 30.0
"""The pause after a node has permanently refused the stream, as an older release does."""

SettlementFuture = asyncio.Future[list[pb.SettleResult] | ClientError]
PendingSettlement = tuple[pb.Settlement, SettlementFuture]
PollAnswer = pb.ConsumeResponse | QueueUnknown | None
"""A poll's response, the error if the queue was deleted, or None if the stream broke otherwise."""


class _PendingPoll(NamedTuple):
    """A pending request for messages on the stream, with the callback that receives its response."""

    wait_ms: int
    answer: Callable[[PollAnswer], None]


class ConsumeStream:
    """The bidirectional stream on which one `Queue` polls for messages and settles them.

    When the stream breaks, its unanswered settlements are passed to `hand_back`.
    """

    def __init__(
        self,
        metadata: ClusterMetadata,
        start: pb.ConsumeStart,
        hand_back: Callable[[list[PendingSettlement]], None],
    ) -> None:
        self._metadata = metadata
        self._start = start
        self._resend_settlements = hand_back
        self._connect_task: asyncio.Task[None] | None = None
        self._stream: TransportStream | None = None
        self.is_open = False
        """Whether the coordinator has confirmed the stream, and it has not broken since."""
        self._coordinator_address = ""
        self._request = pb.ConsumeRequest()
        """The next request to send on the stream.

        Its `credit` is the number of messages that a poll has asked for and that is not yet requested from
        the coordinator.
        """
        self._unsent_settlements: deque[PendingSettlement] = deque()
        self.unconfirmed: deque[PendingSettlement] = deque()
        """The acknowledgements, nacks and other settlements that the coordinator has not answered yet.

        They include those that have not been sent yet.
        """
        self._pending_poll: _PendingPoll | None = None
        self._uncommitted_receipts: list[bytes] = []
        self._writer_wakeup: asyncio.Future[None] | None = None
        self._silent_for_s = 0
        self._is_idle = False
        self._results_wait_ms: int | None = None
        """How long the coordinator may delay the results of the unsent settlements, such as acks.

        It is the shortest `results_wait_ms` among them, or None if there is nothing to send.
        """

    def open_in_background(self) -> None:
        """Start to connect to the queue's coordinator in the background, unless already started."""
        if self._connect_task is None or self._connect_task.done():
            self._connect_task = asyncio.get_running_loop().create_task(self._keep_open())

    def poll(self, count: int, wait_ms: int, answer: Callable[[PollAnswer], None]) -> None:
        """Request up to `count` messages on the open stream. `answer` gets the response, once."""
        self._pending_poll = _PendingPoll(wait_ms, answer)
        self._request.credit = count
        self._request.wait_ms = wait_ms
        self._wake_writer()

    def end_poll(self) -> None:
        """Withdraw the pending request for messages. Its callback still gets any that are in transit."""
        if self._pending_poll is not None and self._request.credit:
            self._request = pb.ConsumeRequest()
            self._answer_poll(None)
        elif self._pending_poll is not None:
            self._request.withdraw_credit = True
            self._wake_writer()

    def settle(self, pending: PendingSettlement, results_wait_ms: int) -> None:
        """Send an acknowledgement, nack or other settlement of messages on the open stream.

        The coordinator may delay its result by up to `results_wait_ms`.
        """
        if self._results_wait_ms is None or results_wait_ms < self._results_wait_ms:
            self._results_wait_ms = results_wait_ms
        self._unsent_settlements.append(pending)
        self.unconfirmed.append(pending)
        self._wake_writer()

    def request_results_now(self) -> None:
        """Ask the node to send the results of all settlements so far as soon as they are committed."""
        if self.unconfirmed:
            self._results_wait_ms = 0
            self._wake_writer()

    def abort_stream(self) -> None:
        """Cancel the gRPC stream, and hand back the unanswered settlements to be sent by unary calls.

        The coordinator releases the messages that it has not sent yet.
        """
        stream = self._stream
        self._stream = None
        self.is_open = False
        if stream is not None:
            stream.cancel()
        pending_settlements = list(self.unconfirmed)
        self._request = pb.ConsumeRequest()
        self._unsent_settlements.clear()
        self._results_wait_ms = None
        self.unconfirmed.clear()
        self._resend_settlements(pending_settlements)
        self._answer_poll(None)

    async def close(self) -> None:
        """End the stream and the attempts to open one."""
        if self._connect_task is not None:
            self._connect_task.cancel()
            await asyncio.wait([self._connect_task])

    # Connecting.

    async def _keep_open(self) -> None:
        """Keep a stream to the queue's coordinator open, until it is idle or too many attempts fail.

        This reconnects even while the worker is busy, because a new coordinator waits for the worker to
        report which messages it holds.
        """
        backoff = Backoff(RETRY_MS_FIRST, RETRY_MS_MAX, self._metadata.environment.random)
        self._is_idle = False
        await self._metadata.load_fallback_addresses(self._metadata.connections_to_try()[0])
        while backoff.failures < CONNECT_ATTEMPTS_MAX:
            coordinator_address = self._coordinator_address
            self._coordinator_address = ""
            connections = self._metadata.connections
            previous_consumer_id = self._start.previous_consumer_id
            connection = (
                connections.to(coordinator_address)
                if coordinator_address
                else self._metadata.connections_to_try()[0]
            )
            error = await self._run_stream(connection)
            if self._is_idle:
                return
            if error is None or isinstance(error, ConnectionLost):
                self._metadata.avoid_silent_node(connection.address)
            if self._start.previous_consumer_id != previous_consumer_id:
                backoff.reset()
            if error is not None and not error.retriable:
                await asyncio.sleep(PAUSE_AFTER_REFUSAL_S)
                return
            self._coordinator_address = error.metadata.get("leader_address", "") if error else ""
            if coordinator_address or not self._coordinator_address:
                await asyncio.sleep(backoff.next_delay_ms() / 1_000)

    async def _run_stream(self, connection: NodeConnection) -> ClientError | None:
        """Open a stream to this node, and exchange requests and responses until the stream ends.

        Return the error that ended it, or None if the node stopped answering or the stream was idle.
        """
        loop = asyncio.get_running_loop()
        tasks = list[asyncio.Task[ClientError | None]]()
        try:
            stream = self._stream = await connection.stream(CONSUME_METHOD)
            self._silent_for_s = 0
            self._start.held_receipts[:] = self._uncommitted_receipts
            stream_coroutines = (
                self._read_responses(stream, connection),
                self._write_requests(stream),
                self._wait_until_silent_or_idle(),
            )
            tasks += map(loop.create_task, stream_coroutines)
            await asyncio.wait([tasks[0], tasks[2]], return_when=asyncio.FIRST_COMPLETED)
            if tasks[0].done():
                return tasks[0].result()
        except ClientError as error:
            return error
        except TransportError as failure:
            return error_from_transport(failure, connection.address)
        finally:
            self.abort_stream()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        return None

    async def _wait_until_silent_or_idle(self) -> None:
        """Wait until the coordinator's answer is overdue, or the stream has long been unused.

        Time is counted in one-second sleeps, so a blocked event loop counts as only one second.
        """
        while True:
            await asyncio.sleep(1)
            self._silent_for_s += 1
            if self.unconfirmed or not self.is_open:
                limit_s = SILENCE_TIMEOUT_S
            else:
                limit_s = (
                    SILENCE_TIMEOUT_S + self._pending_poll.wait_ms // 1_000
                    if self._pending_poll
                    else IDLE_TIMEOUT_S
                )
            if self._silent_for_s > limit_s:
                self._is_idle = self.is_open and not (self.unconfirmed or self._pending_poll)
                return

    # Reading.

    async def _read_responses(
        self, stream: TransportStream, connection: NodeConnection
    ) -> ClientError:
        def take(response: pb.ConsumeResponse, _: int) -> None:
            if stream is self._stream:
                self._on_response(response)

        def is_waiting() -> bool:
            return bool(self.unconfirmed or self._pending_poll or not self.is_open)

        error = await receive_until_closed(stream, connection, pb.ConsumeResponse, take, is_waiting)
        if isinstance(error, QueueUnknown):
            self._answer_poll(error)  # A call of Receive could not say that the queue was deleted.
        return error

    def _on_response(self, response: pb.ConsumeResponse) -> None:
        self._silent_for_s = 0
        if not self.is_open:
            self.is_open = True
            self._uncommitted_receipts = []
            self._start.previous_consumer_id = response.consumer_id
            return
        results = response.results[:]
        matched_result_count = 0
        while matched_result_count < len(results):
            settlement, result_future = self.unconfirmed.popleft()
            first_result_index = matched_result_count
            matched_result_count = matched_result_count + len(settlement.receipts)
            if not result_future.done():
                result_future.set_result(results[first_result_index:matched_result_count])
        for message_run in response.messages if response.uncommitted else ():
            self._uncommitted_receipts += message_run.receipts
        del self._uncommitted_receipts[: len(self._uncommitted_receipts) - response.uncommitted]
        if response.credit_ended:
            self._answer_poll(response)

    def _answer_poll(self, response: PollAnswer) -> None:
        poll = self._pending_poll
        self._pending_poll = None
        if poll is not None:
            poll.answer(response)

    # Writing.

    def _wake_writer(self) -> None:
        if len(self.unconfirmed) + (self._pending_poll is not None) == 1:
            self._silent_for_s = 0  # The wait for an answer begins now.
        if self._writer_wakeup is not None and not self._writer_wakeup.done():
            self._writer_wakeup.set_result(None)

    async def _write_requests(self, stream: TransportStream) -> None:
        loop = asyncio.get_running_loop()
        request = pb.ConsumeRequest(start=self._start)
        with suppress(TransportError):  # The reader learns why the stream has ended.
            while True:
                await stream.send(request.SerializeToString())
                while not (
                    self._results_wait_ms is not None
                    or self._request.credit
                    or self._request.withdraw_credit
                ):
                    self._writer_wakeup = loop.create_future()
                    await self._writer_wakeup
                request = self._next_request()

    def _next_request(self) -> pb.ConsumeRequest:
        """Build the stream's next request from the unsent poll and the unsent acks, nacks and the like.

        Consecutive acknowledgements are merged, because the coordinator handles them at once.
        """
        request = self._request
        self._request = pb.ConsumeRequest()
        if self._results_wait_ms is not None:
            request.results_wait_ms = self._results_wait_ms
        free_receipt_count = SETTLE_RECEIPTS_MAX
        merged_ack_receipts = None
        while (
            self._unsent_settlements
            and (
                free_receipt_count := free_receipt_count
                - len(self._unsent_settlements[0][0].receipts)
            )
            >= 0
        ):
            settlement, _ = self._unsent_settlements.popleft()
            if settlement.disposition == pb.DISPOSITION_ACK and merged_ack_receipts is not None:
                merged_ack_receipts.extend(settlement.receipts)
            else:
                request.settlements.append(settlement)
                is_ack = settlement.disposition == pb.DISPOSITION_ACK
                merged_ack_receipts = request.settlements[-1].receipts if is_ack else None
        if not self._unsent_settlements:
            self._results_wait_ms = None
        return request
