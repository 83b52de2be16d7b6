"""Stores the entries that one commit adds to a stream."""

from __future__ import annotations

import asyncio
from functools import partial

from streamlog.messaging.outlets import append_request, batches_of
from streamlog.messaging.streams.stream import Stream
from streamlog.messaging.streams.writers import Added, Addition, Writers, finish
from streamlog.messaging.transactions.parts import Part
from streamlog.queues.v1.leader_service_pb2 import AppendResponse
from streamlog.transactions.v1.transactions_pb2 import Writer


class StreamPart(Part):
    """The entries for one stream. Their callbacks are called only if the commit succeeds."""

    def __init__(self, writers: Writers, stream: Stream) -> None:
        self._writers, self._stream, self.additions = writers, stream, list[Addition]()
        self.results: list[asyncio.Future[Added]] = []
        """The future that the callback of each addition completes."""
        self._stored: list[AppendResponse] = []

    @property
    def is_one_step(self) -> bool:
        return len(batches_of(self.additions)) == 1

    async def store_alone(self) -> None:
        for index, each in enumerate(self.additions):
            each.is_joined = index > 0
            self._writers.add(self._stream, each)
        await asyncio.wait(self.results)

    async def store_in(self, writer: Writer) -> bool:
        self._stored = [
            await self._writers.append(self._stream, batch, partial(append_request, writer, first))
            for first, batch in batches_of(self.additions)
        ]
        return True

    async def finish(self) -> None:
        for (_, batch), stored in zip(batches_of(self.additions), self._stored, strict=True):
            for each, result in zip(batch, await finish(self._stream, batch, stored), strict=True):
                each.done(result)
