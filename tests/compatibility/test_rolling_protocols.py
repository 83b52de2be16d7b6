"""The clients of the messaging protocols lose nothing while the nodes are upgraded one at a time."""

import asyncio
import signal
import threading
from contextlib import ExitStack, contextmanager, suppress
from itertools import count

import pika
import pytest
from pika.exceptions import AMQPError
from redis import Redis, RedisError, ResponseError

from streamlog.client import Admin, Client
from streamlog.model.cluster_version import NEWEST_VERSION, VERSION_WITH_MQTT, VERSION_WITH_STREAMS
from streamlog.tools import local_cluster
from streamlog.tools.local_cluster import LocalCluster
from tests.compatibility.stored_devices import check_devices, fill_devices
from tests.compatibility.stored_messaging import check_messaging, fill_messaging
from tests.compatibility.stored_protocols import PROTOCOLS
from tests.compatibility.stored_redis import check_redis, fill_redis
from tests.compatibility.stored_servicebus import check_servicebus, fill_servicebus
from tests.compatibility.stored_subscriptions import check_subscriptions, fill_subscriptions
from tests.integration.test_rolling_upgrade import Load, unpack
from tests.support.patience import PATIENT
from tests.support.processes.node_processes import WAIT_SECONDS, until

LATER_LISTENERS = ("redis", "nats", "servicebus")
"""These came with cluster version 16."""


class Traffic:
    """Repeats a step in a thread. After a failure, it connects to the next node.

    `connect(node)` is a context manager for the step, which gets a new number each time, and returns
    the numbers that it has sent or received.
    """

    def __init__(self, connect):
        self.done, self._ended = set(), threading.Event()
        self._thread = threading.Thread(target=self._run, args=(connect,))
        self._thread.start()

    def _run(self, connect):
        numbers = count()
        for attempt in count():
            with suppress(AMQPError, RedisError, OSError), connect(attempt % 3 + 1) as step:
                while not self._ended.wait(0.02):
                    self.done.update(step(next(numbers)))
            if self._ended.wait(0.1):
                return

    def until_it_advances(self):
        before = len(self.done)
        until(lambda: len(self.done) > before + 10, "the traffic continues")

    def end(self):
        self._ended.set()
        self._thread.join()


@contextmanager
def channel_at(cluster, node):
    parameters = pika.URLParameters(f"{cluster.amqp_urls[node]}/?heartbeat=0&stack_timeout=120")
    with pika.BlockingConnection(parameters) as connection:
        (channel := connection.channel()).confirm_delivery()
        channel.queue_declare("load", durable=True)
        yield channel


@contextmanager
def publisher(cluster, node):
    def step(number):
        channel.basic_publish("", "load", b"%d" % number, mandatory=True)
        return [number]

    with channel_at(cluster, node) as channel:
        yield step


@contextmanager
def consumer(cluster, node):
    def step(_):
        channel.connection.process_data_events()
        for method, _body in arrived:
            channel.basic_ack(method.delivery_tag)
        arrived.clear()
        return seen

    def receive(_channel, method, _properties, body):
        arrived.append((method, body))
        seen.add(int(body))

    arrived, seen = [], set()
    with channel_at(cluster, node % 3 + 1) as channel:
        channel.basic_consume("load", receive)
        yield step


def redis_at(cluster, node):
    return Redis.from_url(cluster.urls("redis")[node], protocol=2, socket_timeout=WAIT_SECONDS)


@contextmanager
def appender(cluster, node):
    with redis_at(cluster, node) as redis:
        yield lambda number: redis.xadd("load", {"value": number}) and [number]


async def restart(cluster, node, entry, monkeypatch):
    cluster.signal(node, signal.SIGTERM)
    until(lambda: cluster.exit_code(node) is not None, "the node has stopped")
    assert cluster.exit_code(node) == 0, cluster.describe_node_exit(node)
    cluster.kill(node)  # This closes its pipe.
    monkeypatch.setattr(local_cluster, "NODE_ENTRY_SCRIPT", entry)
    await cluster.restart(node)


@pytest.mark.parametrize(
    ("commit", "version"),
    [
        ("f8101eb9", VERSION_WITH_STREAMS),
        pytest.param("4d747139", VERSION_WITH_MQTT, marks=pytest.mark.exhaustive),
    ],
)
async def test_every_mix_of_releases_serves(tmp_path, monkeypatch, commit, version):
    """The second commit is the last one with cluster version 15. Its new listeners come with the upgrade."""
    unpack(commit, tmp_path / "old")
    old, new = str(tmp_path / "old/streamlog/cli/entry.py"), local_cluster.NODE_ENTRY_SCRIPT
    monkeypatch.setattr(local_cluster, "NODE_ENTRY_SCRIPT", old)
    monkeypatch.setattr(local_cluster, "START_TIMEOUT_S", 2 * WAIT_SECONDS)
    cluster = LocalCluster(tmp_path / "nodes", nodes=3, protocols=PROTOCOLS)
    listeners, has_streams = dict(cluster.listeners), version >= VERSION_WITH_STREAMS
    for name in () if has_streams else LATER_LISTENERS:
        del cluster.listeners[name]
    with ExitStack() as stack:
        stack.callback(cluster.kill_all)
        await cluster.start()
        async with Admin(cluster.bootstrap, policy=PATIENT) as admin:
            assert (await admin.describe_cluster()).cluster_version == version
            await admin.create_topic("t", partitions=1, replication_factor=3)
        fill_messaging(cluster)
        packet_ids = fill_devices(cluster)
        fill_subscriptions(cluster)
        if has_streams:
            entry_ids = fill_redis(cluster)
            fill_servicebus(cluster)

        def start(connect):
            stack.callback((traffic := Traffic(lambda node: connect(cluster, node))).end)
            return traffic

        stack.callback((native := Load(cluster.bootstrap)).end)
        writers = [native, start(publisher), *([start(appender)] if has_streams else [])]
        reader = start(consumer)
        there_and_back = [(1, new), (1, old)]
        for step, (node, entry) in enumerate([*there_and_back, (1, new), (2, new), (3, new)]):
            if step == len(there_and_back):
                cluster.listeners = listeners
            await restart(cluster, node, entry, monkeypatch)
            for each in (*writers, reader):
                each.until_it_advances()

        if not has_streams:
            with redis_at(cluster, 1) as redis, pytest.raises(ResponseError, match="raise-version"):
                redis.xadd("load", {"value": 0})
        async with Admin(cluster.bootstrap, policy=PATIENT) as admin, asyncio.timeout(WAIT_SECONDS):
            while (await admin.describe_cluster()).newest_cluster_version < NEWEST_VERSION:
                await asyncio.sleep(0.1)
            for each in range(version + 1, NEWEST_VERSION + 1):
                assert await admin.raise_cluster_version(each) == each
        for each in writers:
            each.until_it_advances()
            each.end()

        until(lambda: writers[1].done <= reader.done, "every confirmed message has arrived")
        async with Client(cluster.bootstrap, policy=PATIENT) as client:
            assert [(e.offset, e.value) async for e in client.read("t")] == native.acknowledged
        if has_streams:
            with redis_at(cluster, 1) as redis:
                assert {int(each[b"value"]) for _, each in redis.xrange("load")} >= writers[2].done
        else:
            entry_ids = fill_redis(cluster)
            fill_servicebus(cluster)
        check_messaging(cluster)
        check_devices(cluster, packet_ids)
        check_subscriptions(cluster)
        check_redis(cluster, entry_ids)
        check_servicebus(cluster)
        assert not any("Traceback" in cluster.log_of(node).read_text() for node in (1, 2, 3))
