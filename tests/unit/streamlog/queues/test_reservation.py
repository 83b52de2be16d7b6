"""An early lease needs a reservation that the next coordinator is certain to find."""

import pytest

from replication.types import Position
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher
from streamlog.queues.core.open_messages import LeaseOptions
from streamlog.queues.core.reservation import RESERVATION_WINDOW_MS
from streamlog.queues.core.state import MessageRange, QueueMachine
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import QueueChange, QueueHead
from streamlog.v1.queue_service_pb2 import QueueDefinition

NOW, LEASE_MS, STREAM = ClockReading(0, 1_000), 30_000, 7


@pytest.fixture
def queue():
    """A dispatcher with one expiring message and a backlog, of which 18 messages are reserved."""
    created = QueueChange(head=QueueHead(name="q", revision=1), definition=QueueDefinition())
    queue = QueueDispatcher(QueueMachine().replay({}, created, Position(0))["q"], NOW, lambda: 0.0)
    queue.admit(MessageRange(1, 0, 0, 10, 0, 0, 0, 0), NOW)
    queue.admit(MessageRange(1, 0, 1, 10, 0, 0, 0, NOW.wall_ms + 10_000), NOW)
    queue.admit(MessageRange(1, 0, 2, 10, 0, 0, 0, 0, run=100), NOW)
    queue.lease(1, LeaseOptions(LEASE_MS), NOW)
    queue.next_change(NOW, {STREAM: LEASE_MS})
    return queue


def early(queue, stream=STREAM, lease_ms=LEASE_MS, after_ms=0):
    now = ClockReading(NOW.monotonic_ms + after_ms, NOW.wall_ms + after_ms)
    return sum(
        each.message.length
        for each in queue.lease_before_commit(99, LeaseOptions(lease_ms), stream, now)
    )


def test_a_reservation_counts_only_once_it_is_committed(queue):
    assert early(queue) == 0
    queue.reservation.on_committed()
    assert (early(queue), early(queue)) == (18, 0)


@pytest.mark.parametrize(
    "other",
    [{"stream": STREAM + 1}, {"lease_ms": LEASE_MS + 1}, {"after_ms": RESERVATION_WINDOW_MS}],
)
def test_a_reservation_covers_only_its_streams_lease_and_time(queue, other):
    queue.reservation.on_committed()
    assert early(queue, **other) == 0


@pytest.mark.parametrize(("consumers", "count"), [({}, 0), ({8: LEASE_MS}, 0), ({7: LEASE_MS}, 16)])
def test_the_change_that_is_being_committed_must_cover_it_too(queue, consumers, count):
    queue.reservation.on_committed()
    queue.next_change(NOW, consumers)
    assert early(queue) == count


def test_new_settings_apply_before_they_are_committed(queue):
    queue.reservation.on_committed()
    queue.redefine(QueueDefinition(settings={"priority.levels": "2"}), Owner())
    assert early(queue) == 0


def test_a_message_whose_expiry_is_due_is_not_leased_early(queue):
    later = ClockReading(9_000, NOW.wall_ms + 9_000)
    queue.reservation.count_leases(0, later.monotonic_ms)
    queue.next_change(later, {STREAM: LEASE_MS})
    queue.reservation.on_committed()
    assert early(queue, after_ms=10_000) == 0
    queue.process_timers(ClockReading(10_000, NOW.wall_ms + 10_000))
    assert early(queue, after_ms=10_000) == 15
