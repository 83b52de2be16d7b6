"""What is taken away is gone at once, on streams that are open, too."""

import pytest

from replication.ports import CallFailed
from streamlog.model.access.entries import ApiKey, RoleMember, User
from tests.support.processes.raw_client import good_batch
from tests.support.simulated.closed_world import acl, credentials

EARLIEST = "OFFSET_SPEC_EARLIEST"


@pytest.mark.parametrize("by", ["removal", "denial", "role"])
def test_a_revoked_right_ends_on_open_streams(world, by):
    """Other topics of a stream go on."""
    ids = world.topic("orders"), world.topic("other")
    token = world.user("alice", "ALL topic other", "READ group billing")
    right, member = acl("Role:shop", "ALL topic orders"), RoleMember("shop", "alice")
    world.alter(right, member)
    names = ("Fetch", "Subscribe", "Membership", "Produce", "PublishStream")
    world.call("FindCoordinator", token, group="billing")
    world.run(2)
    fetch, subscribe, membership, produce, publish = (world.open(name, token) for name in names)
    fetch.ask(partitions=[{"topic_id": each} for each in ids], credit_bytes=1 << 20)
    assert subscribe.ask(topic="orders", start=EARLIEST).records
    join = {"group": "billing", "member_id": "m", "topics": ["orders"]}
    assert membership.ask(join=join).assignment.assigned

    def writes():
        answers = [produce.ask(entries=[{"topic_id": each, "batch": good_batch()}]) for each in ids]
        answers += [publish.ask(records=[{"topic": each}]) for each in ("orders", "other")]
        return [each.results[0].error.reason for each in answers]

    assert writes() == ["", "", "", ""]
    world.run(0.5)
    fetch.responses.clear()
    subscribe.responses.clear()
    if by == "denial":
        world.alter(acl("alice", "ALL topic ord*", deny=True))
    else:
        world.alter(remove=[right if by == "removal" else member])
    world.publish(world.admin, "orders")
    assert writes() == ["PERMISSION_DENIED", "", "PERMISSION_DENIED", ""]
    assert subscribe.end == membership.end == "PERMISSION_DENIED"
    assert not subscribe.responses
    fetched = {(each.topic_id, each.error.reason) for each in fetch.responses}
    assert fetched == {(ids[0], "PERMISSION_DENIED"), (ids[1], "")}


@pytest.mark.parametrize(
    ("what", "ended"), [("user", [True, True]), ("password", [True, False]), ("key", [False, True])]
)
def test_a_revoked_credential_ends_its_streams_and_calls(world, what, ended):
    key = world.user("alice")
    tokens = world.login("alice"), key
    streams = [world.open("Produce", each) for each in tokens]
    world.run(0.1)
    if what == "password":
        world.alter(User("alice", credentials("new")), replace_users=True)
    else:
        world.alter(remove=[User("alice") if what == "user" else ApiKey(key.split("_")[1])])
    assert [world.outcome("WhoAmI", each) != "OK" for each in tokens] == ended
    assert [each.end == "AUTHENTICATION_FAILED" for each in streams] == ended


def test_an_api_key_expires(world):
    token = world.api_key("admin", expires_at_ms=world.parts(1).clock.wall_ms() + 5_000)
    stream = world.open("Fetch", token)
    world.run(3)
    assert stream.end is None
    world.run(4)
    assert stream.end == world.outcome("WhoAmI", token) == "AUTHENTICATION_FAILED"


@pytest.mark.long
def test_a_change_is_in_force_on_every_node_when_it_is_answered(make_world):
    world = make_world(nodes=5)
    for change in ({"put": [User("a")]}, {"remove": [User("a")]}) * 3:
        put = change.get("put", ())
        assert not world.alter(*put, remove=change.get("remove", ())).unconfirmed_node_ids
        known = {"a" in world.parts(n).cluster.view.policy.users for n in range(1, 6)}
        assert known == {bool(put)}


@pytest.mark.long
def test_a_node_that_was_down_never_honours_what_was_revoked(make_world):
    """It is named meanwhile. Its snapshot holds all of its log, so it could start by itself."""
    world = make_world(nodes=3)
    token = world.user("alice")
    cluster = world.parts(3).cluster
    cluster.runtime._applied.save_snapshot_soon(cluster.view.metadata_offset)
    world.run(10)
    world.cluster.kill(world.node(3), power_cut=False)
    world.run(3)
    assert world.alter(remove=[User("alice")]).unconfirmed_node_ids == [3]
    for number in (1, 2):
        world.cluster.kill(world.node(number), power_cut=False)
    world.cluster.start(world.node(3))
    world.run(10)
    assert "alice" in world.parts(3).cluster.view.policy.users
    assert world.outcome("WhoAmI", token, 3) == "METADATA_UNAVAILABLE"
    world.cluster.start(world.node(1))
    world.wait(lambda: world.node(3).is_serving)
    assert world.outcome("WhoAmI", token, 3) == "AUTHENTICATION_FAILED"


@pytest.mark.parametrize("snapshot_records", [10, 10_000])
def test_a_restart_keeps_users_and_brings_no_admin_back(make_world, snapshot_records):
    world = make_world(snapshot_records=snapshot_records)
    world.admin = world.user("alice", "ALTER cluster")
    world.alter(remove=[User("admin")])
    for number in range(12):
        world.user(f"user-{number}", "READ topic a*")
    before = world.call("DescribeAccess", world.admin)
    world.cluster.kill(world.node(1), power_cut=False)
    world.cluster.start(world.node(1))
    world.wait(lambda: world.node(1).is_serving)
    world.channels.clear()
    assert world.call("DescribeAccess", world.login("alice")) == before
    with pytest.raises(CallFailed, match="credentials are wrong"):
        world.login("admin")


@pytest.mark.parametrize("grant", ["ALTER cluster", "READ topic t"])
def test_a_node_warns_if_it_ignores_the_admin_password_and_nobody_administers(world, caplog, grant):
    world.user("alice", grant)
    rights = [acl("Role:admin", f"ALL {kind}") for kind in ("cluster", "topic *", "group *")]
    world.alter(remove=rights, force=True)
    world.cluster.kill(world.node(1), power_cut=False)
    world.cluster.start(world.node(1))
    world.wait(lambda: world.node(1).is_serving)
    warned = ["is ignored" in each.reason for each in caplog.records if each.msg == "no_admin"]
    assert warned == ([] if grant == "ALTER cluster" else [True])
