"""The doctor finds what is wrong with exchanges and their queues, and its remedies work."""

import pytest

from streamlog.messaging.hosts import memory_store
from streamlog.model.access.entries import Quota
from streamlog.model.messaging.addresses import parse_address
from streamlog.protocols.native.messaging import listings
from streamlog.tools.doctor.checks import messaging, nodes, queues
from tests.support.doctor_commands import proves
from tests.support.simulated.closed_world import acl
from tests.support.simulated.messaging_operator import operated
from tests.support.simulated.messaging_world import numbered
from tests.unit.streamlog.messaging.test_endpoints import announce, call, listen

pytestmark = pytest.mark.long


@pytest.fixture
def world():
    with operated() as world:
        yield world


@pytest.fixture(autouse=True)
def small_thresholds(monkeypatch):
    for module in (messaging, queues):
        monkeypatch.setattr(module, "UNATTENDED_MS", 5_000)
    monkeypatch.setattr(messaging, "HELD_BYTES_MIN", 1)


@proves("messages_without_consumers", "messaging queue delete")
def test_only_a_queue_that_needs_consumers_is_reported_and_only_once(world):
    client = world.connect()
    client.queue()
    client.queue("retry", message_ttl=3_600_000, dead_letter_exchange="")
    client.declare_exchange("later", "x-delayed-message", arguments={"x-delayed-type": "direct"})
    client.bind("streamlog.topic.t", "exchange", "amq.topic", "")
    for key in ("retry", "q"):
        client.publish(b"1", key=key)
    assert world.findings() == []
    world.run(10)
    (found,) = world.finds("messages_without_consumers")
    world.type(f"{found.command} --yes")
    world.finds()


@proves("old_message_holds_disk", "messaging queue describe", "messaging connection close")
def test_one_unacknowledged_message_holds_the_disk(world):
    stuck, other = world.connect(), world.connect()
    stuck.queue()
    stuck.consume(prefetch=1)
    stuck.publish(*numbered(0, 20))
    world.run(10)
    assert world.findings() == []
    other.consume(auto_ack=True)
    (found,) = world.finds("old_message_holds_disk")
    assert "19 finished messages" in found.problem
    consumers = world.json(found.command.removeprefix("streamlog "))["consumers"]
    (holder,) = [each["connection_id"] for each in consumers if each["unacknowledged"]]
    world.type(f"streamlog messaging connection close {holder} --yes")
    world.finds()


@proves("exchange_missing", "messaging exchange create")
@proves("exchange_leads_nowhere", "messaging binding create")
@proves("bound_topic_missing", "topic create")
def test_missing_exchanges_and_topics_are_created_again(world):
    client = world.connect()
    client.queue(dead_letter_exchange="dead")
    client.declare_exchange("x", "fanout", arguments={"alternate-exchange": "spare"})
    client.bind("x", "topic", "dlq", "")
    client.bind("x", "queue", "q", "")
    client.bind("streamlog.topic.t", "exchange", "x", "")
    for name in ("t", "dlq"):
        world.call("DeleteTopic", world.admin, name=name)
    world.run(2)
    found = [each for each in world.findings() if each.check.endswith("missing")]
    assert len(found) == 4
    for each in found[2:]:
        world.type(each.command)
    filled = {"VHOST": "/", "TYPE": "topic", "QUEUE": "q", "KEY": "#"}
    for each, name in zip(found[:2], ("dead", "spare"), strict=True):
        assert not each.command
        world.follow(each, "messaging exchange create", EXCHANGE=name, **filled)
    found = world.finds("exchange_leads_nowhere", "exchange_leads_nowhere")
    for each, name in zip(found, ("dead", "spare"), strict=True):
        world.follow(each, "messaging binding create", EXCHANGE=name, **filled)
    world.finds()
    world.send(b"again")
    world.run(5)
    assert client.drain() == [b"again"]


def test_an_owner_without_its_permission_is_replaced(world):
    world.user("bob", "ALL exchange", "WRITE topic t")
    world.connect(user="bob").bind("amq.fanout", "topic", "t", "")
    world.alter(remove=[acl("bob", "WRITE topic t")])
    assert "bob may not WRITE" in world.finds("owner_lacks_permission")[0].problem
    line = "streamlog messaging binding create amq.fanout --to-topic t"
    assert "owner is now 'admin' instead of 'bob'" in world.type(line)
    assert "owner" not in world.type(line)
    world.finds()


