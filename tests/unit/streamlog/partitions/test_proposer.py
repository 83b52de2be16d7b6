"""Batches that wait for each other, at the leader of three whole nodes in virtual time."""

from dataclasses import replace

import pytest

from jepsen_like.sim.ports.scheduler import silence
from replication.errors import DiskFull, LeadershipLost, NotLeader
from streamlog.model import batch as format_
from streamlog.model.errors import Reason
from streamlog.model.record_set import batch_draft_from_values
from streamlog.partitions.proposer import BUSY_BATCHES, WAITING_BYTES_MAX
from streamlog.storage.entry_codec import BatchEntryCodec
from streamlog.v1.record_pb2 import RecordSet
from tests.support.simulated.closed_world import ClosedWorld
from tests.support.simulated.node_world import NodeWorld


def batch(*values, producer=None, sequence=0):
    draft = batch_draft_from_values(
        values, topic_id=1, partition=0, timestamp_ms=1, compressor=None
    )
    if producer is None:
        return draft
    flags = draft.format_and_flags | format_.HAS_PRODUCER
    return replace(draft, format_and_flags=flags, producer_id=producer, base_sequence=sequence)


def with_id(record_id):
    payload = RecordSet(records=[{"record_id": record_id, "value": record_id}]).SerializeToString()
    return format_.draft_of_payload(
        payload, topic_id=1, partition=0, record_count=1, timestamp_ms=1, flags=format_.DEDUPLICATE
    )


class World(ClosedWorld):
    """A cluster without logins, whose one partition counts its proposals."""

    def __init__(self, nodes):
        NodeWorld.__init__(self, nodes=nodes)
        config = {"deduplication.window.ms": "1m", "retention.ms": "-1"}
        self.call("CreateTopic", None, name="t", partition_count=1, config=config)
        self.run(2)
        found = {n: self.parts(n).data.partitions.find(1, 0) for n in self.cluster.nodes}
        (self.leader,) = (number for number, each in found.items() if each.is_leader)
        self.partition, self.appender = found[self.leader], self.parts(self.leader).data.appender
        self.proposals, propose = [], self.partition.group.propose

        def counted(*drafts):
            self.proposals.append(len(drafts))
            return propose(*drafts)

        self.partition.group.propose = counted  # type: ignore[method-assign]

    def on_leader(self, work):
        async def running():
            return work()

        life = self.node(self.leader).life
        assert life is not None
        return self.scheduler.complete(life.loop.create_task(running()), 60)

    def append(self, draft, **options):
        config = self.appender.writable_config_of(1)
        return self.appender.append(self.partition, draft, config, **options)

    def settle(self, appends):
        self.wait(lambda: all(each.is_settled for each in appends))
        return appends

    def append_together(self, *drafts):
        """Append in one iteration of the loop, behind a batch that makes the partition busy."""
        appends = self.on_leader(lambda: [self.append(each) for each in (batch(b"first"), *drafts)])
        return self.settle(appends)[1:]

    def stored(self):
        frames = self.partition.read_nowait(self.partition.start, 1 << 30)
        return dict(BatchEntryCodec().values(frames or b""))

    def block_followers(self):
        for number, node in self.cluster.nodes.items():
            if number != self.leader:
                self.cluster.kill(node, power_cut=False)


@pytest.fixture
def world(request):
    with silence():
        made = World(getattr(request, "param", 1))
        yield made
        made.dispose()


of_three = pytest.mark.parametrize("world", [3], indirect=True)


def test_a_batch_for_an_idle_partition_does_not_wait(world):
    for _ in range(2):
        world.proposals.clear()
        append, proposals = world.on_leader(lambda: (world.append(batch(b"a")), [*world.proposals]))
        assert proposals == [1]
        world.settle([append])


def test_waiting_batches_are_one_proposal_and_get_their_own_offsets(world):
    values = [[b"%d.%d" % (n, k) for k in range(n % 3 + 1)] for n in range(20)]
    appends = world.append_together(*(batch(*each, producer=n) for n, each in enumerate(values)))
    assert world.proposals == [1, 20]
    stored = world.stored()
    for pending, sent in zip(appends, values, strict=True):
        assert [stored[pending.append.base_offset + k] for k in range(len(sent))] == sent
    counters = world.parts(1).data.counters
    assert (counters.topic(1).produced_batches, counters.commit_ms.count) == (21, 21)


