"""Tests Redis's pub/sub, and the order of its messages and replies."""

from dataclasses import replace

import pytest

from streamlog.model.access.entries import Acl, Operation, Quota, ResourceType
from tests.support.simulated.redis_world import CLOSED

pytestmark = pytest.mark.usefixtures("shared_cluster")


@pytest.mark.parametrize("world", [3], indirect=True)
def test_channels_and_patterns_cover_the_cluster(world):
    old, new, sender = world.redis(node=1), world.redis(node=2, version=3), world.redis(node=3)
    assert [each[1:] for each in old.send("SUBSCRIBE a a b").take(5)] == [
        ["a", 1],
        ["a", 1],
        ["b", 2],
    ]
    assert new.ask("PSUBSCRIBE [ac]*") == ("psubscribe", "[ac]*", 1)
    assert sender.pipeline("PUBLISH a 1", "PUBLISH c 2", "PUBLISH d 3") == [2, 1, 0]
    assert old.take() == [["message", "a", "1"]]
    assert new.take() == [("pmessage", "[ac]*", "a", "1"), ("pmessage", "[ac]*", "c", "2")]
    asked = "PUBSUB CHANNELS b*", "PUBSUB NUMSUB a c", "PUBSUB NUMPAT"
    assert new.pipeline(*asked) == [["b"], ["a", 1, "c", 0], 1]
    assert old.ask("TIME").startswith("-ERR Can't execute 'time'")
    assert old.pipeline("PING", "PUNSUBSCRIBE") == [["pong", ""], ["punsubscribe", None, 2]]
    assert old.ask("RESET") == "RESET"
    new.leave()
    world.run(1)
    assert sender.pipeline(*asked) == [[], ["a", 0, "c", 0], 0]


@pytest.mark.usefixtures("own_cluster")
def test_messages_wait_for_the_confirmation_of_their_subscription(world):
    reader, sender = world.redis(world.user("ann", "READ mqtt_topic #")), world.redis()
    world.alter(Quota("ann", calls_per_second=2))
    assert reader.send("SUBSCRIBE", *range(30)).take() == [], "the quota delays the confirmation"
    assert sender.ask("PUBLISH 0 m") == 1
    assert [reader.next()[0] for _ in range(31)] == ["subscribe"] * 30 + ["message"]


@pytest.mark.parametrize(("asked", "last"), [("UNSUBSCRIBE", "unsubscribe"), ("PING", "pong")])
def test_a_reply_follows_the_messages_that_wait_for_a_slow_reader(world, asked, last):
    reader, sender = world.redis(), world.redis()
    reader.may_read.clear()
    reader.ask("SUBSCRIBE a")
    sender.pipeline(*["PUBLISH a " + "m" * 400_000] * 12)
    reader.send(asked).take()
    reader.may_read.set()
    assert [reader.next()[0] for _ in range(13)] == ["message"] * 12 + [last]


def test_no_message_comes_in_the_middle_of_a_batch(world):
    client = world.redis(version=3)
    client.ask("SUBSCRIBE a")
    replies = client.pipeline("MULTI", *["PUBLISH a m", "PING"] * 3, "EXEC")
    assert replies[-1] == [1, "PONG"] * 3
    assert client.take() == [("message", "a", "m")] * 3


@pytest.mark.usefixtures("own_cluster")
def test_a_refused_command_subscribes_to_nothing(world):
    ann = world.redis(world.user("ann", "READ mqtt_topic news/#"))
    for line in "SUBSCRIBE news.a other", "PSUBSCRIBE news.* news:*", "PUBLISH news.a m":
        assert ann.ask(line).startswith("-NOPERM")
    for name in b"\xff", "n" * 256:
        assert "UTF-8" in ann.ask("SUBSCRIBE", "news.a", name)
    world.run(1)
    assert world.redis().ask("PUBLISH news.a m") == 0
    assert ann.ask("PSUBSCRIBE news.e*") == ["psubscribe", "news.e*", 1]
    assert world.events("access_denied")
    assert (ann.ask("QUIT"), ann.next()) == ("OK", CLOSED)


@pytest.mark.usefixtures("own_cluster")
def test_pipelined_messages_share_commits_and_each_gets_its_own_reply(world):
    other, client = world.connect(), world.redis()
    other.queue()
    other.queue("short", max_length=1, overflow="reject-publish")
    other.bind("amq.topic", "queue", "short", "b")
    other.bind("amq.topic", "queue", "q", "a")
    client.ask("PUBLISH a m")
    begun = world.loop.time()
    client.pipeline(*["PUBLISH a m", "PING"] * 100)
    apart_s = world.loop.time() - begun
    assert client.pipeline(*["PUBLISH a m"] * 200) == [0] * 200
    assert world.loop.time() - begun < 1.5 * apart_s
    stored, refused, malformed, pong = client.pipeline(*["PUBLISH b m"] * 2, "PUBLISH", "PING")
    assert (stored, refused[:4], pong) == (0, "-ERR", "PONG")
    assert malformed == "-ERR wrong number of arguments for 'publish' command"


@pytest.mark.parametrize("world", [3], indirect=True)
@pytest.mark.parametrize("dead", [1, 2, 3])
def test_connections_outlive_any_other_node(world, dead):
    reader, sender = (world.redis(node=n) for n in (1, 2, 3) if n != dead)
    reader.ask("SUBSCRIBE a")
    world.kill(dead)
    assert reader.ask("SUBSCRIBE b") == ["subscribe", "b", 2]
    assert sender.pipeline("PUBLISH a 1", "PUBLISH b 2") == [1, 1]
    assert reader.take() == [["message", "a", "1"], ["message", "b", "2"]]


def test_a_prefix_allows_a_family_of_channels_with_colons(world):
    key = world.user("ann")
    allowed = Acl("User:ann", Operation.READ, ResourceType.MQTT_TOPIC, "default:news:", True)
    world.alter(allowed, replace(allowed, name="default:news:secret", deny=True))
    for line in "PSUBSCRIBE news:eu*", "PSUBSCRIBE news:e?.*", "SUBSCRIBE news:a.b":
        assert world.redis(key).ask(line)[-1] == 1
    for line in "PSUBSCRIBE news*", "PSUBSCRIBE news:*", "PSUBSCRIBE *", "SUBSCRIBE news:secrets":
        assert world.redis(key).ask(line).startswith("-NOPERM")
    assert "begin with 'default:sport:'" in world.redis(key).ask("PSUBSCRIBE sport:*")
    world.alter(remove=[replace(allowed, name="default:news:secret", deny=True)])
    (ann := world.redis(key)).ask("PSUBSCRIBE news:*")
    world.redis().ask("PUBLISH news:eu.fr m")
    assert ann.next() == ["pmessage", "news:*", "news:eu.fr", "m"]


def test_a_denial_names_what_the_client_knows_and_what_an_acl_needs(world):
    ann = world.redis(world.user("ann"))
    assert "the queue 'my:jobs' (in ACLs, topic 'mq.default.my_jobs--" in ann.ask("RPUSH my:jobs a")
    assert "the stream 'a:b' (in ACLs, topic 'redis.default.a.b')" in ann.ask("XLEN a:b")
    assert ann.ask("XLEN plain").endswith("topic 'plain'")


def test_the_acl_of_a_channel_with_a_colon_names_its_virtual_host(world):
    ann = world.redis(world.user("ann", "WRITE mqtt_topic default:news:eu"))
    assert ann.ask("PUBLISH news:eu m") == 0
