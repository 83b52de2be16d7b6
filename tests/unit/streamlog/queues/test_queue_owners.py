"""A queue works with its owner's permissions of the moment, and within its owner's share."""

import asyncio

import pytest

from streamlog.access.ports import JwtClaims
from streamlog.model.access.entries import User
from streamlog.model.access.rules import DELEGATIONS
from streamlog.v1.record_pb2 import RecordSet
from tests.support.processes.raw_client import good_batch
from tests.support.simulated.closed_world import acl
from tests.support.simulated.queue_world import values

pytestmark = pytest.mark.usefixtures("shared_cluster")

DENIED = "PERMISSION_DENIED"
EVERYTHING = "ALL topic", "ALL group"
EXPIRED = {"dead.letter.topic": "dlq", "dead.letter.expired": "true"}


def create(world, token, queue="q", settings=EXPIRED):
    definition = {"bindings": [{"topic": "t"}], "settings": settings}
    return world.outcome("CreateQueue", token, world.via, queue=queue, definition=definition)


def alter(world, token, settings=None, **fields):
    definition = {"settings": settings or {}, **fields.pop("definition", {})}
    return world.outcome("AlterQueue", token, queue="q", definition=definition, **fields)


def owner(world):
    return world.ask("DescribeQueue").queue.owner


def delivers(world):
    world.send(b"job")
    return lambda: bool(world.receive(wait_ms=2_000))


def stores_dead_letters(world):
    payload = RecordSet(records=[{"value": b"old", "expires_at_ms": 1}]).SerializeToString()
    batch = good_batch(payload=payload, uncompressed_bytes=len(payload))
    entry = {"topic_id": world.cluster.topic_id("t"), "batch": batch}
    world.open("Produce", world.admin).ask(entries=[entry])
    return lambda: bool(world.dead_letters())


def holds_retention(world):
    return lambda: bool(world.complete(world.parts(1).data.retention.gather_holds()))


WORK = {
    "A queue reads and delivers messages": (delivers, ["READ topic t"]),
    "A queue stores dead letters": (stores_dead_letters, ["READ topic t", "WRITE topic dlq"]),
    "A queue holds retention back": (holds_retention, ["ALTER_CONFIGS topic t"]),
}
"""How to cause each kind of work and see that it was done, and what it needs."""


def test_the_access_matrix_lists_all_work_of_queues():
    listed = {
        work: [right.operation.name for right in each.permissions]
        for work, each in DELEGATIONS.items()
        if work.startswith("A queue")
    }
    assert listed == {work: [n.split()[0] for n in needs] for work, (_, needs) in WORK.items()}


@pytest.mark.parametrize(("work", "right"), [(w, r) for w in WORK for r in WORK[w][1]])
def test_work_is_held_while_the_owner_lacks_a_permission(world, work, right):
    alice, denial = world.user("alice", *EVERYTHING), acl("alice", right, deny=True)
    assert create(world, alice, settings={**EXPIRED, "hold.retention": "true"}) == "OK"
    world.alter(denial)
    is_done = WORK[work][0](world)
    world.run(3)
    assert not is_done()
    operation, _, topic = right.split()
    assert f"User:alice may not {operation} topic '{topic}'" in world.status().problems[0]
    world.alter(remove=[denial])
    world.run(3)
    assert is_done()
    assert not world.status().problems


@pytest.mark.parametrize("right", ["READ topic t", "WRITE topic dlq"])
def test_a_message_that_was_leased_before_the_denial_is_no_way_around_it(world, right):
    create(world, world.user("alice", *EVERYTHING))
    world.send(b"a", b"b")
    first, second = world.receive()
    world.alter(acl("alice", right, deny=True))
    assert world.settle("REJECT", [first]) == world.settle("ACK", [second]) == "OK"
    world.run(3)
    assert (world.dead_letters(), world.status().dead) == ([], 1)


def test_a_held_queue_does_not_reveal_what_its_filters_would_pass(world):
    create(world, world.user("alice", *EVERYTHING))
    world.alter(acl("alice", "READ topic t", deny=True))
    world.send(b"a", b"b")
    status = world.status()
    assert (status.ready, status.unread, status.totals.filtered) == (0, 2, 0)


@pytest.mark.long
def test_the_owner_survives_snapshots_and_the_loss_of_every_node(make_world):
    world = make_world(nodes=3, snapshot_records=10)
    create(world, world.user("alice", *EVERYTHING))
    for _ in range(20):
        world.send(b"a")
        world.settle("ACK", world.receive())
    world.alter(remove=[User("alice")])
    for number in (1, 2, 3):
        world.cluster.kill(world.node(number), power_cut=True)
    for number in (1, 2, 3):
        world.cluster.start(world.node(number))
    world.run(15)
    world.send(b"b")
    assert not world.receive(wait_ms=2_000)
    assert "User:alice has been deleted" in world.status().problems[0]
    assert alter(world, world.admin, take_ownership=True) == "OK"
    assert (owner(world), values(world.receive(wait_ms=2_000))) == ("admin", [b"b"])


@pytest.mark.usefixtures("own_cluster")
def test_a_node_that_may_have_missed_a_denial_runs_no_queue_with_an_owner(world):
    alice, parts = world.user("alice", *EVERYTHING), world.parts(1)
    parts.cluster.caught_up.clear()
    assert create(world, alice) == "OK"
    world.run(3)
    assert not parts.queues.coordinators.running_queues()
    parts.cluster.caught_up.set()
    world.run(3)
    assert parts.queues.coordinators.running_queues()


