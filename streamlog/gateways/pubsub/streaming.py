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
from streamlog.gateways.pubsub.api import Proto, invalid_argument, pb, require_in_range
from streamlog.gateways.pubsub.caller import PubSubCaller
from streamlog.gateways.pubsub.definitions import DEADLINE_S_MAX, DEADLINE_S_MIN
from streamlog.gateways.pubsub.flow_control import PullWindow

_FIRST_REQUEST_FIELDS: Final = (
    "max_outstanding_messages",
    "max_outstanding_bytes",
    "protocol_version",
)


class StreamingPullCall:
    """Serves one StreamingPull call: it delivers a subscription's messages and handles their acks.

    The call's first request names the subscription and sets the flow control limits.
    """

    def __init__(
        self, caller: PubSubCaller, first: Proto, context: ServicerContext[Proto, Proto]
    ) -> None:
        self._caller = caller
        self._first_request = first
        self._context = context
        self._queue = caller.queue_name_of(first.subscription)
        self._lease_s = _requested_ack_deadline_s(first)
        self._flow_control_window = PullWindow(
            first.max_outstanding_messages, first.max_outstanding_bytes
        )
        self._write_lock = asyncio.Lock()

    async def run(self, requests: AsyncIterator[Proto]) -> None:
        """Deliver messages and handle acknowledgements until the client closes its side of the stream.

        Raises PubSubError or ClientError.
        """
        with self._caller.pull_budget.borrow(1):
            await self._caller.cached_subscription(self._queue)
            await self._context.send_initial_metadata(())
            await self._apply_acks_and_deadlines(self._first_request)
            self._caller.windows[self._flow_control_window] = self._queue
            try:
                async with asyncio.TaskGroup() as tasks:
                    delivery_task = tasks.create_task(self._deliver_messages())
                    async for request in requests:
                        await self._handle_request(request)
                    async with self._write_lock:  # A call cannot end in the middle of a response.
                        delivery_task.cancel()
            except ExceptionGroup as errors:
                raise errors.exceptions[0] from None
            finally:
                del self._caller.windows[self._flow_control_window]

    async def _deliver_messages(self) -> None:
        caller = self._caller
        queue = self._queue
        while True:
            max_message_count = await self._flow_control_window.wait_for_room(
                partial(caller.receipts.find_ended_leases, queue)
            )
            if messages_by_receipt := await leases.lease_messages(
                caller, queue, max_message_count, leases.PULL_WAIT_S, self._lease_s
            ):
                for receipt, received_message in messages_by_receipt.items():
                    self._flow_control_window.add(receipt, received_message.message.ByteSize())
                await self._write_response(
                    pb.StreamingPullResponse(received_messages=messages_by_receipt.values())
                )

    async def _handle_request(self, request: Proto) -> None:
        for field in _FIRST_REQUEST_FIELDS:
            if getattr(request, field):
                raise invalid_argument(f"Only the first request of a stream may set {field}.")
        if request.stream_ack_deadline_seconds:
            self._lease_s = _requested_ack_deadline_s(request)
        await self._apply_acks_and_deadlines(request)
        if (
            self._first_request.protocol_version
        ):  # Such clients reconnect unless their pings are answered.
            await self._write_response(pb.StreamingPullResponse())

    async def _apply_acks_and_deadlines(self, request: Proto) -> None:
        acknowledged_ids = request.ack_ids
        modified_ack_ids = request.modify_deadline_ack_ids
        if len(modified_ack_ids) != len(request.modify_deadline_seconds):
            raise invalid_argument(
                "Give one modify_deadline_seconds for each of modify_deadline_ack_ids."
            )
        if not (acknowledged_ids or modified_ack_ids):
            return
        leases.check_ack_ids_and_deadlines(
            [*acknowledged_ids, *modified_ack_ids], request.modify_deadline_seconds
        )
        ack_ids_by_deadline: dict[int | None, list[str]] = (
            {None: list(acknowledged_ids)} if acknowledged_ids else {}
        )
        for ack_id, deadline_s in zip(
            modified_ack_ids, request.modify_deadline_seconds, strict=True
        ):
            ack_ids_by_deadline.setdefault(deadline_s, []).append(ack_id)
        response = pb.StreamingPullResponse()
        for deadline_s, ack_ids in ack_ids_by_deadline.items():
            failed_ack_ids = set(
                await leases.settle(self._caller, self._queue, ack_ids, deadline_s)
            )
            confirmation = response.modify_ack_deadline_confirmation
            confirmation = response.acknowledge_confirmation if deadline_s is None else confirmation
            for settled_id in ack_ids:
                (
                    confirmation.invalid_ack_ids
                    if settled_id in failed_ack_ids
                    else confirmation.ack_ids
                ).append(settled_id)
        if (await self._caller.cached_subscription(self._queue)).enable_exactly_once_delivery:
            await self._write_response(response)

    async def _write_response(self, response: Proto) -> None:
        """Send a response with the subscription's properties, which clients read from every response."""
        subscription = await self._caller.cached_subscription(self._queue)
        properties = response.subscription_properties
        properties.exactly_once_delivery_enabled = subscription.enable_exactly_once_delivery
        properties.message_ordering_enabled = subscription.enable_message_ordering
        async with self._write_lock:
            await self._context.write(response)


def _requested_ack_deadline_s(request: Proto) -> int:
    deadline_s = request.stream_ack_deadline_seconds
    return require_in_range(
        "stream_ack_deadline_seconds", deadline_s, DEADLINE_S_MIN, DEADLINE_S_MAX
    )
