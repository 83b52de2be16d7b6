"""Tokens, permissions, quotas and the limits before a login."""

import pytest

from streamlog.access.ports import JwtClaims, KeysUnavailable
from streamlog.model.access.entries import Quota, User
from streamlog.model.access.tokens import TOKEN_CHARACTERS_MAX
from streamlog.protocols.amqp1.frames import HEARTBEAT
from tests.support.simulated.amqp1_world import message, summary
from tests.support.simulated.closed_world import acl
from tests.support.simulated.servicebus_world import tokens

SIGNED = "SharedAccessSignature sr=sb%3A%2F%2Fh&sig={}&se=1&skn=any"
JWT = ".".join(["eyJ" + "a" * 20] * 3)


async def verify(token, now_ms):
    user, seconds, *roles = token.split("-")[1:]
    if user == "down":
        raise KeysUnavailable("the provider is down")
    return JwtClaims(user, tuple(roles), now_ms + 1_000 * int(seconds), lambda: True)


def test_only_cbs_works_before_a_valid_token(world):
    peer = world.entity().stranger()
    assert peer.put_token(SIGNED.format("c2ln")).startswith("401 the token is neither")
    assert peer.put_token(world.admin[:-4] + "AAAA").startswith("401")
    assert peer.put_token(5).startswith("400")
    assert peer.request("$cbs", "com.microsoft:peek-message", {}).startswith("501")
    for address in "q", "missing", "q/$management", "$cbs/$management":
        assert "unauthorized-access" in peer.sender(address)
        assert "unauthorized-access" in peer.receiver(address)
    assert "SERVICEBUS" in str(world.events("login_refused"))
    assert peer.put_token(SIGNED.format(world.admin)) == "200 OK"
    peer.fill("a", "amqps://host:5671/Q")
    world.amqp1().fill("b")  # SASL PLAIN needs no token.
    assert (world.left(), world.stranger().ask("close")) == ("ab", "close")


def test_a_connection_without_a_token_is_limited_in_frames_bytes_and_time(world):
    busy, idle, known = world.stranger(), world.stranger(), world.bus()
    for _ in range(100):
        busy.flow()
    assert "100 frames" in summary(busy.next())
    assert "65,536 bytes" in summary(world.stranger().write(HEARTBEAT * 8_200).next())
    assert "65,536 bytes" in world.stranger().put_token("x" * 66_000)
    world.run(70)
    assert (idle.reader.done(), known.reader.done()) == (True, False)


@pytest.mark.parametrize("world", [{"verify_jwt": verify}], indirect=True)
def test_a_jwt_expires_unless_its_user_renews_it(world):
    world.entity().alter(acl("User:oidc:ann", "WRITE topic mq.default.q"))
    idle, renewed, changed = (world.bus(f"{JWT}-ann-3") for _ in range(3))
    assert renewed.put_token(f"{JWT}-ann-99") == "200 OK"
    assert changed.put_token(f"{JWT}-bob-99").startswith("401")
    assert "other roles" in world.bus(f"{JWT}-ann-99-admins").put_token(f"{JWT}-ann-99")
    assert world.stranger().put_token(f"{JWT}-down-9").startswith("503")
    assert idle.next().kind == changed.next().kind == "close"
    renewed.fill("a")


@pytest.mark.parametrize("world", [{"verify_jwt": verify}], indirect=True)
def test_the_longest_jwt_logs_in_with_a_token_and_with_sasl(world):
    token = f"{JWT}-ann-99-".ljust(TOKEN_CHARACTERS_MAX, "x")
    assert (world.stranger().put_token(token), world.peer().log_in(token)) == ("200 OK", 0)


@pytest.mark.parametrize("world", [{"authentication": "optional"}], indirect=True)
def test_where_logins_are_optional_the_first_token_decides(world):
    key = world.entity().user("ann")
    guest, ann = world.bus(SIGNED).fill("a"), world.bus(key)
    assert "use a new connection" in guest.put_token(key)
    ann.put_token(SIGNED)
    assert "unauthorized-access" in ann.sender()


def test_permissions_and_quotas_apply(world):
    (admin := world.entity().entity("p").bus()).fill("a").receiver()
    ann = world.bus(world.user("ann", "WRITE topic mq.default.q"))
    for refusal in ann.sender("p"), ann.sender("missing"), ann.receiver(), ann.receiver("missing"):
        assert refusal.startswith("detach unauthorized-access")
    for refusal in (
        ann.manage("peek-message", from_sequence_number=0, message_count=1),
        ann.manage("schedule-message", "p", messages=[{"message": message()}]),
        ann.manage("cancel-scheduled-message", "p", sequence_numbers=[1]),
    ):
        assert refusal.startswith("401")
    assert "SERVICEBUS" in str(world.events("access_denied"))
    assert ann.manage("renew-lock", lock_tokens=tokens(*admin.take())).startswith("410")
    assert "user-id" in ann.send(ann.sender(), user_id=b"admin")
    world.alter(Quota("ann", 10_000))
    began_s = world.scheduler.now
    ann.fill(["m" * 60_000, "m"])
    assert world.scheduler.now - began_s > 3
    world.alter(remove=[User("ann", ())])
    assert (ann.next().kind, ann.next()) == ("close", None)
