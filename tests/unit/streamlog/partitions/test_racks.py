"""Readers in rack "r2" at whole nodes in virtual time; node 1 leads and node 2 follows."""

from dataclasses import replace
from random import Random

import pytest

from jepsen_like.sim.clients.client_adapter import client_environment
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.scheduler import silence
from replication.errors import LogCorrupt
from streamlog.client import (
    ClientError,
    Consumer,
    OffsetOutOfRange,
    PermissionDenied,
    Security,
    TopicUnknown,
)
from streamlog.client.consume.fetch_stream import FetchStream
from streamlog.model.cluster_version import VERSION_WITH_KAFKA
from streamlog.partitions import watermarks
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.racks import KEEP_AT_LEADER_S
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tests.support.kafka_batches import read_batches
from tests.support.simulated.closed_world import acl
from tests.support.simulated.kafka_world import ClosedKafkaWorld
from tests.support.tiers import tiered

GO_BACK = ErrorCode.NOT_LEADER_OR_FOLLOWER


class World(ClosedKafkaWorld):
    def __init__(self):
        super().__init__(nodes=3)
        self.topic_id = self.topic("t")
        self.move(1, 2, 3)
        self.wait(lambda: self.partition(1).group.is_established_leader)
        self.token = self.user("reader", "READ topic t")
        self.clients = {node: self.kafka(node, self.token) for node in (1, 2)}
        self.written, self.read, self.errors = [b"v"], [], []
        self.run(1)

    def configured(self, number, config):
        return replace(super().configured(number, config), rack=f"r{number}")

    def move(self, *nodes, force=False):
        self.call(
            "MovePartitions",
            self.admin,
            nodes[0],
            assignments=[{"topic": "t", "node_ids": nodes}],
            force=force,
        )

    def partition(self, node):
        return self.parts(node).data.partitions.find(self.topic_id, 0)

    def served(self, node=2):
        counted = self.parts(node).data.counters.topic(self.topic_id)
        return counted.follower_fetched_bytes if node == 2 else counted.fetched_bytes

    def write(self, node=1):
        self.written.append(b"%d" % len(self.written))
        assert self.publish(self.admin, "t", self.written[-1], node) == ""

    def trim(self):
        trims = [{"topic_id": self.topic_id, "before_offset": self.partition(1).readable_end}]
        self.call("TrimPartitions", self.admin, trims=trims)

    def cut(self, node, *others):
        for other in others:
            host = self.node(other).host
            self.fabric.block(self.node(node).host, host)
            self.fabric.block(host, self.node(node).host)

    def starve(self, patch, node=2):
        """Entries do not get there, while heartbeats do."""
        patch.setattr(self.partition(node).group, "receive_append", lambda *_: True)

    def fetch(self, node, offset=0, rack="r2", **fields):
        wanted = [FetchPartition(0, fetch_offset=offset, partition_max_bytes=1 << 20)]
        topics = [FetchTopic("t", partitions=wanted)]
        request = FetchRequest(topics=topics, rack_id=rack, min_bytes=1, **fields)
        return self.clients[node].ask(request).responses[0].partitions[0]

    def consume(self):
        async def reading():
            async with Consumer(
                self.node(1).address,
                rack="r2",
                security=Security(token=self.token),
                environment=client_environment(self.network, SimClock(self.loop), Random(1)),
            ) as consumer:
                consumer.assign([("t", 0)])
                try:
                    async for record in consumer:
                        self.read.append(record.value)
                except ClientError as error:
                    self.errors.append(type(error))

        self.reader = self.loop.create_task(reading())
        self.run(1)

    def reads_from_follower(self, within_s=1):
        """The next record."""
        before = self.served(1)
        self.write()
        self.wait(lambda: self.read == self.written, within_s)
        return self.served(1) == before


@pytest.fixture
def world():
    with silence():
        made = World()
        yield made
        made.dispose()


