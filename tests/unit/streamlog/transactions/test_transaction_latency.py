"""A transaction waits for no more fsyncs than it needs. Time is virtual, so they can be counted."""

from statistics import median
from unittest.mock import patch

from jepsen_like.sim.ports.disk import DiskLatency
from streamlog.protocols.kafka.messages.describe_transactions import DescribeTransactionsRequest

FSYNC_MS = 4
"""It is shorter than the pause after which an idle journal writes a mark."""
HOP_MS = 0.01, 0.05


def test_each_step_of_a_busy_producer_waits_for_the_fewest_fsyncs(make_world):
    """Adding needs no record of the last transaction's end, and a begin entry shares its batch's fsync.

    A commit needs its decision and then its marker.
    """
    world = make_world(nodes=3)
    producer = world.producer()
    coordinator, leader = world.connect("__transactions"), world.connect("c")
    world.fabric.conditions.delay_ms = HOP_MS
    for node in world.cluster.nodes.values():
        node.disk.latency = DiskLatency(sync_ms=(FSYNC_MS, FSYNC_MS))

    def fsyncs(connection, *request):
        begin_s = world.loop.time()
        connection.ask(*request)
        return round((world.loop.time() - begin_s) * 1_000 / FSYNC_MS)

    def transaction():
        return (
            fsyncs(coordinator, producer.adding("c")),
            fsyncs(leader, *producer.producing(b"v")),
            fsyncs(coordinator, *producer.ending(True)),
        )

    # Background work of the nodes delays a few of the requests.
    steps = zip(*(transaction() for _ in range(11)), strict=True)
    assert list(map(median, steps)) == [1, 1, 2]
    assert world.values() == [b"v"] * 11


def test_only_a_producers_first_transaction_in_a_partition_needs_a_read_barrier(world):
    producer = world.producer()
    (coordinator,) = world.parts(1).transactions.coordinators()
    with patch.object(coordinator, "read", wraps=coordinator.read) as read:
        for _ in range(3):
            producer.write(b"v")
            assert producer.commit() == 0
    assert read.call_count == 1


def test_a_transaction_is_described_as_complete_as_soon_as_its_commit_is_answered(world):
    producer, coordinator = world.producer(), world.connect("__transactions")
    assert coordinator.ask(producer.adding("c"))
    assert coordinator.ask(*producer.ending(True)).error_code == 0
    (described,) = coordinator.ask(DescribeTransactionsRequest(["p"])).transaction_states
    assert described.transaction_state == "CompleteCommit"
