"""Enforces a user's quotas on one Kafka connection (KIP-219, ADR 46).

A request is served at once and charged to the user, and its response says how long the client should
pause. The connection's next turn comes when the quota has covered all that the user had been charged
by then. A request that arrives before its turn is treated as follows.

| request | before its turn |
|---|---|
| keeps a member or a lease alive | is served at once, and is not counted |
| Fetch, ShareFetch | waits for the rest of the pause, and gets no records |
| Produce | waits for half of its timeout at most, and is then refused with a retriable error |
| Produce with acks=0 | waits as long as it takes, because it cannot be refused |
| any other | waits for the rest of the pause, and is served |

Every wait ends when a request that keeps a member or a lease alive arrives behind it.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from replication.ports import Clock
from streamlog.access.quotas import QUOTA_RECHECK_MS, QuotaLinePosition, UserQuotas
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import StreamlogError
from streamlog.protocols.kafka.api import CloseConnection
from streamlog.protocols.kafka.codec import Message
from streamlog.protocols.kafka.frames import PRODUCE_START_BYTES, peek_acks_and_timeout
from streamlog.protocols.kafka.look_ahead import LookAheadReader
from streamlog.protocols.kafka.messages.share_fetch import ShareFetchRequest
from streamlog.protocols.kafka.share.state import CLOSE_EPOCH

SHORT_PAUSE_MS: Final = 1_000
"""The longest `throttle_time_ms` that a Kafka client other than a producer is told to pause for.

Clients pause the whole connection, and some send their heartbeats on it.
"""
PAUSE_MS_MAX: Final = 2**31 - 1
PRODUCE_WAIT_MS_MAX: Final = 10_000
EARLY_SERVICE_MS_MAX: Final = 5_000
"""The longest remaining quota wait with which a Produce request is served early instead of refused.

It applies once the request has waited as long as its timeout allows.
"""
QUIET_MS: Final = 50
"""How long a producer must be silent after a quota refusal before its requests are considered again.

After such a silence, none of the requests that it sent before the refusal are still in flight.
"""
UNACKNOWLEDGED_DEBT_BYTES_MAX: Final = 16 << 20
"""The most bytes by which a producer with acks=0 may be over its quota and still be served early.