@pytest.mark.long
def test_readers_of_both_protocols_are_served_in_their_rack_and_others_by_the_leader(world):
    told = world.fetch(1, max_wait_ms=60_000)
    assert (told.error_code, told.preferred_read_replica, told.records) == (0, 2, b"")
    near = world.fetch(2)
    world.consume()
    assert world.reads_from_follower()
    assert world.served(2) > len(near.records) > world.served(1) == 0
    for rack in ("", "r1", "unknown"):
        world.clients[1] = world.kafka(1, world.token)
        assert world.fetch(1, rack=rack) == world.fetch(2)
        assert world.fetch(2, rack=rack).error_code == GO_BACK


def test_leaders_serve_before_the_cluster_version_is_raised(world):
    view = world.parts(1).cluster.view
    view.update(replace(view.state, cluster_version=VERSION_WITH_KAFKA - 1), view.metadata_offset)
    assert world.fetch(1).records


@pytest.mark.long
def test_a_follower_serves_nothing_uncommitted(world, monkeypatch):
    world.consume()
    monkeypatch.setattr(world.partition(1).group, "receive", lambda *_: None)
    world.loop.create_task(world.calling("Publish", world.admin, topic="t", records=[{}]))
    world.run(1)
    assert world.partition(2).log.end.end > world.partition(1).readable_end
    assert len(read_batches(world.fetch(2).records)) == len(world.read) == 1


@pytest.mark.long
def test_a_follower_that_is_behind_tells_the_leaders_end_and_nothing_is_out_of_range(
    world, monkeypatch
):
    stands_at = world.fetch(2).high_watermark
    world.starve(monkeypatch)
    world.write()
    world.write()
    end = world.partition(1).data_end
    for offset in (stands_at, end):
        told = world.fetch(2, offset)
        assert (told.error_code, told.high_watermark, told.records) == (0, end, b"")
    assert world.fetch(1).preferred_read_replica == -1
    begun_s = world.scheduler.now
    refusals = [world.fetch(2, stands_at, max_wait_ms=60_000) for _ in range(2)]
    assert world.scheduler.now - begun_s < 3
    assert [(each.error_code, each.preferred_read_replica) for each in refusals] == [
        (GO_BACK, -1),
        (GO_BACK, 1),
    ]


@pytest.mark.long
def test_a_follower_asks_its_leader_before_it_answers(world, monkeypatch):
    monkeypatch.setattr(watermarks, "INTERVAL_S", 60)
    world.starve(monkeypatch)
    world.write()
    leader = world.partition(1)
    assert world.fetch(2).high_watermark == leader.data_end
    world.write()
    native, wanted = world.open("Fetch", world.token, node=2), [{"topic_id": world.topic_id}]
    assert (
        native.ask(partitions=wanted, credit_bytes=1, rack="r2").high_watermark == leader.data_end
    )
    monkeypatch.setattr(leader.group, "is_established_leader", False)
    leader.notify_watchers()
    assert world.fetch(2).error_code == GO_BACK


@pytest.mark.long
def test_only_the_leader_says_what_is_out_of_range(world, monkeypatch):
    world.starve(monkeypatch)
    world.trim()
    assert world.fetch(2, 0).error_code == GO_BACK
    monkeypatch.undo()
    world.run(3)
    native = world.open("Fetch", world.token, node=2)
    for offset in (0, 100):
        wanted = [{"topic_id": world.topic_id, "offset": offset}]
        assert native.ask(partitions=wanted, credit_bytes=1, rack="r2").error.reason == "NOT_LEADER"
        assert world.fetch(2, offset).error_code == GO_BACK
        assert world.fetch(1, offset).error_code == ErrorCode.OFFSET_OUT_OF_RANGE


def damage(world, patch):
    def read(*_, **__):
        raise LogCorrupt(world.partition(2).group.group_id, "a segment", "checksum")

    patch.setattr(world.partition(2), "read_nowait", read)


def set_condition(world, condition):
    world.call("SetNodeCondition", world.admin, node_id=2, condition=f"NODE_CONDITION_{condition}")


