"""Keeps track of the nodes to which a queue's `LocalWorker` passes messages.

The queue's head lists these *recipients*. The next coordinator can therefore resume as soon as each
of them has reported the messages that it holds. It waits RECIPIENT_GRACE_MS for one that does not.

Invariant: a link gets its first message only after a commit that lists its node. That commit also
keeps a deposed coordinator from delivering to a node that has already reported to the next one.
"""

from __future__ import annotations

import asyncio
from typing import Final

from streamlog.queues.core.dispatcher import QueueDispatcher
from streamlog.queues.core.reservation import LOCAL_WORKER_ID
from streamlog.queues.intake import TopicIntake
from streamlog.queues.workers import QueueWorkers

RECIPIENT_GRACE_MS: Final = 3_000
"""How long a new coordinator waits for nodes to reclaim messages that the former one delivered.

The leases of the `LocalWorker` stay valid for that long. It exceeds RESERVATION_WINDOW_MS.
"""
_UNKNOWN_RECIPIENT: Final = 0
"""A fake node id for when the former coordinator stored no list of the nodes that hold its messages.

This id never reports its messages, so the new coordinator waits for the whole grace period.
"""


class RecipientNodes:
    """Tracks the nodes whose messaging clients may have unsettled messages of one queue.

    After a failover, the next coordinator waits for these nodes to report their messages. A node is
    identified by its *member* id, which is random for each process.
    """

    def __init__(self, queue: QueueDispatcher, workers: QueueWorkers, intake: TopicIntake) -> None:
        """Start waiting for the nodes to which the former coordinator may have delivered messages."""
        self._dispatcher = queue
        self._workers = workers
        self._intake = intake
        self._links: set[tuple[int, int]] = set()
        self._revision_of_newest_link = 0
        """The revision of the queue's state whose commit lists the node of the most recently added link."""
        self._awaited_members: set[int] = set()
        self._grace_timer: asyncio.TimerHandle | None = None
        if workers.may_have_inherited_leases:
            has_recipient_list = queue.head.HasField("recipients")
            self._awaited_members = (
                set(queue.head.recipients.members) if has_recipient_list else {_UNKNOWN_RECIPIENT}
            )
            wait_s = RECIPIENT_GRACE_MS / 1_000 if self._awaited_members else 0
            self._grace_timer = asyncio.get_running_loop().call_later(wait_s, self._stop_waiting)
        self._store_member_list()

    @property
    def are_awaited(self) -> bool:
        """Whether a node may still claim messages that it got from the former coordinator."""
        return self._grace_timer is not None

    @property
    def are_committed(self) -> bool:
        """Whether the list of nodes is committed, so that the next coordinator would wait for each."""
        return self._workers.commits.committed_revision >= self._revision_of_newest_link

    def add(self, member: int, link: int) -> None:
        """Record that a node's link to the queue has unsettled messages, or is about to get some."""
        if (member, link) not in self._links:
            self._links.add((member, link))
            self._revision_of_newest_link = self._workers.commits.next_revision
            self._store_member_list()

    def remove(self, member_id: int, link_id: int) -> None:
        """Record that a node's link to the queue no longer has unsettled messages."""
        if (member_id, link_id) in self._links:
            self._links.remove((member_id, link_id))
            self._store_member_list()
            self._workers.commits.request_commit()

    def on_node_reported(self, member_id: int) -> None:
        """Record that a node has claimed all messages that it got from the former coordinator.

        The node ignores that coordinator from then on.
        """
        if member_id in self._awaited_members:
            self._awaited_members.remove(member_id)
            if not self._awaited_members:
                self._stop_waiting()

    def close(self) -> None:
        """Cancel the timer that ends the wait for the former coordinator's nodes."""
        if self._grace_timer is not None:
            self._grace_timer.cancel()
        self._grace_timer = None

    def _stop_waiting(self) -> None:
        self.close()
        if self._awaited_members:
            self._workers.inherited_leases.stop_waiting_for_worker(LOCAL_WORKER_ID)
        else:
            self._workers.inherited_leases.on_worker_reported(LOCAL_WORKER_ID)
        self._awaited_members.clear()
        self._store_member_list()
        self._dispatcher.end_leases_of_absent_workers(
            RECIPIENT_GRACE_MS, self._workers.current_time()
        )
        self._workers.commits.wake()
        self._workers.offer_messages()

    def _store_member_list(self) -> None:
        if (
            self._intake.cluster_supports_recipients
            and _UNKNOWN_RECIPIENT not in self._awaited_members
        ):
            members = {member for member, _ in self._links} | self._awaited_members
            self._dispatcher.head.recipients.members[:] = sorted(members)
            self._dispatcher.head.recipients.SetInParent()