Such a request cannot be refused, so it would otherwise be lost or block the connection.
"""


class KafkaThrottle:
    """Enforces a user's quotas on one Kafka connection, by delaying or rejecting its requests.

    The user's connections wait in a line for each quota, so that they share its rate fairly.
    """

    def __init__(
        self,
        quotas: UserQuotas,
        frames: LookAheadReader,
        keep_alive_keys: Collection[int],
        clock: Clock,
    ) -> None:
        self.quotas = quotas
        self._frames = frames
        self._keep_alive_api_keys = keep_alive_keys
        self._now_ms = clock.monotonic_ms
        self._position_by_quota: dict[QuotaKind, QuotaLinePosition] = {}
        self._paused_until_ms = 0.0
        self._reject_produce_until_ms = 0.0
        self.has_seen_keep_alive = False
        """Whether the connection has carried a request that keeps a member or a lease alive."""

    async def admit_produce(self, size_bytes: int) -> StreamlogError | None:
        """Wait until the user's quotas allow the next Produce request, and charge it to them.

        Return None, or a quota error if the request cannot wait that long. Raises CloseConnection if the
        client disconnects meanwhile, because it will send the records again.
        """
        if self._frames.idle_ms >= QUIET_MS:
            self._reject_produce_until_ms = 0
        # The requests behind a refused one are refused too, so that its retry is stored first.
        if self._now_ms() < self._reject_produce_until_ms:
            return self.quotas.exceeded_error(self._longest_quota_wait(QuotaKind.PRODUCE)[1])
        if self._longest_quota_wait(QuotaKind.PRODUCE)[0]:
            _, frame_prefix = await self._frames.peek(PRODUCE_START_BYTES) or (0, b"")
            acks, timeout_ms = peek_acks_and_timeout(frame_prefix)
            if not acks:
                await self._wait_for_quota_with_acks_zero()
            else:
                max_wait_ms = min(max(timeout_ms, 0) / 2 or math.inf, PRODUCE_WAIT_MS_MAX)
                await self._wait_for_quota(
                    QuotaKind.PRODUCE, self._frames.next_frame_arrived_ms + max_wait_ms
                )
                if self._frames.is_closed:
                    raise CloseConnection
                wait_ms, quota_kind = self._longest_quota_wait(QuotaKind.PRODUCE)
                if wait_ms > EARLY_SERVICE_MS_MAX:
                    self._reject_produce_until_ms = self._now_ms() + EARLY_SERVICE_MS_MAX
                    return self.quotas.exceeded_error(quota_kind)
        self.charge(QuotaKind.CALL, 1)
        self.charge(QuotaKind.PRODUCE, size_bytes)
        return None

    async def admit(self, quota_kind: QuotaKind, body: Message) -> bool:
        """Delay a request other than Produce until the connection's throttle time has passed.

        The delay is at most SHORT_PAUSE_MS. Return whether the user's quotas allow the request now.
        """
        if not _acknowledges_or_releases_records(body):
            await self._wait_for_quota(
                quota_kind, min(self._paused_until_ms, self._now_ms() + SHORT_PAUSE_MS)
            )
        if self._longest_quota_wait(quota_kind)[0]:
            return False
        self.charge(QuotaKind.CALL, 1)
        return True

    def charge(self, quota_kind: QuotaKind, amount: int) -> None:
        """Charge bytes or calls to the user's quota.

        This connection's next request then waits for everything that the user was charged until now.
        """
        self.quotas.charge(quota_kind, amount)
        self._position_by_quota[quota_kind] = self.quotas.position_at_end_of_line(quota_kind)

    def start_throttle_time(self, quota_kind: QuotaKind) -> int:
        """Return the `throttle_time_ms` for a response that is about to be sent, and record the pause."""
        wait_ms, limiting_quota_kind = self._longest_quota_wait(quota_kind)
        is_producer = quota_kind is QuotaKind.PRODUCE and not self.has_seen_keep_alive
        pause_ms = min(wait_ms, PAUSE_MS_MAX if is_producer else SHORT_PAUSE_MS)
        now_ms = self._now_ms()
        if (added_ms := now_ms + pause_ms - max(now_ms, self._paused_until_ms)) > 0:
            self.quotas.record_throttle_time(limiting_quota_kind, round(added_ms))
            self._paused_until_ms = now_ms + pause_ms
        return pause_ms

    def _longest_quota_wait(self, request_quota_kind: QuotaKind) -> tuple[int, QuotaKind]:
        """Return how many milliseconds a request must wait for the user's quotas, and for which quota.

        Both the quota `request_quota_kind` and the quota on calls apply.
        """
        waits = [
            (self._position_in_quota_line(quota_kind).wait_ms(), quota_kind)
            for quota_kind in (request_quota_kind, QuotaKind.CALL)
        ]
        return max(waits, key=lambda wait: wait[0])

    def _position_in_quota_line(self, quota_kind: QuotaKind) -> QuotaLinePosition:
        if quota_kind not in self._position_by_quota:
            self._position_by_quota[quota_kind] = self.quotas.position_at_end_of_line(quota_kind)
        return self._position_by_quota[quota_kind]

    async def _wait_for_quota_with_acks_zero(self) -> None:
        await self._wait_for_quota(QuotaKind.PRODUCE, math.inf)
        while (
            self._position_in_quota_line(QuotaKind.PRODUCE).excess_usage_ahead()
            > UNACKNOWLEDGED_DEBT_BYTES_MAX
        ):
            await asyncio.sleep(QUOTA_RECHECK_MS / 1_000)

    async def _wait_for_quota(self, quota_kind: QuotaKind, deadline_ms: float) -> None:
        """Wait until the user's quotas allow this connection's next request, but only until `deadline_ms`.

        The wait also ends if it could delay a heartbeat behind the request, or the client disconnects.
        """
        while (
            wait_ms := min(self._longest_quota_wait(quota_kind)[0], deadline_ms - self._now_ms())
        ) > 0:
            with suppress(TimeoutError):
                async with asyncio.timeout(max(1, min(wait_ms, QUOTA_RECHECK_MS)) / 1_000):
                    if await self._frames.read_ahead_until(
                        self._keep_alive_api_keys, self.quotas.user
                    ):
                        self.has_seen_keep_alive = True
                    # Behind a member's frames that do not fit, there may be a heartbeat.
                    if self.has_seen_keep_alive or self._frames.is_closed:
                        return
                    await asyncio.Event().wait()


def _acknowledges_or_releases_records(body: Message) -> bool:
    return isinstance(body, ShareFetchRequest) and (
        body.share_session_epoch == CLOSE_EPOCH
        or any(
            partition.acknowledgement_batches
            for topic in body.topics
            for partition in topic.partitions
        )
    )
