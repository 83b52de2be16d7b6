"""Credit, windows, outcomes, subscriptions and transactions."""

import pytest

from streamlog.protocols.amqp1.frames import encode_frame
from streamlog.protocols.amqp1.sections import APPLICATION_PROPERTIES
from streamlog.protocols.amqp1.values import DescribedValue
from tests.support.simulated.amqp1_world import message, summary
from tests.support.tiers import tiered

pytestmark = pytest.mark.usefixtures("shared_cluster")

TOPIC = "/topic/a"


def selector(text):
    return {"s": DescribedValue("apache.org:selector-filter:string", text)}


def test_credit_limits_deliveries_and_a_drain_uses_it_up(world):
    peer = world.amqp1().fill("abcd")
    link = peer.receiver(credit=2)
    assert peer.texts() == "ab"
    assert peer.flow(link, 3, delivery_count=0, echo=True).texts() == "c"
    assert peer.flows[-1].link_credit == 1
    assert peer.flow(link, 5, drain=True).texts() == "d"
    assert (peer.flows[-1].delivery_count, peer.flows[-1].link_credit) == (8, 0)
    assert not peer.fill("e").texts()
    assert peer.flow(link, 1).texts() == "e"


def test_a_window_holds_back_frames_and_the_answer_to_a_drain(world):
    peer = world.amqp1(max_frame_size=512).fill(["a" * 1_200, "b", "c"])
    link, peer.window = peer.receiver(credit=0), 2
    assert not peer.flow(link, 9, drain=True).texts()
    assert (peer.transfers, peer.largest, peer.flows[-1].drain) == (2, 512, False)
    assert peer.flow(link, 1, drain=True).texts() == "a" * 1_200
    assert (peer.flows[-1].drain, world.left()) == (True, "bc")


@pytest.mark.usefixtures("own_cluster")
def test_a_sender_gets_more_credit_and_may_abort_or_presettle(world):
    link = (peer := world.amqp1()).sender()
    peer.tell("transfer", b"junk", handle=link, delivery_id=7, more=True)
    peer.tell("transfer", handle=link, aborted=True, more=True)
    ids = [each % (1 << 32) for each in range(-300, 300)]
    fields = [{"handle": link, "delivery_id": each, "settled": each == 5} for each in ids]
    peer.write(b"".join(encode_frame(0, "transfer", message(), **each) for each in fields)).take()
    ids.remove(5)
    assert [n for each in peer.answers for n in range(each.first, each.last + 1)] == ids
    assert (peer.flows[-1].delivery_count, peer.flows[-1].link_credit) == (500, 1_000)
    (other := world.amqp1()).receiver(credit=999, link={"snd_settle_mode": 1})
    assert [each.settled for each in other.take()] == [True] * 600
    assert (other.ask("close"), world.left()) == ("close", "")


def test_only_failed_deliveries_count(world):
    link = (peer := world.amqp1().fill("abcdef")).receiver()
    a, b, c, d, e, _ = peer.take()
    peer.settle([a]).settle([b], "rejected").settle([c], "released").settle([d], "modified")
    assert peer.settle([e], "modified", delivery_failed=True).texts() == "cde*"
    assert peer.ask("detach", handle=link) == "detach"
    peer.receiver()
    assert peer.texts() == "cde*f"
    peer.stream.cancel()
    (other := world.amqp1()).receiver()
    assert other.texts() == "c*d*e**f*"


def test_a_queue_can_delay_a_released_message(world):
    world.connect().queue("p", delayed_retry_type="returned", delayed_retry_min=3_000)
    (peer := world.amqp1().fill("a", "/queues/p")).receiver(address="/queues/p")
    assert not peer.settle(peer.take(), "released").texts()
    world.run(3)
    assert peer.texts() == "a*"


def test_an_undeliverable_message_neither_loops_nor_is_lost(world):
    link = (peer := world.amqp1().fill("a")).receiver()
    assert not peer.settle(peer.take(), "modified", undeliverable_here=True).texts()
    assert (peer.ask("detach", handle=link), world.left()) == ("detach", "a")
    world.connect().queue("p", dead_letter_exchange="", dead_letter_routing_key="q")
    peer.fill([{"k": 1}], "p", absolute_expiry_time=1 << 50).receiver("p")
    peer.settle(peer.take(), "modified", undeliverable_here=True).receiver()
    (letter,) = peer.take(2)
    assert (letter.body, letter.parts.properties.absolute_expiry_time) == ({"k": 1}, None)
    assert letter.parts.map_sections[APPLICATION_PROPERTIES]["x-first-death-queue"] == "p"


def test_a_message_that_is_not_stored_is_not_accepted(world):
    (admin := world.connect()).queue(max_length=1, overflow="reject-publish")
    link, relay = (peer := world.amqp1()).sender("/queues/q"), peer.sender(None)
    assert peer.send(relay, to="q") == "accepted"
    assert "resource-limit-exceeded" in peer.send(link)
    admin.delete_queue("q")
    assert peer.send(link).startswith("rejected not-found")
    assert summary(peer.transfer(link, message(), settled=True).next()).startswith(
        "detach not-found"
    )
    assert peer.send(relay, to="streamlog.topic.missing").startswith("rejected not-found")
    assert [peer.send(relay, to=e) for e in (TOPIC, "/exchange/amq.direct/x")] == [
        "accepted",
        "released",
    ]


