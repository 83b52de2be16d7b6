"""Logins, permissions, quotas, idle timeouts, limits and bad input."""

import gc
from random import Random

import pytest

from jepsen_like.fuzz.amqp1 import sample_frames
from jepsen_like.fuzz.mutations import mutate_bytes
from streamlog.model.access.entries import Quota, User
from streamlog.protocols.amqp1.connection import Amqp1Connection
from streamlog.protocols.amqp1.frames import HEARTBEAT, SASL_HEADER, build_composite, encode_frame
from streamlog.protocols.amqp1.values import DescribedValue
from streamlog.protocols.messaging.resources import ConnectionMemory
from tests.support.simulated.amqp1_world import message, summary
from tests.support.simulated.closed_world import PASSWORD
from tests.support.tiers import tiered

TOPIC = "/topic/a"


def test_logins_and_permissions_are_checked_and_audited(world):
    assert [world.peer().log_in(each, "admin") for each in (PASSWORD, "wrong", "a\0b")] == [0, 1, 1]
    assert {world.peer().log_in("", "", each) for each in ("ANONYMOUS", "EXTERNAL", "X")} == {1}
    assert world.peer().open().startswith("close unauthorized-access")
    admin = world.amqp1().fill("a").fill("b", "p")
    ann = world.amqp1(
        world.user(
            "ann",
            "READ mqtt_topic a",
            "CREATE topic mq.default.amq.user.*",
            "WRITE topic mq.default.q",
        )
    )
    relay = ann.sender(None)
    for to in TOPIC, "p", "new", "/queues/missing":
        assert ann.sender(to).startswith("detach unauthorized-access")
        assert ann.send(relay, to=to).startswith("rejected unauthorized-access")
    assert "unauthorized-access" in ann.receiver()
    assert "user-id" in ann.send(relay, to="q", user_id=b"admin")
    ann.fill("c", user_id=b"ann").receiver(TOPIC, durable=2)
    admin.fill("m", TOPIC)
    assert ann.texts() == "m"
    world.alter(remove=[User("ann", ())])
    assert (ann.next().kind, ann.next()) == ("close", None)
    assert all("AMQP1" in str(world.events(each)) for each in ("login_refused", "access_denied"))


def test_virtual_hosts_and_client_ids(world):
    world.on(1, world.definitions("v").create_vhost)
    for host in "v", "vhost:v", "broker.example.com":
        world.amqp1(hostname=host)
    seen = [(e.vhost, e.details["protocol"]) for e in world.parts(1).messaging.sessions.values()]
    assert seen == [(each, "AMQP 1.0") for each in "vv/"]
    assert world.amqp1(hostname="vhost:w").startswith("close not-found")
    first = world.amqp1(desired=(sole := ["sole-connection-for-container"]))
    assert world.amqp1(desired=sole).startswith("close invalid-field")
    assert first.ask("close") == world.amqp1(desired=sole).ask("close") == "close"


def test_a_quota_delays_a_sender_and_silence_ends_a_connection(world, monkeypatch):
    monkeypatch.setattr("streamlog.protocols.amqp1.connection.IDLE_TIMEOUT_MS", 2_000)
    key = world.user("ann", "WRITE mqtt_topic a")
    world.alter(Quota("ann", 10_000))
    ann = world.amqp1(key, idle_time_out=1_000).fill(["m" * 60_000], TOPIC)
    ann.transfer(0, message()).take(3)
    assert (ann.answers, ann.beats >= 4) == ([], True)
    assert ann.next().state.kind == "accepted"
    for _ in range(3):
        ann.write(HEARTBEAT).take(1.5)
    assert not ann.answers
    assert "idle timeout" in summary(ann.next())


@pytest.mark.parametrize("window", [0, 1_000])
def test_a_slow_reader_or_a_closed_window_leaves_messages_in_the_queue(world, window):
    slow, fast = world.amqp1(), world.amqp1()
    slow.window = window
    assert slow.receiver(TOPIC) == fast.receiver(TOPIC)
    slow.may_read.clear()
    text = "".join(bodies := [each * 500_000 for each in "abcdefghij"])
    assert {fast.fill(bodies, TOPIC).texts(2)} == {text}
    assert world.parts(1).messaging.core.destinations.counters["delivered"] < 2 * len(bodies)
    slow.may_read.set()
    assert {slow.flow(incoming_window=1_000).texts(3)} == {text}


def test_partial_messages_and_those_behind_a_window_are_bounded(world, monkeypatch):
    monkeypatch.setattr("streamlog.protocols.messaging.resources.HELD_BYTES_MAX", 300_000)
    peer = world.amqp1()
    assert "partly received" in peer.send(peer.sender(), "m" * 400_000)
    peer.fill(["m" * 200_000] * 2).window = 0
    peer.receiver()
    assert "open its session's window" in summary(peer.next())
    world.run(1)
    assert len(world.left()) == 400_000


