"""The methods of `Admin` that list a queue's dead letters, redeliver (redrive) them or purge them.

The client finds dead letters by scanning their topic. The queue's coordinator then redrives or
purges them, and records that it has.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from streamlog.client.arguments import OFFSET_MAX, check_range, check_text, checked_int
from streamlog.client.errors import local_error
from streamlog.client.queues.admin import QueueAdminMethods
from streamlog.client.queues.calls import call_queue_service
from streamlog.client.queues.dead_letter import (
    DeadLetter,
    DeadLetterFilter,
    dead_letter_from_record,
)
from streamlog.client.queues.sqs_dead_letters import find_sqs_dead_letter_queue
from streamlog.client.records import TopicPartition
from streamlog.model import offset_ranges
from streamlog.model.errors import Reason
from streamlog.model.settings.queue import RESOLVE_DEAD_LETTERS_MAX
from streamlog.v1 import queue_service_pb2 as pb

if TYPE_CHECKING:
    from streamlog.client.consume.consumer import Consumer

ALL: Final = DeadLetterFilter()
CALLS_PER_SECOND: Final = 10
"""How many requests per second a rate-limited `redrive_dead_letters` divides its dead letters into."""


class _FoundDeadLetter(NamedTuple):
    """A dead letter that a scan has found, with its position in the dead-letter topic."""

    letter: DeadLetter
    partition: int
    place: pb.DeadLetterPlace


class DeadLetterAdminMethods(QueueAdminMethods):
    """The methods of `Admin` that list, redrive and purge a queue's dead letters."""

    _make_consumer: Callable[[], Consumer]

    async def list_dead_letters(
        self, name: str, *, where: DeadLetterFilter = ALL, limit: int | None = 100
    ) -> list[DeadLetter]:
        """List the dead letters of a queue that have been neither redriven nor purged.

        Args:
            name: The name of the queue.
            where: A filter. By default all dead letters pass.
            limit: The most dead letters to return (default 100), or None for all.

        Returns:
            The dead letters, oldest first within each partition of the dead-letter topic.

        Raises:
            QueueUnknown: The queue does not exist.
        """
        resolved_letters = await self._fetch_redriven_or_purged_offsets(name, where, limit)
        return [
            found_letter.letter
            async for found_letter in self._scan_dead_letters(name, resolved_letters, where, limit)
        ]

    async def redrive_dead_letters(
        self,
        name: str,
        *,
        where: DeadLetterFilter = ALL,
        limit: int | None = None,
        per_second: float | None = None,
        validate_only: bool = False,
        allow_duplicates: bool = False,
    ) -> int:
        """Return dead letters to their queue, with a fresh set of delivery attempts.

        Each dead letter is redriven once, even if calls are repeated or run at the same time.

        For an SQS queue with a RedrivePolicy, use a message move task instead. This call refuses
        such a queue, because it neither sees nor changes what the dead-letter queue holds.

        Args:
            name: The name of the queue.
            where: A filter on the dead letters that exist when the call begins. By default all
                pass.
            limit: Redrive only this many, starting with the oldest. By default there is no limit.
            per_second: The most dead letters to redrive per second, at least 0.001. By default
                there is no limit.
            validate_only: If True, only count the dead letters.
            allow_duplicates: If True, also redrive an SQS queue with a RedrivePolicy. Messages that
                its dead-letter queue holds, or that were moved from there, are then processed twice.

        Returns:
            The number that this call redrove. It is too low if a response was lost.

        Raises:
            QueueUnknown: The queue does not exist.
            ClientError: The reason is OVERLOADED if the queue stays at its `max.open` limit for the
                policy's `total_timeout_ms`. It is INVALID_REQUEST if `allow_duplicates` is needed.

        Example:
            ```python
            count = await admin.redrive_dead_letters("emails", per_second=50)
            ```
        """
        check_range("per_second", per_second, 0.001, inf, none=True)
        check_text(name=name)
        should_check_sqs_policy = not (validate_only or allow_duplicates)
        if should_check_sqs_policy and (
            sqs_dead_letter_queue := await find_sqs_dead_letter_queue(self, name)
        ):
            error_message = f"{sqs_dead_letter_queue.redrive_warning} To redrive anyway, pass allow_duplicates=True."
            raise local_error(Reason.INVALID_REQUEST, error_message)
        return await self._redrive_or_purge(
            name, where, limit, per_second or inf, redrive=True, only_count=validate_only
        )

    async def purge_dead_letters(
        self,
        name: str,
        *,
        where: DeadLetterFilter = ALL,
        limit: int | None = None,
        validate_only: bool = False,
    ) -> int:
        """Discard dead letters permanently. Their records remain in the dead-letter topic.

        Args:
            name: The name of the queue.
            where: A filter on the dead letters that exist when the call begins. By default all
                pass.
            limit: Purge only this many, starting with the oldest. By default there is no limit.
            validate_only: If True, only count the dead letters.

        Returns:
            The number that this call purged. It is too low if a response was lost.

        Raises:
            QueueUnknown: The queue does not exist.
        """
        return await self._redrive_or_purge(
            name, where, limit, inf, redrive=False, only_count=validate_only
        )

    async def _fetch_redriven_or_purged_offsets(
        self, name: str, letter_filter: object, limit: object
    ) -> pb.ResolvedDeadLetters:
        """Validate the arguments, and fetch which dead letters were already redriven or purged."""
        check_text(name=name)
        if not isinstance(letter_filter, DeadLetterFilter):
            raise TypeError(f"where is {letter_filter!r}; give a DeadLetterFilter")
        if limit is not None:
            checked_int("limit", limit, 1, OFFSET_MAX)
        request = pb.DescribeQueueRequest(queue=name, with_resolved=True)
        return (
            await call_queue_service(self._metadata, request, pb.DescribeQueueResponse)
        ).resolved

    async def _scan_dead_letters(
        self,
        name: str,
        resolved_letters: pb.ResolvedDeadLetters,
        letter_filter: DeadLetterFilter,
        limit: int | None,
    ) -> AsyncGenerator[_FoundDeadLetter, None]:
        bounds_by_partition = [partition.bounds[:] for partition in resolved_letters.partitions]
        partitions = [
            TopicPartition(resolved_letters.topic, partition)
            for partition in range(len(bounds_by_partition))
        ]
        found_count = 0
        async with self._make_consumer() as consumer:
            from streamlog.client.scan import (  # It imports the consumer.
                OffsetRange,
                OffsetRangeScan,
            )

            start_offsets = await consumer.beginning_offsets(partitions)
            end_offsets = await consumer.end_offsets(partitions)
            for topic_partition, resolved_bounds in zip(
                partitions, bounds_by_partition, strict=True
            ):
                filter_offset_range = letter_filter.span(topic_partition.partition)
                next_offset = max(
                    filter_offset_range.start,
                    start_offsets[topic_partition],
                    resolved_bounds[1] if resolved_bounds[:1] == [0] else 0,
                )
                scan = OffsetRangeScan(
                    consumer,
                    [
                        OffsetRange(
                            topic_partition,
                            next_offset,
                            min(filter_offset_range.stop, end_offsets[topic_partition]),
                        )
                    ],
                )
                async with aclosing(scan.records()) as batches:
                    async for batch in batches:
                        unresolved_records = (
                            record
                            for record in batch.records
                            if not offset_ranges.contains(resolved_bounds, record.offset)
                        )
                        for record in unresolved_records:
                            if (letter := dead_letter_from_record(record, name)) is None:
                                continue
                            skipped_offset_count = record.offset - next_offset
                            next_offset = record.offset + 1
                            if letter_filter.passes(letter):
                                letter_position = pb.DeadLetterPlace(
                                    offset=next_offset - 1, others_before=skipped_offset_count
                                )
                                yield _FoundDeadLetter(
                                    letter, topic_partition.partition, letter_position
                                )
                                if (found_count := found_count + 1) == limit:
                                    return

    async def _redrive_or_purge(
        self,
        name: str,
        letter_filter: DeadLetterFilter,
        limit: int | None,
        per_second: float,
        *,
        redrive: bool,
        only_count: bool,
    ) -> int:
        resolved_letters = await self._fetch_redriven_or_purged_offsets(name, letter_filter, limit)
        loop = asyncio.get_running_loop()
        pending_positions = list[pb.DeadLetterPlace]()
        letter_count = partition = 0
        next_request_at_s = loop.time()

        async def send() -> None:
            nonlocal letter_count, next_request_at_s
            while pending_positions:
                await asyncio.sleep(next_request_at_s - loop.time())
                request = pb.ResolveDeadLettersRequest(
                    queue=name,
                    topic=resolved_letters.topic,
                    topic_id=resolved_letters.topic_id,
                    partition=partition,
                    letters=pending_positions,
                    redrive=redrive,
                )
                sent_at_s = loop.time()
                response = await call_queue_service(
                    self._metadata, request, pb.ResolveDeadLettersResponse
                )
                letter_count = letter_count + response.resolved
                next_request_at_s = sent_at_s + response.taken / per_second
                del pending_positions[: response.taken]

        async with aclosing(
            self._scan_dead_letters(name, resolved_letters, letter_filter, limit)
        ) as found_letters:
            async for found_letter in found_letters:
                if only_count:
                    letter_count += 1
                    continue
                is_request_full = len(pending_positions) >= min(
                    per_second / CALLS_PER_SECOND, RESOLVE_DEAD_LETTERS_MAX
                )
                if is_request_full or found_letter.partition != partition:
                    await send()
                partition = found_letter.partition
                pending_positions.append(found_letter.place)
        await send()
        return letter_count
