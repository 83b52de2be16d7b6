"""The list of an archive, and its stream with a consumer group and pending entries."""

import pytest
from redis import Redis, ResponseError

from tests.support.processes.node_processes import WAIT_SECONDS

LIST, STREAM, GROUP = "jobs:eu", "orders:eu", "billing"
FIELDS = [{b"value": b"trimmed"}, {b"a": b"1"}, {b"\xff": b"\x00"}, {b"key": b"k", b"value": b"v"}]


def _connect(cluster):
    return Redis.from_url(cluster.urls("redis")[1], protocol=2, socket_timeout=WAIT_SECONDS)


def fill_redis(cluster):
    """Return the ids of the entries, which are trimmed, acknowledged, claimed and new."""
    with _connect(cluster) as redis, redis.pubsub() as subscriber:
        subscriber.psubscribe("news.*")
        redis.lpush(LIST, "popped", "first", "second")
        redis.rpop(LIST)
        ids = [redis.xadd(STREAM, each).decode() for each in FIELDS]
        redis.xgroup_create(STREAM, GROUP, "0")
        redis.xreadgroup(GROUP, "ann", {STREAM: ">"}, count=3)
        redis.xtrim(STREAM, 3, approximate=False)
        redis.xack(STREAM, GROUP, ids[1])
        redis.xclaim(STREAM, GROUP, "bob", 0, [ids[2]])
    return ids


def check_redis(cluster, ids):
    entries = list(zip(map(str.encode, ids), FIELDS, strict=True))
    with _connect(cluster) as redis:
        with pytest.raises(ResponseError, match="first in, first out"):
            redis.rpush(LIST, "wrong end")
        assert redis.rpop(LIST, 5) == [b"first", b"second"]
        assert redis.xrange(STREAM) == entries[1:]
        pending = redis.xpending_range(STREAM, GROUP, "-", "+", 5)
        found = [(e["message_id"].decode(), e["consumer"], e["times_delivered"]) for e in pending]
        assert found == [(ids[0], b"ann", 1), (ids[2], b"bob", 2)]
        assert redis.xreadgroup(GROUP, "ann", {STREAM: ">"})[0][1] == entries[3:]
