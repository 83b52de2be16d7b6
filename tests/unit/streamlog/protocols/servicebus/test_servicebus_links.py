"""Batches, settlements, failovers and bad input, including frames that Python's SDK never sends."""

import gc
from random import Random
from uuid import UUID

import pytest

from jepsen_like.fuzz.amqp1 import sample_frames, sample_message, sample_value
from jepsen_like.fuzz.mutations import mutate_bytes
from streamlog.protocols.amqp1.frames import build_composite
from streamlog.protocols.amqp1.sections import (
    ANNOTATIONS,
    APPLICATION_PROPERTIES,
    DATA,
    DELIVERY_ANNOTATIONS,
    MessageSections,
)
from streamlog.protocols.amqp1.values import NUMBER_CLASSES, DescribedValue, Symbol, encode
from streamlog.protocols.messaging.resources import ConnectionMemory
from streamlog.protocols.servicebus.connection import OPERATIONS, ServiceBusConnection
from streamlog.protocols.servicebus.receiving import BusReceiverLink
from streamlog.protocols.servicebus.sessions import SESSION_FILTER
from tests.support.simulated.amqp1_world import message, summary
from tests.support.simulated.servicebus_world import tokens
from tests.support.tiers import tiered

pytestmark = pytest.mark.usefixtures("shared_cluster")

DEAD, DUE = "q/$DeadLetterQueue", "x-opt-scheduled-enqueue-time"


def alive(kind):
    return {each for each in gc.get_objects() if type(each) is kind}


def test_a_batch_is_stored_whole_or_not_at_all(world):
    peer = world.entity(max_length=3, overflow="reject-publish").bus()
    link = peer.sender()
    assert peer.send_batch(link, *"ab") == "accepted"
    assert "decode-error" in peer.send_batch(link, "c", b"\xff")
    assert "resource-limit-exceeded" in peer.send_batch(link, *"de")
    assert "4,500 messages" in peer.send_batch(link, *"f" * 4_501)
    assert "message-size-exceeded" in peer.send_batch(link, "g", "h" * 300_000)
    assert world.left() == "ab"


def test_each_settlement_gets_its_own_answer(world):
    (peer := world.entity(lock_duration=2_000).bus()).fill("abcd").receiver(credit=4)
    a, b, c, d = peer.take()
    assert "not-allowed: deferral" in peer.finish(a, "modified", undeliverable_here=True)
    assert "modifying" in peer.finish(a, "modified", annotations={"n": 1})
    assert "transactions" in peer.finish(a, txn=b"1")
    assert peer.finish(a, "modified") == "modified"
    assert "message-lock-lost" in peer.finish(a)
    cause = {"deadletter_reason": "bad", "properties_to_modify": {"n": 1}}
    peer.manage(
        "update-disposition", disposition_status="suspended", lock_tokens=tokens(b), **cause
    )
    world.run(1)
    assert peer.manage("renew-lock", lock_tokens=tokens(c)) == "200 OK"
    world.run(1)
    peer.settle([c, d], settled=False)
    assert [peer.next().state.kind for _ in "cd"] == ["accepted", "rejected"]
    peer.receiver(link={"snd_settle_mode": 1})
    assert peer.texts() == "a*d*"
    peer.receiver(DEAD)
    assert peer.take()[0].parts.map_sections[APPLICATION_PROPERTIES] == {
        "DeadLetterReason": "bad",
        "n": 1,
    }
    assert (peer.ask("close"), world.left()) == ("close", "")


def test_a_link_forgets_its_expired_locks(world, monkeypatch):
    monkeypatch.setattr("streamlog.protocols.servicebus.receiving.ENDED_LOCKS_KEPT", 2)
    (peer := world.entity("brief", lock_duration=50).bus()).fill("a", "brief").receiver("brief")
    assert len(received := peer.take(2)) == 10
    [link] = [each for each in alive(BusReceiverLink) if each.entity == "brief"]
    assert len(link.lock_tokens) == len(link.unsettled) <= 5
    assert "message-lock-lost" in peer.finish(received[0])