def test_the_retry_of_a_waiting_batch_is_stored_once(world):
    first, again, following, gap = world.append_together(
        *(batch(b"%d" % n, producer=7, sequence=n) for n in (0, 0, 1, 3))
    )
    assert (again.append.duplicate, again.append.base_offset) == (True, first.append.base_offset)
    assert (following.error, gap.error.reason) == (None, Reason.OUT_OF_ORDER_SEQUENCE)
    assert list(world.stored().values()) == [b"first", b"0", b"1"]


def test_a_producer_that_pipelines_does_not_wait_and_keeps_its_window(world):
    def appending():
        world.append(batch(b"first"))
        for n in range(5):
            world.append(batch(b"x", producer=7, sequence=n))
        assert world.proposals == [1] * 6
        with pytest.raises(Exception, match="has 5 uncommitted batches"):
            world.append(batch(b"x", producer=7, sequence=5))

    world.on_leader(appending)
    world.run(1)
    assert world.partition.proposer.uncommitted_batches(7) == 0


def test_a_condition_sees_the_waiting_batches(world):
    end = world.partition.readable_end

    def appending():
        plain = [world.append(batch(b"a")), world.append(batch(b"b"))]
        return plain + [world.append(batch(b"c"), expected_end_offset=end + n) for n in (1, 2, 2)]

    *_, early, right, late = world.settle(world.on_leader(appending))
    assert (early.error.reason, right.error) == (Reason.CONDITION_FAILED, None)
    assert (right.append.base_offset, late.error.reason) == (end + 2, Reason.CONDITION_FAILED)


def test_record_ids_are_indexed_at_their_offsets(world):
    with pytest.raises(Exception, match="reading its record ids"):
        world.on_leader(lambda: world.append(with_id(b"id")))
    world.run(1)
    _, first, again = world.append_together(batch(b"a"), with_id(b"id"), with_id(b"id"))
    assert list(world.stored().values()) == [b"first", b"a", b"id"]
    assert world.stored()[again.append.base_offset] == b"id"
    assert again.append.base_offset == first.append.base_offset


def test_the_waiting_bytes_are_bounded_and_the_order_is_kept(world):
    sizes = [WAITING_BYTES_MAX // 3 - 200] * 4 + [WAITING_BYTES_MAX, 1]
    world.append_together(*(batch(bytes(size)) for size in sizes))
    assert world.proposals == [1, 3, 1, 1, 1]
    assert [len(value) for value in world.stored().values()][1:] == sizes


def test_a_full_disk_refuses_all_waiting_batches_and_their_retries_are_stored(world):
    drafts = [batch(b"%d" % n, producer=n) for n in range(3)]
    log = world.partition.log

    def refuse(_):
        raise DiskFull(0, 1)

    def appending():
        appends = [world.append(each) for each in (batch(b"first"), *drafts)]
        log.check_room = refuse
        return appends

    _, *refused = world.settle(world.on_leader(appending))
    assert [type(each.error) for each in refused] == [DiskFull] * 3
    del log.check_room
    assert not any(each.error or each.append.duplicate for each in world.append_together(*drafts))
    assert list(world.stored().values()) == [b"first", b"first", b"0", b"1", b"2"]


@of_three
def test_without_a_majority_nothing_is_acknowledged_and_waiting_batches_are_not_stored(world):
    world.block_followers()
    end, appends = world.partition.readable_end, []
    for _ in range(BUSY_BATCHES + 3):
        appends.append(world.on_leader(lambda: world.append(batch(b"x"))))
        world.run(0.001)
    errors = [type(each.error) for each in world.settle(appends)]
    assert errors == [LeadershipLost] * BUSY_BATCHES + [NotLeader] * 3
    assert world.partition.creation.offset_at(world.partition.log.end.end) == end + BUSY_BATCHES
