"""Accounts for the leases that the former coordinator may have granted without committing them.

`streamlog.queues.core.reservation` explains these early leases. Their messages are known once the
former coordinator can grant no more of them, and the queue has read what the topics then held.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from replication.wakeup import Wakeup
from streamlog.model.errors import StreamlogError
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher
from streamlog.queues.core.reservation import RESERVATION_WINDOW_MS
from streamlog.queues.core.state import PRECOMMIT_LEASE_NUMBER
from streamlog.queues.intake import TopicIntake
from streamlog.queues.receipts import LeasedRange

RETRY_S: Final = 0.25
POLL_S: Final = 1.0
CLOCK_DRIFT_FACTOR: Final = 1.1
"""The factor by which the former coordinator's clock may be slower than this one."""
_UNREPORTED_WORKER_PLACEHOLDER_ID: Final = (1 << 64) - 1
"""A fake consumer id that records that some worker never reported its leases after a failover.

No real Consume stream is expected to have this id.
"""


class InheritedLeases:
    """After a failover, finds out which messages the former coordinator delivered without a commit.

    Reconnecting workers report the messages that they hold, and the others are requeued. `on_change` is
    called once that is done.
    """

    def __init__(
        self,
        dispatcher: QueueDispatcher,
        intake: TopicIntake,
        now: Callable[[], ClockReading],
        on_change: Callable[[], None],
    ) -> None:
        self._dispatcher = dispatcher
        self._intake = intake
        self._now = now
        self._on_change = on_change
        self._reservation = dispatcher.reservation
        self._all_reported = Wakeup()
        self._awaited_consumers = dict(self._reservation.unreported_consumers)

    @property
    def is_unresolved(self) -> bool:
        """Whether some of the former coordinator's leases may still be unknown."""
        return self._reservation.inherited_until_ms is not None

    def on_worker_reported(self, consumer_id: int) -> None:
        """Record that a worker has claimed all messages that it got from the former coordinator.

        `consumer_id` is the id that its Consume stream had there.
        """
        self._reservation.unreported_consumers.pop(consumer_id, None)
        self.stop_waiting_for_worker(consumer_id)

    def stop_waiting_for_worker(self, consumer_id: int) -> None:
        """Stop waiting for a worker of the former coordinator to report which messages it holds.

        Unless the worker has reported, the unclaimed messages are later marked as redelivered, because
        it may have seen them.
        """
        if consumer_id in self._reservation.unreported_consumers:
            # A later coordinator's worker has the same id, and its report must not erase the doubt.
            self._reservation.unreported_consumers[_UNREPORTED_WORKER_PLACEHOLDER_ID] = None
        self._awaited_consumers.pop(consumer_id, None)
        if not self._awaited_consumers:
            self._all_reported.notify()

    async def read_claimed_messages(self, leases: Iterable[LeasedRange]) -> None:
        """Read the messages that a worker's receipts name, if this coordinator has not read them yet.

        The former coordinator may have delivered them without a commit. Nothing beyond them is read,
        because a later record may belong to a transaction that is waiting for this call. Raises
        StreamlogError.
        """
        uncommitted_id_ranges = [
            ids for ids, lease_number in leases if lease_number == PRECOMMIT_LEASE_NUMBER
        ]

        def has_unread() -> bool:
            return any(
                self._reservation.has_unread_reserved_id(ids, self._dispatcher.cursors)
                for ids in uncommitted_id_ranges
            )

        if has_unread():
            await self._intake.read_reserved_offsets(has_unread)

    async def run(self) -> None:
        """Wait until the former coordinator's workers have reported, or their leases have ended.

        Then requeue the messages that were reserved for those workers, and that none has claimed.
        """
        await self._wait_for_reports(CLOCK_DRIFT_FACTOR * RESERVATION_WINDOW_MS / 1_000)
        while self._reservation.offsets:
            try:
                await self._intake.read_reserved_offsets()
                self._reservation.offsets.clear()
            except StreamlogError:
                await asyncio.sleep(RETRY_S)
        while self._awaited_consumers and self._dispatcher.unclaimed_range_ids():
            await self._wait_for_reports(POLL_S)
        self._dispatcher.release_unclaimed_messages(self._now())
        self._on_change()

    async def _wait_for_reports(self, timeout_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s if self._awaited_consumers else 0):
                await self._all_reported.wait()
