"""An operator manages MQTT with the command line, against whole nodes in virtual time."""

from dataclasses import astuple

import pytest

from streamlog.messaging.hub import inspection
from tests.support.doctor_commands import proves
from tests.support.simulated.devices import Device, home_of, hub_node, hub_state, will
from tests.support.simulated.messaging_operator import operated
from tests.support.simulated.messaging_world import subscribe_durably
from tests.unit.streamlog.messaging.test_messaging_metrics import scrape


@pytest.fixture
def world():
    with operated() as world:
        yield world


def test_a_filter_is_bound_and_unbound(world):
    client = world.connect()
    for verb, is_bound in (("bind", True), ("unbind", False)):
        world.type(f"streamlog mqtt {verb} 'v1.5/+/#' --to-topic t")
        world.type(f"streamlog mqtt {verb} --from-topic dlq")
        assert client.send(b"m", exchange="amq.topic", key="v1/5.d1") == is_bound
        listed = [(e["topic_filter"], e["from_topic"]) for e in world.json("mqtt bindings")]
        assert listed == [("v1.5/+/#", None), (None, "dlq")] * is_bound
    assert "has no binding" in world.refusal("mqtt unbind a --to-topic t")
    assert "whole last level" in world.refusal("mqtt bind 'sensors#' --to-topic t")
    assert "'x/+/t'" in world.refusal("mqtt bind 'x.*.t' --to-topic t")
    assert "twice" not in world.type("streamlog mqtt bind a --to-topic t")
    assert "twice" in world.type("streamlog mqtt bind --from-topic t")
    assert "only --from-topic" in world.refusal("mqtt bind a --from-topic t")


@proves("binding_key_mistaken", "mqtt unbind", "mqtt bind")
def test_a_filter_in_place_of_a_binding_key_is_pointed_out(world):
    refusal = world.refusal("messaging binding create amq.topic --to-topic t --key 'a/#'")
    assert "'a.#'" in refusal
    world.connect().bind("amq.topic", "topic", "t", "a/#")
    (found,) = world.finds("binding_key_mistaken")
    bind = "streamlog mqtt bind 'a/#' --to-topic t"
    assert bind in str(astuple(found))
    world.type("streamlog topic delete t --yes")
    assert len(world.json("mqtt bindings")[0]["problems"]) == 2
    world.type("streamlog topic create t")
    world.type(found.command)
    world.type(bind)
    world.finds()


@pytest.mark.parametrize("key", ["a.*.>", "a/+/>"])
def test_the_wildcard_of_nats_in_a_binding_key_is_pointed_out(world, key):
    create = f"messaging binding create amq.topic --to-topic t --key '{key}'"
    assert "'a.*.*.#'" in world.refusal(create)
    assert "'a/+/+/#'" in world.refusal(f"mqtt bind '{key}' --to-topic t")
    client = world.connect()
    client.bind("amq.topic", "topic", "t", key)
    (found,) = world.finds("binding_key_mistaken")
    bind = "streamlog mqtt bind 'a/+/+/#' --to-topic t"
    assert bind in str(astuple(found))
    world.type(found.command)
    world.type(bind)
    world.type("streamlog mqtt bind 'a/<b>' --to-topic dlq")
    world.finds()
    routed = [client.send(b"m", exchange="amq.topic", key=each) for each in ("a.b", "a.b.c.d")]
    assert routed == [False, True]


@pytest.mark.long
def test_records_that_miss_subscribers_for_their_slashes_are_reported(world, monkeypatch):
    monkeypatch.setattr("streamlog.messaging.hosts.forwarding.KEY_WARNING_S", 30)
    client, device = world.connect(), Device(world)
    client.bind("amq.fanout", "topic", "t", "")
    world.type("streamlog mqtt bind --from-topic t")
    for pattern in ("commands.#", "#"):
        device.subscribe(pattern)
    for key, checks in (("", []), ("commands.v1/5", []), ("commands/d1", ["binding_key_mistaken"])):
        client.publish(b"m", exchange="amq.fanout", key=key)
        assert device.drain(1) == [b"m"]
        world.finds(*checks)
    world.run(30)
    world.finds()


@pytest.mark.long
def test_subscriptions_and_delayed_messages_end_with_their_user(world):
    world.user("u", "ALL mqtt_topic #", "CREATE topic mq.default.amq.user.*")
    for user in ("u", "admin"):
        subscribe_durably(client := world.connect(user=user))
        client.publish(b"m", exchange="amq.topic", key="a", delay_ms=600_000)
    assert sum(world.column("exchange", "delayed")) == len(world.column("queue")) == 2
    world.finds()
    assert "DELAYED" in world.type("streamlog messaging exchange list").upper()
    assert "also deletes 1 durable subscription" in world.type("streamlog user delete u --yes")
    world.run(2)
    assert (world.column("queue", "owner"), sum(world.column("exchange", "delayed"))) == (
        ["admin"],
        1,
    )


