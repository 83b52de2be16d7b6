"""Stores the entries that one commit adds to a stream."""

from __future__ import annotations

import asyncio

from streamlog.messaging.core import Core
from streamlog.messaging.outlets import append_request, batches_of
from streamlog.messaging.streams.outlet import Added, Addition, finish, stamped
from streamlog.messaging.streams.stream import Stream
from streamlog.messaging.transactions.parts import Part
from streamlog.queues.v1.leader_service_pb2 import AppendResponse
from streamlog.transactions.v1.transactions_pb2 import Writer


class StreamPart(Part):
    """The entries that one commit adds to one stream. Their callbacks run only if the commit succeeds."""

    def __init__(self, core: Core, stream: Stream) -> None:
        self._core, self._stream, self.additions = core, stream, list[Addition]()
        self.results: list[asyncio.Future[Added]] = []
        """The future that the callback of each addition completes."""
        self._stored: list[AppendResponse] = []

    @property
    def is_one_step(self) -> bool:
        return len(batches_of(self.additions)) == 1

    async def store_alone(self) -> None:
        self._core.destinations.stream_outlet(self._stream).add(*self.additions)
        await asyncio.wait(self.results)

    async def store_in(self, writer: Writer) -> bool:
        self._stored = [
            await self._stream.append(
                append_request(writer, first, stamped(batch, self._core.clock))
            )
            for first, batch in batches_of(self.additions)
        ]
        return True

    async def finish(self) -> None:
        for (_, batch), stored in zip(batches_of(self.additions), self._stored, strict=True):
            for each, result in zip(batch, await finish(self._stream, batch, stored), strict=True):
                each.done(result)
