"""A node says in one warning why it has lost leaderships, and is quiet about planned changes."""

import pytest

from replication.multiraft.lost_leaderships import WARNING_INTERVAL_MS
from replication.types import GroupId, Membership, NodeId
from tests.support.simulated.multiraft_cluster import Cluster

GROUPS = (7, 8, 9)


@pytest.fixture
def three():
    """Three nodes, of which node 1 leads all groups."""
    cluster = Cluster(3)
    cluster.boot_all()
    for group_id in GROUPS:
        cluster.create(group_id, [1, 2, 3])
    lead_all(cluster)
    yield cluster
    cluster.close()


def lead_all(cluster):
    for group_id in GROUPS:
        leader = cluster.await_leader(group_id)
        cluster.write(leader, group_id, b"x")
        cluster.run(leader, cluster.nodes[leader].group(group_id).transfer_leadership(NodeId(1)))
    cluster.sleep(0.5)


def warnings_in(caplog):
    found = [each for each in caplog.records if each.msg == "leaderships_lost"]
    assert all(each.levelname == "WARNING" for each in found)
    return [(each.count, each.cause, each.reason) for each in found]


def cut_off(cluster, seconds):
    for other in ("node2", "node3"):
        cluster.fabric.block(other, "node1")
    cluster.sleep(seconds)
    cluster.fabric.unblock_all()


def test_a_stalled_disk_is_named(three, caplog):
    async def propose():
        proposal = three.nodes[1].group(7).propose(three.draft(1, 7, b"stuck"))
        proposal.committed.add_done_callback(lambda done: done.exception())

    three.nodes[1].store.stalled = True
    three.run(1, propose())
    three.sleep(4)
    reason = "a write waited for the disk for more than 1000 ms"
    assert warnings_in(caplog) == [(3, "disk_stalled", reason)]


def test_a_pause_of_the_process_is_named_with_its_length(three, caplog):
    three.scheduler.pause(three.nodes[1].loop)
    three.sleep(3)
    three.scheduler.resume(three.nodes[1].loop)
    three.sleep(3)
    ((count, cause, reason),) = warnings_in(caplog)
    assert (count, cause) == (3, "process_paused")
    assert 2_900 <= int(reason.split()[6]) <= 3_000


def test_a_lost_quorum_names_the_silent_nodes(three, caplog):
    cut_off(three, 3)
    reason = "no majority of the replicas responded (no response from node 2, node 3)"
    assert warnings_in(caplog) == [(3, "quorum_lost", reason)]


def test_an_old_pause_is_not_blamed(three, caplog):
    three.scheduler.pause(three.nodes[1].loop)
    three.sleep(0.7)
    three.scheduler.resume(three.nodes[1].loop)
    three.sleep(4)
    cut_off(three, 3)
    assert [cause for _, cause, _ in warnings_in(caplog)] == ["quorum_lost"]


def test_a_later_term_is_named(three, caplog):
    async def hear_of_a_later_term():
        group = three.nodes[1].group(7)
        group.on_higher_term_seen(group.term + 1)

    three.run(1, hear_of_a_later_term())
    three.sleep(2)
    assert [(count, cause) for count, cause, _ in warnings_in(caplog)] == [(1, "replaced")]


def test_losses_soon_after_a_warning_wait_for_the_next_one(three, caplog):
    cut_off(three, 2.5)
    three.sleep(2)
    lead_all(three)
    cut_off(three, 2.5)
    assert len(warnings_in(caplog)) == 1
    three.sleep(WARNING_INTERVAL_MS / 1_000)
    assert [count for count, _, _ in warnings_in(caplog)] == [3, 3]


def test_transfers_removals_and_deletions_cause_no_warning(three, caplog):
    three.run(1, three.nodes[1].group(7).transfer_leadership(NodeId(2)))
    group = three.nodes[1].group(8)
    three.run(1, group.change_membership(Membership(group.membership.voters[1:])))
    for node_id in (3, 2, 1):
        three.run(node_id, three.nodes[node_id].host.remove(GroupId(9)))
        three.sleep(0.3)
    three.sleep(3)
    assert three.nodes[1].host.counters.leaderships_lost >= 2
    assert not warnings_in(caplog)
