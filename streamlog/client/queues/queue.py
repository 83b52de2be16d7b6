"""A worker's end of a queue.

Invariant: a message is handed to the application only within its lease, by this machine's clock.
Invariant: what was prefetched and not handed out goes back after half its lease, uncounted.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from math import ceil, inf
from typing import Any, Final, Self

from streamlog.client.arguments import check_range, check_text, several, whole_number
from streamlog.client.connections.cluster_metadata import CallPolicy, ClusterMetadata
from streamlog.client.errors import ClientError, WrongUse, closed, copy_of
from streamlog.client.home import Home
from streamlog.client.queues.calls import call_queues
from streamlog.client.queues.handlers import Handlers
from streamlog.client.queues.message import Duration, Message, duration_ms, error_text
from streamlog.client.queues.receipts import record_of
from streamlog.client.queues.settler import Outcome, Settler
from streamlog.client.security import Security
from streamlog.client.transport import Environment
from streamlog.model.settings.queue import (
    DURATION_MS_MAX,
    RECEIVE_MESSAGES_MAX,
    SETTLE_RECEIPTS_MAX,
)
from streamlog.v1 import queue_service_pb2 as pb

POLL_MS: Final = 5_000
CLOSE_S: Final = 3.0
"""For settlements that are on their way; the rest comes again after its lease."""

Received = Message[Awaitable[bool]]
Messages = Message[Any] | Iterable[Message[Any]]


class Queue:
    """Receives messages and settles them; an asynchronous context manager, and an iterator.

    Args:
        bootstrap: "host:port,host:port" of some nodes.
        name: Of the queue.
        prefetch: Messages that are leased at a time, 1 to 1,000; more when more are asked for.
        lease_ms: Instead of the queue's lease.ms.
        client_id, policy, security, environment: As of `Client`.

    What settles `messages` takes one or several, and returns once that is committed: False if a lease had
    ended, so that another worker may get the message. Calls raise ClientError, QueueUnknown for one.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        name: str,
        *,
        prefetch: int = 1,
        lease_ms: int | None = None,
        client_id: str = "",
        policy: CallPolicy | None = None,
        security: Security | None = None,
        environment: Environment | None = None,
    ) -> None:
        check_text(name=name)
        check_range("lease_ms", lease_ms, 100, DURATION_MS_MAX, none=True)
        self.name, self._lease_ms = name, lease_ms and int(lease_ms)
        self._prefetch = whole_number("prefetch", prefetch, 1, RECEIVE_MESSAGES_MAX)
        self._metadata = ClusterMetadata(
            bootstrap,
            client_id=client_id,
            policy=policy,
            security=security,
            environment=environment,
        )
        self._home = Home("queue")
        # A reject can be refused, which must not take other settlements with it.
        self._settler, self._rejecter = (Settler(self._metadata, name) for _ in range(2))
        self._prefetched: deque[Received] = deque()
        self._give_back: asyncio.TimerHandle | None = None
        self._polling: asyncio.Task[ClientError | None] | None = None
        self._wanted = 0
        self._handlers: Handlers | None = None
        self._is_closed = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Give back what was prefetched, and end the connections."""
        self._home.check()
        self._is_closed = True
        if self._polling is not None:
            self._polling.cancel()
        self._release_prefetched()
        if tasks := [
            t for t in (self._polling, self._settler.sending, self._rejecter.sending) if t
        ]:
            await asyncio.wait(tasks, timeout=CLOSE_S)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        await self._metadata.connections.close()

    async def __aiter__(self) -> AsyncIterator[Received]:
        """Messages one by one, for ever."""
        while True:
            yield (await self.receive())[0]

    async def receive(self, count: int = 1, *, timeout_ms: float | None = None) -> list[Received]:
        """Up to `count` messages, as soon as there is one; none after `timeout_ms`."""
        count = whole_number("count", count, 1, RECEIVE_MESSAGES_MAX)
        check_range("timeout_ms", timeout_ms, 0, inf, none=True)
        self._check_open()
        loop = asyncio.get_running_loop()
        deadline_s = inf if timeout_ms is None else loop.time() + timeout_ms / 1_000
        self._wanted += count
        try:
            while not self._has_messages():
                await self._await_poll(min(max(0, deadline_s - loop.time()), POLL_MS / 1_000))
                if loop.time() >= deadline_s and not self._has_messages():
                    break
        finally:
            self._wanted -= count
        return [self._prefetched.popleft() for _ in range(min(count, len(self._prefetched)))]

    async def run(
        self,
        handler: Callable[[Received], Awaitable[object]],
        *,
        concurrency: int = 16,
        extend_ms: float = 3_600_000,
    ) -> None:
        """Hand each message to a `handler`, `concurrency` at a time, until `stop`.

        Unless the handler settles it, a message is acknowledged when the handler returns, and nacked when
        it raises. Its lease is extended while the handler runs, for `extend_ms` at most.
        """
        if self._handlers is not None:
            raise WrongUse("the queue runs a handler already; make another one for a second")
        self._handlers = Handlers(self.receive, handler, concurrency, extend_ms)
        try:
            await self._handlers.run()
        finally:
            self._handlers = None

    def stop(self) -> None:
        """End `run` as soon as the handlers that run now have returned."""
        if self._handlers is not None:
            self._handlers.stop()

    async def ack(self, messages: Messages) -> bool:
        """They are done."""
        return await self._settle(messages, pb.DISPOSITION_ACK)

    async def nack(
        self, messages: Messages, *, delay: Duration | None = None, error: object = ""
    ) -> bool:
        """They failed, and come again after a `delay`: seconds, a timedelta, by default the queue's
        backoff. After its last delivery a message becomes a dead letter that tells the `error`."""
        return await self._settle(messages, pb.DISPOSITION_NACK, duration_ms("delay", delay), error)

    async def reject(self, messages: Messages, error: object = "") -> bool:
        """They become dead letters that tell the `error`."""
        return await self._settle(messages, pb.DISPOSITION_REJECT, None, error)

    async def release(self, messages: Messages) -> bool:
        """They were not begun: they come again at once, and this delivery does not count."""
        return await self._settle(messages, pb.DISPOSITION_RELEASE)

    async def extend(self, messages: Messages, duration: Duration | None = None) -> bool:
        """Their leases begin anew, for a `duration` in seconds or as a timedelta; default: as before."""
        return await self._settle(
            messages, pb.DISPOSITION_EXTEND, duration_ms("duration", duration)
        )

    async def _settle(
        self, given: Messages, how: pb.Disposition, for_ms: int | None = None, error: object = ""
    ) -> bool:
        self._check_open()
        messages = [given] if isinstance(given, Message) else several("messages", given)
        for each in messages:
            if not isinstance(each, Message) or getattr(each.queue, "name", "") != self.name:
                raise TypeError(f"{each!r:.200} is no message of the queue {self.name}")
        results: set[pb.SettleResult] = set()
        for outcome in self._send(messages, how, for_ms, error_text(error)):
            if isinstance(told := await outcome, ClientError):
                raise told
            results.update(told)
        if how == pb.DISPOSITION_EXTEND:
            return results <= {pb.SETTLE_RESULT_OK}
        for each in messages:
            each.is_settled = True
        return pb.SETTLE_RESULT_LEASE_ENDED not in results

    def _send(
        self, messages: Iterable[Received], how: pb.Disposition, for_ms: int | None, error: str
    ) -> list[Outcome]:
        settler = self._rejecter if how == pb.DISPOSITION_REJECT else self._settler
        receipts, step = [each.receipt for each in messages], SETTLE_RECEIPTS_MAX
        return [
            settler.add(
                pb.Settlement(receipts=part, disposition=how, duration_ms=for_ms, error=error)
            )
            for part in (receipts[first : first + step] for first in range(0, len(receipts), step))
        ]

    async def _await_poll(self, wait_s: float) -> None:
        """Callers share one, and it outlives them: a cancelled wait loses no message."""
        polling = self._polling
        if polling is None or polling.done():
            polling = self._polling = asyncio.ensure_future(self._poll(ceil(wait_s * 1_000)))
            await asyncio.wait([polling])
        else:
            await asyncio.wait([polling], timeout=wait_s)
        self._check_open()
        if polling.done() and (error := polling.result()):
            raise copy_of(error)

    async def _poll(self, wait_ms: int) -> ClientError | None:
        loop = asyncio.get_running_loop()
        count = min(max(self._wanted, self._prefetch), RECEIVE_MESSAGES_MAX)
        request = pb.ReceiveRequest(
            queue=self.name, max_messages=count, wait_ms=wait_ms, lease_ms=self._lease_ms
        )
        sent_s = loop.time()
        try:
            answer = await call_queues(self._metadata, request, pb.ReceiveResponse)
        except ClientError as error:
            return error
        self._release_prefetched()
        at_s, lease_ms = sent_s + answer.waited_ms / 1_000, answer.lease_ms
        self._prefetched.extend(self._message(each, lease_ms, at_s) for each in answer.messages)
        left_s = at_s + lease_ms / 1_000 - loop.time()
        self._give_back = loop.call_later(left_s / 2, self._release_prefetched)
        return None

    def _message(self, told: pb.QueueMessage, lease_ms: int, leased_at_s: float) -> Received:
        return Message(*record_of(told), told.deliveries, told.receipt, lease_ms, leased_at_s, self)

    def _has_messages(self) -> bool:
        """The timer comes too late when the application has blocked the loop."""
        if self._prefetched:
            first = self._prefetched[0]
            if asyncio.get_running_loop().time() >= first.leased_at_s + first.lease_ms / 1_000:
                self._release_prefetched()
        return bool(self._prefetched)

    def _release_prefetched(self) -> None:
        if self._give_back is not None:
            self._give_back.cancel()
        self._send(self._prefetched, pb.DISPOSITION_RELEASE, None, "")
        self._prefetched.clear()

    def _check_open(self) -> None:
        self._home.check()
        if self._is_closed:
            raise closed("queue")
