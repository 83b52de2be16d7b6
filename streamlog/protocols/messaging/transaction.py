"""Keeps the messages and acknowledgements of a transaction in memory until it is committed.

A commit applies all of them or none, even if a node dies. Rejections and requeues are applied afterwards.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from itertools import groupby
from typing import Final

from streamlog.messaging.session import CommitBundle, MessagingChannel, PartlyStored, SettleOutcome
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope, decode_message
from streamlog.protocols.messaging.resources import ConnectionMemory

ENTRY_OVERHEAD_BYTES: Final = 200
"""Each message and each acknowledgement counts as this much memory, besides its content."""
BYTES_PER_TURN: Final = 64 << 10

OnUnroutable = Callable[[Envelope, bytes], None]


class BufferedTransaction:
    """Buffers the messages and settlements of one AMQP or STOMP transaction until its commit.

    It must be committed or discarded, and its methods raise StreamlogError.
    """

    def __init__(
        self, channel: MessagingChannel, holding: ConnectionMemory, *, may_split: bool = False
    ) -> None:
        """Begin a transaction on a channel.

        `holding` limits the memory that the buffered messages and acknowledgements may use. With
        `may_split`, a commit that is too large for the hub of MQTT sessions is stored in parts instead of
        being refused, as `CommitBundle.commit` describes.
        """
        self._channel = channel
        self._connection_memory = holding
        self._held_bytes = 0
        self._may_commit_in_parts = may_split
        self._records: list[tuple[bytes, OnUnroutable | None]] = []
        self.outcomes: dict[int, SettleOutcome] = {}

    def add_message(
        self, envelope: Envelope, body: bytes, on_unroutable: OnUnroutable | None = None
    ) -> None:
        """Check that the client may publish a message, and buffer it until the commit.

        No publisher confirm is sent for it. The commit calls `on_unroutable` if the message is unroutable.
        """
        self._channel.publisher.check(envelope)
        self._reserve_memory(ENTRY_OVERHEAD_BYTES + len(record := envelope.serialize_record(body)))
        self._records.append((record, on_unroutable))

    def add_outcome(self, delivery_numbers: Iterable[int], outcome: SettleOutcome) -> None:
        """Buffer an acknowledgement, rejection or requeue of these deliveries until the commit.

        The commit skips deliveries that were settled in another way in the meantime.
        """
        new_outcomes = dict.fromkeys(delivery_numbers, outcome)
        self._reserve_memory(
            ENTRY_OVERHEAD_BYTES
            * sum(delivery_number not in self.outcomes for delivery_number in new_outcomes)
        )
        self.outcomes |= new_outcomes

    async def commit(self) -> None:
        """Store the messages, apply the outcomes, and wait until both are committed.

        A failure discards the transaction.
        """
        channel = self._channel
        outcomes = self.outcomes
        acknowledged_numbers = [
            delivery_number
            for delivery_number, outcome in outcomes.items()
            if outcome == "acknowledged"
        ]
        has_committed_all_acks = await self.commit_with_acks({channel: acknowledged_numbers})
        for outcome, delivery_numbers in groupby(outcomes, outcomes.__getitem__):
            channel.settle(filter(channel.unsettled.__contains__, delivery_numbers), outcome)
        if not has_committed_all_acks or len(acknowledged_numbers) < len(outcomes):
            if channel.is_closed:
                error_message = "the channel was closed, so some deliveries may return"
                raise PartlyStored(StreamlogError(Reason.INVALID_REQUEST, error_message))
            await channel.flush()

    async def commit_with_acks(
        self, acks_by_channel: Mapping[MessagingChannel, Iterable[int]]
    ) -> bool:
        """Commit the buffered messages, together with acknowledgements of deliveries on several channels.

        The transaction is empty afterwards, and the caller must then settle those deliveries in their
        channels. Return False if the commit could not include all acknowledgements. The rest take effect
        only when their channels are flushed.
        """
        channel = self._channel
        remaining_turn_bytes = 0
        bundle = CommitBundle(channel.session)
        try:
            for record, on_unroutable in self._records:
                if remaining_turn_bytes <= 0:
                    await asyncio.sleep(0)
                    await channel.flow.wait_until_may_publish()
                    remaining_turn_bytes = BYTES_PER_TURN
                remaining_turn_bytes -= ENTRY_OVERHEAD_BYTES + len(record)
                if (
                    not bundle.add_message(channel.publisher, *decode_message(record))
                    and on_unroutable
                ):
                    on_unroutable(*decode_message(record))
            await (
                channel.publisher.wait_until_stored()
            )  # The commit must not overtake earlier messages.
            for involved_channel in (channel, *acks_by_channel):
                if involved_channel.is_closed:
                    error_message = "the channel or one of its consumers has lost its messages before the commit"
                    raise StreamlogError(Reason.INVALID_REQUEST, error_message)
            ack_inclusion_flags = [
                bundle.add_acknowledgements(*channel_acks)
                for channel_acks in acks_by_channel.items()
            ]
            await bundle.commit(may_split=self._may_commit_in_parts)
        finally:
            self.discard()
        return all(ack_inclusion_flags)

    def discard(self) -> None:
        """Roll back: drop the buffered messages and acknowledgements. It is safe to call this again.

        The deliveries stay unacknowledged.
        """
        self._connection_memory.release(self._held_bytes)
        self._records = []
        self.outcomes = {}
        self._held_bytes = 0

    def _reserve_memory(self, size: int) -> None:
        self._connection_memory.reserve(size)
        self._held_bytes += size
