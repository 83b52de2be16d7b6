"""Shared access signatures, which the SDKs make from a SharedAccessKey."""

import hmac
from base64 import b64encode
from urllib.parse import quote_plus, urlencode

import pytest

from streamlog.model.access.entries import ApiKey
from streamlog.model.cluster_version import VERSION_WITH_SHARED_ACCESS
from streamlog.node.process.logs import redacted
from streamlog.protocols.servicebus import scopes
from tests.support.cluster_versions import release_with
from tests.support.simulated.closed_world import acl

pytestmark = pytest.mark.usefixtures("shared_cluster")


def id_of(key):
    return key.split("_")[1]


def signed(world, key, path="", seconds=3_600, **changed):
    """Sign with the whole key, as Microsoft documents it, and then change fields of the token."""
    resource = changed.pop("resource", f"sb://bus.example.com/{path}")
    expiry = int(world.parts(1).clock.wall_ms() / 1_000) + seconds
    digest = hmac.digest(key.encode(), f"{quote_plus(resource)}\n{expiry}".encode(), "sha256")
    fields = {"sr": resource, "sig": b64encode(digest), "se": expiry, "skn": id_of(key)}
    return "SharedAccessSignature " + urlencode(fields | changed)


@pytest.fixture
def key(world):
    return world.entity().api_key("admin", shared_access=True)


@pytest.mark.usefixtures("own_cluster")
def test_a_signature_logs_in_with_the_permissions_of_its_key(world):
    world.entity().user("ann", "WRITE topic mq.default.q")
    key = world.api_key("ann", shared_access=True)
    ann = world.bus(signed(world, key)).fill("a")
    assert "unauthorized-access" in ann.receiver()
    (login,) = [each for each in world.events("login") if each.get("key_id") == id_of(key)]
    assert (login["principal"], login["mechanism"]) == ("User:ann", "shared access signature")
    world.alter(acl("ann", "READ topic mq.default.q"))
    assert isinstance(ann.receiver(), int)


@pytest.mark.usefixtures("own_cluster")
def test_only_the_log_says_why_a_signature_is_refused(world, key):
    peer, answers = world.stranger(), set()
    tokens = [
        (signed(world, world.admin), "was created without shared access"),
        (signed(world, key[:-1] + "x"), "wrong signature"),
        (signed(world, key, "q", sr="sb://bus.example.com/"), "wrong signature"),
        (signed(world, key, se=4_102_444_800), "wrong signature"),
        (signed(world, key, sig="\N{SNOWMAN}"), "wrong signature"),
        (signed(world, key, skn="0" * 16), "no such API key"),
        (signed(world, key, seconds=-1), "has expired"),
    ]
    for token, reason in tokens:
        answers.add(peer.put_token(token))
        assert reason in str(world.events("login_refused"))
    assert len(answers) == 1
    assert answers.pop().startswith("401 the credentials are wrong")
    assert "unauthorized-access" in peer.sender()
    assert "key's id" in peer.put_token(signed(world, key, skn=key))
    assert "400 se is 'soon'" in peer.put_token(signed(world, key, se="soon"))
    assert "400 sr is 'q'" in peer.put_token(signed(world, key, resource="q"))
    assert "sig=" not in (log := str(world.events("login_refused")))
    assert key not in log


def test_a_signature_is_no_bearer_token(world, key):
    assert world.peer().log_in(signed(world, key)) == 1


@pytest.mark.usefixtures("own_cluster")
def test_a_signature_opens_only_the_entities_below_its_resource(world, key):
    peer = world.entity("qq").bus(signed(world, key, "Q")).fill("a")
    assert isinstance(peer.receiver("q/$DeadLetterQueue"), int)
    assert peer.manage("peek-message", from_sequence_number=0, message_count=1) == "200 OK"
    for refusal in peer.sender("qq"), peer.receiver("qq"), peer.sender("qq/$management"):
        assert refusal.startswith("detach unauthorized-access")
    assert "no signature covers 'qq'" in str(world.events("access_denied"))
    assert peer.put_token(signed(world, key, "qq/$management")) == "200 OK"
    assert "unauthorized-access" in peer.sender("qq")
    assert peer.put_token(signed(world, key, "qq")) == "200 OK"
    peer.fill("b", "qq").fill("c")