def test_subscriptions_filter_persist_and_can_be_deleted(world):
    peer, other = world.amqp1(), world.amqp1(container_id="other")
    filters = selector("n > 1") | {"l": DescribedValue("apache.org:no-local-filter:list", [])}
    source = {"address": "a", "capabilities": ["topic"], "durable": 2, "filter": filters}
    peer.ask("detach", handle=peer.receiver(**source))
    other.fill("a", TOPIC, own={"n": 1}).fill("b", TOPIC, own={"n": 2})
    link = peer.fill("c", TOPIC, own={"n": 2}).receiver(**source)
    assert peer.texts() == "b"
    assert "resource-locked" in peer.ask("detach", handle=peer.attach(source=None), closed=True)
    peer.ask("detach", handle=link)
    assert "not-found" in other.attach(source=None)
    assert peer.ask("detach", handle=peer.attach(source=None), closed=True) == "detach"
    assert "not-found" in peer.attach(source=None)
    for each, name in (peer, "s|global"), (other, "s|global2"):
        each.receiver(TOPIC, link={"name": name}, capabilities=["shared", "global"])
    assert sorted([peer.fill("abcd", TOPIC, group_id="g").texts(), other.texts()]) == ["", "abcd"]


def test_temporary_destinations_belong_to_their_connection_and_end_with_their_link(world):
    peer, other = world.amqp1(), world.amqp1()
    for kind in "temporary-queue", "temporary-topic":
        link, address = peer.sender(None, dynamic=True, capabilities=[kind]), peer.terminus.address
        assert "resource-locked" in other.receiver(address)
        consumer, producer = peer.receiver(address), other.sender(address)
        assert (other.send(producer), peer.texts()) == ("accepted", "m")
        assert {peer.ask("detach", handle=e, closed=True) for e in (consumer, link)} == {"detach"}
        assert "not-found" in peer.receiver(address)
        other.fill("a", address).send(producer, txn=(txn := other.declare()))
        assert other.discharge(txn) == "accepted"  # A late reply must not fail its responder.


def test_delay_and_expiry(world):
    peer = world.amqp1().fill("a", notes={"x-opt-delivery-delay": 3_000})
    peer.fill("b", header={"ttl": 500}).fill("c", absolute_expiry_time=1).fill("d").take(1)
    peer.receiver(credit=2)
    peer.fill("e", absolute_expiry_time=1, notes={"x-opt-delivery-delay": 600})
    assert (peer.texts(), peer.texts(3)) == ("d", "a")


def test_a_transaction_takes_effect_at_its_commit(world):
    link, out = (peer := world.amqp1().fill("a")).receiver(), peer.sender("p")
    peer.settle(peer.take(), txn=(txn := peer.declare())).send(out, "x", txn=txn)
    assert peer.discharge(txn, fail=True) == "accepted"
    assert "unknown-id" in peer.discharge(txn)
    (again,) = peer.take()
    assert again.parts.header.delivery_count == 1
    peer.settle([again], txn=(txn := peer.declare())).send(out, "y", txn=txn)
    assert (peer.ask("detach", handle=link), world.left("p")) == ("detach", "")
    assert (peer.discharge(txn), peer.ask("close")) == ("accepted", "close")
    assert (world.left(), world.left("p")) == ("", "y")


def test_a_transaction_with_a_refused_message_or_a_deleted_queue_rolls_back(world):
    relay, admin = (peer := world.amqp1().fill("a")).sender(None), world.connect()
    peer.receiver()
    for to in "/queues/missing", "doomed":
        peer.settle(peer.take(), txn=(txn := peer.declare())).send(relay, to="p", txn=txn)
        peer.send(relay, to=to, txn=txn)
        admin.delete_queue("doomed")
        assert peer.discharge(txn).startswith("rejected rollback")
    assert (peer.texts(), world.left("p")) == ("a**", "")


@pytest.mark.parametrize("world", [3], indirect=True)
@pytest.mark.parametrize(
    "last", tiered(["detach", "close", "disposition", "commit", "send"], quick=1)
)
def test_an_answer_waits_for_the_queue_and_survives_its_failover(world, last):
    world.amqp1().fill("a")
    node = (host := world.host_of("q")) % 3 + 1
    link, out = (peer := world.amqp1(node=node)).receiver(credit=1), peer.sender()
    got, txn = peer.take(), peer.declare()
    world.kill(host)
    peer.settle(got, txn=txn if last == "commit" else None, settled=last != "disposition")
    answers = {
        "detach": lambda: peer.ask("detach", handle=link),
        "close": lambda: peer.ask("close"),
        "disposition": lambda: peer.next().kind,
        "commit": lambda: peer.discharge(txn),
        "send": lambda: peer.send(out, "b"),
    }
    assert answers[last]() in (last, "accepted")
    world.kill(node)
    world.cluster.start(world.node(host))
    world.run(25)
    assert world.left(node=host) in (("ab", "b") if last == "send" else ("",))
