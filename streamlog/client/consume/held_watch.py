"""Logs a warning when an unfinished transaction blocks a consumer that reads to fixed end offsets."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from streamlog.client.consume.placement import StartOffsetResolver
from streamlog.client.errors import ClientError
from streamlog.client.log import LOG
from streamlog.client.records import TopicPartition
from streamlog.client.transport import ClientClock

STALLED_AFTER_MS: Final = 3_000
LOOKUP_TIMEOUT_MS: Final = 1_000


class BlockedReadLogger:
    """Logs a warning when a read up to fixed end offsets stalls behind an open transaction.

    The event is `reading_awaits_transaction`. It is logged once per stall.
    """

    def __init__(self, placement: StartOffsetResolver, clock: ClientClock) -> None:
        self._start_resolver = placement
        self._clock = clock
        self._positions: dict[TopicPartition, int] = {}
        self._check_at_ms: float | None = None

    async def warn_if_blocked(self, partitions: Iterable[TopicPartition]) -> None:
        """Log a warning if an open transaction keeps these partitions from their end offsets.

        Call this after every poll. The leaders are asked only when no position has moved for a while.
        """
        states = (
            (topic_partition, self._start_resolver.fetcher.state_of(topic_partition))
            for topic_partition in partitions
        )
        positions = {
            topic_partition: state.fetch_offset
            for topic_partition, state in states
            if state is not None
        }
        now_ms = self._clock.monotonic_ms()
        if positions != self._positions:
            self._positions = positions
            self._check_at_ms = now_ms + STALLED_AFTER_MS
        elif self._check_at_ms is not None and now_ms >= self._check_at_ms:
            self._check_at_ms = None
            with suppress(ClientError):  # The reading reports whatever affects it too.
                await self._log_blocked_partitions()

    async def _log_blocked_partitions(self) -> None:
        records_by_partition = await self._start_resolver.records_at(
            self._positions, LOOKUP_TIMEOUT_MS
        )
        if blocked_partitions := [
            topic_partition
            for topic_partition, record in records_by_partition.items()
            if record.held_by_transaction
        ]:
            names = [f"{topic}/{partition}" for topic, partition in sorted(blocked_partitions)]
            LOG.warning("reading_awaits_transaction", extra={"partitions": names})
