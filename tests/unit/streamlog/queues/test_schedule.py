"""What scheduled messages promise, on whole nodes in virtual time."""

import asyncio
from random import Random

import pytest

from replication.ports import CallFailed
from streamlog.cluster import membership_rules
from streamlog.model import sorted_items
from streamlog.model.cluster_version import VERSION_WITH_TRACED_SCHEDULES
from streamlog.model.partitioning import default_partitioner
from streamlog.model.sorted_items import SortedItems
from streamlog.queues.schedule import decisions
from streamlog.queues.topic_access import TopicAccess
from streamlog.v1.schedule_service_pb2 import ScheduleState
from tests.support.simulated.queue_world import values
from tests.support.tiers import tiered

DAY_MS = 86_400_000


def ask(world, method, topic="t", **fields):
    return world.call(method, world.admin, world.via, topic=topic, **fields)


def add(world, id_, delay_ms=DAY_MS, **fields):
    usual = {"id": id_, "value": id_.encode(), "due": {"delay_ms": delay_ms}}
    return ask(world, "Schedule", **usual | fields).created


def change(world, method, id_, **fields):
    return ScheduleState.Name(ask(world, method, id=id_, **fields).state).rpartition("_")[2]


def stored(world):
    """In "t" since the last look."""
    world.create(lease_ms="1h")
    world.run(0.5)
    return world.receive()


def coordinator(world, node=1):
    return world.parts(node).queues.schedules.coordinators()[0]


def leader(world):
    return next(
        n.node_id for n in world.cluster.running() if coordinator(world, n.node_id).is_leading
    )


def soon(world, delay_ms):
    return {"at_ms": coordinator(world, world.via).now_ms() + delay_ms}


def restart(world, *nodes):
    for node in map(world.node, nodes):
        if node.life:
            world.cluster.kill(node, power_cut=True)
        world.cluster.start(node)
    world.channels.clear()
    world.run(8)


def test_they_come_by_due_time_then_as_scheduled_and_are_listed_so(world, monkeypatch):
    monkeypatch.setattr(decisions, "STEP_ENTRIES", 2)
    add(world, "months", 90 * DAY_MS)
    due = soon(world, 2_000)
    for id_ in "dcba":
        add(world, id_, due=due)
    add(world, "moved")
    assert change(world, "Reschedule", "moved", due={"delay_ms": 1_500}) == "PENDING"
    first = ask(world, "ListScheduled", limit=2)
    assert [change(world, "CancelScheduled", "c") for _ in range(2)] == ["CANCELLED"] * 2
    assert change(world, "Reschedule", "c", due=due) == "CANCELLED"
    rest = ask(world, "ListScheduled", page_token=first.next_page_token)
    assert values([*first.messages, *rest.messages]) == b"moved d b a months".split()
    assert (first.total, rest.total, rest.next_page_token, stored(world)) == (6, 5, "", [])
    world.run(2)
    assert values(stored(world)) == b"moved d b a".split()


@pytest.mark.long
@pytest.mark.parametrize("failover", [False, True])
def test_they_are_on_time_in_the_partitions_of_their_keys(make_world, failover):
    world = make_world(nodes=3, partitions=2)
    add(world, "later")
    assert stored(world) == []
    due = soon(world, 9_000)
    for id_ in "abcdefgh":
        add(world, id_, key=id_.encode(), due=due)
    world.call("AddPartitions", world.admin, name="t", partition_count=5)
    world.run(1)
    world.via = leader(world) % 3 + 1
    if failover:
        world.cluster.kill(world.node(leader(world)), power_cut=True)
    (topic_id,) = (replica := coordinator(world, world.via)).state
    world.wait(lambda: len(replica.state[topic_id].pending) == 1)
    assert replica.now_ms() - due["at_ms"] < 100
    messages = stored(world)
    assert len(messages) == 8
    for each in messages:
        assert each.timestamp_ms >= due["at_ms"]
        assert each.partition == default_partitioner(each.record.key) % 5