def test_a_refusal_ends_only_its_link_or_message(world, monkeypatch):
    monkeypatch.setattr("streamlog.protocols.amqp1.links.IncomingLink.message_bytes_max", 150_000)
    link = (peer := world.amqp1().fill("a")).sender()
    txn = peer.declare()
    for refusal, words in (
        (peer.receiver(distribution_mode="copy"), "not-implemented: browsing"),
        (peer.receiver(filter={"s": DescribedValue(0x468C00000004, "a = 1")}), "only on topics"),
        (peer.receiver(TOPIC, filter={"x": 1}), "the filter 'x'"),
        (peer.receiver(link={"unsettled": {b"t": None}}), "link recovery"),
        (peer.receiver("/queues/missing"), "not-found"),
        (peer.sender("/typo/q"), "/queue/NAME"),
        (peer.send(peer.coordinator, build_composite("declare", global_id=b"x")), "XA"),
        (peer.send(peer.sender(None)), "`to`"),
        (peer.send(link, "m" * 400_000, txn=txn), "rejected message-size-exceeded"),
        (peer.discharge(txn), "at most 150,000 bytes"),
        (peer.receiver("topic://a::q"), "ADDRESS::QUEUE"),
        (peer.send(link, own={"a": "m" * 70_000}), "65,536"),
        (peer.send(link, notes={"x-opt-delivery-delay": "5s"}), "'5s'"),
        (summary(peer.transfer(link, message() * 2).next().state), "out of order"),
    ):
        assert words in refusal
    peer.receiver(link={"max_message_size": 5})
    assert "max-message-size is 5" in summary(peer.next())
    peer.receiver()
    assert peer.texts() == "a"
    world.connect().delete_queue("q")
    assert summary(peer.next()).startswith("detach resource-deleted")


def test_a_bad_frame_ends_only_its_own_connection_and_says_why(world):
    (bystander := world.amqp1()).receiver(TOPIC)
    begin = {"next_outgoing_id": 0, "incoming_window": 0, "outgoing_window": 0}
    for data, words in (
        (bytes(8), "8 to 131,072"),
        (b"\xff" * 8, "8 to 131,072"),
        (b"\0\0\0\x08\x03\0\0\0", "data offset"),
        (encode_frame(0, "detach"), "mandatory field handle"),
        (encode_frame(0, "detach", handle=1).replace(b"\x70", b"\x71"), "no uint32"),
        (encode_frame(0, "detach", handle=1), "unattached-handle"),
        (encode_frame(0, "attach", name="n", handle=4_096, is_receiver=True), "4,096 links"),
        (
            encode_frame(0, "disposition", is_receiver=True, first=2, last=1, settled=True),
            "backward",
        ),
        (encode_frame(1, "end"), "no session"),
        (encode_frame(0, "begin", **begin), "illegal-state"),
        (encode_frame(2_048, "begin", **begin), "2,048 sessions"),
    ):
        assert words in summary((bad := world.amqp1()).write(data).next())
        assert bad.next() is None
    assert "at least 512" in world.amqp1(max_frame_size=100)
    (early := world.peer()).write(SASL_HEADER + HEARTBEAT * 8_200).take()
    assert early.reader.done()
    assert bystander.fill("m", TOPIC).texts() == "m"


@pytest.mark.parametrize("seed", tiered(range(8), quick=1))
def test_random_frames_cause_no_defect_and_leave_nothing_behind(world, seed, caplog, monkeypatch):
    rng, holdings = Random(seed), list[ConnectionMemory]()

    def watched(*parts):
        holdings.append(ConnectionMemory(*parts))
        return holdings[-1]

    monkeypatch.setattr("streamlog.protocols.amqp1.connection.ConnectionMemory", watched)
    gc.disable()
    before = {each for each in gc.get_objects() if type(each) is Amqp1Connection}
    try:
        for _ in range(20):
            (wild := world.amqp1(max_frame_size=512).fill("ab")).receiver(credit=3)
            wild.declare()
            wild.may_read.clear()
            for data in [sample_frames(rng) for _ in range(25)]:
                wild.write(mutate_bytes(rng, data) if rng.random() < 0.03 else data)
                world.run(rng.choice((0, 0.01)))
            wild.stream.cancel()
        world.run(10)
        assert {each for each in gc.get_objects() if type(each) is Amqp1Connection} <= before
    finally:
        gc.enable()
    assert not any(each._held_bytes for each in holdings)
    assert not [each for each in caplog.records if each.levelname == "ERROR"]
