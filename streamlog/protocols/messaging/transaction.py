"""Keeps the messages and acknowledgements of a transaction in memory until it is committed.

A commit stores all messages or none, even if a node dies, unless a destination refuses one. Only then
do the acknowledgements take effect. A failure between the two repeats work, but never loses it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from itertools import groupby
from typing import Final

from streamlog.messaging.session import Bundle, Channel, Outcome
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope, opened
from streamlog.protocols.messaging.resources import Holding

ENTRY_BYTES: Final = 200
"""Each message and each acknowledgement counts as this much memory, besides its content."""
BYTES_PER_TURN: Final = 64 << 10


class Transaction:
    """One transaction. It must be committed or discarded, and its methods raise StreamlogError."""

    def __init__(self, channel: Channel, holding: Holding) -> None:
        self._channel, self._holding, self._size = channel, holding, 0
        self._records: list[bytes] = []
        self.outcomes: dict[int, Outcome] = {}

    def send(self, envelope: Envelope, body: bytes) -> None:
        """Add a message, if the client may publish it. The channel's listener never hears of it."""
        self._channel.publisher.check(envelope)
        self._hold(ENTRY_BYTES + len(record := envelope.record(body)))
        self._records.append(record)

    def settle(self, numbers: Iterable[int], outcome: Outcome) -> None:
        """Add an outcome for deliveries. The commit skips any that were settled in the meantime."""
        added = dict.fromkeys(numbers, outcome)
        self._hold(ENTRY_BYTES * sum(each not in self.outcomes for each in added))
        self.outcomes |= added

    async def commit(self) -> None:
        """Wait until the messages are stored and the outcomes are committed. A failure discards."""
        channel, outcomes = self._channel, self.outcomes
        try:
            await self._store()
            self._check_open()
            for outcome, numbers in groupby(outcomes, outcomes.__getitem__):
                channel.settle(filter(channel.unsettled.__contains__, numbers), outcome)
        finally:
            self.discard()
        if outcomes:
            await channel.flush()

    def discard(self) -> None:
        """Drop the messages and the outcomes. The deliveries stay unsettled. This may be repeated."""
        self._holding.give(self._size)
        self._records, self.outcomes, self._size = [], {}, 0

    async def _store(self) -> None:
        bundle, room = Bundle(self._channel), 0
        for record in self._records:
            if room <= 0:
                await asyncio.sleep(0)
                await self._channel.flow.until_may_publish()
                self._check_open()
                room = BYTES_PER_TURN
            room -= ENTRY_BYTES + len(record)
            bundle.add(*opened(record))
        await bundle.store()

    def _check_open(self) -> None:
        if self._channel.is_closed:
            raise StreamlogError(Reason.INVALID_REQUEST, "the channel was closed during a commit")

    def _hold(self, size: int) -> None:
        self._holding.take(size)
        self._size += size