def test_a_connection_ends_with_a_signature_that_it_uses_and_does_not_renew(world, key):
    world.entity("p")
    idle, using, renewed, moved = (world.bus(signed(world, key, "q", 5)) for _ in range(4))
    for each in using, renewed, moved:
        assert each.put_token(signed(world, key, "p")) == "200 OK"
    using.receiver(), renewed.receiver(), moved.receiver("p")
    assert renewed.put_token(signed(world, key, "q")) == "200 OK"
    world.run(6)
    assert idle.next().kind == using.next().kind == "close"
    assert "unauthorized-access" in moved.sender("q")
    moved.fill("a", "p")
    assert isinstance(renewed.sender(), int)


def test_a_connection_ends_with_the_key_that_signed(world, key):
    brief = world.api_key(
        "admin", shared_access=True, expires_at_ms=int(world.parts(1).clock.wall_ms()) + 5_000
    )
    revoked, expired = world.bus(signed(world, key)), world.bus(signed(world, brief))
    world.alter(remove=[ApiKey(id_of(key))])
    world.run(6)
    assert revoked.next().kind == expired.next().kind == "close"
    for each in key, brief:
        assert world.stranger().put_token(signed(world, each)).startswith("401")


def test_another_key_cannot_keep_the_entities_of_the_first_open(world, key):
    other = world.api_key("admin", shared_access=True)
    assert "another key" in world.bus(signed(world, key)).put_token(signed(world, other, "p"))
    bearer = world.bus(key)
    assert bearer.put_token(signed(world, other, "p")) == "200 OK"
    world.alter(remove=[ApiKey(id_of(key))])
    assert bearer.next().kind == "close"


def test_a_whole_key_lifts_the_limits_of_earlier_signatures(world, key):
    peer = world.bus(signed(world, key, "p", 2))
    assert peer.put_token(key) == "200 OK"
    world.run(3)
    peer.fill("a")


def test_the_resources_of_a_connection_are_limited(world, key, monkeypatch):
    monkeypatch.setattr(scopes, "SCOPES_MAX", 2)
    peer = world.bus(signed(world, key, "a"))
    answers = [peer.put_token(signed(world, key, each))[:3] for each in ("b", "c", "a", "x" * 300)]
    assert answers == ["200", "403", "200", "400"]


@pytest.mark.usefixtures("own_cluster")
def test_wrong_signatures_occupy_the_login_slots_of_their_address(world, key):
    peer, began_s = world.stranger(), world.scheduler.now
    for _ in range(25):
        assert peer.put_token(signed(world, key, sig="x")).startswith("401")
    assert world.scheduler.now - began_s >= 0.1


@pytest.mark.parametrize("world", [{"authentication": "optional"}], indirect=True)
def test_where_logins_are_optional_the_id_of_a_key_makes_a_login(world, key):
    world.bus(signed(world, key, "p", skn="RootManageSharedAccessKey")).fill("a")
    assert "unauthorized-access" in world.bus(signed(world, key, "p")).sender()
    assert world.stranger().put_token(signed(world, key, sig="x")).startswith("401")


@pytest.mark.usefixtures("own_cluster")
def test_an_older_cluster_stores_no_key_with_shared_access(monkeypatch, request):
    release_with(monkeypatch, VERSION_WITH_SHARED_ACCESS - 1)
    world = request.getfixturevalue("world")
    with pytest.raises(Exception, match="shared access need cluster version 17"):
        world.api_key("admin", shared_access=True)


def test_logs_hide_a_signature(world, key):
    assert "sig=%" not in redacted(signed(world, key, sig="/secret"))
    assert key not in redacted(f"SharedAccessKeyName={id_of(key)};SharedAccessKey={key}")
