"""Whom a node takes a caller for."""

import pytest

from jepsen_like.sim.ports.network import SimNetwork
from replication.ports import CallFailed
from streamlog.access.login import FAILURE_PAUSE_MS, LOGIN_TIMEOUT_MS, LOGINS_PER_ADDRESS_MAX
from streamlog.access.ports import JwtClaims, KeysUnavailable, TokenRefused
from streamlog.model.access import scram
from streamlog.model.access.entries import User
from tests.support.simulated.closed_world import PASSWORD, acl, credentials, salted


def begin(world, user, node=1):
    client = scram.ScramClient(scram.SHA_256, user, bytes(18))
    stream = world.open("Login", "", node)
    return client, stream, stream.ask(mechanism=scram.SHA_256, message=client.first_message)


@pytest.mark.parametrize("mechanism", scram.MECHANISMS)
def test_a_password_gives_a_session(world, mechanism):
    me = world.call("WhoAmI", world.login("admin", mechanism=mechanism))
    assert (me.principal, me.mechanism, me.roles) == ("User:admin", mechanism, ["admin"])


def test_an_unknown_user_looks_like_a_wrong_password(make_world):
    """In the answer, in its time, and in a salt that is the same at every node."""
    world = make_world(nodes=3)
    answers, times_ms = set(), []
    for user in ("admin", "nobody"):
        began = world.scheduler.now
        with pytest.raises(CallFailed) as refused:
            world.login(user, "wrong")
        times_ms.append(1_000 * (world.scheduler.now - began))
        exchanges = [begin(world, user, node) for node in (1, 1, 2, 3)]
        ((salt, iterations),) = {
            client.read_challenge(first.message) for client, _, first in exchanges
        }
        assert salt != scram.decoy_credential(scram.SHA_256, user, b"").salt
        answers.add((str(refused.value), refused.value.details, len(salt), iterations))
    assert len(answers) == 1
    assert FAILURE_PAUSE_MS <= min(times_ms) <= max(times_ms) < 1.5 * FAILURE_PAUSE_MS
    assert "nobody" not in str(world.audit)


def test_a_recorded_login_can_not_be_replayed(world):
    client, stream, first = begin(world, "admin")
    final = client.final_message(
        salted(scram.SHA_256, PASSWORD, *client.read_challenge(first.message))
    )
    assert stream.ask(message=final).session_token
    assert begin(world, "admin")[1].ask(message=final) == "AUTHENTICATION_FAILED"


def test_a_password_that_is_changed_during_a_login_gives_no_session(world):
    client, stream, first = begin(world, "admin")
    world.alter(User("admin", credentials("new")), replace_users=True)
    final = client.final_message(
        salted(scram.SHA_256, PASSWORD, *client.read_challenge(first.message))
    )
    assert stream.ask(message=final) == "AUTHENTICATION_FAILED"


def test_an_address_has_few_logins_at_a_time(world):
    """Others get in meanwhile, and logins that stall are ended."""
    streams = [begin(world, "admin")[1] for _ in range(LOGINS_PER_ADDRESS_MAX)]
    assert begin(world, "admin")[2] == "OVERLOADED"
    streams.pop().cancel()
    world.run(FAILURE_PAUSE_MS / 2_000)
    assert begin(world, "admin")[2] == "OVERLOADED"  # To hang up saves no time.
    own = world.channels[1]
    world.channels[1] = SimNetwork(world.fabric, "other", world.loop).connect(world.node(1).address)
    assert world.login("admin")
    world.channels[1] = own
    world.run(1 + LOGIN_TIMEOUT_MS / 1_000)
    assert {each.end for each in streams} == {"SESSION_EXPIRED"}
    assert world.login("admin")


def test_a_changed_token_is_refused(world):
    key, session = world.user("alice"), world.login("alice")
    forged = [session.replace("alice", "admin"), world.admin[:21] + key[21:], "x", "sls_", "é"]
    for token in (key, session):
        assert world.outcome("WhoAmI", token) == "OK"
        for at, character in enumerate(token):
            forged.append(token[:at] + ("9" if character != "9" else "8") + token[at + 1 :])
    outcomes = {world.outcome("WhoAmI", each) for each in forged}
    assert outcomes == {"AUTHENTICATION_FAILED", "SESSION_EXPIRED"}


@pytest.mark.long
def test_a_session_is_of_one_node_and_expires(make_world):
    world = make_world(nodes=3, session_lifetime_ms=10_000)
    token = world.login("admin")
    assert [world.outcome("WhoAmI", token, node) for node in (1, 2)] == ["OK", "SESSION_EXPIRED"]
    stream = world.open("Fetch", token)
    world.run(12)
    assert world.outcome("WhoAmI", token) == "SESSION_EXPIRED"
    assert stream.end is None


def test_a_provider_can_not_name_a_user_of_the_cluster(make_world):
    asked = []

    async def verify(token, now_ms):
        asked.append(token)
        if token != "good":
            raise TokenRefused("of another issuer") if token == "bad" else KeysUnavailable("down")
        return JwtClaims("admin", ("operators",), now_ms + 5_000, lambda: True)

    world = make_world(verify_jwt=verify)
    assert world.call("WhoAmI", "good").principal == "User:oidc:admin"
    assert world.outcome("DescribeCluster", "good") == "PERMISSION_DENIED"
    world.alter(acl("Role:operators", "DESCRIBE cluster"))
    assert world.outcome("DescribeCluster", "good") == "OK"
    assert asked == ["good"]
    assert world.outcome("WhoAmI", "bad") == "AUTHENTICATION_FAILED"
    assert world.outcome("WhoAmI", "other") == "AUTHENTICATION_UNAVAILABLE"
    stream = world.open("Fetch", "good")
    world.run(7)
    assert stream.end == world.outcome("WhoAmI", "good") == "SESSION_EXPIRED"


@pytest.mark.parametrize(
    ("authentication", "outcomes"),
    [
        ("off", ["OK", "OK", "OK"]),
        ("optional", ["OK", "PERMISSION_DENIED", "AUTHENTICATION_FAILED"]),
        ("required", ["AUTHENTICATION_REQUIRED", "PERMISSION_DENIED", "AUTHENTICATION_FAILED"]),
    ],
)
def test_the_steps_from_open_to_closed(make_world, authentication, outcomes):
    world = make_world(authentication=authentication)
    tokens = ("", world.user("alice"), "wrong")
    assert [world.outcome("DescribeCluster", each) for each in tokens] == outcomes


def test_the_remembered_tokens_are_bounded_by_their_size(make_world, monkeypatch):
    monkeypatch.setattr("streamlog.access.authenticator.CACHED_JWT_CHARACTERS_MAX", 250)
    asked = []

    async def verify(token, now_ms):
        asked.append(token[0])
        return JwtClaims("ann", (), now_ms + 60_000, lambda: True)

    world = make_world(verify_jwt=verify)
    for letter in "abacba":
        world.call("WhoAmI", letter * 100)
    assert asked == ["a", "b", "c", "a"]
