"""In a topic with dense offsets, elections, trims and membership changes take no offset."""

import asyncio
import logging

import pytest

from jepsen_like.sim.numbering import new_topics_with
from jepsen_like.sim.ports.scheduler import silence
from replication.errors import OffsetOutOfRange
from streamlog.model.batch import iterate_frames
from streamlog.tools.log_inspection.current_files import FileToDump
from streamlog.tools.log_inspection.dump import dump_file
from streamlog.tools.log_inspection.log_files import LogCheck
from tests.support.simulated.compacted_world import RARE_HEARTBEATS
from tests.support.simulated.data_directories import export
from tests.support.simulated.queue_world import QueueWorld, values

KEEP = {"retention.ms": "-1"}


class World(QueueWorld):
    """The topic "d" has these slot bits, and "t" has none."""

    def __init__(self, slot_bits=12, nodes=1, config=KEEP, **settings):
        if nodes == 1:
            settings |= RARE_HEARTBEATS
        with new_topics_with(0):
            super().__init__(nodes=nodes, **settings)
        with new_topics_with(slot_bits):
            made = self.call("CreateTopic", self.admin, name="d", partition_count=1, config=config)
        self.topic_id = made.topic.topic_id
        self.run(2)

    def leader(self):
        def found():
            up = [number for number, node in self.cluster.nodes.items() if node.is_serving]
            replicas = [self.parts(n).data.partitions.find(self.topic_id, 0) for n in up]
            return [each for each in replicas if each.group.is_established_leader]

        self.wait(lambda: bool(found()))
        return found()[0]

    def at_leader(self, work):
        """Run a coroutine on the event loop of the leader's node."""
        life = self.node(self.leader().group.leader).life
        assert life is not None
        return self.scheduler.complete(life.loop.create_task(work), 60)

    def store(self, *records, topic="d"):
        sent = [each if isinstance(each, dict) else {"value": each} for each in records]
        return [
            each.offset
            for each in self.call("Publish", self.admin, topic=topic, records=sent).results
        ]

    def restart(self):
        """Kill all nodes, so that an election adds a control entry."""
        for node in self.cluster.nodes.values():
            self.cluster.kill(node, power_cut=True)
        self.channels.clear()
        for node in self.cluster.nodes.values():
            self.cluster.start(node)
        self.run(8)

    def trim(self, before):
        trims = [{"topic_id": self.topic_id, "before_offset": before}]
        (result,) = self.call("TrimPartitions", self.admin, trims=trims).results
        return result.error.message or result.start_offset

    def batches(self, offset):
        """Return the offsets of each batch that a reader gets from here on."""
        partition, found = self.leader(), []
        while offset < partition.readable_end:
            for _, header in iterate_frames(self.at_leader(partition.read(offset, 1 << 20))):
                found.append("control" if header.control else header.base_offset)
                offset = header.end_offset
        return found


@pytest.fixture
def make_world():
    worlds = []

    def make(*arguments, **options):
        worlds.append(World(*arguments, **options))
        return worlds[-1]

    with silence():
        yield make
        for world in worlds:
            world.dispose()


@pytest.mark.parametrize("nodes", [1, 3])
def test_offsets_count_records_across_elections(make_world, nodes):
    world = make_world(nodes=nodes)
    assert (world.leader().readable_end, world.batches(0)) == (0, [])
    assert world.store(b"a", b"b") == [0, 1]
    for _ in range(2):
        world.restart()
        assert world.at_leader(world.leader().last_offset()) == 2
        assert world.leader().read_nowait(2, 100) == b""
    assert world.store(b"c") == [2]
    assert (world.batches(0), world.batches(1), world.batches(2)) == ([0, 2], [0, 2], [2])
    assert world.store(b"old", topic="t")[0] > 1


def test_a_trim_takes_no_offset_and_errors_name_offsets(make_world):
    world = make_world()
    assert [world.store(b"%d" % number) for number in range(3)] == [[0], [1], [2]]
    assert (world.trim(1), world.trim(1), world.store(b"3")) == (1, 1, [3])
    assert "offset 5 is out of range: the log holds 1 to 4" in world.trim(5)
    for _ in range(2):
        assert world.batches(1) == [1, 2, 3]
        assert world.at_leader(world.leader().data_start()) == 1
        world.restart()
    assert (world.trim(4), world.leader().data_end, world.store(b"4")) == (4, 4, [4])
    world.run(60)
    with pytest.raises(OffsetOutOfRange, match="offset 0 is out of range: the log holds 4 to 5"):
        world.at_leader(world.leader().read(0, 100))