FAULTS = {
    "cut off": (lambda w, _: w.cut(2, 1, 3), lambda w: w.fabric.unblock_all()),
    "lagging": (World.starve, None),
    "damaged": (damage, None),
    "installing": (
        lambda w, patch: patch.setattr(w.partition(2).group, "is_installing", True),
        None,
    ),
    "moved away": (lambda w, _: w.move(1, 3), lambda w: w.move(1, 2, 3)),
    "maintenance": (
        lambda w, _: set_condition(w, "MAINTENANCE"),
        lambda w: set_condition(w, "UNSPECIFIED"),
    ),
    "killed": (
        lambda w, _: w.cluster.kill(w.node(2), power_cut=False),
        lambda w: w.cluster.start(w.node(2)),
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("fault", tiered(FAULTS, quick=1))
def test_readers_go_back_to_the_leader_and_return_later(world, monkeypatch, fault):
    begin, heal = FAULTS[fault]
    world.consume()
    begin(world, monkeypatch)
    world.run(0.1)
    assert fault != "installing" or world.fetch(2).error_code == GO_BACK
    assert not world.reads_from_follower(within_s=3.5)
    assert fault == "killed" or world.fetch(2).error_code == GO_BACK
    heal(world) if heal else monkeypatch.undo()
    world.run(10)
    world.write()
    world.run(0.1)
    assert world.reads_from_follower()
    assert not world.errors


@pytest.mark.long
def test_a_follower_whose_leader_does_not_answer_it_serves_nobody(world, monkeypatch):
    world.consume()
    world.cluster.pause(world.node(1))
    for node in (2, 3):
        monkeypatch.setattr(world.partition(node).group, "begin_election", lambda: None)
    assert world.fetch(2).error_code == GO_BACK
    assert not world.partition(2).is_watched


@pytest.mark.long
def test_a_reader_that_comes_back_is_kept_by_the_leader(world, monkeypatch):
    redirected = []
    for turn in range(10):
        redirected += [turn] * (world.fetch(1).preferred_read_replica == 2)
        world.run(KEEP_AT_LEADER_S / 6)
    assert redirected == [0, 2, 9]
    monkeypatch.setattr("streamlog.partitions.racks.QUICK_RETURN_S", 1)
    assert world.fetch(1).preferred_read_replica == 2


@pytest.mark.long
def test_a_follower_that_is_always_a_moment_behind_gets_readers(world, monkeypatch):
    for preferred in (-1, 2):
        world.starve(monkeypatch)
        world.write()
        assert world.fetch(1).preferred_read_replica == preferred
        monkeypatch.undo()
        world.run(3)


@pytest.mark.long
def test_readers_stay_in_their_rack_when_the_leader_changes(world):
    world.consume()
    for old, new in ((1, 3), (3, 2), (2, 1)):
        handing = world.node(old).life.loop.create_task(
            world.partition(old).group.transfer_leadership(new)
        )
        world.wait(handing.done)
        for _ in range(2):
            world.run(1.1)
            world.write()
    assert world.reads_from_follower()
    assert world.served(3) < world.served(2)


@pytest.mark.long
def test_readers_return_to_their_rack_after_a_failover(world, monkeypatch):
    world.consume()
    monkeypatch.setattr(world.partition(2).group, "begin_election", lambda: None)
    world.cluster.kill(world.node(1), power_cut=False)
    world.run(4)
    before = world.served(3)
    world.write(node=3)
    world.wait(lambda: world.read == world.written, 1)
    assert world.served(3) == before


@pytest.mark.long
def test_a_follower_does_not_tell_of_its_damage(world, monkeypatch):
    damage(world, monkeypatch)
    native, wanted = world.open("Fetch", world.token, node=2), [{"topic_id": world.topic_id}]
    assert native.ask(partitions=wanted, credit_bytes=1, rack="r2").error.reason == "NOT_LEADER"


@pytest.mark.long
def test_a_topic_made_anew_is_noticed(world):
    world.consume()
    world.call("DeleteTopic", world.admin, name="t")
    world.topic("t")
    world.run(1)
    assert (world.read, world.errors) == ([b"v"], [TopicUnknown])


@pytest.mark.long
def test_a_follower_checks_rights(world):
    world.consume()
    world.alter(remove=[acl("reader", "READ topic t")])
    world.write()
    world.run(1)
    assert (world.read, world.errors) == ([b"v"], [PermissionDenied])
    assert world.fetch(2).error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED


@pytest.mark.long
def test_what_a_forced_recovery_lost_is_not_served(world, monkeypatch):
    world.consume()
    world.cut(3, 1, 2)
    for _ in range(20):
        assert world.reads_from_follower()
    world.cluster.kill(world.node(1), power_cut=False)
    world.run(3)
    group = world.partition(3).group
    recovery = world.parts(3).raft.force_membership(group.group_id, [group.replica_id])
    world.scheduler.complete(world.node(3).life.loop.create_task(recovery), 10)
    world.fabric.unblock_all()
    world.wait(lambda: world.errors == [OffsetOutOfRange])
    world.run(3)
    follower = world.partition(2)
    world.starve(monkeypatch)
    world.move(3, 2, force=True)
    world.wait(lambda: follower.group.leader == 3, 10)
    assert world.fetch(2).error_code == GO_BACK
    monkeypatch.undo()
    world.wait(lambda: follower.log.end.term == group.term and not follower.group.is_installing, 10)
    assert follower.readable_end <= group.commit_end
    world.run(1)
    assert len(read_batches(world.fetch(2).records)) == 1


@pytest.mark.long
def test_a_seek_that_crosses_the_redirect_stays_in_the_rack(world, monkeypatch):
    take = FetchStream._on_response

    def take_after_a_seek(stream, call, response, size_bytes):
        if response.follower_address:
            stream.add(*stream._states.values())
        take(stream, call, response, size_bytes)

    monkeypatch.setattr(FetchStream, "_on_response", take_after_a_seek)
    world.consume()
    assert (world.read, world.served(1)) == ([b"v"], 0)


@pytest.mark.long
def test_nobody_is_sent_to_a_node_that_is_down_or_lacks_the_listener(world):
    node = world.node(2)
    world.cluster.kill(node, power_cut=False)
    world.run(2)
    assert world.fetch(1).records
    node.config = replace(node.config, listeners=())
    world.cluster.start(node)
    world.run(5)
    assert world.fetch(1).records


@pytest.mark.long
def test_idle_partitions_run_no_code_and_the_stream_ends_after_the_last_reader(world, monkeypatch):
    world.consume()
    with monkeypatch.context() as patch:
        patch.delattr(LocalPartition, "readable_end")
        patch.setattr(watermarks, "LINGER_S", 1)
        world.run(3)
        assert world.partition(1).is_watched
        world.reader.cancel()
        world.run(3)
    assert not world.partition(1).is_watched


@pytest.mark.parametrize("rack", [None, 2, "r" * 256])
def test_a_rack_is_a_short_text(rack):
    with pytest.raises((TypeError, ValueError), match="rack is"):
        Consumer("127.0.0.1:1", rack=rack)


@pytest.mark.long
def test_a_follower_that_missed_a_compaction_does_not_serve_a_deleted_key(world, monkeypatch):
    def put(key, value):
        world.call("Publish", world.admin, topic="t", records=[{"key": key, "value": value}])

    put(b"deleted", b"old")
    world.run(1)
    world.starve(monkeypatch)
    settings = {"max.compaction.lag.ms": "1s", "delete.retention.ms": "1s"}
    world.call("AlterTopic", world.admin, name="t", set={"cleanup.policy": "compact", **settings})
    put(b"deleted", None)
    put(b"other", b"last")
    world.wait(lambda: world.partition(1).compaction_required_below > 0, 300)
    assert world.partition(2).compaction_required_below == 0
    assert world.fetch(2).error_code == GO_BACK


@pytest.mark.long
def test_a_new_leader_serves_nothing_until_it_knows_whether_a_trim_is_committed(world, monkeypatch):
    follower = world.partition(2)
    world.starve(monkeypatch, 3)  # It votes, but never confirms the new leader's first entry.
    receive = follower.group.receive_append

    def lose_the_leader_after_the_trim(*arguments):
        result = receive(*arguments)
        if any(start > follower.group.start for _, start in follower.log.log_starts):
            world.cut(1, 2, 3)
        return result

    monkeypatch.setattr(follower.group, "receive_append", lose_the_leader_after_the_trim)
    trims = [{"topic_id": world.topic_id, "before_offset": 1}]
    world.loop.create_task(world.calling("TrimPartitions", world.admin, trims=trims))
    world.wait(lambda: follower.is_leader)
    assert (follower.start, follower.readable_end) == (0, 1)
    assert not follower.has_data_at(0)
