"""Produces and consumes at full speed or at a given rate, and measures that.

It uses only the public client, so it measures what an application gets.
"""

from __future__ import annotations

import asyncio
import math
import os
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from streamlog.model.command_failure import CommandFailed
from streamlog.model.text import format_count
from streamlog.tools.bench.latency import LatencyHistogram
from streamlog.tools.pacing import Pacer

if TYPE_CHECKING:
    from streamlog.client import ClientError, Consumer, Producer
    from streamlog.tools.reporting import ProgressMeter

VALUES_MAX: Final = 1_024
VALUES_BYTES_MAX: Final = 16 * 1024 * 1024
"""The limit on the total size of the random record values that a benchmark sends in rotation."""
YIELD_EVERY_RECORDS: Final = 256
RECORDS_AT_ONCE: Final = 10_000
POLL_MS: Final = 200


@dataclass(frozen=True, slots=True)
class RunLimits:
    """The limits of a benchmark run, which stops at the first that it reaches. None means no limit."""

    records: int | None
    seconds: float | None


def random_values(record_bytes: int) -> list[bytes]:
    """Return random record values of `record_bytes` bytes each.

    They consist of hexadecimal digits, which zstd compresses to half, like typical application data.
    """
    value_count = max(1, min(VALUES_MAX, VALUES_BYTES_MAX // record_bytes))
    return [
        os.urandom((record_bytes + 1) // 2).hex().encode()[:record_bytes]
        for _ in range(value_count)
    ]


async def produce_load(
    producer: Producer,
    topic: str,
    progress: ProgressMeter,
    limits: RunLimits,
    *,
    record_bytes: int,
    rate: int | None,
    latencies: LatencyHistogram | None,
) -> None:
    """Write records without keys until a limit is reached, and wait for the acknowledgements.

    Raises ClientError, or CommandFailed if records were not stored.
    """
    from streamlog.client import NotReady

    loop = asyncio.get_running_loop()
    values = random_values(record_bytes)
    failed_count = 0
    first_error = None

    def acknowledged(sent_s: float, _metadata: Any, error: ClientError | None) -> None:
        nonlocal failed_count, first_error
        if error is not None:
            failed_count += 1
            first_error = first_error or error
        elif latencies is not None:
            latencies.add(round((loop.time() - sent_s) * 1_000_000))

    await producer.writer(topic)
    pacer = None if rate is None else Pacer(rate, loop.time, behind_s_max=math.inf)
    began_s = due_s = loop.time()
    sent_count = 0
    while limits.records is None or sent_count < limits.records:
        if pacer is not None:
            due_s = await pacer.wait_for_turn()
        if sent_count % YIELD_EVERY_RECORDS == 0:
            await asyncio.sleep(0)  # Let the producer send its batches.
        if (
            limits.seconds is not None
            and (pacer is not None or sent_count % YIELD_EVERY_RECORDS == 0)
            and loop.time() - began_s >= limits.seconds
        ):
            break
        value = values[sent_count % len(values)]
        on_delivery: Any = None
        if latencies is not None:
            # At a fixed rate, latency counts from when the record was due, not when it was sent.
            on_delivery = partial(acknowledged, loop.time() if pacer is None else due_s)
        while True:
            try:
                producer.send_nowait(topic, value, on_delivery=on_delivery)
                break
            except NotReady:
                await producer.room()
        sent_count += 1
        progress.records = sent_count
        progress.size_bytes += len(value)
    await producer.flush()
    if failed_count:
        raise CommandFailed(
            f"{format_count(failed_count, 'record')} not acknowledged; the first error: {first_error}"
        )


class ArrivalTimes(NamedTuple):
    """The seconds from the start of a run until its first and its last records arrived."""

    first_s: float | None
    """The seconds from the start of the run until the first record arrived, or None if none did."""
    last_s: float


async def consume_load(
    consumer: Consumer, topic: str, progress: ProgressMeter, limits: RunLimits, *, follow: bool
) -> ArrivalTimes:
    """Consume all partitions from their start until one of the `limits` is reached.

    Without `follow`, also stop at the partitions' current end. Raises ClientError.
    """
    loop = asyncio.get_running_loop()
    partitions = [(topic, partition_id) for partition_id in await consumer.partitions_for(topic)]
    end_offsets = await consumer.end_offsets(partitions)
    first_arrival_s: float | None = None
    last_arrival_s = 0.0
    began_s = loop.time()
    consumer.assign(partitions, start="earliest")
    while limits.records is None or progress.records < limits.records:
        if limits.seconds is not None and loop.time() - began_s >= limits.seconds:
            break
        if not follow and all(
            [await consumer.position(partition) >= end for partition, end in end_offsets.items()]
        ):
            break
        max_records = RECORDS_AT_ONCE
        if limits.records is not None:
            max_records = min(max_records, limits.records - progress.records)
        records_by_partition = await consumer.getmany(max_records=max_records, timeout_ms=POLL_MS)
        for records in records_by_partition.values():
            progress.records += len(records)
            progress.size_bytes += sum(
                [len(record.value or b"") + len(record.key or b"") for record in records]
            )
        if records_by_partition:
            last_arrival_s = loop.time() - began_s
            first_arrival_s = last_arrival_s if first_arrival_s is None else first_arrival_s
    return ArrivalTimes(first_arrival_s, last_arrival_s)
