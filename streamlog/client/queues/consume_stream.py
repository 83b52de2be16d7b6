"""Keeps a Consume stream to a queue's coordinator, on which polls and settlements travel together.

The stream only makes a worker faster. While there is none, the worker calls Receive and Settle at
any node, and those calls also report why a queue cannot be used. A worker therefore also works with
older nodes, and when it can reach only its bootstrap address.

Invariant: each poll and each settlement that the stream accepts is either answered or handed back.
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
from streamlog.client.connections.connection import Connection, received
from streamlog.client.errors import ClientError, ConnectionLost, QueueUnknown, from_transport
from streamlog.client.transport import ClientStream, TransportError
from streamlog.model.settings.queue import SETTLE_RECEIPTS_MAX
from streamlog.v1 import queue_service_pb2 as pb

CONSUME: Final = "/streamlog.v1.QueueService/Consume"
SILENCE_S: Final = 6
"""How long the coordinator may take to answer, in addition to the time that a poll may wait."""
IDLE_S: Final = 10
"""An unused stream is closed after this time."""
RETRY_MS_MAX: Final = 2_000
ATTEMPTS: Final = 20
"""After this many failed attempts to connect, the next ones wait until the worker polls again."""
REFUSED_S: Final = 30.0
"""The pause after a node has permanently refused the stream, as an older release does."""

Outcome = asyncio.Future[list[pb.SettleResult] | ClientError]
Pending = tuple[pb.Settlement, Outcome]
PollAnswer = pb.ConsumeResponse | QueueUnknown | None
"""A poll's response, the error if the queue was deleted, or None if the stream broke otherwise."""


