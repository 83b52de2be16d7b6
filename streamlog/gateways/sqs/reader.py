"""Reads the records and offsets of the gateway's topics, under one login. Methods raise ClientError."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

from streamlog.client import Admin, Client, ClientError, ConsumerRecord
from streamlog.gateways.sqs.errors import result_or_error
from streamlog.gateways.sqs.resources import AwsResource

CALLS_AT_ONCE: Final = 50
READ_TIMEOUT_S: Final = 20
READ_RECORDS: Final = 200
READ_BYTES: Final = 1 << 20
"""The number of bytes after which one read of a topic ends, unless it reaches READ_RECORDS first."""
OFFSET_LOOKUP_TIMEOUT_S: Final = 5.0
"""The time limit for one lookup of topics' end offsets.

If the lookup for all topics together exceeds it, each topic is looked up separately.
"""

_ReadResult = tuple[list[ConsumerRecord], int]


class ResourceReader:
    """Reads the records and offsets of the topics behind SQS queues and SNS topics.

    Every read is a new call, so the cluster checks the login's permissions each time.
    """

    def __init__(self, client: Client, admin: Admin) -> None:
        self._client = client
        self._admin = admin
        self._shared_reads: dict[tuple[str, int, int], asyncio.Task[_ReadResult | ClientError]] = {}

    async def find_offset(self, resource: AwsResource, time_ms: int | None = None) -> int:
        """Return the first offset at or after a time in the topic behind an SQS queue or SNS topic.

        Return the end offset if there is no such record, or if `time_ms` is None.
        """
        topic_partition = resource.stored_name, 0
        offsets_by_partition = await self._admin.list_offsets(
            [topic_partition], "latest" if time_ms is None else time_ms
        )
        return next(iter(offsets_by_partition.values())).offset

    async def end_offsets(self, service: str) -> dict[str, int]:
        """Return the end offset of each topic behind the service "sqs" or "sns", by the topic's name.

        Only the topics that the login may describe are included.
        """
        prefix = f"{service}."
        topics = {
            topic.name for topic in await self._admin.list_topics() if topic.name.startswith(prefix)
        }
        queues = await self._admin.list_queues(prefix) if topics else ()
        names = [queue.name for queue in queues if queue.name in topics]
        if end_offsets := await self._try_end_offsets(names):
            return end_offsets
        for chunk_start in range(
            0, len(names), CALLS_AT_ONCE
        ):  # One topic must not hold up the others.
            calls = (
                self._try_end_offsets([name])
                for name in names[chunk_start : chunk_start + CALLS_AT_ONCE]
            )
            end_offsets.update(
                topic_and_offset
                for offsets_by_topic in await asyncio.gather(*calls)
                for topic_and_offset in offsets_by_topic.items()
            )
        return end_offsets

    async def _try_end_offsets(self, topics: list[str]) -> dict[str, int]:
        with suppress(ClientError, TimeoutError):
            async with asyncio.timeout(OFFSET_LOOKUP_TIMEOUT_S):
                topic_partitions = [(name, 0) for name in topics]
                offsets_by_partition = (
                    await self._admin.list_offsets(topic_partitions, "latest")
                    if topic_partitions
                    else {}
                )
                return {
                    partition.topic: offset_result.offset
                    for partition, offset_result in offsets_by_partition.items()
                }
        return {}

    async def read(self, resource: AwsResource, start: int, end: int) -> _ReadResult:
        """Return the first records between two offsets, and the offset at which to continue.

        Subscriptions that ask for the same offsets at the same time share one read.
        """
        if (read_key := (resource.stored_name, start, end)) not in self._shared_reads:
            self._shared_reads[read_key] = asyncio.create_task(
                result_or_error(self._read_range(*read_key))
            )
            self._shared_reads[read_key].add_done_callback(
                partial(self._shared_reads.pop, read_key)
            )
        if isinstance(outcome := await self._shared_reads[read_key], ClientError):
            raise outcome
        return outcome

    async def _read_range(self, topic: str, start: int, end_offset: int) -> _ReadResult:
        records = list[ConsumerRecord]()
        remaining_bytes = READ_BYTES
        reader = self._client.read(topic, partitions=[0], start=start, end=end_offset)
        with suppress(TimeoutError):  # A reading would wait forever for a partition that is down.
            async with asyncio.timeout(READ_TIMEOUT_S), aclosing(reader.batches()) as batches:
                async for batch in batches:
                    for record in batch.records:
                        records.append(record)
                        remaining_bytes -= len(record.value or b"") + sum(
                            len(header_value or b"") for _, header_value in record.headers
                        )
                        if remaining_bytes <= 0 or len(records) >= READ_RECORDS:
                            return records, record.offset + 1
            return records, end_offset
        raise ClientError(
            f"topic {topic} could not be read within {READ_TIMEOUT_S} s", retriable=True
        )
