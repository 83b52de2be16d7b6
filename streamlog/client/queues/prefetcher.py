"""Polls a queue for messages, and holds those that the application has not taken yet.

A poll travels on the queue's stream if that is open, and is a call of Receive otherwise.

Invariant: the application gets a message only within its lease, by this machine's clock.
Invariant: a prefetched message that is not taken within half of its lease is released, which does
not count as a delivery.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from math import ceil, inf
from typing import Any, Final

from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.errors import ClientError, closed_error, copy_error
from streamlog.client.log import LOG
from streamlog.client.queues.calls import call_queue_service
from streamlog.client.queues.consume_stream import ConsumeStream, PollAnswer, SettlementFuture
from streamlog.client.queues.message import Message, SettlingQueue
from streamlog.client.queues.receipts import headers_from_record, record_from_queue_message
from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX
from streamlog.v1 import queue_service_pb2 as pb

POLL_MS: Final = 5_000
YIELD_AFTER_S: Final = 0.01
"""If the event loop has not run for this long, taking a prefetched message first yields to it."""
LOOP_TURNS_TO_SEND: Final = 4
"""How many iterations of the event loop it takes for a queued ack or nack to be sent."""
UNCLAIMED_MESSAGE_HOLD_S: Final = 0.5
"""How long received messages stay buffered if their caller has already stopped waiting.

After that, they are released back to the queue.
"""
WARN_AFTER_S: Final = 3.0
POLL_ANSWER_WAIT_S: Final = 0.5
"""How long a shutdown waits at most for a running request for messages, from its start if unary.

