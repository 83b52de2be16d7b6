"""Receives, acknowledges and returns queue messages without keeping any state, for gateways.

A message is identified by its receipt, the opaque token of one delivery, because another gateway
process may have received it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Literal, NamedTuple

from streamlog.client.connections.connection import NodeConnection
from streamlog.client.errors import ClientError, error_from_transport
from streamlog.client.queues.calls import call_queue_service
from streamlog.client.queues.consume_stream import CONSUME_METHOD, SILENCE_TIMEOUT_S
from streamlog.client.queues.schedule import ScheduledMessageMethods
from streamlog.client.records import ConsumerRecord, Headers
from streamlog.client.transport import TransportError
from streamlog.model.settings.queue import LEASE_MS_MIN
from streamlog.v1 import queue_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

SettleOutcome = Literal["ok", "lease_ended", "gone"]
_OUTCOME_BY_SETTLE_RESULT: dict[int, SettleOutcome] = {
    pb.SETTLE_RESULT_OK: "ok",
    pb.SETTLE_RESULT_LEASE_ENDED: "lease_ended",
    pb.SETTLE_RESULT_GONE: "gone",
}


class LeasedRecord(NamedTuple):
    """A queue message as a gateway receives it: its record, its receipt and its delivery count."""

    receipt: bytes
    record: ConsumerRecord
    deliveries: int
    first_delivered_at_ms: int


class ReceiptClient:
    """Receives and settles messages by their receipts, with one stateless QueueService call each.

    All methods raise ClientError.
    """

    def __init__(self, client: ScheduledMessageMethods) -> None:
        self._metadata = client._cluster_metadata()  # noqa: SLF001 - this is a part of the client

    async def receive(
        self, queue: str, count: int, wait_ms: int, lease_ms: int
    ) -> list[LeasedRecord]:
        """Receive up to `count` messages from a queue, and lease them for `lease_ms`.

        Even if the queue keeps order per key, several messages with one key may arrive together.
        """
        request = pb.ReceiveRequest(
            queue=queue,
            max_messages=count,
            wait_ms=wait_ms,
            lease_ms=lease_ms,
            several_per_key=True,
        )
        response = await call_queue_service(self._metadata, request, pb.ReceiveResponse)
        return [
            LeasedRecord(
                message.receipt,
                record_from_queue_message(message),
                message.deliveries,
                message.first_delivered_at_ms,
            )
            for message in response.messages
        ]

    async def ack(self, queue: str, receipts: Sequence[bytes]) -> list[SettleOutcome]:
        """Acknowledge messages, so that they are not delivered again."""
        settlement = pb.Settlement(receipts=receipts, disposition=pb.DISPOSITION_ACK)
        return await self._settle(queue, [settlement] if receipts else [])

    async def nack(self, queue: str, receipts: Sequence[bytes]) -> list[SettleOutcome]:
        """Report failed deliveries. The messages return after the queue's backoff."""
        settlement = pb.Settlement(receipts=receipts, disposition=pb.DISPOSITION_NACK)
        return await self._settle(queue, [settlement] if receipts else [])

    async def release(self, queue: str, receipts: Sequence[bytes]) -> list[SettleOutcome]:
        """Return unprocessed messages to the queue without counting a delivery attempt."""
        settlement = pb.Settlement(receipts=receipts, disposition=pb.DISPOSITION_RELEASE)
        return await self._settle(queue, [settlement] if receipts else [])

    async def extend(self, queue: str, leases: Sequence[tuple[bytes, int]]) -> list[SettleOutcome]:
        """Renew leases. Each is given as a receipt and its new length in milliseconds from now."""
        settlements = [
            pb.Settlement(
                receipts=[receipt], disposition=pb.DISPOSITION_EXTEND, duration_ms=lease_ms
            )
            for receipt, lease_ms in leases
        ]
        return await self._settle(queue, settlements)

    async def find_ended_leases(self, queue: str, receipts: Sequence[bytes]) -> list[bytes]:
        """Return those of the receipts whose leases have ended, or [] if the queue does not answer.

        This opens a Consume stream, whose first response reports on leases without changing them. A
        Settle call cannot do that.
        """
        start_request = pb.ConsumeStart(queue=queue, lease_ms=LEASE_MS_MIN, held_receipts=receipts)
        connection = self._metadata.connections_to_try()[0]
        for _ in range(2):  # The first node may only name the coordinator.
            try:
                async with asyncio.timeout(SILENCE_TIMEOUT_S):
                    results = await _query_leases(connection, start_request)
            except TimeoutError:
                break
            except ClientError as error:
                if not error.retriable:
                    raise
                if not (address := error.metadata.get("leader_address")):
                    break
                connection = self._metadata.connections.to(address)
            else:
                receipts_and_results = zip(receipts, results, strict=False)
                return [
                    receipt
                    for receipt, result in receipts_and_results
                    if result != pb.SETTLE_RESULT_OK
                ]
        return []

    async def _settle(self, queue: str, settlements: list[pb.Settlement]) -> list[SettleOutcome]:
        if not settlements:
            return []
        request = pb.SettleRequest(queue=queue, settlements=settlements)
        response = await call_queue_service(self._metadata, request, pb.SettleResponse)
        return [_OUTCOME_BY_SETTLE_RESULT[result] for result in response.results]


async def _query_leases(
    connection: NodeConnection, start_request: pb.ConsumeStart
) -> Sequence[int]:
    stream = await connection.stream(CONSUME_METHOD)
    try:
        await stream.send(pb.ConsumeRequest(start=start_request).SerializeToString())
        return pb.ConsumeResponse.FromString(await stream.receive() or b"").results
    except TransportError as failure:
        raise error_from_transport(failure, connection.address) from None
    finally:
        stream.cancel()


def record_from_queue_message(message: pb.QueueMessage) -> ConsumerRecord:
    """Convert a queue message to the record that a consumer would get."""
    record = message.record
    return ConsumerRecord(
        message.topic,
        message.partition,
        message.offset,
        message.timestamp_ms,
        record.key if record.HasField("key") else None,
        record.value if record.HasField("value") else None,
        headers_from_record(record),
    )


def headers_from_record(record: Record) -> Headers:
    """Return a record's headers as (name, value) pairs."""
    return tuple(
        [
            (header.name, header.value if header.HasField("value") else None)
            for header in record.headers
        ]
    )
