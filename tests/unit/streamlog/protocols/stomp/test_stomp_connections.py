"""Logins, permissions, quotas, heart-beats, limits and bad input."""

import gc
from random import Random

import pytest

from jepsen_like.fuzz.mutations import mutate_bytes
from jepsen_like.fuzz.stomp import sample_frame
from jepsen_like.sim.ports.scheduler import silence
from streamlog.access.ports import JwtClaims, KeysUnavailable
from streamlog.model.access.entries import Quota, User
from streamlog.protocols.stomp.connection import StompConnection
from tests.support.simulated.closed_world import PASSWORD, acl
from tests.support.simulated.stomp_world import StompWorld, frame
from tests.support.tiers import tiered

TOPIC = "/topic/a"


def test_logins_and_permissions_are_checked_and_audited(world):
    admin = world.stomp(PASSWORD, login="admin", host="unknown").ok("SEND", "q").ok("SEND", "p")
    for login in ({}, {"login": "admin", "passcode": "wrong"}):
        assert world.socket().ask("CONNECT", **login)["reason"].startswith("AUTHENTICATION")
    key = world.user(
        "ann", "READ mqtt_topic a", "CREATE topic mq.default.amq.user.*", "WRITE topic mq.default.q"
    )
    for asked in ("SEND", TOPIC), ("SEND", "p"), ("SEND", "new"), ("SUBSCRIBE", "q"):
        assert world.stomp(key).ask(*asked)["reason"] == "PERMISSION_DENIED"
    ann = world.stomp(key).ok("SUBSCRIBE", TOPIC, durable=True, auto_delete=False)
    admin.ok("SEND", TOPIC, b"m")
    assert ann.ok("SEND", "q", reply_to="/temp-queue/r", user_id="ann").texts() == "m"
    world.alter(remove=[User("ann", ())])
    assert (ann.next()["command"], ann.next()) == ("ERROR", None)
    assert all(map(world.events, ("login_refused", "access_denied")))


async def verify_jwt(token, now_ms):
    if (user := token.rpartition("-")[2]) == "down":
        raise KeysUnavailable("the provider is down")
    return JwtClaims(user, ("readers",), now_ms + 5_000, lambda: True)


@pytest.fixture
def with_provider():
    with silence():
        world = StompWorld(verify_jwt=verify_jwt)
        yield world
        world.dispose()


def test_a_jwt_gives_its_roles_until_it_expires(with_provider):
    world, jwt = with_provider, ".".join(["eyJ" + "a" * 20] * 3)
    world.alter(acl("Role:readers", "READ mqtt_topic a"))
    ann = world.stomp(f"{jwt}-ann", login="ignored").ok("SUBSCRIBE", TOPIC)
    assert world.stomp(f"{jwt}-ann").ask("SEND", TOPIC)["reason"] == "PERMISSION_DENIED"
    world.stomp().ok("SEND", TOPIC, b"m")
    assert ann.texts() == "m"
    assert (ann.next()["reason"], ann.next()) == ("SESSION_EXPIRED", None)
    refusal = world.socket().ask("CONNECT", passcode=f"{jwt}-down")
    assert refusal["reason"] == "AUTHENTICATION_UNAVAILABLE"


def test_a_quota_delays_a_sender_without_costing_it_heart_beats(world):
    key = world.user("ann", "WRITE mqtt_topic a")
    world.alter(Quota("ann", 10_000))
    ann = world.stomp(key, heart_beat="1,1").ok("SEND", TOPIC, b"m" * 60_000)
    ann.write(frame("SEND", TOPIC, receipt=1)).take(3)
    assert (ann.answers, ann.beats >= 3) == ([], True)
    assert ann.next()["command"] == "RECEIPT"
    for _ in range(3):
        ann.write(b"\n").take(1.5)
    assert not ann.answers
    assert "missed two heart-beats of 1000 ms" in ann.next()["body"]


def test_a_slow_reader_leaves_its_messages_in_the_queue(world):
    slow, fast = (world.stomp().ok("SUBSCRIBE", TOPIC) for _ in range(2))
    slow.may_read.clear()
    for body in (bodies := [each * 500_000 for each in "abcdefghij"]):
        assert fast.ok("SEND", TOPIC, body.encode()).texts(0.3) == body
    assert world.parts(1).messaging.core.destinations.counters["delivered"] < 2 * len(bodies)
    slow.may_read.set()
    assert slow.texts(3) == "".join(bodies)


