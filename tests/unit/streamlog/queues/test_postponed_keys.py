"""The messages that wait behind one key do not use up max.open, so the other keys continue."""

import pytest

from streamlog.model.cluster_version import VERSION_WITH_POSTPONED_KEYS
from streamlog.queues.core import postponed
from tests.support.cluster_versions import release_with
from tests.support.simulated.queue_world import values

pytestmark = pytest.mark.usefixtures("shared_cluster")

STUCK = [b"%d" % number for number in range(30)]


def block(world, **settings):
    """Return the leased first message of a key that has more messages than max.open."""
    world.create(order="key", max_open=10, lease_ms="1h", **settings)
    world.send(*[{"key": b"stuck", "value": each} for each in STUCK])
    (first,) = world.receive()
    return first


def drain(world):
    received = []
    while messages := world.receive(several_per_key=True):
        assert world.settle("ACK", messages) == "OK"
        received += values(messages)
    return received


def test_other_keys_pass_a_stuck_key_whose_messages_then_come_in_order(world):
    first = block(world)
    others = [b"other %d" % number for number in range(20)]
    world.send(*[{"key": b"other", "value": each} for each in others])
    assert drain(world) == others
    status = world.status()
    assert (status.backlog, status.ready + status.leased, status.problems) == (30, 5, [])
    world.settle("ACK", [first])
    world.send({"key": b"stuck", "value": b"last"})
    assert drain(world) == [*STUCK[1:], b"last"]
    status = world.status()
    assert (status.backlog, status.totals.acknowledged, status.totals.deleted) == (0, 51, 0)


def test_a_message_that_keeps_failing_before_postponed_ones_is_a_problem(world):
    message = block(world, backoff_ms=0, breaker_percent=-1)
    for _ in range(2):
        assert world.status().problems == []
        world.settle("NACK", [message])
        (message,) = world.receive()
    (problem,) = world.status().problems
    assert "offset 0 in partition 0 of topic t has been delivered 3 times" in problem
    world.settle("ACK", [message])
    assert world.status().problems == []


@pytest.mark.long
def test_postponed_messages_survive_a_failover(make_world):
    world = make_world(nodes=3)
    first = block(world)
    coordinator = world.status().coordinator
    world.via = coordinator % 3 + 1
    world.cluster.kill(world.node(coordinator), power_cut=True)
    world.run(10)
    world.send({"key": b"stuck", "value": b"last"}, {"key": b"other", "value": b"other"})
    assert drain(world) == [b"other"]
    world.settle("ACK", [first])
    assert drain(world) == [*STUCK[1:], b"last"]


@pytest.mark.parametrize("change", [{"order": "none"}, {"priority_levels": 2}, {"max_open": 2}])
def test_each_message_comes_once_after_the_settings_change(world, change):
    first = block(world)
    world.change(**change)
    world.send({"key": b"stuck", "value": b"last"})
    world.settle("ACK", [first])
    world.change(order="key")
    assert drain(world) == [*STUCK[1:], b"last"]


def test_filtered_messages_stay_out_when_a_key_is_read_again(world):
    wanted = {"topic": "t", "filter": {"all_of": [{"name": "wanted"}]}}
    world.create(bindings=[wanted], order="key", max_open=4)
    headers = [[{"name": "wanted", "value": b"1"}], []] * 15
    world.send(
        *[{"key": b"k", "value": v, "headers": h} for v, h in zip(STUCK, headers, strict=True)]
    )
    assert drain(world) == STUCK[::2]
    assert world.status().totals.filtered == 15


def test_a_purge_drops_and_counts_postponed_messages(world):
    block(world)
    world.ask("PurgeQueue")
    assert (drain(world), world.status().totals.purged) == ([], 30)


def test_a_seek_delivers_postponed_messages_once(world):
    block(world)
    world.ask("SeekQueue", timestamp_ms=0)
    assert drain(world) == STUCK


def test_a_queue_with_too_many_stuck_keys_stops_and_says_so(world, monkeypatch):
    monkeypatch.setattr(postponed, "KEYS_MAX", 0)
    block(world)
    assert "max.open (10)" in world.status().problems[0]


def test_nothing_is_postponed_while_older_nodes_may_take_over(make_world, monkeypatch):
    release_with(monkeypatch, VERSION_WITH_POSTPONED_KEYS - 1)
    world = make_world()
    block(world)
    assert world.status().ready == 9
