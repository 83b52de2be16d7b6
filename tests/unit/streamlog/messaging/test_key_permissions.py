"""ACLs on MQTT topics govern the routing keys of amq.topic, whichever way a message takes."""

from itertools import product

import pytest

from streamlog.messaging.catalog.matchers import TopicMatcher
from streamlog.model.access.checks import check_entry
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.access.policy import AccessPolicy
from streamlog.model.access.topic_filters import acl_name_of_binding_key, acl_name_of_routing_key
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import CatalogBinding
from tests.support.simulated.closed_world import acl
from tests.support.simulated.messaging_world import reason_of

DENIED = "PERMISSION_DENIED"
OWN = "ALL mqtt_topic sensors/{user}/#"
WHOLE = "ALL exchange default/amq.topic"


def allows(name, *grants, user="d1"):
    """Decide under these ACLs, of which those that begin with "!" are denials."""
    policy = AccessPolicy(acl("*", each.lstrip("!"), deny=each[0] == "!") for each in grants)
    principals = policy.principals_of(user)
    return policy.decide(principals, Operation.READ, ResourceType.MQTT_TOPIC, name).allowed


def test_the_exchange_covers_its_keys_and_no_other_name_does():
    key = acl_name_of_routing_key("/", "sensors.d1.t")
    assert allows(key, OWN)
    assert allows(key, WHOLE)
    assert not allows(key, OWN, f"!{WHOLE}")
    assert not allows(key, f"!{OWN}", WHOLE)
    assert not allows(key, f"{WHOLE}/*")
    assert not allows(acl_name_of_routing_key("shop", "sensors.d1.t"), OWN, WHOLE)
    assert allows(acl_name_of_routing_key("shop", "a"), "ALL mqtt_topic shop:#")
    assert not allows(acl_name_of_routing_key("/", "shop:a"), "ALL mqtt_topic shop:#")


@pytest.mark.parametrize("user", ["oidc:a/b", "oidc:a/#", "oidc:a/+", "oidc:a.b", "oidc:"])
def test_no_user_name_reaches_the_topics_of_another_user(user):
    for name in ("sensors/oidc:a/b", "sensors/oidc:a/#", "sensors/oidc:a/+"):
        assert not allows(name, OWN, user=user)
    assert not allows(f"sensors/{user}", WHOLE, f"!{OWN}", user=user)


def test_an_allowed_binding_key_matches_only_allowed_routing_keys():
    def joined(words):
        return [".".join(each) for n in (1, 2, 3) for each in product(words, repeat=n)]

    cases = [[f"ALL mqtt_topic {each}"] for each in ("a", "a/#", "+/a", "a/+/#", "+", "/+")]
    cases += [[WHOLE, f"!{each}"] for [each] in cases]
    for grants in cases:
        secrets = [
            k
            for k in joined(["a", "b", ""])
            if not allows(acl_name_of_routing_key("/", k), *grants)
        ]
        allowed = TopicMatcher()
        for pattern in joined(["a", "", "*", "#"]):
            if allows(acl_name_of_binding_key("/", pattern), *grants):
                allowed.add(CatalogBinding("/", "", "", "", pattern))
        assert allowed.children
        assert not [(key, found) for key in secrets if (found := allowed.match(key, {}))]


@pytest.mark.parametrize("name", ["a/#/b", "a.#", "a/*/b", "x{user}", "{id}", "a/%u", "v:"])
def test_a_filter_that_would_not_mean_what_it_seems_to_is_refused(name):
    with pytest.raises(StreamlogError, match="filter"):
        check_entry(acl("a", f"READ mqtt_topic {name}"))


def test_a_device_publishes_and_binds_only_its_own_keys(world, client):
    def send(key, **headers):
        return reason_of(device.send, b"m", exchange="amq.topic", key=key, headers=headers)

    client.queue()
    world.user("d1", OWN, "WRITE topic mq.default.q")
    device = world.connect(user="d1")
    assert send("sensors.d1.t", CC=["sensors.d1"]) == "OK"
    assert send("sensors.d10.t") == DENIED
    assert send("sensors.d1", CC=["x"]) == send("sensors.d1", BCC=["y"]) == DENIED
    assert len(world.events("access_denied")) == 3
    with pytest.raises(StreamlogError, match=r"MQTT topic 'a/b' \(the subject, .* 'a\.b'\)"):
        device.send(b"m", exchange="amq.topic", key="a.b")
    assert device.bind("amq.topic", "queue", "q", "sensors.d1.*")
    assert reason_of(device.bind, "amq.topic", "queue", "q", "sensors.*.t") == DENIED
    world.alter(remove=[acl("d1", OWN)])
    assert send("sensors.d1.t") == DENIED


def test_no_route_leads_around_a_denial(world, client):
    client.queue()
    client.bind("amq.topic", "queue", "q", "#")
    client.declare_exchange("bound", "fanout")
    client.declare_exchange("late", "x-delayed-message", arguments={"x-delayed-type": "fanout"})
    client.declare_exchange("spare", "direct", arguments={"alternate-exchange": "amq.topic"})
    for name in ("bound", "late"):
        client.bind(name, "exchange", "amq.topic", "")
    world.user("u", "ALL exchange *", "ALL topic *")
    user = world.connect(user="u")
    user.publish(b"before", exchange="amq.topic", key="locks.1")
    world.alter(acl("u", "ALL mqtt_topic locks/#", deny=True))
    for name in ("amq.topic", "bound", "late", "spare"):
        options = {"exchange": name, "headers": {"x-delay": 10}}
        assert reason_of(user.send, b"no", key="locks.1", **options) == DENIED
        assert user.publish(b"yes", key="lamps.1", **options) == ["OK"]
    assert reason_of(user.bind, "amq.topic", "exchange", "amq.fanout", "#") == DENIED
    assert reason_of(user.bind, "amq.fanout", "exchange", "amq.topic", "") == DENIED
    user.queue("d", message_ttl=0, dead_letter_exchange="bound", dead_letter_routing_key="locks.1")
    user.publish(b"no", key="d")
    user.bind("amq.fanout", "topic", "t", "")
    user.bind("streamlog.topic.t", "exchange", "amq.topic", "")
    user.publish(b"no", exchange="amq.fanout", key="locks.1")
    user.publish(b"yes", exchange="amq.fanout", key="lamps.1")
    world.run(3)
    assert client.drain() == [b"before"] + [b"yes"] * 5