def test_the_time_to_live_begins_when_a_message_is_due_and_the_queue_caps_it(world):
    peer = world.entity(message_ttl=5_000).bus(max_frame_size=512)
    due_ms = world.parts(1).clock.wall_ms() + 3_000
    peer.fill("a", header={"ttl": 1_000}, notes={DUE: due_ms})
    peer.fill(["b" * 2_000], header={"ttl": 9_000}).receiver()
    b, a = (each.parts for each in peer.take(5))
    assert (a.header.ttl, b.header.ttl, peer.largest <= 512) == (1_000, 5_000, True)
    enqueued_ms = a.map_sections[ANNOTATIONS]["x-opt-enqueued-time"]
    assert due_ms <= enqueued_ms == a.properties.absolute_expiry_time - 1_000


def test_a_message_without_an_expiry_shows_none_and_the_longest_one_means_none(world):
    (peer := world.entity().bus()).fill("a").receiver(credit=1)
    assert peer.take()[0].parts.header.ttl is None
    peer.fill("b", header={"ttl": (1 << 32) - 1})
    assert "expiration" not in world.connect().get().envelope.properties


def test_a_waiting_attach_keeps_its_credit_and_is_answered_before_its_detach(world):
    peer = world.entity(requires_session=True).bus()
    source = build_composite(
        "source", address="q", filter={SESSION_FILTER: DescribedValue(0x137_0000_000C, None)}
    )
    for handle in 8, 9:
        peer.tell("attach", name="n", handle=handle, is_receiver=True, source=source)
    assert (peer.flow(9, 1).ask("detach", handle=8), peer.next().kind) == ("attach", "detach")
    world.bus().fill("m", group_id="a")
    assert (peer.next().source.filter[SESSION_FILTER].value, peer.texts()) == ("a", "m")


def test_a_session_id_may_be_empty(world):
    peer = world.entity(requires_session=True).bus().fill("m", group_id="")
    source = build_composite("source", address="q", filter={SESSION_FILTER: ""})
    peer.tell("attach", name="n", handle=9, is_receiver=True, source=source).flow(9, 1)
    assert peer.next().source.filter == {SESSION_FILTER: ""}
    assert [each.parts.properties.group_id for each in peer.take()] == [""]
    assert peer.manage("renew-session-lock", session_id="") == "200 OK"


def test_a_response_goes_to_its_reply_address_when_it_has_credit(world):
    peer = world.bus()
    first, _ = (
        peer.receiver("$cbs", 0, {"target": build_composite("target", address=e)}) for e in "ab"
    )
    peer.fill("m", "$cbs", reply_to="a")
    assert not peer.take()
    assert [each.handle for each in peer.flow(first, 1).take()] == [first]


@pytest.mark.parametrize("world", [{"nodes": 3}], indirect=True)
def test_confirmed_work_and_locks_survive_the_death_of_the_host(world):
    world.entity().bus().fill("abc")
    (peer := world.bus(node=(host := world.host_of("q")) % 3 + 1)).receiver(credit=3)
    link, (a, b, c) = peer.sender(), peer.take()
    assert peer.finish(a) == "accepted"
    world.kill(host)
    peer.transfer(link, message("d")).settle([b], settled=False).take(0.05)
    assert not peer.answers
    assert [peer.next().state.kind for _ in "db"] == ["accepted"] * 2
    assert peer.manage("renew-lock", lock_tokens=tokens(c)) == "200 OK"
    assert (peer.ask("close"), world.left(node=host % 3 + 1)) == ("close", "cd")


def test_a_refusal_names_the_mistake_and_leaves_the_connection_open(world):
    link = (peer := world.entity().bus()).sender()
    world.connect().declare_exchange("t", "fanout")
    for refusal, words in (
        (peer.sender("nope"), "not-found: The messaging entity 'nope' could not be found"),
        (peer.receiver("nope"), "servicebus apply"),
        (peer.receiver("t"), "its subscriptions"),
        (peer.sender(None), "1 to 255 bytes"),
        (peer.sender(DEAD), "not-allowed"),
        (peer.sender("t/Subscriptions/s"), "not-allowed"),
        (peer.attach(target=build_composite("coordinator")), "transactions"),
        (peer.receiver(filter={"f": 1}), "the filter 'f'"),
        (peer.send(link, notes={DUE: "noon"}), "'noon'"),
        (summary(peer.transfer(link, message(), message_format=5).next().state), "0x5"),
        (peer.send(peer.sender("p/$management")), "first attach a receiver"),
        (peer.manage("receive-by-sequence-number"), "501 deferral"),
        (peer.manage("batch-delete-messages"), "batch-delete-messages"),
        (peer.manage("renew-lock", lock_tokens=["x"]), "array of UUID"),
        (peer.manage("update-disposition", disposition_status="done"), "'done'"),
        (peer.manage("peek-message", from_sequence_number=0, message_count=0), "at least 1"),
        (peer.manage("cancel-scheduled-message", sequence_numbers=[4]), "message-not-found"),
    ):
        assert words in refusal
    world.connect().delete_queue("q")
    assert "could not be found" in peer.send(link)
    assert (peer.ask("end"), peer.tell("detach", handle=link).ask("close")) == ("end", "close")


