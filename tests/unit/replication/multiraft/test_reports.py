"""The reports of controllers, and the choice of neighbours that depends on them."""

from __future__ import annotations

import random
from types import SimpleNamespace

import pytest

from replication.multiraft import directory as directory_module
from replication.multiraft.directory import LeaderDirectory, decode_leader_changes
from replication.multiraft.mesh import FALLBACK_NEIGHBOURS_PER_HEARTBEAT, NeighbourMesh
from replication.multiraft.reports import (
    LEADER_CHANGES_PER_HEARTBEAT_INTERVAL,
    LEADER_CHANGES_PER_THROTTLED_REPORT,
    LEADERS_PER_REPORT,
    ClusterReportReader,
    ClusterReportWriter,
)
from replication.multiraft.settings import ReplicationSettings
from replication.transport.messages import Announcement
from replication.transport.wire import ProtocolError
from replication.types import (
    METADATA_GROUP,
    DirectoryId,
    GroupId,
    Membership,
    NodeId,
    Replica,
    ReplicaId,
)

NODES = [NodeId(number) for number in range(1, 101)]
CONTROLLER = NODES[0]
BEATS_PER_TIMEOUT = 10


def elected(group_id, term, node_id):
    return Announcement(group_id, term, node_id)


def mesh_of(node_id):
    """Return the mesh of one of 100 nodes, of which node 1 is the controller."""
    others = [each for each in NODES if each != node_id]
    addresses = SimpleNamespace(nodes=lambda: others)
    mesh = NeighbourMesh(node_id, addresses, ReplicationSettings(), lambda: True, ())
    voter = Replica(ReplicaId(1), CONTROLLER, DirectoryId(1))
    mesh.on_members_changed(METADATA_GROUP, Membership((voter,)))
    return mesh


def beat(mesh, times, heard=()):
    for _ in range(times):
        mesh.update_neighbours(heard, leads_metadata=False)


def test_the_bytes_of_the_feed():
    directory = LeaderDirectory(10)
    directory.record_announcement(elected(7, 258, 3))
    data = bytes.fromhex("0700000000000000 0201000000000000 03000000")
    assert directory.read_leader_changes(0, 10) == (data, 1)
    with pytest.raises(ProtocolError, match="19 bytes"):
        decode_leader_changes(data[1:])


@pytest.mark.parametrize("seed", range(10))
def test_a_reader_catches_up_despite_delays_losses_compactions_and_restarts(seed, monkeypatch):
    monkeypatch.setattr(directory_module, "FEED_SLACK", 3)
    rng = random.Random(seed)
    reader, copy = ClusterReportReader(), LeaderDirectory(100)

    def answer(cursor):
        report = writer.build_report(cursor, 0)
        for announcement in decode_leader_changes(report.leaders):
            copy.record_announcement(announcement)
        reader.record_report(CONTROLLER, report, 0)

    for term in range(300):
        if term % 100 == 0:
            directory, in_flight = LeaderDirectory(100), []
            writer = ClusterReportWriter(1 + term, directory)
        directory.record_announcement(elected(rng.randrange(12), term, rng.choice(NODES)))
        live = {CONTROLLER, rng.choice(NODES[1:3])}
        writer.begin_heartbeat_interval(live)
        in_flight.append(reader.cursor(CONTROLLER))
        if rng.random() < 0.1:
            reader.expire(1)
        if rng.random() < 0.5:
            answer(in_flight.pop(0))
        if rng.random() < 0.2:
            in_flight.clear()
            answer(reader.cursor(CONTROLLER))
            assert reader.live_nodes == live
            assert all(
                directory.find_leader(each) in {None, copy.find_leader(each)}
                for each in map(GroupId, range(12))
            )
            idle = writer.build_report(reader.cursor(CONTROLLER), 0)
            assert not idle.leaders
            assert not idle.live_node_ids


def test_the_feed_drops_deleted_groups():
    directory = LeaderDirectory(10_000, lambda groups: [each for each in groups if each != 5])
    for group_id in range(directory_module.FEED_SLACK):
        directory.record_announcement(elected(group_id, 1, 1))
    assert decode_leader_changes(directory.read_leader_changes(0, 10_000)[0]) == [elected(5, 1, 1)]


def test_many_new_readers_share_a_budget():
    directory = LeaderDirectory(10_000)
    for group_id in range(LEADERS_PER_REPORT + 1):
        directory.record_announcement(elected(group_id, 1, 1))
    writer, full = (
        ClusterReportWriter(1, directory),
        LEADER_CHANGES_PER_HEARTBEAT_INTERVAL // LEADERS_PER_REPORT,
    )
    for _ in range(2):
        writer.begin_heartbeat_interval([CONTROLLER])
        ends = [writer.build_report(None, 0).cursor.leaders_end for _ in range(full + 1)]
        assert ends == [*full * [LEADERS_PER_REPORT], LEADER_CHANGES_PER_THROTTLED_REPORT]


def test_a_controller_reports_only_after_it_has_heard_half_of_the_nodes_for_a_timeout():
    mesh = mesh_of(1)
    beat(mesh, 2 * BEATS_PER_TIMEOUT, NODES[1:49])
    beat(mesh, BEATS_PER_TIMEOUT - 1, NODES[1:50])
    assert not mesh.should_report_to(2)
    beat(mesh, 1, NODES[1:50])
    assert mesh.should_report_to(2)


def test_a_node_without_reports_adds_neighbours_gradually():
    mesh, writer = mesh_of(50), ClusterReportWriter(1, LeaderDirectory(1))
    writer.begin_heartbeat_interval(NODES)
    mesh.on_report_received(1, writer.build_report(None, 0))
    beat(mesh, BEATS_PER_TIMEOUT + 1)
    assert mesh.neighbours() == [1, *range(51, 51 + FALLBACK_NEIGHBOURS_PER_HEARTBEAT)]
    assert mesh.live_nodes(()) == set(NODES)
    beat(mesh, 100)
    assert len(mesh.neighbours()) == 99
    assert mesh.live_nodes([7]) == {7, 50}