The response may already be in transit, with messages that must be released.
"""


class Prefetcher:
    """Polls for one `Queue`'s messages, and buffers those that the application has not taken yet.

    `release` is a function that starts to return messages to the cluster.
    """

    def __init__(
        self,
        queue: SettlingQueue[Any],
        metadata: ClusterMetadata,
        stream: ConsumeStream,
        release: Callable[[Iterable[Message[Any]]], list[SettlementFuture]],
        prefetch: int,
        lease_ms: int | None,
    ) -> None:
        self._queue = queue
        self._metadata = metadata
        self._release = release
        self._stream = stream
        self._prefetch_count = prefetch
        self._lease_ms = lease_ms
        self._prefetched: deque[Message[Any]] = deque()
        self._release_timer: asyncio.TimerHandle | None = None
        self._release_at_s = inf
        self._last_yield_at_s = -inf
        self._current_poll: asyncio.Future[ClientError | None] | None = None
        self._polled_at_s: float | None = None
        self._outage_warning_at_s: float | None = None
        """When to log that polls keep failing. It is None after a successful one."""
        self._loop: asyncio.AbstractEventLoop
        """The event loop, set by the first `take`. Python 3.11 needs a system call to look it up."""
        self.awaited_message_count = 0
        """How many messages the callers of `take` are waiting for."""
        self.is_closed = False

    async def take(self, count: int, timeout_ms: float | None) -> list[Message[Any]]:
        """Wait for at least one message, and return up to `count`. Return [] after the timeout."""
        loop = self._loop = asyncio.get_running_loop()
        deadline_s = inf if timeout_ms is None else loop.time() + timeout_ms / 1_000
        self.awaited_message_count += count
        try:
            if self._prefetched and loop.time() > self._last_yield_at_s + YIELD_AFTER_S:
                # Otherwise a caller that never awaits anything else would send no settlements.
                for _ in range(LOOP_TURNS_TO_SEND):
                    await asyncio.sleep(0)
                self._last_yield_at_s = loop.time()
                if self.is_closed:
                    raise closed_error("queue")
            while not self._has_messages():
                await self._await_poll(min(max(0, deadline_s - loop.time()), POLL_MS / 1_000))
                if loop.time() >= deadline_s and not self._has_messages():
                    break
        finally:
            self.awaited_message_count -= count
        return [self._prefetched.popleft() for _ in range(min(count, len(self._prefetched)))]

    def take_one(self) -> Message[Any] | None:
        """Return a prefetched message without waiting, or None if the caller must await `take`."""
        if not self._prefetched:
            return None
        take_directly_until_s = min(self._last_yield_at_s + YIELD_AFTER_S, self._release_at_s)
        return self._prefetched.popleft() if self._loop.time() < take_directly_until_s else None

    async def end_poll_and_release(self) -> list[SettlementFuture]:
        """End the poll, and start to release the messages that the application has not taken."""
        if (poll_future := self._current_poll) is not None and not poll_future.done():
            if isinstance(poll_future, asyncio.Task):
                remaining_s = (
                    (self._polled_at_s or 0)
                    + POLL_ANSWER_WAIT_S
                    - asyncio.get_running_loop().time()
                )
                await asyncio.wait([poll_future], timeout=max(0, remaining_s))
                poll_future.cancel()  # The node releases what it was about to deliver.
            else:
                self._stream.end_poll()
                await asyncio.wait([poll_future], timeout=POLL_ANSWER_WAIT_S)
                if not poll_future.done():
                    self._stream.abort_stream()
            await asyncio.wait([poll_future])
        if self._release_timer is not None:
            self._release_timer.cancel()
            self._release_timer = None
        return self._release_prefetched()

    async def _await_poll(self, wait_s: float) -> None:
        """Wait for the running request for messages, or start one if there is none.

        Callers share that request, and it continues if they are cancelled, so no message is lost.
        """
        poll_future = self._current_poll
        if poll_future is None or poll_future.done():
            poll_future = self._current_poll = self._start_poll(ceil(wait_s * 1_000))
            poll_end_future = self._loop.create_future()  # This costs a fraction of `asyncio.wait`.
            poll_future.add_done_callback(
                lambda _: None if poll_end_future.done() else poll_end_future.set_result(None)
            )
            await poll_end_future
        else:
            await asyncio.wait([poll_future], timeout=wait_s)
        if self.is_closed:
            raise closed_error("queue")
        if poll_future.done() and not poll_future.cancelled() and (error := poll_future.result()):
            raise copy_error(error)

    def _start_poll(self, wait_ms: int) -> asyncio.Future[ClientError | None]:
        loop = self._loop
        max_messages = min(
            max(self.awaited_message_count, self._prefetch_count), RECEIVE_MESSAGES_MAX
        )
        if wait_ms and self._polled_at_s is not None:  # A single poll is not worth a stream.
            self._stream.open_in_background()
        sent_at_s = self._polled_at_s = loop.time()
        if not (wait_ms and self._stream.is_open):
            return loop.create_task(self._receive(max_messages, wait_ms, sent_at_s))
        poll_future: asyncio.Future[ClientError | None] = loop.create_future()
        self._stream.poll(
            max_messages, wait_ms, partial(self._on_stream_response, poll_future, sent_at_s)
        )
        return poll_future

    async def _receive(
        self, max_messages: int, wait_ms: int, sent_at_s: float
    ) -> ClientError | None:
        request = pb.ReceiveRequest(
            queue=self._queue.name,
            max_messages=max_messages,
            wait_ms=wait_ms,
            lease_ms=self._lease_ms,
        )
        try:
            response = await call_queue_service(
                self._metadata,
                request,
                pb.ReceiveResponse,
                on_failure=self._warn_if_outage_persists,
            )
        except ClientError as error:
            return error
        self._outage_warning_at_s = None
        lease_arguments = response.lease_ms, sent_at_s + response.waited_ms / 1_000, self._queue
        self._store_prefetched(
            [
                Message(
                    *record_from_queue_message(message),
                    message.deliveries,
                    message.receipt,
                    *lease_arguments,
                    is_last_delivery=message.last_delivery,
                    is_redelivered=message.redelivered or message.deliveries > 1,
                )
                for message in response.messages
            ]
        )
        return None

    def _warn_if_outage_persists(self, error: ClientError) -> None:
        """Log one warning if polls keep failing, which would otherwise look like an empty queue."""
        if self._outage_warning_at_s is None:
            self._outage_warning_at_s = self._loop.time() + WARN_AFTER_S
        elif self._loop.time() >= self._outage_warning_at_s:
            self._outage_warning_at_s = inf
            LOG.warning("queue_unreachable", extra={"queue": self._queue.name, "error": str(error)})

    def _on_stream_response(
        self,
        poll_future: asyncio.Future[ClientError | None],
        sent_at_s: float,
        response: PollAnswer,
    ) -> None:
        if isinstance(response, ClientError):
            poll_future.set_result(response)
            return
        if response is not None:
            self._outage_warning_at_s = None
            leased_at_s = sent_at_s + response.waited_ms / 1_000
            self._store_prefetched(
                [
                    message
                    for message_run in response.messages
                    for message in _messages_from_proto(
                        message_run, response.lease_ms, leased_at_s, self._queue
                    )
                ]
            )
        poll_future.set_result(None)

    def _store_prefetched(self, messages: list[Message[Any]]) -> None:
        """Buffer the messages of a response, and release any older ones that are still buffered.

        A timer releases the new messages if nobody takes them within half of their remaining lease.
        """
        self._release_prefetched()
        if messages:
            self._prefetched.extend(messages)
            lease_ends_at_s = messages[0].leased_at_s + messages[0].lease_ms / 1_000
            now_s = self._last_yield_at_s = self._loop.time()
            self._release_at_s = (now_s + lease_ends_at_s) / 2
            if not self.awaited_message_count:
                self._release_at_s = min(self._release_at_s, now_s + UNCLAIMED_MESSAGE_HOLD_S)
            if self._release_timer is None or self._release_timer.when() > self._release_at_s:
                self._set_release_timer()

    def _set_release_timer(self) -> None:
        if self._release_timer is not None:
            self._release_timer.cancel()
        self._release_timer = self._loop.call_at(
            self._release_at_s, self._on_release_timer, self._release_at_s
        )

    def _on_release_timer(self, scheduled_at_s: float) -> None:
        """Return the prefetched messages to the queue if they have waited too long.

        If newer messages have replaced those that the timer was set for, restart the timer instead.
        """
        self._release_timer = None
        if self._release_at_s <= scheduled_at_s:
            self._release_prefetched()
        elif self._prefetched:
            self._set_release_timer()

    def _has_messages(self) -> bool:
        """Release the prefetched messages if their lease has ended, and return whether any remain.

        The release timer alone would be too late if the application has blocked the event loop.
        """
        if self._prefetched:
            oldest_message = self._prefetched[0]
            if self._loop.time() >= oldest_message.leased_at_s + oldest_message.lease_ms / 1_000:
                self._release_prefetched()
        return bool(self._prefetched)

    def _release_prefetched(self) -> list[SettlementFuture]:
        release_futures = self._release(self._prefetched) if self._prefetched else []
        self._prefetched.clear()
        return release_futures


def _messages_from_proto(
    message_run: pb.DeliveredMessages, lease_ms: int, leased_at_s: float, queue: SettlingQueue[Any]
) -> list[Message[Any]]:
    topic = message_run.topic
    partition = message_run.partition
    deliveries = message_run.deliveries
    is_last_delivery = message_run.last_delivery
    is_redelivered = message_run.redelivered
    fields_per_message = zip(
        itertools.count(message_run.offset),
        message_run.timestamps_ms[:],
        message_run.records[:],
        message_run.receipts[:],
    )
    return [
        Message(
            topic,
            partition,
            offset,
            timestamp_ms,
            record.key if record.HasField("key") else None,
            record.value or (b"" if record.HasField("value") else None),
            headers_from_record(record) if record.headers else (),
            deliveries,
            receipt,
            lease_ms,
            leased_at_s,
            queue,
            False,
            is_last_delivery,
            True,
            is_redelivered,
        )
        for offset, timestamp_ms, record, receipt in fields_per_message
    ]