@pytest.mark.parametrize("step", ["pending", "began", "half stored", "stored", "sent"])
@pytest.mark.parametrize("nodes", tiered([1, 3], quick=1))
def test_each_is_stored_once_whenever_the_coordinator_dies(make_world, monkeypatch, nodes, step):
    world = make_world(nodes=nodes, partitions=2, snapshot_records=10)  # The round is the tenth.
    append = TopicAccess.append

    async def stalling(logs, outbox, records):
        if step != "began" and not (step == "half stored" and outbox.partition):
            await append(logs, outbox, records)
        if step != "sent":
            await asyncio.Event().wait()

    monkeypatch.setattr(TopicAccess, "append", stalling)
    add(world, "later")
    due = soon(world, 2_000)
    assert all(add(world, id_, due=due) for id_ in "abcdefgh")
    if step != "pending":
        world.run(2.5)
        assert change(world, "CancelScheduled", "a") == ("SENT" if step == "sent" else "SENDING")
    world.call("AddPartitions", world.admin, name="t", partition_count=3)
    monkeypatch.undo()
    restart(world, leader(world))
    assert not any(add(world, id_, due=due) for id_ in "abcdefgh")
    assert sorted(values(stored(world))) == b"a b c d e f g h".split()
    assert values(ask(world, "ListScheduled").messages) == [b"later"]


@pytest.mark.long
def test_a_cancellation_at_the_last_moment_tells_the_truth(make_world):
    world, late = make_world(nodes=3), []
    for delay_ms in range(40):
        add(world, str(delay_ms), delay_ms)
        if change(world, "CancelScheduled", str(delay_ms)) != "CANCELLED":
            late.append(b"%d" % delay_ms)
    assert 0 < len(late) < 40
    assert values(stored(world)) == late


@pytest.mark.long
def test_an_unavailable_partition_holds_up_only_its_topic(make_world):
    world = make_world(nodes=3)
    made = world.call("CreateTopic", world.admin, name="u", partition_count=1, replication_factor=1)
    add(world, "stuck", 5_000, topic="u")
    add(world, "free", 6_000)
    lost = world.parts(1).cluster.view.partition(made.topic.topic_id, 0).replicas[0].node_id
    world.via = lost % 3 + 1
    world.cluster.kill(world.node(lost), power_cut=True)
    world.run(10)
    assert values(stored(world)) == [b"free"]
    assert ask(world, "ListScheduled", "u").problem
    restart(world, lost)
    assert not ask(world, "ListScheduled", "u").ListFields()


@pytest.mark.long
def test_a_clock_that_is_far_ahead_sends_nothing_early(make_world):
    world = make_world(nodes=3)
    add(world, "a")
    world.cluster.jump_clock(world.node(1), 9 * DAY_MS)
    world.cluster.kill(world.node(3), power_cut=True)
    restart(world, 1, 2)
    assert "clocks" in ask(world, "ListScheduled").problem
    restart(world, 3)
    assert (stored(world), ask(world, "ListScheduled").problem) == ([], "")


@pytest.mark.long
@pytest.mark.parametrize("restarts", [False, True])
def test_a_call_that_is_repeated_after_the_time_has_leapt_does_nothing(world, restarts):
    """Seed 1000273: the answer was lost, and the clock of the only node forgot the id."""
    add(world, "keeps the schedule busy")
    world.run(90)
    assert add(world, "a", 0)
    world.run(1)
    world.cluster.jump_clock(world.node(1), 3_600_000)
    restart(world, *[1] * restarts)
    assert not add(world, "a", 0)
    world.run(70)
    assert change(world, "CancelScheduled", "a") == "UNSPECIFIED"


def test_a_repetition_may_have_another_trace_context(make_world, monkeypatch):
    def traced(id_, parent, own=b""):
        headers = [{"name": "own", "value": own}, {"name": "traceparent", "value": parent}]
        return add(world, id_, headers=headers)

    monkeypatch.setattr(membership_rules, "NEWEST_VERSION", VERSION_WITH_TRACED_SCHEDULES - 1)
    world = make_world()
    assert traced("old", b"1")
    with pytest.raises(CallFailed, match="another record"):
        traced("old", b"2")  # It is stored as a node of the previous release expects.
    world.call("RaiseClusterVersion", world.admin, world.via)
    assert not traced("old", b"1")
    assert traced("new", b"1")
    assert not traced("new", b"2")
    with pytest.raises(CallFailed, match="another record"):
        traced("new", b"1", b"other")