def test_messages_that_wait_for_an_owner_are_counted_in_one_problem(world):
    world.user("bob", "ALL exchange", "ALL topic")
    client = world.connect(user="bob")
    client.queue(message_ttl=0, dead_letter_exchange="amq.fanout")
    client.bind("streamlog.topic.t", "exchange", "amq.topic", "")
    world.alter(remove=[acl("bob", "ALL exchange")])
    world.connect().bind("amq.fanout", "topic", "dlq", "")
    client.publish(b"1", b"2")
    world.send(b"1", b"2", b"3")
    world.run(3)
    assert world.type("streamlog messaging queue list").count("bob may not") == 1
    queue, binding = world.finds("owner_lacks_permission", "owner_lacks_permission")
    assert "2 messages cannot" in queue.problem
    assert "3 messages cannot" in binding.problem
    for line in (
        "queue create q -a x-message-ttl=0 -a x-dead-letter-exchange=amq.fanout",
        "binding create t --from-topic --to-exchange amq.topic",
    ):
        assert world.json(f"messaging {line}")["owner"] == "admin"
    world.finds()


def test_records_wait_for_a_full_queue(world):
    client = world.connect()
    client.queue(transient=True, max_length=1, overflow="reject-publish")
    client.bind("amq.fanout", "queue", "q", "")
    client.bind("streamlog.topic.t", "exchange", "amq.fanout", "")
    world.send(b"1", b"2")
    assert "x-max-length" in world.finds("messages_not_forwarded")[0].problem
    client.consume(auto_ack=True)
    world.finds()


def test_a_queue_whose_native_queue_was_altered_has_no_host(world):
    world.connect().queue()
    definition = {"bindings": [{"topic": "t"}]}
    world.parts(1).queues.service.check_unowned = lambda _: None  # Its catalog is behind.
    world.ask("AlterQueue", "mq.default.q", definition=definition)
    world.send(b"wakes the host")
    assert "queue 'q'" in world.finds("queue_without_host")[0].problem
    assert world.column("queue", "ready") == [None]


@proves("connections_blocked", "messaging connection list")
def test_only_a_connection_that_waits_is_blocked(world):
    world.user("bob", "ALL topic")
    world.alter(Quota("bob", produce_bytes_per_second=2_000))
    client = world.connect(user="bob")
    client.queue(transient=True)
    client.publish(bytes(50_000))
    world.run(6)
    assert world.findings() == []
    waiting = world.node(1).life.loop.create_task(client.session.flow.wait_until_may_publish())
    assert "quota" in world.type(world.finds("connections_blocked")[0].command)
    world.finds()
    assert waiting.done()


@proves("messaging_near_limit", "messaging vhost list")
def test_a_nearly_full_catalog(world, monkeypatch):
    monkeypatch.setattr(listings, "STORED_QUEUES_MAX", 1)
    world.connect().queue()
    (found,) = world.finds("messaging_near_limit")
    assert world.json(found.command.removeprefix("streamlog "))[0]["queues"] == 1


def test_a_user_who_sees_no_exchanges_is_told_so(world):
    world.connect()
    world.log_in(token := world.user("eye", "DESCRIBE cluster", "DESCRIBE topic", "DESCRIBE group"))
    (found,) = world.finds("not_permitted")
    world.log_in(world.admin)
    world.type(found.command)
    world.log_in(token)
    world.finds()


@pytest.mark.parametrize("exchange", ["", "amq.direct"])
def test_a_dead_letter_routing_key_that_matches_nothing(world, exchange):
    client = world.connect()
    client.queue(dead_letter_exchange=exchange, dead_letter_routing_key="failed")
    client.bind("amq.direct", "queue", "q", "other")
    assert "'failed'" in world.finds("exchange_leads_nowhere")[0].problem
    client.queue("failed")
    client.bind("amq.direct", "queue", "failed", "failed")
    world.finds()


def test_the_advice_for_a_disk_excepts_the_topics_of_queues(world, monkeypatch):
    monkeypatch.setattr(nodes, "FREE_BYTES_MIN", 1 << 70)
    assert "mq." not in world.finds("disk_low")[0].remedy
    world.connect().queue()
    assert "Do not trim or alter the topics named mq.*" in world.finds("disk_low")[0].remedy


def test_a_delayed_message_that_is_being_retried_is_reported(world):
    client = world.connect()
    client.queue(max_length=1, overflow="reject-publish")
    client.publish(b"first")
    call(client, "prepare", parse_address("q"), is_delayed=True)
    client.publish(b"second", delay_ms=100)
    world.run(2)
    (found,) = world.finds("messages_not_forwarded")
    assert "delayed messages" in found.problem
    assert client.drain() == [b"first"]
    world.run(20)
    assert client.drain() == [b"second"]
    world.finds()


@proves("subscriber_behind", "messaging queue describe")
def test_a_subscriber_is_reported_before_it_is_cancelled(world, monkeypatch):
    monkeypatch.setattr(memory_store, "QUEUE_BYTES_MAX", 2_000)
    listen(slow := world.connect())
    assert world.findings() == []
    announce(world.connect(), *numbered(0, 4))
    (found,) = world.finds("subscriber_behind")
    world.type(found.command)
    slow.settle(slow.take())
    world.finds()