def test_acls_on_filters_are_listed_checked_and_kept_in_a_cluster_file(world, tmp_path):
    def allowed(topic):
        found = world.json(f"access check --user d1 --mqtt-topic {topic}")
        return [each["operation"] for each in found if each["allowed"]]

    world.user("d1")
    grant = "Role:devices --producer --mqtt-topic 'sensors/{user}/#'"
    world.type("streamlog role assign devices d1")
    world.type(f"streamlog acl allow {grant}")
    (file := tmp_path / "cluster.yaml").write_text(world.type("streamlog dump"))
    world.type(f"streamlog acl delete {grant}")
    assert allowed("sensors/d1/t") == []
    world.type(f"streamlog apply -f {file} --yes")
    assert (allowed("sensors/d1/t"), allowed("sensors/d2/t")) == (["WRITE"], [])
    assert len(world.json("acl list Role:devices --mqtt-topic sensors/d1/t")) == 1
    assert world.json("acl list Role:devices --mqtt-topic lamps") == []
    assert "write 'a/#'" in world.type("streamlog acl deny d1 --producer --mqtt-topic a/")
    deny = "acl deny d1 --producer --mqtt-topic"
    assert "write 'shop:a/b/#'" in world.type(f"streamlog {deny} 'shop:a.b.>'")
    assert "NATS" not in world.type(f"streamlog {deny} lamp/v1.5 --mqtt-topic '*'")
    assert "a.*.c as a/+/c" in world.refusal(f"{deny} 'a.*'")


def listed(world, line, field):
    return [each[field] for each in world.json(f"mqtt {line}")]


def test_a_session_is_described_and_deleted(world):
    assert world.json("mqtt session list") == []
    world.user("other", "ALL mqtt_topic #")
    lamp, watcher = Device(world, will=will(), receive_max=1), Device(world, user="other")
    lamp.subscribe("a.*")
    watcher.subscribe("status")
    watcher.publish(b"1", b"2", b"3", key="a.b")
    assert "--owner" in world.refusal("mqtt session delete d -y")
    expected = {"subscriptions": {"a/+": 1}, "waiting": 2, "in_flight": 1, "will_topic": "status"}
    assert expected.items() <= world.json("mqtt session describe d --owner admin").items()
    assert world.json("messaging binding list") == []
    assert not any(world.column("exchange", "bindings") + world.column("vhost", "bindings"))
    world.type("streamlog mqtt session delete d --owner admin -y")
    assert (watcher.drain(), len(lamp.ended)) == ([b"gone"], 1)
    assert "DeleteMqttSession" in str(world.events("change"))
    assert not Device(world).client.is_resumed


def test_pages_continue_across_virtual_hosts_and_into_shared_subscriptions(world, monkeypatch):
    monkeypatch.setattr("streamlog.protocols.native.messaging.mqtt.PAGE_BYTES_MAX", 1)
    monkeypatch.setattr(inspection, "STEP_ENTRIES", 1)
    world.type("streamlog messaging vhost create v")
    for vhost, name in ("/z", "va", "/y"):
        device = Device(world, name, vhost=vhost)
        device.subscribe("j", group="g")
        device.publish(b"m", key=f"k.{name}", retain=1)
    assert listed(world, "session list", "client_id") == [*"yza", *["$share/g/j"] * 2]
    assert listed(world, "retained list k/+", "topic") == ["k/y", "k/z", "k/a"]
    assert "not found" in world.refusal("mqtt session list --vhost w")


def test_retained_messages_need_the_permissions_of_their_topics(world):
    device = Device(world)
    for key in ("s.d1", "s.d1.t", "s.d1-", "s.d10"):
        device.publish(b"\xff", key=key, retain=1)
    world.log_in(world.user("d1", "ALL mqtt_topic s/{user}/#"))
    assert listed(world, "retained list", "topic") == ["s/d1", "s/d1/t"]
    assert world.json("mqtt retained describe s/d1")["payload_base64"] == "/w=="
    assert "may not WRITE" in world.refusal("mqtt retained delete s/+ -y")
    assert world.json("mqtt retained delete 's/d1/#' -y") == {"messages": 2}
    assert "s/d1/#" in str(world.events("change"))
    device.subscribe("#")
    assert len(device.drain()) == 2