class _Poll(NamedTuple):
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
        hand_back: Callable[[list[Pending]], None],
    ) -> None:
        self._metadata, self._start, self._hand_back = metadata, start, hand_back
        self._running: asyncio.Task[None] | None = None
        self._stream: ClientStream | None = None
        self.is_open = False
        """Whether the coordinator has confirmed the stream, and it has not broken since."""
        self._coordinator = ""
        self._request = pb.ConsumeRequest()
        """The next request, which holds the credit of a poll that has not been sent yet."""
        self._unsent: deque[Pending] = deque()
        self.unconfirmed: deque[Pending] = deque()
        """The settlements that were accepted and are not answered yet, whether sent or not."""
        self._poll: _Poll | None = None
        self._uncommitted: list[bytes] = []
        self._to_send: asyncio.Future[None] | None = None
        self._quiet_s = 0
        self._is_idle = False
        self._results_wait_ms: int | None = None
        """The shortest `results_wait_ms` of the settlements that wait to be sent, or None."""

    def open_soon(self) -> None:
        """Connect in the background, unless that is under way."""
        if self._running is None or self._running.done():
            self._running = asyncio.get_running_loop().create_task(self._keep_open())

    def poll(self, count: int, wait_ms: int, answer: Callable[[PollAnswer], None]) -> None:
        """Ask an open stream for messages. `answer` is called once."""
        self._poll = _Poll(wait_ms, answer)
        self._request.credit, self._request.wait_ms = count, wait_ms
        self._wake_writer()

    def end_poll(self) -> None:
        """End the current poll now. It returns the messages that are already in transit, if any."""
        if self._poll is not None and self._request.credit:
            self._request = pb.ConsumeRequest()
            self._answer_poll(None)
        elif self._poll is not None:
            self._request.withdraw_credit = True
            self._wake_writer()

    def settle(self, pending: Pending, results_wait_ms: int) -> None:
        """Send a settlement on an open stream. The node may delay its result by `results_wait_ms`."""
        if self._results_wait_ms is None or results_wait_ms < self._results_wait_ms:
            self._results_wait_ms = results_wait_ms
        self._unsent.append(pending)
        self.unconfirmed.append(pending)
        self._wake_writer()

    def hurry_results(self) -> None:
        """Ask the node to send the results of all settlements so far as soon as they are committed."""
        if self.unconfirmed:
            self._results_wait_ms = 0
            self._wake_writer()

    def drop(self) -> None:
        """Break the stream. The coordinator releases the messages that it has not sent."""
        stream, self._stream, self.is_open = self._stream, None, False
        if stream is not None:
            stream.cancel()
        pending, self._request = list(self.unconfirmed), pb.ConsumeRequest()
        self._unsent.clear()
        self._results_wait_ms = None
        self.unconfirmed.clear()
        self._hand_back(pending)
        self._answer_poll(None)

    async def close(self) -> None:
        """End the stream and the attempts to open one."""
        if self._running is not None:
            self._running.cancel()
            await asyncio.wait([self._running])

    # Connecting.

    async def _keep_open(self) -> None:
        """Open streams, one after another, until one is idle or too many attempts have failed.

        This reconnects even while the worker is busy, because a new coordinator waits for the worker to
        report which messages it holds.
        """
        backoff = Backoff(RETRY_MS_FIRST, RETRY_MS_MAX, self._metadata.environment.random)
        self._is_idle = False
        await self._metadata.learn_spare_addresses(self._metadata.candidates()[0])
        while backoff.failures < ATTEMPTS:
            hint, self._coordinator = self._coordinator, ""
            connections, previous_id = self._metadata.connections, self._start.previous_consumer_id
            connection = connections.to(hint) if hint else self._metadata.candidates()[0]
            error = await self._use(connection)
            if self._is_idle:
                return
            if error is None or isinstance(error, ConnectionLost):
                self._metadata.note_silent(connection.address)
            if self._start.previous_consumer_id != previous_id:
                backoff.reset()
            if error is not None and not error.retriable:
                await asyncio.sleep(REFUSED_S)
                return
            self._coordinator = error.metadata.get("leader_address", "") if error else ""
            if hint or not self._coordinator:
                await asyncio.sleep(backoff.next_ms() / 1_000)

    async def _use(self, connection: Connection) -> ClientError | None:
        """Run one stream until it ends. Return the error that ended it, or None if it fell silent."""
        loop, tasks = asyncio.get_running_loop(), list[asyncio.Task[ClientError | None]]()
        try:
            stream = self._stream = await connection.stream(CONSUME)
            self._quiet_s, self._start.held_receipts[:] = 0, self._uncommitted
            work = self._read(stream, connection), self._write(stream), self._watch()
            tasks += map(loop.create_task, work)
            await asyncio.wait([tasks[0], tasks[2]], return_when=asyncio.FIRST_COMPLETED)
            if tasks[0].done():
                return tasks[0].result()
        except ClientError as error:
            return error
        except TransportError as failure:
            return from_transport(failure, connection.address)
        finally:
            self.drop()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        return None

    async def _watch(self) -> None:
        """Return when the stream is silent or unused. A blocked event loop counts as one second."""
        while True:
            await asyncio.sleep(1)
            self._quiet_s += 1
            if self.unconfirmed or not self.is_open:
                limit_s = SILENCE_S
            else:
                limit_s = SILENCE_S + self._poll.wait_ms // 1_000 if self._poll else IDLE_S
            if self._quiet_s > limit_s:
                self._is_idle = self.is_open and not (self.unconfirmed or self._poll)
                return

    # Reading.

    async def _read(self, stream: ClientStream, connection: Connection) -> ClientError:
        def take(response: pb.ConsumeResponse, _: int) -> None:
            if stream is self._stream:
                self._take(response)

        def is_waiting() -> bool:
            return bool(self.unconfirmed or self._poll or not self.is_open)

        error = await received(stream, connection, pb.ConsumeResponse, take, is_waiting)
        if isinstance(error, QueueUnknown):
            self._answer_poll(error)  # A call of Receive could not say that the queue was deleted.
        return error

    def _take(self, response: pb.ConsumeResponse) -> None:
        self._quiet_s = 0
        if not self.is_open:
            self.is_open, self._uncommitted = True, []
            self._start.previous_consumer_id = response.consumer_id
            return
        results, taken = response.results[:], 0
        while taken < len(results):
            settlement, outcome = self.unconfirmed.popleft()
            first, taken = taken, taken + len(settlement.receipts)
            if not outcome.done():
                outcome.set_result(results[first:taken])
        for run in response.messages if response.uncommitted else ():
            self._uncommitted += run.receipts
        del self._uncommitted[: len(self._uncommitted) - response.uncommitted]
        if response.credit_ended:
            self._answer_poll(response)

    def _answer_poll(self, response: PollAnswer) -> None:
        poll, self._poll = self._poll, None
        if poll is not None:
            poll.answer(response)

    # Writing.

    def _wake_writer(self) -> None:
        if len(self.unconfirmed) + (self._poll is not None) == 1:
            self._quiet_s = 0  # The wait for an answer begins now.
        if self._to_send is not None and not self._to_send.done():
            self._to_send.set_result(None)

    async def _write(self, stream: ClientStream) -> None:
        loop, request = asyncio.get_running_loop(), pb.ConsumeRequest(start=self._start)
        with suppress(TransportError):  # The reader learns why the stream has ended.
            while True:
                await stream.send(request.SerializeToString())
                while not (
                    self._results_wait_ms is not None
                    or self._request.credit
                    or self._request.withdraw_credit
                ):
                    self._to_send = loop.create_future()
                    await self._to_send
                request = self._next_request()

    def _next_request(self) -> pb.ConsumeRequest:
        """Build one request from the pending credit and settlements.

        Consecutive acknowledgements are merged, because the coordinator handles them at once.
        """
        request, self._request = self._request, pb.ConsumeRequest()
        if self._results_wait_ms is not None:
            request.results_wait_ms = self._results_wait_ms
        room, acknowledgements = SETTLE_RECEIPTS_MAX, None
        while self._unsent and (room := room - len(self._unsent[0][0].receipts)) >= 0:
            settlement, _ = self._unsent.popleft()
            if settlement.disposition == pb.DISPOSITION_ACK and acknowledgements is not None:
                acknowledgements.extend(settlement.receipts)
            else:
                request.settlements.append(settlement)
                is_ack = settlement.disposition == pb.DISPOSITION_ACK
                acknowledgements = request.settlements[-1].receipts if is_ack else None
        if not self._unsent:
            self._results_wait_ms = None
        return request
