"""An operator manages the messaging core through the commands, the admin and MessagingService."""

import pytest

from streamlog.protocols.native.messaging import pages
from tests.support.simulated.messaging_operator import operated
from tests.support.simulated.messaging_world import bodies


@pytest.fixture
def world(request):
    with operated(getattr(request, "param", 1)) as world:
        yield world


def test_lists_do_not_create_the_catalog(world):
    for name in ("VirtualHosts", "Exchanges", "MessagingQueues", "Bindings", "Connections"):
        world.call(f"List{name}", world.admin)
    assert world.column("consumer") == []
    assert world.parts(1).cluster.view.topic("__messaging") is None


def test_looking_at_a_queue_does_not_postpone_its_expiry(world):
    world.connect().queue(expires=3_000)
    seen = []
    for _ in range(3):
        seen.append(len(world.call("ListMessagingQueues", world.admin).queues))
        world.run(2)
    assert seen == [1, 1, 0]


@pytest.mark.long
def test_what_the_commands_declare_routes_messages_and_is_audited_once(world):
    world.json("messaging vhost create shop")
    bindings = [
        "x --to-queue q --key '#'",
        "x --to-topic dlq --key '#'",
        "t --from-topic --to-exchange x",
    ]
    lines = ["exchange create x --type topic", "queue create q -a x-max-length=5"]
    for line in lines + [f"binding create {each}" for each in bindings]:
        made = [world.json(f"messaging {line} --vhost shop")["created"] for _ in range(2)]
        assert made == [True, False]
    assert sum("Messaging" in each["method"] for each in world.events("change")) == 6
    assert (world.column("queue"), world.column("vhost", "bindings")) == (["q"], [0, 3])
    world.send(b"1", b"2", b"3")
    assert len(world.dead_letters()) == 3
    (client := world.connect(vhost="shop")).consume(prefetch=1)
    assert bodies(client.take()) == [b"1"]
    for line in ("queue purge q --vhost", "queue delete q --vhost", "vhost delete"):
        assert world.json(f"messaging {line} shop --dry-run --yes")["dry_run"]
    assert "2 ready messages, 1 consumer" in world.refusal("messaging queue purge q --vhost shop")
    assert "give --vhost" in world.refusal("messaging queue purge q -y")
    assert world.json("messaging queue purge q --vhost shop -y") == {"messages": 2}
    for each in bindings:
        world.json(f"messaging binding delete {each} --vhost shop")
    assert "in use" in world.refusal("messaging queue delete q --vhost shop --if-unused -y")
    world.json("messaging exchange delete x --vhost shop -y")
    world.json("messaging vhost delete shop -y")
    assert (world.column("vhost"), world.column("queue")) == (["/"], [])


@pytest.mark.long
def test_mistakes_are_explained_and_change_nothing(world):
    world.connect().declare_queue("mine", exclusive=True)
    for line, words in {
        "queue create q -a x-message-ttl=5s": "in milliseconds",
        "queue create q -a ttl=5": "x-message-ttl",
        "queue create ''": "cannot be empty",
        "queue create streamlog.topic.t": "cannot be empty or begin with",
        "queue delete '' -y": "cannot be empty",
        "queue delete mien -y": "did you mean 'mine'",
        "queue delete mine -y": "connection close 1-",
        "queue list --vhost no": "vhost create",
        "exchange create x --type fan": "fanout",
        "binding create amq.topic": "exactly one of",
        "binding create t --from-topic --to-queue q": "only to an exchange",
        "binding delete amq.topic --to-topic t": "has no binding",
        "connection close 7 -y": "not the id of a connection",
        f"connection close 9-{0:016} -y": "there is no connection",
    }.items():
        assert words in world.refusal(f"messaging {line}"), line
    assert "VHOST/EXCHANGE" in world.refusal("acl allow admin --producer --exchange events")
    for text in ("[]", "{", '{"a":' * 50 + "1" + "}" * 50, "[" * 9_999):
        fields = {"vhost": "/", "name": "q", "arguments_json": text}
        assert world.outcome("DeclareMessagingQueue", world.admin, **fields) == "INVALID_REQUEST"
    assert world.outcome("ListConsumers", world.admin, page_token="WzFd") == "INVALID_REQUEST"
    assert world.column("queue") == ["mine"]


@pytest.mark.long
def test_pages_have_each_visible_thing_once(world, monkeypatch):
    monkeypatch.setattr(pages, "PAGE_BYTES_MAX", 1)
    client = world.connect()
    for name in ("b2", "a", "b1", "c"):
        client.queue(name, transient=True)
        client.consume(name, tag="\udcff")
        for source in ("amq.topic", "amq.direct"):
            client.bind(source, "queue", name, "k")
    token = world.user("bob", "READ topic mq.default.b*")
    world.type("streamlog acl allow bob --producer --exchange default/amq.topic")
    assert len(world.call("ListMessagingQueues", token).queues) == 1
    world.log_in(token)
    assert world.column("queue") == world.column("binding", "destination") == ["b1", "b2"]
    assert world.column("consumer", "queue") == ["b1", "b2"]
    assert world.column("exchange") == ["amq.topic"]


@pytest.mark.long
@pytest.mark.parametrize("world", [3], indirect=True)
def test_connections_of_all_nodes_are_listed_and_closed_while_one_is_down(world):
    clients = [world.connect(node) for node in (1, 2, 3)]
    clients[0].queue()
    clients[0].publish(b"1", b"2")
    clients[1].consume(prefetch=1)
    world.run(1)
    for node in (1, 2, 3):
        (queue,) = world.call("ListMessagingQueues", world.admin, node).queues
        assert (queue.ready, queue.unacknowledged, queue.consumers) == (1, 1, 1)
    ids = sorted(world.column("connection", "connection_id"))
    world.kill(3)
    assert "node 3 does not answer" in world.type("streamlog messaging connection list")
    assert sorted(world.column("connection", "connection_id")) == ids[:2]
    assert world.outcome("CloseConnection", world.admin, connection_id=ids[2]) != "OK"
    assert world.call("CloseConnection", world.admin, 1, connection_id=ids[1]).closed
    world.run(15)
    assert (len(clients[1].ended), world.column("queue", "ready")) == (1, [2])


@pytest.mark.long
@pytest.mark.parametrize("world", [3], indirect=True)
def test_lists_and_previews_count_the_messages_that_a_deletion_would_lose(world):
    world.json("messaging vhost create shop")
    client = world.connect(vhost="shop")
    client.declare_exchange("later", "x-delayed-message", arguments={"x-delayed-type": "direct"})
    assert set(world.column("exchange", "delayed")) == {0}
    assert world.parts(1).cluster.view.topic("__schedules") is None
    client.queue(dead_letter_exchange="later")
    client.publish(b"1", b"2")
    client.consume(prefetch=1)
    client.publish(b"3", b"4", b"5", exchange="later", headers={"x-delay": 3_600_000})
    world.run(2)
    for node in (1, 2, 3):
        assert world.call("ListExchanges", world.admin, node).exchanges[-1].delayed == 3
    assert " delayed " in world.type("streamlog messaging exchange list")
    preview = world.json("messaging exchange delete later --vhost shop --dry-run")["action"]
    assert "3 delayed messages" in preview
    assert "dead letters of 'q'" in preview
    line = "streamlog messaging vhost delete shop --dry-run"
    assert "and 5 messages" in world.type(line)
    world.log_in(world.user("bob", "ALL cluster", "DESCRIBE exchange"))
    assert "at least 3 messages" in world.type(line)
