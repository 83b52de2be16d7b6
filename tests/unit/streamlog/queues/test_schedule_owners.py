"""The indirect path of the access matrix for schedules, and how users share a coordinator.

A scheduled message is written by the cluster, but only while its owner could write it directly.
"""

import logging

import pytest

from replication.ports import CallFailed
from replication.runtime.machine import CommandDecision
from streamlog.access.ports import JwtClaims
from streamlog.cluster.metadata.stored_access import entries_to_proto
from streamlog.model.access.entries import RoleMember, User
from streamlog.model.access.rules import DELEGATIONS
from streamlog.queues.schedule import decisions
from streamlog.queues.schedule.state import ScheduleMachine
from streamlog.queues.v1.schedules_pb2 import ScheduleChange, ScheduleEntry
from streamlog.v1.schedule_service_pb2 import SCHEDULE_STATE_PENDING, SCHEDULE_STATE_SENDING
from tests.support.simulated.closed_world import acl
from tests.support.simulated.queue_world import values
from tests.unit.streamlog.queues.test_schedule import (
    DAY_MS,
    ask,
    coordinator,
    leader,
    restart,
    stored,
)

WRITE = "WRITE topic t"
DENIAL = acl("ann", WRITE, deny=True)
REASON = "the owner User:ann may not WRITE topic 't'"


def add(world, token, id_, delay_ms=2_000, topic="t", **fields):
    usual = {"topic": topic, "id": id_, "value": id_.encode(), "due": {"delay_ms": delay_ms}}
    world.call("Schedule", token, world.via, **usual | fields)


def held(world, topic="t"):
    listed = ask(world, "ListScheduled", topic).messages
    return {each.id: (each.owner, each.held_reason) for each in listed}


LOSSES = {
    "denial": (WRITE, [DENIAL], []),
    "denial of everything": (WRITE, [acl("ann", "ALL topic *", deny=True)], []),
    "denial for all users": (WRITE, [acl("User:*", WRITE, deny=True)], []),
    "denial for a role": (WRITE, [RoleMember("r", "ann"), acl("Role:r", WRITE, deny=True)], []),
    "grant removed": (WRITE, [], [acl("ann", WRITE)]),
    "role removed": ("READ topic t", [], [RoleMember("writers", "ann")]),
}


def test_the_access_matrix_lists_the_permission_that_is_tested_here():
    (right,) = DELEGATIONS["A scheduled message is stored"].permissions
    assert (right.operation, right.resource_type) == (DENIAL.operation, DENIAL.resource_type)


@pytest.mark.parametrize("loss", LOSSES)
def test_a_message_is_held_while_its_owner_may_not_write(world, loss):
    grant, put, remove = LOSSES[loss]
    ann = world.user("ann", grant)
    if grant != WRITE:
        world.alter(RoleMember("writers", "ann"), acl("Role:writers", WRITE))
    add(world, ann, "m")
    world.alter(*put, remove=remove)
    assert world.publish(ann, "t") == "PERMISSION_DENIED"
    assert held(world) == {"m": ("ann", "")}
    world.run(3)
    assert (stored(world), held(world)) == ([], {"m": ("ann", REASON)})
    world.alter(*remove, remove=put)
    assert (values(stored(world)), held(world)) == ([b"m"], {})


def test_held_messages_block_nobody_and_keep_their_order(world, monkeypatch, caplog):
    monkeypatch.setattr(decisions, "STEP_ENTRIES", 2)
    caplog.set_level(logging.INFO, "streamlog.queues.schedule")
    ann, bob = world.user("ann", WRITE), world.user("bob", WRITE)
    for id_ in ("a1", "a2", "a3", "b1", "a4", "b2"):
        add(world, ann if id_[0] == "a" else bob, id_)
    world.alter(DENIAL)
    world.run(12)
    assert values(stored(world)) == [b"b1", b"b2"]
    assert ask(world, "ListScheduled", limit=0).problem == f"messages are held because {REASON}"
    world.alter(remove=[DENIAL])
    assert values(stored(world)) == [b"a1", b"a2", b"a3", b"a4"]
    assert not ask(world, "ListScheduled").problem
    logged = [(each.msg, each.topic, each.owner) for each in caplog.records if "sched" in each.msg]
    assert logged == [(f"scheduled_messages_{each}", "t", "ann") for each in ("held", "released")]


def test_another_writer_can_cancel_a_held_message_but_not_release_it(world):
    ann, bob = world.user("ann", WRITE), world.user("bob", WRITE)
    add(world, ann, "m", DAY_MS)
    world.alter(remove=[User("ann")])
    world.call("Reschedule", bob, topic="t", id="m", due={"delay_ms": 0})
    assert stored(world) == []
    assert held(world) == {"m": ("ann", "the owner User:ann has been deleted")}
    world.user("ann")
    assert (stored(world), held(world)) == ([], {"m": ("ann", REASON)})
    world.call("CancelScheduled", bob, topic="t", id="m")
    world.alter(acl("ann", WRITE))
    assert (stored(world), held(world)) == ([], {})


