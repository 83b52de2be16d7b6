"""A node or the gateway is killed while Google's client publishes and receives with ordering keys.

The tests repeat no call and reopen no stream. The client has to recover by itself.
"""

from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from threading import Event

import pytest
from google.cloud.pubsub_v1 import PublisherClient, SubscriberClient
from google.cloud.pubsub_v1.types import FlowControl, PublisherOptions

from streamlog.client.sync import Client
from tests.support.brokers import WAIT_S
from tests.support.patience import PATIENT, wait_until
from tests.support.processes.pubsub_gateway import gateway

TOPIC = "projects/local/topics/orders"
LIVE, IDLE = (f"projects/local/subscriptions/{name}" for name in ("live", "idle"))
"""Two streams read the first subscription during the fault. The second is read only afterwards."""
KEYS = [f"customer-{number}" for number in range(12)]
WINDOW = 5
MESSAGES_PER_PHASE = 20
BACKLOG_MAX = 60
"""These three numbers count the messages of one key."""


class Inbox:
    """Records the id and number of each delivery from one subscription, by ordering key."""

    def __init__(self, subscription):
        self.subscription, self.deliveries = subscription, {key: [] for key in KEYS}

    @contextmanager
    def streaming(self):
        # By default, a message that was on its way at the kill would return only after a minute.
        short_leases = FlowControl(max_duration_per_lease_extension=10)
        with SubscriberClient() as subscriber:
            stream = subscriber.subscribe(self.subscription, self._received, short_leases)
            try:
                yield
            finally:
                stream.cancel()
                stream.result(WAIT_S)

    def _received(self, message):
        self.deliveries[message.ordering_key].append((message.message_id, int(message.data)))
        message.ack()

    def check(self, confirmed):
        """Check that each message arrived with its confirmed id, and that none overtook another."""
        for key, ids in confirmed.items():
            lost = {(each, number) for number, each in enumerate(ids)} - set(self.deliveries[key])
            assert not lost, f"{self.subscription} lost messages of {key}"
            firsts = list(dict.fromkeys(number for _, number in self.deliveries[key]))
            assert firsts == list(range(len(ids))), f"{self.subscription} reordered {key}"


class Load:
    """Publishes numbered messages for each key, and records the ids that confirm them."""

    def __init__(self, publisher, inbox):
        self._publisher, self._inbox, self._stop = publisher, inbox, Event()
        self.confirmed = {key: [] for key in KEYS}

    @contextmanager
    def running(self):
        with ThreadPoolExecutor(len(KEYS)) as threads:
            results = threads.map(self._publish, KEYS)
            try:
                yield
            finally:
                self._stop.set()
                list(results)

    def _publish(self, key):
        pending, ids = deque(), self.confirmed[key]
        while not self._stop.wait(0.01):
            if (number := len(ids) + len(pending)) - len(self._inbox.deliveries[key]) < BACKLOG_MAX:
                pending.append(self._publisher.publish(TOPIC, b"%d" % number, ordering_key=key))
            if len(pending) == WINDOW:
                ids.append(pending.popleft().result(WAIT_S))
        ids.extend(each.result(WAIT_S) for each in pending)

    def wait_for_progress(self):
        """Wait until more messages of every key have been confirmed, and more delivered."""
        lists = *self.confirmed.values(), *self._inbox.deliveries.values()
        goals = [(each, len(each) + MESSAGES_PER_PHASE) for each in lists]
        wait_until(lambda: all(len(each) >= goal for each, goal in goals))


def create_subscriptions(publisher):
    publisher.create_topic(name=TOPIC)
    with SubscriberClient() as subscriber:
        for name in LIVE, IDLE:
            subscriber.create_subscription(
                {"name": name, "topic": TOPIC, "enable_message_ordering": True}
            )


@pytest.mark.parametrize(
    "victim", ["gateway", "coordinator", pytest.param("leader", marks=pytest.mark.exhaustive)]
)
def test_nothing_confirmed_is_lost_or_reordered(cluster, monkeypatch, victim):
    """The coordinator is the node that runs LIVE. The leader leads the topic's first partition."""
    with Client(cluster.bootstrap, policy=PATIENT) as client, ExitStack() as stack:
        admin, served = client.admin(), stack.enter_context(gateway(cluster.bootstrap))
        monkeypatch.setenv("PUBSUB_EMULATOR_HOST", served.address)
        ordered = PublisherOptions(enable_message_ordering=True)
        publisher = stack.enter_context(PublisherClient(publisher_options=ordered))
        create_subscriptions(publisher)
        live, idle = Inbox(LIVE), Inbox(IDLE)
        load = Load(publisher, live)

        with live.streaming(), live.streaming():
            with load.running():
                load.wait_for_progress()
                if victim == "gateway":
                    served.process.kill()
                    served.process.wait()
                    stack.enter_context(gateway(cluster.bootstrap, listen=served.address))
                elif victim == "coordinator":
                    cluster.kill(admin.describe_queue("live").coordinator)
                else:
                    cluster.kill(admin.describe_topic("orders").partitions[0].leader_node_id)
                load.wait_for_progress()
            with idle.streaming():
                wait_until(lambda: admin.describe_queue("live").backlog == 0)
                wait_until(lambda: admin.describe_queue("idle").backlog == 0)

    live.check(load.confirmed)
    idle.check(load.confirmed)