def random_arguments(rng, received):
    number = rng.choice((-1, 0, 1, 1 << 62, NUMBER_CLASSES["uint64"]((1 << 64) - 1)))
    valid = {
        "lock-tokens": tokens(rng.choice(received)),
        "disposition-status": rng.choice(("completed", "abandoned", "suspended")),
        "properties-to-modify": {"n": sample_value(rng)},
        "messages": [{"message": rng.choice((sample_message(rng), message(notes={DUE: number})))}],
        "sequence-numbers": [number],
        "session-state": b"s",
        "rule-description": {"sql-filter": {"expression": sample_value(rng)}},
    }
    valid |= dict.fromkeys(("from-sequence-number", "message-count", "top", "skip"), number)
    valid |= dict.fromkeys(("deadletter-reason", "session-id", "rule-name"), "a")
    return {name: each if rng.random() < 0.8 else sample_value(rng) for name, each in valid.items()}


@pytest.mark.parametrize("seed", tiered(range(20), quick=1))
@pytest.mark.usefixtures("own_cluster")
def test_random_input_causes_no_defect_and_leaves_nothing_behind(world, seed, caplog, monkeypatch):
    rng, holdings = Random(seed), list[ConnectionMemory]()

    def watched(*parts):
        holdings.append(ConnectionMemory(*parts))
        return holdings[-1]

    monkeypatch.setattr("streamlog.protocols.amqp1.connection.ConnectionMemory", watched)
    world.entity().entity("t/subscriptions/s").connect().declare_exchange("t", "fanout")
    gc.disable()
    before = alive(ServiceBusConnection)
    try:
        for _ in range(5):
            (wild := world.amqp1().fill("ab")).receiver()
            received = wild.take()
            for operation in OPERATIONS:
                address = rng.choice(("q", "q", "t", "t/subscriptions/s")) + "/$management"
                status = wild.request(address, operation, random_arguments(rng, received))
                assert not status.startswith(("500", "close"))
                data = sample_message(rng)
                wild.send_batch(0, rng.choice((data, mutate_bytes(rng, data))))
            (stranger := world.stranger()).put_token(sample_value(rng))
            for peer in wild, stranger:
                peer.may_read.clear()
                for data in [sample_frames(rng) for _ in range(20)]:
                    peer.write(mutate_bytes(rng, data) if rng.random() < 0.03 else data)
                    world.run(rng.choice((0, 0.01)))
                peer.stream.cancel()
        world.run(10)
        assert alive(ServiceBusConnection) <= before
    finally:
        gc.enable()
    assert not any(each._held_bytes for each in holdings)
    assert not [each for each in caplog.records if each.levelname == "ERROR"]


@pytest.mark.parametrize("order", [1, -1], ids=["in order", "last, as Python's SDK sends them"])
def test_a_delivery_has_its_lock_token_and_the_delivery_annotations_of_its_sender(world, order):
    peer = world.entity().bus()
    given = {Symbol("route"): 3, Symbol("x-opt-lock-token"): UUID(int=7)}
    sections = (
        encode(DescribedValue(DELIVERY_ANNOTATIONS, given)),
        encode(DescribedValue(DATA, b"a")),
    )
    assert peer.send_batch(peer.sender(), b"".join(sections[::order])) == "accepted"
    peer.manage("peek-message", from_sequence_number=0, message_count=1)
    assert MessageSections(peer.result["messages"][0]["message"]).map_sections[
        DELIVERY_ANNOTATIONS
    ] == {"route": 3}
    peer.receiver()
    (got,) = peer.take()
    assert got.parts.map_sections[DELIVERY_ANNOTATIONS] == given | {
        "x-opt-lock-token": UUID(bytes_le=got.delivery_tag)
    }
    assert (got.parts.header.durable, got.parts.header.priority) == (None, None)