def test_a_control_entry_takes_an_offset_when_the_slots_are_used_up(make_world):
    world = make_world(slot_bits=2)
    assert world.store(b"a") == [0]
    for _ in range(5):
        world.restart()
    assert world.store(b"b") == [2]
    assert world.batches(0) == [0, "control", 2]


def test_records_are_found_by_time_and_by_offset(make_world):
    world = make_world()
    now_ms = world.parts(1).clock.wall_ms()
    for first_ms in now_ms, now_ms + 2:
        world.store(*({"value": b"x", "timestamp_ms": first_ms + n} for n in range(2)))
        world.restart()
    partition = world.leader()
    for offset in range(4):
        found = offset, now_ms + offset
        assert world.at_leader(partition.offset_for_timestamp(now_ms + offset)) == found
        assert world.at_leader(partition.record_at(offset)) == found
    assert world.at_leader(partition.offset_for_timestamp(now_ms + 4)) == (4, None)
    assert world.at_leader(partition.record_at(4)) is None
    assert world.at_leader(partition.newest_record()) == (3, now_ms + 3)


def test_a_new_leader_knows_the_offsets_of_record_ids(make_world):
    world = make_world(config={"deduplication.window.ms": "1h"})
    for number in range(3):
        sent = [{"value": b"x", "record_id": b"%d" % n} for n in range(number + 1)]
        assert world.store(*sent) == list(range(number + 1))
        world.restart()


def test_a_queue_counts_exactly_and_holds_retention_at_its_offset(make_world):
    world = make_world(config={"retention.ms": "2m", "segment.ms": "10s"}, retention_check_ms=5_000)
    world.create(bindings=[{"topic": "d"}], hold_retention="true", lease_ms="1h")
    for number in range(3):
        world.store(b"%d" % number)
        world.restart()
        world.run(10)
    assert world.settle("ACK", world.receive(1)) == "OK"
    world.run(400)
    assert (world.leader().start, world.parts(1).data.retention.removed_offsets) == (1, 1)
    assert [(each.offset, *values([each])) for each in world.receive()] == [(1, b"1"), (2, b"2")]


def test_operators_are_told_offsets(make_world):
    world = make_world(nodes=3)
    world.store(b"a", b"b")
    world.restart()
    for node in world.cluster.nodes:
        replicas = world.call("DescribeReplicas", world.admin, node, topic="d").replicas
        assert [(r.start_offset, r.end_offset, r.committed_end_offset) for r in replicas] == [
            (0, 2, 2)
        ]


def test_added_partitions_count_as_their_topic_does(make_world):
    world = make_world()
    for name in "dt":
        world.call("AddPartitions", world.admin, name=name, partition_count=2)
    world.restart()
    sent = {"value": b"x", "partition": 1}
    assert (world.store(sent), world.store(sent, topic="t")[0] > 0) == ([0], True)


def test_the_findings_about_files_and_the_damage_events_name_offsets(make_world, tmp_path, caplog):
    world = make_world(config={**KEEP, "segment.ms": "10s"})
    for _ in range(3):
        world.store(b"a", b"b")
        world.run(60)
    log = world.leader().log
    directory = export(world.node(1).disk, tmp_path) / log._segments.directory.path
    _, second, third, *_ = sorted(directory.glob("*.segment"))
    assert int(second.stem) == 2 << 12
    assert str(next(dump_file(FileToDump(second), records=False))).endswith("from offset 2")
    second.unlink()
    findings = asyncio.run(LogCheck(directory, ".", None).check())
    assert "the file is gone: offsets 2 to 3 are missing" in str(list(findings))
    assert "from offset 4 up to 6: batches 1, records 2" in str(list(findings))

    logging.disable(logging.NOTSET)
    log._segments.directory.report_damage(int(second.stem), int(third.stem), second.name, "is gone")
    world.run(1)
    events = {each.msg: vars(each) for each in caplog.records}
    assert (events["log_damaged"]["start"], events["log_damaged"]["end"]) == (2, 4)