def test_the_roles_of_an_identity_provider_count_for_the_owner(make_world):
    async def verify(_token, now_ms):
        await asyncio.sleep(0)
        return JwtClaims("ada", ("data",), now_ms + 10_000, lambda: True)

    world = make_world(verify_jwt=verify)
    world.alter(*(acl("Role:data", each) for each in EVERYTHING))
    assert create(world, "a.b.c") == "OK"
    world.run(20)
    assert owner(world) == "oidc:ada"
    assert delivers(world)()
    world.alter(remove=[acl("Role:data", "ALL topic")])
    assert not delivers(world)()


@pytest.mark.parametrize("right", ["READ topic t", "WRITE topic dlq", "ALTER_CONFIGS topic t"])
def test_a_change_needs_the_permissions_for_the_parts_that_it_leaves(world, right):
    world.create(hold_retention="true")
    bob = world.user("bob", *EVERYTHING)
    world.alter(acl("bob", right, deny=True))
    assert alter(world, bob, {"max.deliveries": "1"}) == DENIED
    assert alter(world, bob, take_ownership=True) == DENIED
    assert create(world, bob, "other", {**EXPIRED, "hold.retention": "true"}) == DENIED
    assert world.events("access_denied")
    assert "max.deliveries" not in world.ask("DescribeQueue").queue.definition.settings


def test_a_dead_letter_topic_that_one_may_not_write_can_be_replaced(world):
    alice = world.user("alice", *EVERYTHING)
    create(world, alice)
    world.topic("own")
    world.alter(acl("alice", "WRITE topic dlq", deny=True))
    world.send(b"a")
    world.settle("REJECT", world.receive())
    assert alter(world, alice, {"dead.letter.topic": "own"}) == "OK"
    world.run(1)
    assert (world.status().totals.dead_letters, world.dead_letters()) == (1, [])


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"settings": {"paused": "true"}}, "alice"),
        ({"settings": EXPIRED}, "alice"),
        ({"definition": {"labels": {"team": "post"}}}, "alice"),
        ({"definition": {"bindings": [{"topic": "t", "filter": {"key_pattern": "a"}}]}}, "admin"),
        ({"reset_settings": ["dead.letter.expired"]}, "admin"),
        ({"settings": {"hold.retention": "true"}}, "admin"),
    ],
)
def test_only_a_change_of_what_the_queue_does_changes_the_owner(world, change, expected):
    create(world, world.user("alice", *EVERYTHING))
    assert create(world, world.admin) == alter(world, world.admin, **dict(change)) == "OK"
    assert owner(world) == expected


def test_a_queue_without_an_owner_is_never_held(make_world):
    world = make_world(authentication="optional")
    create(world, "")
    world.alter(acl("*", "WRITE topic dlq", deny=True))
    world.send(b"a")
    world.settle("REJECT", world.receive())
    assert (owner(world), values(world.dead_letters())) == ("", [b"a"])


def test_one_user_cannot_take_all_queues_of_a_coordinator(world, monkeypatch):
    monkeypatch.setattr("streamlog.queues.core.state.QUEUES_MAX", 8)
    alice, bob = (world.user(name, *EVERYTHING) for name in ("alice", "bob"))
    outcomes = [create(world, alice, f"a{number}") for number in range(10)]
    assert outcomes == ["OK"] * 8 + ["TOO_MANY_QUEUES"] * 2
    assert create(world, bob) == "OK"


@pytest.mark.long
def test_one_user_cannot_take_all_memory_for_open_messages(make_world, monkeypatch):
    monkeypatch.setattr("streamlog.queues.allowance.OPEN_MESSAGES_MAX", 2_000)
    world = make_world()
    world.send(*[b"a"] * 900)
    alice, bob = (world.user(name, *EVERYTHING) for name in ("alice", "bob"))
    names = ["a1", "a2", "a3", "a4", "b"]
    for name in names:
        create(world, bob if name == "b" else alice, name)
        world.run(1)
    ready = [world.ask("DescribeQueue", name).queue.status.ready for name in names]
    assert ready == [900, 900, 200, 100, 250]  # Bob gets half of the reserve of 500.
    world.receive(queue="a4")
    assert "share of the node's memory" in world.ask("DescribeQueue", "a4").queue.status.problems[0]
    world.ask("DeleteQueue", "a1")
    world.run(5)
    assert world.ask("DescribeQueue", "a3").queue.status.ready > 200


def test_one_user_cannot_take_all_readers_by_adding_partitions(make_world, monkeypatch):
    monkeypatch.setattr("streamlog.queues.allowance.READERS_MAX", 40)
    world = make_world()
    alice, bob = (world.user(name, *EVERYTHING) for name in ("alice", "bob"))
    for name in ("first", "q"):
        create(world, alice, name, {"priority.levels": "10"})
    world.call("AddPartitions", world.admin, name="t", partition_count=4)
    world.run(3)
    world.send(b"a")
    held = [each for each in world.call("ListQueues", world.admin).queues if each.status.problems]
    assert ["it needs 40 readers" in each.status.problems[0] for each in held] == [True]
    create(world, bob, "b")
    assert world.receive(queue="b", wait_ms=2_000)
    world.ask("DeleteQueue", "b")
    world.ask("DeleteQueue", "first" if held[0].name == "q" else "q")
    assert world.receive(queue=held[0].name, wait_ms=5_000)


def test_one_user_cannot_take_all_places_for_receivers(world, monkeypatch):
    monkeypatch.setattr("streamlog.queues.workers.RECEIVERS_MAX", 8)
    world.create()
    alice, bob = (world.user(name, *EVERYTHING) for name in ("alice", "bob"))
    waiting = [
        world.loop.create_task(world.calling("Receive", alice, queue="q", wait_ms=5_000))
        for _ in range(8)
    ]
    world.run(1)
    assert world.outcome("Receive", alice, queue="q") == "OVERLOADED"
    assert world.outcome("Receive", bob, queue="q") == "OK"
    world.wait(lambda: all(each.done() for each in waiting))