def test_an_id_is_taken_until_it_is_forgotten(world, monkeypatch):
    monkeypatch.setattr(decisions, "ID_RETENTION_MS", 3_000)
    monkeypatch.setattr(decisions, "ENDED_MAX", 2)
    add(world, "sent", 0)
    add(world, "off")
    change(world, "CancelScheduled", "off")
    world.run(2)
    for id_, words in (("sent", "another record"), ("off", "cancelled"), ("new", "remembers 2")):
        with pytest.raises(CallFailed, match=words):
            add(world, id_)
    world.run(3)
    assert (coordinator(world).state, coordinator(world).leader_state().running) == ({}, {})
    assert change(world, "CancelScheduled", "sent") == "UNSPECIFIED"
    assert add(world, "sent", 0)
    assert values(stored(world)) == [b"sent"] * 2


@pytest.mark.parametrize("limit", [("PENDING_MAX", 1), ("PENDING_BYTES_MAX", 40)])
def test_a_full_schedule_refuses_until_room_is_made(world, monkeypatch, limit):
    monkeypatch.setattr(decisions, *limit)
    assert [add(world, "a") for _ in range(2)] == [True, False]
    with pytest.raises(CallFailed, match="holds 1 scheduled"):
        add(world, "b", topic="dlq")
    change(world, "CancelScheduled", "a")
    assert add(world, "b")


def test_a_deleted_topic_drops_its_schedule(world):
    add(world, "a", 2_000)
    add(world, "b")
    world.call("DeleteTopic", world.admin, name="t")
    world.topic("t")
    assert ask(world, "ListScheduled").total == 0
    world.run(6)
    assert (values(stored(world)), coordinator(world).state) == ([b"v"], {})


@pytest.mark.long
def test_the_largest_records_come_one_to_a_page(world):
    world.call("AlterTopic", world.admin, name="t", set={"max.batch.bytes": "4MiB"})
    value = Random(1).randbytes((2 << 20) - 4)
    for id_ in "ab":
        add(world, id_, 2_000, value=value)
    assert values(ask(world, "ListScheduled").messages) == [value]
    world.run(3)
    assert values(stored(world) + stored(world)) == [value] * 2


def test_bad_requests_are_refused(world):
    cases: dict[str, dict[str, object]] = {
        "no topic": {"topic": "none"},
        "is reserved": {"topic": "__schedules"},
        "id is ''": {"id": ""},
        "128 bytes": {"id": "ü" * 65},
        "printable": {"id": "\x1b"},
        "due is empty": {"due": {}},
        "days apart": {"due": {"delay_ms": 2**64 - 1}},
        "Unix milliseconds": {"due": {"at_ms": 1_800_000_000}},
        "256 headers": {"headers": [{"name": "h"}] * 256},
        "name has 0": {"headers": [{}]},
        "max.batch.bytes": {"value": bytes(1 << 20)},
    }
    for words, fields in cases.items():
        with pytest.raises(CallFailed, match=words):
            add(world, "a", **fields)
    for name, value in (("limit", 1_001), ("page_token", "x")):
        with pytest.raises(CallFailed, match=f"{name} is"):
            ask(world, "ListScheduled", **{name: value})
    assert coordinator(world).state == {}


def test_sorted_items_agree_with_a_set_and_never_change(monkeypatch):
    monkeypatch.setattr(sorted_items, "CHUNK_ITEMS", 2)
    random, model = Random(1), set(range(20))
    items = SortedItems.of(int, model)
    for step in range(3_000):
        before, was, number = items, sorted(model), random.randrange(40)
        assert items.get(number) == (number if number in model else None)
        assert list(items.starting_at(number)) == [each for each in was if each >= number]
        if random.random() < step // 300 % 3 / 2:
            items, model = items.with_item(number), model | {number}
        else:
            items, model = items.without(number), model - {number}
        assert (list(items), len(items), list(before)) == (sorted(model), len(model), was)
