"""The messaging core applies the cluster's permissions, quotas and audit log."""

import pytest

from streamlog.model.access.entries import Quota
from tests.support.simulated.closed_world import acl
from tests.support.simulated.messaging_world import bodies, reason_of

pytestmark = pytest.mark.usefixtures("shared_cluster")

Q, X = "topic mq.default.q", "exchange default/x"
NEW = "topic mq.default.new"
NEEDS = {
    "publish": (lambda c: c.send(b"m", exchange="x"), f"WRITE {X}"),
    "publish to a queue": (lambda c: c.send(b"m"), f"WRITE {Q}"),
    "copy to a queue": (lambda c: c.send(b"m", key="no", headers={"BCC": ["q"]}), f"WRITE {Q}"),
    "publish to a topic": (lambda c: c.send(b"m", key="streamlog.topic.t"), "WRITE topic t"),
    "consume": (lambda c: c.consume(), f"READ {Q}"),
    "get": (lambda c: c.get(), f"READ {Q}"),
    "purge": (lambda c: c.purge_queue("q"), f"READ {Q}"),
    "count": (lambda c: c.count_queue("q"), f"DESCRIBE {Q}"),
    "delete a queue": (lambda c: c.delete_queue("q"), f"DELETE {Q}"),
    "delete an exchange": (lambda c: c.delete_exchange("x"), f"DELETE {X}"),
    "declare an exchange": (lambda c: c.declare_exchange("x", "fanout"), f"CREATE {X}"),
    "bind": (lambda c: c.bind("x", "queue", "q", ""), f"READ {X}", f"WRITE {Q}"),
    "unbind": (lambda c: c.unbind("x", "queue", "q", ""), f"READ {X}", f"WRITE {Q}"),
    "bind a topic": (lambda c: c.bind("x", "topic", "t", ""), f"READ {X}", "WRITE topic t"),
    "source": (
        lambda c: c.bind("streamlog.topic.t", "exchange", "x", ""),
        "READ topic t",
        f"WRITE {X}",
    ),
    "native": (lambda c: c.get("streamlog.queue.q"), "READ group q", "READ topic t"),
    "dead letters": (
        lambda c: c.queue("new", dead_letter_exchange="x"),
        f"CREATE {NEW}",
        f"READ {NEW}",
        f"WRITE {X}",
    ),
}


@pytest.mark.parametrize("case", NEEDS)
def test_an_operation_needs_each_of_its_permissions_and_no_more(world, client, case):
    operation, *grants = NEEDS[case]
    client.queue()
    client.declare_exchange("x", "fanout")
    world.create()
    world.send(b"secret")
    for number, missing in enumerate([*grants, None]):
        # The audit log leaves out a denial that repeats one of the same user.
        user = f"u{list(NEEDS).index(case)}-{number}"
        world.user(user, *(each for each in grants if each != missing))
        outcome = reason_of(operation, world.connect(user=user))
        assert outcome == ("PERMISSION_DENIED" if missing else "OK"), missing
    assert len(world.events("access_denied")) == len(grants)


def test_a_revoked_consumer_gets_nothing_more(world, client):
    client.queue()
    world.user("alice", f"READ {Q}")
    alice = world.connect(user="alice")
    alice.consume(auto_ack=True)
    world.alter(remove=[acl("alice", f"READ {Q}")])
    client.publish(b"secret")
    assert (alice.take(), alice.ended, client.drain()) == ([], ["PERMISSION_DENIED"], [b"secret"])


def test_dead_letters_wait_until_their_queues_owner_may_send_them(world, client):
    client.queue()
    world.user("alice", f"ALL {NEW}")
    alice = world.connect(user="alice")
    alice.queue("new", message_ttl=0, dead_letter_exchange="", dead_letter_routing_key="q")
    alice.publish(b"smuggled", key="new")
    client.consume()
    assert client.take(3) == []
    world.alter(acl("alice", f"WRITE {Q}"))
    assert bodies(client.take(3)) == [b"smuggled"]


def test_a_binding_to_a_topic_needs_an_owner_who_may_write(world, client):
    world.user("alice", "READ exchange default/*", "WRITE topic t")
    world.connect(user="alice").bind("amq.fanout", "topic", "t", "")
    world.alter(remove=[acl("alice", "WRITE topic t")])
    assert client.publish(b"m", exchange="amq.fanout") == ["PERMISSION_DENIED"]
    client.bind("amq.fanout", "topic", "t", "")
    assert client.publish(b"m", exchange="amq.fanout") == ["OK"]


def test_a_source_stops_with_its_owners_permission_until_another_user_binds_it(world, client):
    source = "streamlog.topic.t", "exchange", "amq.fanout", ""
    client.queue()
    client.bind("amq.fanout", "queue", "q", "")
    client.consume()
    world.user("alice", "WRITE exchange default/*", "READ topic t")
    world.connect(user="alice").bind(*source)
    world.alter(remove=[acl("alice", "READ topic t")])
    world.send(b"secret")
    assert client.take(3) == []
    client.bind(*source)
    assert bodies(client.take(3)) == [b"secret"]


@pytest.mark.parametrize("quota", ["produce_bytes_per_second", "fetch_bytes_per_second"])
def test_quotas_slow_a_user_down(world, client, quota):
    client.queue()
    world.user("alice", f"ALL {Q}")
    world.alter(Quota("alice", **{quota: 10_000}))
    alice, began = world.connect(user="alice"), world.scheduler.now
    alice.consume(auto_ack=True)
    for _ in range(6):
        alice.publish(bytes(10_000))
        world.wait(lambda: alice.received)
        alice.take(0)
    assert 3 < world.scheduler.now - began < 7


def test_only_real_changes_are_audited(world, client):
    world.audit.clear()
    for _ in range(2):
        client.queue()
        client.bind("amq.direct", "queue", "q", "k")
    client.purge_queue("q")
    client.delete_queue("q")
    methods = [each["method"].rpartition("/")[2] for each in world.events("change")]
    assert methods == ["DeclareQueue", "DeclareBinding", "PurgeQueue", "DeleteQueue"]