def test_a_held_message_does_not_reach_a_new_topic_of_the_same_name(world):
    add(world, world.user("ann", WRITE), "m")
    world.alter(DENIAL)
    world.run(3)
    assert held(world) == {"m": ("ann", REASON)}
    world.call("DeleteTopic", world.admin, name="t")
    world.call("CreateTopic", world.admin, name="t", partition_count=1)
    world.alter(remove=[DENIAL])
    assert (stored(world), dict(coordinator(world).state)) == ([], {})


def test_the_roles_of_an_identity_provider_stay_with_the_message(make_world):
    async def verify(token, now_ms):
        return JwtClaims(token, ("writers",), now_ms + 1_000, lambda: True)

    world = make_world(verify_jwt=verify)
    world.alter(grant := acl("Role:writers", WRITE))
    add(world, "ann", "early")
    add(world, "ann", "late", 6_000)
    world.run(3)
    world.alter(remove=[grant])
    world.run(4)
    assert (values(stored(world)), list(held(world))) == ([b"early"], ["late"])


def test_a_message_of_an_older_release_has_no_owner_and_is_sent(world):
    add(world, world.admin, "later", DAY_MS)
    at = coordinator(world)
    entry = ScheduleEntry(id="old", state=SCHEDULE_STATE_PENDING, record={"value": b"old"})
    (topic_id,) = at.state
    world.alter(acl("User:*", WRITE, deny=True))
    added = CommandDecision((ScheduleChange(topic_id=topic_id, added=entry),), None)
    world.complete(at.execute(lambda _: added))
    assert values(stored(world)) == [b"old"]


def test_a_node_sends_nothing_for_a_user_until_its_metadata_has_caught_up(world):
    add(world, world.admin, "m")
    (caught_up := world.parts(1).cluster.caught_up).clear()
    world.run(3)
    page = ask(world, "ListScheduled")
    assert page.total == 1
    assert "may have missed a revocation" in page.problem
    caught_up.set()
    assert values(stored(world)) == [b"m"]


@pytest.mark.long
def test_a_hold_survives_a_failover_and_catches_a_round_that_could_not_be_sent(make_world):
    world = make_world(nodes=3)
    made = world.call("CreateTopic", world.admin, name="u", partition_count=1, replication_factor=1)
    ann = world.user("ann", "WRITE topic *")
    add(world, world.admin, "later", DAY_MS)
    lost = world.parts(1).cluster.view.partition(made.topic.topic_id, 0).replicas[0].node_id
    world.via = leader(world) % 3 + 1
    add(world, ann, "ann", 15_000, topic="u")
    add(world, world.admin, "admin", 15_000, topic="u")
    world.via = lost % 3 + 1
    world.cluster.kill(world.node(lost), power_cut=True)
    world.run(17)
    assert ask(world, "ListScheduled", "u").messages[0].state == SCHEDULE_STATE_SENDING
    denial = acl("ann", "WRITE topic u", deny=True)
    world.call("AlterAccess", world.admin, world.via, put=entries_to_proto([denial]))
    restart(world, lost)
    expected = {"ann": ("ann", "the owner User:ann may not WRITE topic 'u'")}
    assert held(world, "u") == expected
    restart(world, leader(world))
    assert held(world, "u") == expected
    world.alter(remove=[denial])
    world.create("of-u", [{"topic": "u"}])
    world.run(2)
    assert values(world.receive(queue="of-u")) == [b"admin", b"ann"]


@pytest.mark.parametrize("limit", [("PENDING_MAX", 8), ("PENDING_BYTES_MAX", 1_100)])
def test_a_user_who_fills_a_coordinator_leaves_room_for_others(world, monkeypatch, limit):
    monkeypatch.setattr(decisions, *limit)
    ann, bob = world.user("ann", WRITE), world.user("bob", "WRITE topic dlq")
    for number in range(8):
        add(world, ann, f"a{number}", DAY_MS, value=bytes(100))
    with pytest.raises(CallFailed, match="ann holds"):
        add(world, ann, "a8", DAY_MS, value=bytes(100))
    add(world, bob, "b", DAY_MS, topic="dlq", value=bytes(50))
    state, machine = coordinator(world).state, ScheduleMachine()
    for topic_id, restored in machine.restore(machine.snapshot(state)).items():
        assert restored.usage_by_user == state[topic_id].usage_by_user
        assert [*map(list, restored.by_owner.values())] == [list(state[topic_id].pending)]


def test_a_user_whose_recent_ids_exceed_the_limit_leaves_room_for_others(world, monkeypatch):
    monkeypatch.setattr(decisions, "ENDED_MAX", 8)
    ann, bob = world.user("ann", WRITE), world.user("bob", WRITE)
    for number in range(12):
        add(world, ann, f"a{number}")
    world.run(3)
    with pytest.raises(CallFailed, match=r"recent ids.*ann holds 12"):
        add(world, ann, "more")
    add(world, bob, "b")
