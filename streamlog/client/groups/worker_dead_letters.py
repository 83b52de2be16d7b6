"""Stores the records that a worker gives up on, so that they do not block their partition.

Invariant: `store` returns True only after the dead letter is acknowledged.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final, Self

from streamlog.client.errors import ClientError, NotReady, RecordRejected, is_access_error
from streamlog.client.log import LOG
from streamlog.client.produce.partition_queue import RecordMetadata
from streamlog.client.produce.producer import Producer
from streamlog.client.records import ConsumerRecord
from streamlog.model.dead_letter import dead_letter_headers
from streamlog.model.time_units import looks_like_other_unit

DELIVERY_TIMEOUT_MS: Final = 10_000
"""The timeout of one attempt to store a dead letter, and so the longest that it delays a stop."""
RETRY_MS_FIRST: Final = 50
RETRY_MS_MAX: Final = 5_000


class WorkerDeadLetterWriter:
    """Writes to a dead-letter topic. It is an asynchronous context manager.

    Args:
        topic: The name of the dead-letter topic.
        producer: The application's producer, which is left open, or None to create one.
        new_producer: A function that creates a producer for the consumer's cluster.
    """

    def __init__(
        self, topic: str, producer: Producer | None, new_producer: Callable[..., Producer]
    ) -> None:
        self.topic = topic
        self._application_producer = producer
        self._new_producer = new_producer
        self._producer: Producer

    async def __aenter__(self) -> Self:
        """Look up the dead-letter topic, so that TopicUnknown is raised now and not at first use."""
        self._producer = self._application_producer or self._new_producer(
            delivery_timeout_ms=DELIVERY_TIMEOUT_MS
        )
        try:
            await self._producer.writer(self.topic)
        except BaseException as error:
            await self.__aexit__(type(error), error, None)
            raise
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if self._application_producer is None:
            await self._producer.__aexit__(kind, error, traceback)

    async def store(
        self,
        record: ConsumerRecord,
        attempts: int,
        error: Exception,
        pause: Callable[[float], Awaitable[bool]],
    ) -> bool:
        """Copy a record to the dead-letter topic, with retries, and return whether it was stored.

        Between attempts, `pause` is awaited with a delay in milliseconds. If it returns True, this
        method gives up, and the partition's next owner gets the record. An error that a retry cannot
        fix is raised.
        """
        record_location = f"{record.topic}/{record.partition} at offset {record.offset}"
        headers = dead_letter_headers(
            record.headers,
            topic=record.topic,
            partition=record.partition,
            offset=record.offset,
            attempts=attempts,
            error=_error_text(error),
            time_ms=time.time_ns() // 1_000_000,
        )
        log_fields = {"topic": record.topic, "partition": record.partition, "offset": record.offset}
        wait_ms = RETRY_MS_FIRST
        while True:
            try:
                await self._send(record._replace(headers=headers))
            except Exception as failure:
                failure.add_note(
                    f"raised while storing {record_location} in {self.topic} as a dead letter"
                )
                if not isinstance(failure, ClientError) or failure.fatal:
                    raise  # For example, a header exceeds its limit.
                if isinstance(failure, RecordRejected) or is_access_error(failure):
                    raise
                LOG.warning("dead_letter_failed", extra={**log_fields, "error": str(failure)})
            else:
                LOG.warning("dead_letter", extra={**log_fields, "error": _error_text(error)})
                return True
            if await pause(wait_ms):
                return False
            wait_ms = min(2 * wait_ms, RETRY_MS_MAX)

    async def _send(self, record: ConsumerRecord) -> None:
        """Send the record, bypassing the producer's serializers because it is already bytes."""
        # Other clients can store a timestamp in the wrong unit, which must not stop the worker.
        timestamp_ms = None if looks_like_other_unit(record.timestamp_ms) else record.timestamp_ms
        delivery_future: asyncio.Future[ClientError | None] = (
            asyncio.get_running_loop().create_future()
        )

        def on_delivery(_: RecordMetadata | None, error: ClientError | None) -> None:
            if not delivery_future.done():
                delivery_future.set_result(error)

        writer = await self._producer.writer(self.topic)
        while True:
            try:
                writer.send_nowait(
                    record.value,
                    record.key,
                    timestamp_ms=timestamp_ms,
                    headers=record.headers,
                    on_delivery=on_delivery,
                )
                break
            except NotReady:
                await self._producer.room()
        error = await delivery_future
        if error is not None:
            raise error


def _error_text(error: Exception) -> str:
    text = f"{type(error).__name__}: {error}"
    cause = error.__cause__
    return text if cause is None else f"{text} ({type(cause).__name__}: {cause})"
