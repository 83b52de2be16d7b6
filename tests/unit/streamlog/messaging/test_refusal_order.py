"""After a refusal, an MQTT 3 client sends its messages again, and subscribers get them in order."""

import pytest

from streamlog.messaging.hub import forwards
from streamlog.messaging.hub.subscriptions import HubSubscriptions
from streamlog.messaging.transport import hub_client
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import decode_message
from tests.support.simulated.devices import envelope, home_of, hub_node
from tests.support.simulated.sharing import is_shared
from tests.unit.streamlog.messaging.test_spread_sessions import HUBS, at, hold, subscribers

pytestmark = pytest.mark.usefixtures("shared_cluster")

BODIES = [b"0", b"1", b"2", b"3", b"4"]
PATHS: dict[str, list[dict[str, int]]] = {
    "direct": [{}] * 5,
    "qos-2": [{"qos": 2}] * 5,
    "retained": [{"retain": 1}] * 5,
    "direct-after-retained": [{"retain": 1}] * 2 + [{}] * 3,
}


@pytest.fixture(scope="module")
def node_settings():
    return {"mqtt_session_partitions": 3}


@pytest.fixture
def world(request, three):
    three.vhost = "test" if is_shared(request) else "/"
    if is_shared(request):
        three.on(1, three.definitions(three.vhost).create_vhost)
    return three


@pytest.fixture
def refuse_once(monkeypatch):
    """Return a function that makes a hub refuse the message `1` once, as if it were full just then."""
    publish, refusing_hubs = HubSubscriptions.publish, set()

    def publishing(subscriptions, vhost, user, record, *rest, **options):
        if (hub := subscriptions._rows.hub) in refusing_hubs and decode_message(record)[1] == b"1":
            refusing_hubs.remove(hub)
            raise StreamlogError(Reason.HUB_FULL, "full")
        return publish(subscriptions, vhost, user, record, *rest, **options)

    monkeypatch.setattr(HubSubscriptions, "publish", publishing)
    return refusing_hubs.add


def publish_at_once(device, messages):
    """Publish the pairs of a body and its properties without waiting, and return the outcomes."""

    def work():
        for body, properties in messages:
            sent = envelope("a", **properties)
            if properties.get("qos") == 2:
                device.client.publish_exactly_once(int(body) + 1, sent, body, outcomes.append)
            else:
                device.client.publisher.publish(sent, body)

    outcomes = device.outcomes = []
    device.do(work)
    device.world.wait(lambda: len(outcomes) == len(messages))
    return [each in (None, "OK") for each in outcomes]


@pytest.mark.parametrize("batch_records", [1, 100])
@pytest.mark.parametrize("refusing_hub", [1, 2])
@pytest.mark.parametrize("path", PATHS)
def test_no_later_message_overtakes_a_refused_one(
    world, monkeypatch, refuse_once, path, refusing_hub, batch_records
):
    monkeypatch.setattr(hub_client, "BATCH_RECORDS", batch_records)
    monkeypatch.setattr(forwards, "BATCH_RECORDS", batch_records)
    receivers, messages = subscribers(world), list(zip(BODIES, PATHS[path], strict=True))
    refuse_once(refusing_hub)
    sender = at(world, 1, "sender", closes_at_refusal=True)
    assert publish_at_once(sender, messages).count(True) == 1
    sender.drop()
    assert all(publish_at_once(at(world, 1, "sender", closes_at_refusal=True), messages[1:]))
    for each in receivers:
        assert list(dict.fromkeys(each.drain())) == BODIES


@pytest.mark.parametrize(("closes_at_refusal", "qos"), [(False, 1), (True, 0)])
def test_a_message_that_is_not_sent_again_holds_nothing_up(
    world, refuse_once, closes_at_refusal, qos
):
    receiver = subscribers(world)[1]
    refuse_once(2)
    sender = at(world, 1, "sender", closes_at_refusal=closes_at_refusal)
    publish_at_once(sender, [(b"1", {"qos": qos}), (b"2", {})])
    assert receiver.drain() == [b"2"]


@pytest.mark.usefixtures("own_cluster")
@pytest.mark.parametrize("held_body", [b"1", b"2"])
def test_the_order_outlives_the_hub_of_the_publisher(world, monkeypatch, refuse_once, held_body):
    """The hub's node dies just before it learns of the refusal, or just afterwards."""
    monkeypatch.setattr(forwards, "BATCH_RECORDS", 1)
    home_of(world)
    home = next(hub for hub in HUBS if hub_node(world, hub) not in (1, hub_node(world)))
    other = next(hub for hub in HUBS if hub_node(world, hub) == 1)
    (receiver := at(world, other)).subscribe()
    sender = at(world, home, "sender", closes_at_refusal=True)
    refuse_once(other)

    def forwards_the_body(_hub, method, request):
        records = [each.publish for each in request.operations] if method == "TellHub" else []
        return any(each and decode_message(each)[1] == held_body for each in records)

    held = hold(monkeypatch, forwards_the_body)
    sender.send(*BODIES, qos=2)
    world.run(0.5)
    sender.drop()
    world.kill(hub_node(world, home))
    held.clear()
    world.run(6)
    assert receiver.drain() == [b"0"]
