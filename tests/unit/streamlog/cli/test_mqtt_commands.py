"""An operator manages MQTT with the command line, against whole nodes in virtual time."""

import pytest

from tests.support.simulated.messaging_operator import operated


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
    assert "whole last level" in world.refusal("mqtt bind 'sensors.#' --to-topic t")
    assert "only --from-topic" in world.refusal("mqtt bind a --from-topic t")


def test_a_filter_in_place_of_a_binding_key_is_pointed_out(world):
    refusal = world.refusal("messaging binding create amq.topic --to-topic t --key 'a/#'")
    assert "'a.#'" in refusal
    world.connect().bind("amq.topic", "topic", "t", "a/#")
    world.finds("binding_key_mistaken")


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