def test_partial_frames_and_transactions_are_bounded_and_released(monkeypatch, request):
    monkeypatch.setattr("streamlog.protocols.messaging.resources.NODE_HELD_BYTES_MAX", 600_000)
    world, data = (
        request.getfixturevalue("world"),
        frame("SEND", TOPIC, b"m" * 500_000, transaction=1),
    )
    for end in (frame("ABORT", transaction=1), frame("BAD"), b""):
        holder = world.stomp().ok("BEGIN", transaction=1).write(data).ok("SEND", TOPIC)
        assert "partly received" in world.stomp().write(data[:-1]).next()["body"]
        holder.write(end).take()


def test_a_bad_frame_ends_only_its_own_connection_and_says_why(world, monkeypatch):
    monkeypatch.setattr("streamlog.protocols.stomp.subscriptions.TEMPORARY_QUEUES_MAX", 1)
    monkeypatch.setattr("streamlog.protocols.stomp.frames.BODY_BYTES_MAX", 2_000)
    bystander = world.stomp().ok("SUBSCRIBE", TOPIC)
    for data, words in (
        (b"SEND\na\n\n\0", "NAME:VALUE"),
        (b"SEND\na:\\t\n\n\0", "unknown escape"),
        (b"SEND\na:\xff\n\n\0", "UTF-8"),
        (b"SEND\n\0", "blank line"),
        (b"SEND\n" + b"a:\n" * 1_001 + b"\n", "1,001 headers"),
        (b"S" * 70_000, "65,536"),
        (b"SEND\n\n" + b"m" * 2_001, "more than 2,000"),
        (frame("SEND", TOPIC, content_length=2_001), "0 to 2,000"),
        (frame("SEND", TOPIC, b"ab", content_length=1), "does not end"),
        (frame("SEND"), "needs the header destination"),
        (frame("SEND", TOPIC, priority="high"), "0 to 255"),
        (frame("SEND", TOPIC, expiration="5s"), "milliseconds"),
        (frame("SEND", TOPIC, expiration="expired"), "milliseconds"),
        (frame("SEND", TOPIC, persistent="yes"), "true or false"),
        (frame("SEND", TOPIC, user_id="bob"), "'admin'"),
        (frame("SEND", TOPIC, type="t" * 256), "255 bytes"),
        (frame("SEND", TOPIC, receipt="r" * 1_025), "1,024"),
        (frame("SEND", TOPIC, AMQ_SCHEDULED_CRON="*"), "not supported"),
        (frame("SEND", TOPIC, transaction=1), "BEGIN"),
        (frame("SEND", "/queue/streamlog.topic.missing"), "missing"),
        (frame("SEND", "q", x_message_ttl="1m"), "x-message-ttl"),
        (frame("SEND", "/temp-queue/a", reply_to="/temp-queue/b"), "temporary queues"),
        (frame("SUBSCRIBE", TOPIC, ack="manual"), "client-individual"),
        (frame("SUBSCRIBE", TOPIC, selector="a ="), "selector"),
        (frame("SUBSCRIBE", TOPIC, durable_subscription_name="n"), "client-id"),
        (b"".join(frame("BEGIN", transaction=n) for n in range(101)), "100 open"),
        (frame("CONNECT"), "not a command"),
    ):
        assert words in (bad := world.stomp()).write(data).next()["body"]
        assert bad.next() is None
    for data, words in (
        (b"\x16\x03", "0x16"),
        (b"GET /ws HTTP/1.1\r\n\r\n", "'GET'"),
        (frame("CONNECT", accept_version="2.0"), "1.2"),
        (frame("CONNECT", heart_beat="10"), "5000,5000"),
        (frame("CONNECT", content_length=1_025), "1,024"),
    ):
        assert words in world.socket().write(data).next()["body"]
    assert bystander.ok("SEND", TOPIC, b"m").take()[0]["body"] == "m"
    bystander.ok("SUBSCRIBE", "q")
    world.connect().delete_queue("q")
    assert "deleted" in bystander.next()["body"]


@pytest.mark.parametrize("seed", tiered(range(8), quick=1))
def test_random_frames_cause_no_defect_and_leave_nothing_behind(world, seed, caplog):
    rng = Random(seed)
    gc.disable()
    before = {each for each in gc.get_objects() if type(each) is StompConnection}
    try:
        for _ in range(40):
            (wild := world.stomp(client_id="c")).may_read.clear()
            wild.ok("BEGIN", transaction="t")
            for each in [sample_frame(rng) for _ in range(12)]:
                data = frame(each.command, body=each.body, **each.headers)
                wild.write(mutate_bytes(rng, data) if rng.random() < 0.03 else data)
            world.run(rng.choice((0.005, 0.3)))
            wild.stream.cancel()
        world.run(30)
        assert {each for each in gc.get_objects() if type(each) is StompConnection} == before
    finally:
        gc.enable()
    assert not [each for each in caplog.records if each.levelname == "ERROR"]
