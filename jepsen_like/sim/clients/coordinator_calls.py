"""This module finds a coordinator and calls its GroupService without the library's group client."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from typing import Final, TypeVar

from google.protobuf.message import Message

from streamlog.client.errors import ClientError, ConnectionLost, error_from_transport
from streamlog.client.transport import Environment, TransportChannel, TransportError
from streamlog.v1 import group_service_pb2 as pb

SERVICE: Final = "/streamlog.v1.GroupService/"
CALL_MS: Final = 3_000.0
PAUSE_S: Final = (0.02, 0.2)
"""The range of the pause between two attempts."""

AnswerT = TypeVar("AnswerT", bound=Message)


class CoordinatorCalls:
    """This class sends one process's raw requests to the coordinators of consumer groups."""

    def __init__(
        self, environment: Environment, addresses: Sequence[str], rng: random.Random
    ) -> None:
        self._environment, self._addresses, self._rng = environment, addresses, rng
        self._channels: dict[str, TransportChannel] = {}

    async def find(self, group: str) -> TransportChannel:
        """Ask a random node for the coordinator, and return a channel to it. Raises ClientError."""
        address = self._rng.choice(self._addresses)
        found = await self._ask(
            address,
            "FindCoordinator",
            pb.FindCoordinatorRequest(group=group),
            pb.FindCoordinatorResponse,
        )
        if not found.leader_address:
            raise ConnectionLost(f"{address} knows no coordinator of {group}", retriable=True)
        return self._channel(found.leader_address)

    async def call(
        self,
        group: str,
        method: str,
        request: Message,
        answer: type[AnswerT],
        patience_ms: float,
        *,
        again: bool = False,
    ) -> AnswerT:
        """Send a request to the coordinator, and retry for up to `patience_ms`.

        A request that may have taken effect is repeated only if `again` says that this is harmless.
        Raises ClientError with the refusal or the last failure.
        """
        clock = self._environment.clock
        deadline_ms = clock.monotonic_ms() + patience_ms
        while True:
            try:
                channel = await self.find(group)
            except ClientError as error:
                if not error.retriable or clock.monotonic_ms() > deadline_ms:
                    error.indefinite = False  # the coordinator was not asked
                    raise
            else:
                try:
                    data = await channel.unary(SERVICE + method, _encoded(request), CALL_MS)
                except TransportError as failure:
                    told = error_from_transport(failure, "the coordinator")
                    late = clock.monotonic_ms() > deadline_ms
                    if (told.indefinite and not again) or not told.retriable or late:
                        raise told from None
                else:
                    return answer.FromString(data)
            await self.pause()

    async def pause(self) -> None:
        """Sleep for a short random time."""
        low, high = PAUSE_S
        await asyncio.sleep(low + (high - low) * self._rng.random())

    async def _ask(
        self, address: str, method: str, request: Message, answer: type[AnswerT]
    ) -> AnswerT:
        try:
            data = await self._channel(address).unary(SERVICE + method, _encoded(request), CALL_MS)
        except TransportError as failure:
            raise error_from_transport(failure, address) from None
        return answer.FromString(data)

    def _channel(self, address: str) -> TransportChannel:
        channel = self._channels.get(address)
        if channel is None:
            channel = self._environment.connector.connect(address)
            self._channels[address] = channel
        return channel


def _encoded(request: Message) -> bytes:
    return request.SerializeToString(deterministic=True)
