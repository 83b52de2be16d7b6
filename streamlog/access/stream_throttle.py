"""Applies a user's quotas to one gRPC stream.

A producer cannot distinguish a node that throttles it from a dead node. If a Produce stream sets
`report_throttling`, the node therefore reports each delay, and the client extends its timeouts.

A queue's Consume stream is charged here, but never delayed. It also carries the worker's
acknowledgements, which must not wait, and the leases of its messages are already running. Its
handler waits for the quota instead, before it leases more messages.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from google.protobuf.message import DecodeError

from replication.ports import ServerStream
from replication.tasks import cancel_and_wait
from streamlog.access.quotas import Quotas
from streamlog.model.access.rules import QuotaKind
from streamlog.v1.log_service_pb2 import ProduceRequest, ProduceResponse

PRODUCE_METHOD: Final = "/streamlog.v1.LogService/Produce"
CONSUME_METHOD: Final = "/streamlog.v1.QueueService/Consume"
REPORT_INTERVAL_MS: Final = 500


class StreamThrottle:
    """Applies a user's quotas to one gRPC stream by delaying its messages. It never rejects one."""

    def __init__(self, stream: ServerStream, user: str, usage: QuotaKind, quotas: Quotas) -> None:
        self._stream = stream
        self._user = user
        self._quota_kind = usage
        self._quotas = quotas
        self._unreported_throttle_ms = 0.0
        self._is_queue_consume_stream = stream.call.method == CONSUME_METHOD
        self._send_lock = asyncio.Lock()
        """Serializes sends, because the handler sends from another task and gRPC allows only one."""

    async def admit(self, request: bytes) -> None:
        """Wait until the user's quotas allow a received request to be handled, and charge it."""
        if (
            self._quota_kind is QuotaKind.CALL
            or self._is_queue_consume_stream
            or not self._quotas.has_quota(self._user)
        ):
            return
        size_bytes = len(request) if self._quota_kind is QuotaKind.PRODUCE else 0
        for quota_kind, amount in ((QuotaKind.CALL, 1), (QuotaKind.PRODUCE, size_bytes)):
            if amount and not self._quotas.try_take(self._user, quota_kind, amount):
                wait_and_charge = (
                    self._wait_and_report_throttling
                    if self._wants_throttling_reports(request)
                    else self._wait_for_quota
                )
                await wait_and_charge(quota_kind, amount)

    async def wait_to_send(self, response: bytes) -> None:
        """Wait until the user's quota allows a response to be sent, and charge it."""
        if self._is_queue_consume_stream:
            self._quotas.charge(self._user, QuotaKind.FETCH, len(response))
        elif self._quota_kind is QuotaKind.FETCH and self._quotas.has_quota(self._user):
            await self._wait_for_quota(QuotaKind.FETCH, len(response))

    async def send(self, response: bytes) -> None:
        """Send a response, without overlapping a message that tells the client that it is throttled."""
        async with self._send_lock:
            await self._stream.send(response)

    def _wants_throttling_reports(self, request: bytes) -> bool:
        with suppress(DecodeError):  # The handler refuses it.
            if self._stream.call.method == PRODUCE_METHOD:
                return ProduceRequest.FromString(request).report_throttling
        return False

    async def _wait_for_quota(self, quota_kind: QuotaKind, amount: int) -> None:
        await self._quotas.take(self._user, quota_kind, amount)

    async def _wait_and_report_throttling(self, quota_kind: QuotaKind, amount: int) -> None:
        now_s = asyncio.get_running_loop().time
        quota_wait = asyncio.ensure_future(self._wait_for_quota(quota_kind, amount))
        counted_until_s = now_s()
        try:
            while not quota_wait.done():
                await asyncio.wait(
                    [quota_wait],
                    timeout=(1 + REPORT_INTERVAL_MS - self._unreported_throttle_ms) / 1_000,
                )
                counted_from_s, counted_until_s = counted_until_s, now_s()
                self._unreported_throttle_ms += 1_000 * (counted_until_s - counted_from_s)
                if self._unreported_throttle_ms >= REPORT_INTERVAL_MS:
                    report = ProduceResponse(throttled_ms=round(self._unreported_throttle_ms))
                    self._unreported_throttle_ms = 0
                    await self.send(report.SerializeToString())
            quota_wait.result()
        finally:
            await cancel_and_wait(quota_wait)
