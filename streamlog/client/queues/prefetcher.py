"""Polls a queue for messages, and holds those that the application has not taken yet.

Invariant: the application gets a message only within its lease, by this machine's clock.
Invariant: a prefetched message that is not taken within half of its lease is released, which does
not count as a delivery.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from math import ceil, inf
from typing import Any, Final

from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.errors import ClientError, closed, copy_of
from streamlog.client.queues.calls import call_queues
from streamlog.client.queues.message import Message, MessageSource
from streamlog.client.queues.receipts import record_of
from streamlog.client.queues.settler import Outcome
from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX
from streamlog.v1 import queue_service_pb2 as pb

POLL_MS: Final = 5_000
ANSWER_S: Final = 0.5
"""A poll younger than this may have its answer on the way, so a shutdown waits for it."""


class Prefetcher:
    """The receiving side of one `Queue`. `release` starts to return messages to the cluster."""

    def __init__(
        self,
        queue: MessageSource[Any],
        metadata: ClusterMetadata,
        release: Callable[[Iterable[Message[Any]]], list[Outcome]],
        prefetch: int,
        lease_ms: int | None,
    ) -> None:
        self._queue, self._metadata, self._release = queue, metadata, release
        self._prefetch, self._lease_ms = prefetch, lease_ms
        self._prefetched: deque[Message[Any]] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._polling: asyncio.Task[ClientError | None] | None = None
        self._polled_at_s = 0.0
        self.wanted = 0
        """How many messages the callers of `take` are waiting for."""
        self.is_closed = False

    async def take(self, count: int, timeout_ms: float | None) -> list[Message[Any]]:
        """Return up to `count` messages as soon as there is one, or none after the timeout."""
        loop = asyncio.get_running_loop()
        deadline_s = inf if timeout_ms is None else loop.time() + timeout_ms / 1_000
        self.wanted += count
        try:
            while not self._has_messages():
                await self._await_poll(min(max(0, deadline_s - loop.time()), POLL_MS / 1_000))
                if loop.time() >= deadline_s and not self._has_messages():
                    break
        finally:
            self.wanted -= count
        return [self._prefetched.popleft() for _ in range(min(count, len(self._prefetched)))]

    async def give_back(self) -> list[Outcome]:
        """End the poll, and start to release what was leased and not handed out."""
        if (polling := self._polling) is not None and not polling.done():
            left_s = self._polled_at_s + ANSWER_S - asyncio.get_running_loop().time()
            await asyncio.wait([polling], timeout=max(0, left_s))
            polling.cancel()  # The node releases what it was about to deliver.
            await asyncio.wait([polling])
        return self._release_prefetched()

    async def _await_poll(self, wait_s: float) -> None:
        """Wait for the shared poll. It outlives its callers, so a cancelled wait loses no message."""
        polling = self._polling
        if polling is None or polling.done():
            polling = self._polling = asyncio.ensure_future(self._poll(ceil(wait_s * 1_000)))
            await asyncio.wait([polling])
        else:
            await asyncio.wait([polling], timeout=wait_s)
        if self.is_closed:
            raise closed("queue")
        if polling.done() and not polling.cancelled() and (error := polling.result()):
            raise copy_of(error)

    async def _poll(self, wait_ms: int) -> ClientError | None:
        loop = asyncio.get_running_loop()
        count = min(max(self.wanted, self._prefetch), RECEIVE_MESSAGES_MAX)
        request = pb.ReceiveRequest(
            queue=self._queue.name, max_messages=count, wait_ms=wait_ms, lease_ms=self._lease_ms
        )
        sent_s = self._polled_at_s = loop.time()
        try:
            answer = await call_queues(self._metadata, request, pb.ReceiveResponse)
        except ClientError as error:
            return error
        self._release_prefetched()
        at_s, lease_ms = sent_s + answer.waited_ms / 1_000, answer.lease_ms
        self._prefetched.extend(self._message(each, lease_ms, at_s) for each in answer.messages)
        left_s = at_s + lease_ms / 1_000 - loop.time()
        self._timer = loop.call_later(left_s / 2, self._release_prefetched)
        return None

    def _message(self, sent: pb.QueueMessage, lease_ms: int, leased_at_s: float) -> Message[Any]:
        lease = sent.deliveries, sent.receipt, lease_ms, leased_at_s
        return Message(*record_of(sent), *lease, self._queue, is_last_delivery=sent.last_delivery)

    def _has_messages(self) -> bool:
        """Return whether messages are prefetched, after releasing expired ones.

        The timer alone is too late if the application has blocked the event loop.
        """
        if self._prefetched:
            first = self._prefetched[0]
            if asyncio.get_running_loop().time() >= first.leased_at_s + first.lease_ms / 1_000:
                self._release_prefetched()
        return bool(self._prefetched)

    def _release_prefetched(self) -> list[Outcome]:
        if self._timer is not None:
            self._timer.cancel()
        outcomes = self._release(self._prefetched)
        self._prefetched.clear()
        return outcomes
