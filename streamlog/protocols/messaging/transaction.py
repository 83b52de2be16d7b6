"""Keeps the messages and acknowledgements of a transaction in memory until it is committed.

A commit applies all of them or none, even if a node dies. Rejections and requeues are applied afterwards.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from itertools import groupby
from typing import Final

from streamlog.messaging.session import Bundle, Channel, Outcome, PartlyStored
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope, opened
from streamlog.protocols.messaging.resources import Holding

ENTRY_BYTES: Final = 200
"""Each message and each acknowledgement counts as this much memory, besides its content."""
BYTES_PER_TURN: Final = 64 << 10

Returned = Callable[[Envelope, bytes], None]


class Transaction:
    """Buffers the messages and settlements of one AMQP or STOMP transaction until its commit.

    It must be committed or discarded, and its methods raise StreamlogError.
    """

    def __init__(self, channel: Channel, holding: Holding, *, may_split: bool = False) -> None:
        """Begin a transaction on a channel. `Bundle.store` explains `may_split`."""
        self._channel, self._holding, self._size, self._may_split = channel, holding, 0, may_split
        self._records: list[tuple[bytes, Returned | None]] = []
        self.outcomes: dict[int, Outcome] = {}

    def send(self, envelope: Envelope, body: bytes, returned: Returned | None = None) -> None:
        """Add a message, if the client may publish it. The channel's listener gets no confirm for it.

        The commit calls `returned` if the message has no destination.
        """
        self._channel.publisher.check(envelope)
        self._hold(ENTRY_BYTES + len(record := envelope.record(body)))
        self._records.append((record, returned))

    def settle(self, numbers: Iterable[int], outcome: Outcome) -> None:
        """Add an outcome for deliveries. The commit skips any that were settled in the meantime."""
        added = dict.fromkeys(numbers, outcome)
        self._hold(ENTRY_BYTES * sum(each not in self.outcomes for each in added))
        self.outcomes |= added

    async def commit(self) -> None:
        """Store the messages, apply the outcomes, and wait until both are committed.

        A failure discards the transaction.
        """
        channel, outcomes = self._channel, self.outcomes
        acknowledged = [number for number, each in outcomes.items() if each == "acknowledged"]
        is_covered = await self.store({channel: acknowledged})
        for outcome, numbers in groupby(outcomes, outcomes.__getitem__):
            channel.settle(filter(channel.unsettled.__contains__, numbers), outcome)
        if not is_covered or len(acknowledged) < len(outcomes):
            if channel.is_closed:
                why = "the channel was closed, so some deliveries may return"
                raise PartlyStored(StreamlogError(Reason.INVALID_REQUEST, why))
            await channel.flush()

    async def store(self, acknowledged: Mapping[Channel, Iterable[int]]) -> bool:
        """Commit the messages together with the acknowledgements of these deliveries.

        The transaction is empty afterwards, and the caller then settles the deliveries. Return False
        if some acknowledgements take effect only when their channel is flushed.
        """
        channel, room = self._channel, 0
        bundle = Bundle(channel.session)
        try:
            for record, returned in self._records:
                if room <= 0:
                    await asyncio.sleep(0)
                    await channel.flow.until_may_publish()
                    room = BYTES_PER_TURN
                room -= ENTRY_BYTES + len(record)
                if not bundle.add(channel.publisher, *opened(record)) and returned:
                    returned(*opened(record))
            await channel.publisher.until_stored()  # The commit must not overtake earlier messages.
            for each in (channel, *acknowledged):
                if each.is_closed:
                    why = "the channel or one of its consumers has lost its messages before the commit"
                    raise StreamlogError(Reason.INVALID_REQUEST, why)
            covered = [bundle.acknowledge(*each) for each in acknowledged.items()]
            await bundle.store(may_split=self._may_split)
        finally:
            self.discard()
        return all(covered)

    def discard(self) -> None:
        """Drop the messages and the outcomes. The deliveries stay unsettled. This may be repeated."""
        self._holding.give(self._size)
        self._records, self.outcomes, self._size = [], {}, 0

    def _hold(self, size: int) -> None:
        self._holding.take(size)
        self._size += size
