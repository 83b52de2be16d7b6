"""Serves StreamingPull. One task delivers messages, and another reads the client's requests.

Leases outlive their stream, as in Pub/Sub, because a client that reconnects still works on its
messages. The cluster's client hides a failover. A longer outage ends the stream with UNAVAILABLE,
after which Google's clients open a new one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from typing import Final

from grpc.aio import ServicerContext

from streamlog.gateways.pubsub import leases
from streamlog.gateways.pubsub.api import Proto, in_range, invalid, pb
from streamlog.gateways.pubsub.caller import Caller
from streamlog.gateways.pubsub.definitions import DEADLINE_S_MAX, DEADLINE_S_MIN
from streamlog.gateways.pubsub.flow_control import Window

_FIRST_ONLY: Final = ("max_outstanding_messages", "max_outstanding_bytes", "protocol_version")


class Stream:
    """One call of StreamingPull, which begins with the request `first`."""

    def __init__(
        self, caller: Caller, first: Proto, context: ServicerContext[Proto, Proto]
    ) -> None:
        self._caller, self._first, self._context = caller, first, context
        self._queue = caller.queue(first.subscription)
        self._lease_s = _lease_s(first)
        self._window = Window(first.max_outstanding_messages, first.max_outstanding_bytes)
        self._writing = asyncio.Lock()

    async def run(self, requests: AsyncIterator[Proto]) -> None:
        """Serve until the client closes its side. Raises Refusal or ClientError."""
        with self._caller.pulls.holding(1):
            await self._caller.subscription(self._queue)
            await self._context.send_initial_metadata(())
            await self._settle(self._first)
            self._caller.windows[self._window] = self._queue
            try:
                async with asyncio.TaskGroup() as tasks:
                    delivering = tasks.create_task(self._deliver())
                    async for request in requests:
                        await self._handle(request)
                    async with self._writing:  # A call cannot end in the middle of a response.
                        delivering.cancel()
            except ExceptionGroup as errors:
                raise errors.exceptions[0] from None
            finally:
                del self._caller.windows[self._window]

    async def _deliver(self) -> None:
        caller, queue = self._caller, self._queue
        while True:
            count = await self._window.room(partial(caller.receipts.ended, queue))
            if found := await leases.receive(caller, queue, count, leases.WAIT_S, self._lease_s):
                for receipt, each in found.items():
                    self._window.add(receipt, each.message.ByteSize())
                await self._write(pb.StreamingPullResponse(received_messages=found.values()))

    async def _handle(self, request: Proto) -> None:
        for field in _FIRST_ONLY:
            if getattr(request, field):
                raise invalid(f"Only the first request of a stream may set {field}.")
        if request.stream_ack_deadline_seconds:
            self._lease_s = _lease_s(request)
        await self._settle(request)
        if self._first.protocol_version:  # Such clients reconnect unless their pings are answered.
            await self._write(pb.StreamingPullResponse())

    async def _settle(self, request: Proto) -> None:
        acked, modified = request.ack_ids, request.modify_deadline_ack_ids
        if len(modified) != len(request.modify_deadline_seconds):
            raise invalid("Give one modify_deadline_seconds for each of modify_deadline_ack_ids.")
        if not (acked or modified):
            return
        leases.check_settlement([*acked, *modified], request.modify_deadline_seconds)
        by_deadline: dict[int | None, list[str]] = {None: list(acked)} if acked else {}
        for ack_id, seconds in zip(modified, request.modify_deadline_seconds, strict=True):
            by_deadline.setdefault(seconds, []).append(ack_id)
        response = pb.StreamingPullResponse()
        for seconds, ack_ids in by_deadline.items():
            failed = set(await leases.settle(self._caller, self._queue, ack_ids, seconds))
            results = response.modify_ack_deadline_confirmation
            results = response.acknowledge_confirmation if seconds is None else results
            for each in ack_ids:
                (results.invalid_ack_ids if each in failed else results.ack_ids).append(each)
        if (await self._caller.subscription(self._queue)).enable_exactly_once_delivery:
            await self._write(response)

    async def _write(self, response: Proto) -> None:
        """Send a response. Clients take the subscription's properties from every one."""
        subscription = await self._caller.subscription(self._queue)
        properties = response.subscription_properties
        properties.exactly_once_delivery_enabled = subscription.enable_exactly_once_delivery
        properties.message_ordering_enabled = subscription.enable_message_ordering
        async with self._writing:
            await self._context.write(response)


def _lease_s(request: Proto) -> int:
    seconds = request.stream_ack_deadline_seconds
    return in_range("stream_ack_deadline_seconds", seconds, DEADLINE_S_MIN, DEADLINE_S_MAX)
