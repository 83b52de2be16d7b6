"""Decides when one connection may publish, and when its consumers may get messages."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from streamlog.messaging.core import MessagingCore
from streamlog.messaging.guard import AccessGuard
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError

SESSION_UNSTORED_BYTES_MAX: Final = 2 << 20
"""The most bytes that one connection may have published that are not stored yet.

At the limit, the node stops reading from the connection.
"""
STALLED_MS: Final = 12_000
"""How long a connection's published messages may wait without any being stored, as with a full disk.

After that, the node stops reading from the connection. The time is longer than the wait for the
transient queues of a dead node.
"""


class FlowControl:
    """Decides when one connection may publish, and when its consumers may get messages.

    It calls `refresh_credit` whenever the result of `may_receive` may have changed.
    """

    def __init__(
        self, core: MessagingCore, guard: AccessGuard, refresh_credit: Callable[[], None]
    ) -> None:
        self._core = core
        self._guard = guard
        self._refresh_credit = refresh_credit
        self._node_limit = core.destinations.unstored_bytes
        self.unstored_bytes = 0
        self._monotonic_s = core.mirror.monotonic_s
        self._last_progress_s = 0.0
        self.blocked_since_ms: float | None = None
        """When the publish that is waiting now began to wait, on the monotonic clock."""
        self._is_writable = True
        self._quota_wait_task: asyncio.Task[None] | None = None

    @property
    def may_publish(self) -> bool:
        """Whether the messages that have arrived so far may be published now."""
        if (
            self.unstored_bytes
            or self._guard.user
            or self._node_limit.used >= self._node_limit.limit
        ):
            return not self.why_blocked()
        return self._core.mirror.is_current

    def why_blocked(self) -> str:
        """Return why `may_publish` is false, or "" if it is true."""
        if not self._core.mirror.is_current:
            return "this node cannot reach a majority of the cluster"
        if not self._is_below_unstored_limit():
            return "earlier messages are not stored yet; a disk may be full, or a queue unavailable"
        return (
            ""
            if self._guard.is_within_quota(QuotaKind.PRODUCE)
            else "the user has reached its quota"
        )

    async def wait_until_may_publish(self) -> None:
        """Wait, without a time limit, until the messages that have arrived may be published."""
        mirror = self._core.mirror
        self.blocked_since_ms = self._core.clock.monotonic_ms()
        try:
            await self._guard.wait_for_quota(QuotaKind.PRODUCE)
            await self._core.destinations.changes.wait_until(self._is_below_unstored_limit)
            await mirror.changes.wait_until(lambda: mirror.is_current)
        finally:
            self.blocked_since_ms = None

    def add_unstored_bytes(self, added_bytes: int) -> None:
        """Add to the count of bytes that this connection has published, but that are not stored yet.

        Pass a negative number once they are stored.
        """
        if self.unstored_bytes + added_bytes and (added_bytes < 0 or not self.unstored_bytes):
            self._last_progress_s = self._monotonic_s()
        self.unstored_bytes += added_bytes

    def hold_unstored_bytes(self, added_bytes: int) -> None:
        """Count bytes like `add_unstored_bytes`, and also against the user's share of the node's limit."""
        self.add_unstored_bytes(added_bytes)
        self._node_limit.take(self._guard.user, added_bytes)
        if added_bytes < 0:
            self._core.destinations.changes.notify_soon()

    def _is_below_unstored_limit(self) -> bool:
        if (
            self.unstored_bytes
            and 1_000 * (self._monotonic_s() - self._last_progress_s) > STALLED_MS
        ):
            return False
        return self.unstored_bytes < SESSION_UNSTORED_BYTES_MAX and self._node_limit.may_take(
            self._guard.user
        )

    def set_writable(self, *, is_writable: bool) -> None:
        """Pause or resume the consumers when the connection's output fills up or drains.

        Messages that are in flight still arrive.
        """
        self._is_writable = is_writable
        self._refresh_credit()

    def may_receive(self) -> bool:
        """Return whether the connection's consumers may get more messages now.

        After a False, the callback `refresh_credit` is called as soon as they may.
        """
        if self._quota_wait_task is None and not self._guard.is_within_quota(QuotaKind.FETCH):
            self._quota_wait_task = self._core.tasks.start(
                self._wait_for_quota(), "wait for a quota"
            )
        return self._is_writable and self._quota_wait_task is None

    async def _wait_for_quota(self) -> None:
        await self._guard.wait_for_quota(QuotaKind.FETCH)
        self._quota_wait_task = None
        self._refresh_credit()

    def check_room_for_consumer(self) -> None:
        """Raise INVALID_REQUEST if the node has too many consumers."""
        if not (consumer_limit := self._core.consumer_limit).may_take(self._guard.user):
            error_message = f"the node has reached its limit of {consumer_limit.limit:,} consumers"
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                error_message + consumer_limit.describe_user_share(self._guard.user),
            )

    def close(self) -> None:
        """Stop waiting for quotas, and drop the reference to the session."""
        self._refresh_credit = lambda: None
        if self._quota_wait_task is not None:
            self._quota_wait_task.cancel()