def test_a_new_user_does_not_inherit_the_sessions_of_a_deleted_one(world):
    world.user("d1", "ALL mqtt_topic #")
    watcher = Device(world)
    watcher.subscribe("status")
    Device(world, user="d1", will=will(delay_s=100)).drop()
    assert "also deletes 1 MQTT session" in world.type("streamlog user delete d1 --yes")
    assert watcher.drain(1) == []
    assert listed(world, "session list", "user") == ["admin"]


@pytest.mark.long
@proves("mqtt_sessions_full", "mqtt session list", "mqtt session delete")
@pytest.mark.parametrize("overflow", ["refuse", "drop"])
def test_a_session_is_reported_before_and_while_it_is_full(overflow):
    with operated(mqtt_backlog_max_bytes=1_024, mqtt_backlog_overflow=overflow) as world:
        away, sender = Device(world, "away"), Device(world)
        away.subscribe()
        away.drop()
        for dropped in (0, 4 * (overflow == "drop")):
            sender.publish(*[bytes(200)] * 4)
            (found,) = world.finds("mqtt_sessions_full")
            assert f"('away'), with {dropped} messages dropped" in found.problem
            metrics = scrape(world)
            assert metrics["mqtt_full_sessions"] == 1
            assert metrics["messages_total dropped"] == dropped
        assert "away" in world.type(found.command)
        world.type("streamlog mqtt session delete away -y")
        world.finds()
        assert scrape(world)["mqtt_full_sessions"] == 0


@pytest.mark.long
@proves("mqtt_near_limit", "mqtt session list", "mqtt retained list")
def test_limits_that_are_nearly_reached_are_reported(world):
    Device(world, "lamp").publish(b"m", key="lamp", retain=1)
    hub_state(world).session_limit.limit, hub_state(world).retained.memory.limit = 1, 500
    assert ["lamp" in world.type(each.command) for each in world.findings()] == [True, True]


@pytest.mark.long
def test_a_topic_that_holds_up_qos_2_is_reported():
    with operated(3) as world:
        hub = hub_node(world, home_of(world))
        world.type("streamlog topic create lone -p 3 --replication-factor 1")
        world.type("streamlog mqtt bind '#' --to-topic lone")
        world.kill(hub % 3 + 1)
        world.run(15)
        device = Device(world, node=hub)
        for number in range(1, 10):
            device.send(b"m", key=f"k{number}", qos=2, first_id=number)
        del device  # It would keep the nodes alive beyond this block.
        world.run(15)
        (found,) = [each for each in world.findings() if each.check == "mqtt_not_forwarded"]
        assert "the topic 'lone' has not stored" in found.problem
        assert scrape(world, hub)["mqtt_stuck_destinations"] == 1


@pytest.mark.long
def test_the_sessions_of_all_hubs_are_listed_counted_and_deleted(monkeypatch):
    monkeypatch.setattr("streamlog.protocols.native.messaging.mqtt.PAGE_SIZE_MAX", 2)
    with operated(3) as world:
        for name in (names := [f"d{n:02}" for n in range(15)]):
            Device(world, name).subscribe(group="g" * (name < "d03"))
        Device(world, "d01").subscribe("b")
        listed = world.json("mqtt session list")
        assert [each["client_id"] for each in listed] == [*names, "$share/g/a"]
        assert [each["partition"] for each in listed[-2:]] == [
            f"__sessions/{home_of(world, 'd14') - 1}",
            "__messaging/0",
        ]
        described = world.type("streamlog mqtt session describe d01")
        assert ("$share/g/a" in described, "connected" in described) == (True, True)
        assert sum(scrape(world, node)["mqtt_sessions"] for node in (1, 2, 3)) == 15
        world.type("streamlog mqtt session delete d01 --yes")
        assert (len(world.json("mqtt session list")), len(hub_state(world).guests)) == (15, 2)


def test_a_clean_session_is_shown_whole_on_whichever_node_its_client_is():
    with operated(3) as world:
        for node in (1, 2, 3):
            (device := Device(world, "d", node, expiry_s=0, will=will("bye"))).subscribe("a")
            device.publish(b"m")
            (listed,) = world.json("mqtt session list")
            assert (listed["partition"], listed["will_topic"], listed["in_flight"]) == (
                f"__sessions/{home_of(world) - 1}",
                "bye",
                1,
            )
            assert len(listed["subscriptions"]) == 1
            assert sum(scrape(world, each)["mqtt_sessions"] for each in (1, 2, 3)) == 1
            world.type("streamlog mqtt session delete d --yes")
            world.run(0.2)
            assert device.ended
            device.drop()
            assert world.json("mqtt session list") == []
