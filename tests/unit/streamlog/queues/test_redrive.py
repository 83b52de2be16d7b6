"""ResolveDeadLetters on whole nodes in virtual time."""

import pytest

from replication.ports import CallFailed
from streamlog.queues.core.state import QueueMachine
from tests.support.simulated.queue_world import values
from tests.unit.streamlog.queues.test_queue_faults import fall_behind, recover


def die(world, *sent):
    """Returns the dead letters."""
    world.create()
    world.send(*sent)
    world.settle("REJECT", world.receive())
    return world.dead_letters()


def resolved(world):
    return world.ask("DescribeQueue", with_resolved=True).resolved


def redrive(world, of, **changed):
    letters = [{"offset": each.offset} for each in of]
    fields = {"topic": "dlq", "topic_id": resolved(world).topic_id, "letters": letters}
    return world.ask("ResolveDeadLetters", redrive=True, **fields | changed).resolved


@pytest.mark.long
def test_a_redrive_outlasts_its_coordinator_and_acts_once(make_world):
    world = make_world(nodes=3)
    letters, lost = die(world, b"a", b"b"), world.status().coordinator
    world.via = lost % 3 + 1
    assert redrive(world, letters[:1] * 2) == 1
    world.cluster.kill(world.node(lost), power_cut=True)
    world.run(8)
    assert redrive(world, letters) == 1
    assert [(m.topic, m.record.value) for m in world.receive()] == [("t", b"a"), ("t", b"b")]
    (coordinator,) = world.parts(world.via).queues.coordinators.coordinators()
    assert QueueMachine().restore(QueueMachine().snapshot(coordinator.state)) == coordinator.state


def test_a_wrong_request_changes_nothing(world):
    (letter,) = die(world, b"a")
    for name, value in (("queue", b"other"), ("offset", b"-1"), ("partition", b"x")):
        headers = [*letter.record.headers, {"name": f"streamlog.dlq.{name}", "value": value}]
        world.send({"headers": headers}, topic="dlq")
        with pytest.raises(CallFailed, match="not a dead letter of queue q"):
            redrive(world, [letter, *world.dead_letters()])
    for wrong, told in (
        ({"topic": "t"}, "is not the dead"),
        ({"topic_id": 1}, "is not the dead"),
        ({"partition": 1}, "partition is 1"),
        ({"letters": []}, "1 to 500"),
        ({"letters": [{"offset": 1}]}, "not a dead letter"),
        ({"letters": [{"offset": 99}]}, "offset is 99"),
        ({"letters": [{"offset": letter.offset, "others_before": 9}]}, "others_before is 9"),
    ):
        with pytest.raises(CallFailed, match=told):
            redrive(world, [letter], **wrong)
    assert (world.receive(), redrive(world, [letter])) == ([], 1)


def test_workers_get_nothing_of_a_topic_that_is_bound_no_more(world):
    letters = die(world, b"a", b"b")
    redrive(world, letters[:1])
    world.topic("new")
    world.ask("AlterQueue", definition={"bindings": [{"topic": "new"}]})
    with pytest.raises(CallFailed, match="came from topic 't'"):
        redrive(world, letters[1:])
    assert values(world.receive()) == [b"v"]


def test_a_deleted_topic_is_forgotten(world):
    redrive(world, die(world, b"a"))
    world.call("DeleteTopic", world.admin, name="dlq")
    assert (world.receive(), world.status().totals.deleted) == ([], 1)
    assert not world.parts(1).queues.coordinators.coordinators()[0].state["q"].resolved


@pytest.mark.long
def test_offsets_that_a_recovery_gives_anew_are_not_resolved(make_world):
    world = make_world(nodes=6)
    kept = die(world, b"kept")
    fall_behind(world, "dlq")
    redrive(world, kept + die(world, *[b"lost"] * 9))
    world.ask("DeleteQueue", "dead")
    recover(world, "dlq")
    assert resolved(world).partitions[0].bounds[-1] == kept[0].offset + 1
    assert values(world.receive(lease_ms=600_000)) == [b"kept"]
    letters = die(world, b"new")
    assert [redrive(world, letters) for _ in range(2)] == [1, 0]
    assert values(world.receive()) == [b"new"]
