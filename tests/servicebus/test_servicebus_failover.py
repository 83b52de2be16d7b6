"""A node is killed while clients send to and receive from a queue, a subscription and a session.

The senders start on the node that dies. After an error, a client connects to a surviving node, as
it would through a load balancer. No message is sent twice, so a repetition cannot hide a loss.
"""

import asyncio
import gc
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from threading import Event

import pytest
from azure.servicebus.exceptions import ServiceBusError

from streamlog.client.sync import Client
from streamlog.model.messaging.names import DEFAULT_VHOST, stored_name
from tests.servicebus.client import messages, service_bus
from tests.servicebus.entities import create, entity, sql, topic
from tests.support.patience import PATIENT, wait_until
from tests.support.tiers import tiered

ROLES = "session-host", "session-leader", "queue-host", "queue-leader", "subscription-leader"
BATCH = 5
MESSAGES_PER_PHASE = 50
BACKLOG_MAX = 100

# The client does not close the socket of a connection that broke.
pytestmark = pytest.mark.filterwarnings("ignore:unclosed <socket:ResourceWarning")


class Flow:
    """Sends numbered messages to one entity, receives them, and records what was confirmed."""

    def __init__(self, target, source=None, session=None):
        self.target, self.source, self.session = target, source or target, session
        self.confirmed, self.delivered, self.completed = [], [], set()
        self.stop, self.after_confirmation = Event(), lambda: None
        self._numbers, self._state = count(), -1

    def keep_running(self, work, cluster, node, survivor):
        while not self.stop.wait(0.05):
            with suppress(ServiceBusError), service_bus(cluster, node) as bus:
                work(bus)
            node = survivor

    def send(self, bus):
        sender = bus.get_queue_sender(self.target)
        while not self.stop.wait(0.01):
            if len(self.confirmed) - len(self.delivered) < BACKLOG_MAX:
                batch = [next(self._numbers) for _ in range(BATCH)]
                sender.send_messages(messages(map(str, batch), session_id=self.session))
                self.confirmed += batch
                self.after_confirmation()

    def receive(self, bus):
        with bus.get_queue_receiver(self.source, session_id=self.session) as receiver:
            if self.session:
                assert int(receiver.session.get_state() or -1) >= self._state, "A state was lost."
            while not self.stop.is_set():
                for message in receiver.receive_messages(BATCH, max_wait_time=1):
                    number = int(str(message))
                    assert number not in self.completed, f"{self.source} lost a completion."
                    self.delivered.append(number)
                    receiver.complete_message(message)
                    self.completed.add(number)
                if self.session:
                    receiver.session.set_state(str(len(self.delivered)))
                    self._state = len(self.delivered)


def node_with(cluster, role, queue):
    stored = stored_name(DEFAULT_VHOST, queue)
    with Client(cluster.bootstrap, policy=PATIENT) as client:
        if role == "host":
            return client.admin().describe_queue(stored).coordinator
        return client.admin().describe_topic(stored).partitions[0].leader_node_id


@pytest.mark.parametrize("role", tiered(ROLES, ci=1))
def test_nothing_confirmed_is_lost(cluster, name, role):
    def wait_for(condition):
        # A client ends early only with an exception, which `result` raises.
        wait_until(lambda: [each.result() for each in clients if each.done()] or condition())

    def wait_for_progress():
        lists = [each for flow in flows for each in (flow.confirmed, flow.completed)]
        goals = [(each, len(each) + MESSAGES_PER_PHASE) for each in lists]
        wait_for(lambda: all(len(each) >= goal for each, goal in goals))

    def kill():
        if not killed.is_set():
            cluster.kill(victim)
            killed.set()

    by_kind = {
        "queue": Flow(f"{name}-queue"),
        "subscription": Flow(name, f"{name}/subscriptions/all"),
        "session": Flow(f"{name}-session", session="ann"),
    }
    create(
        cluster,
        entity(f"{name}-queue", LockDuration="PT10S"),
        topic(name, entity("all", sql("sys.Label IS NULL"), LockDuration="PT10S")),
        entity(f"{name}-session", RequiresSession=True, LockDuration="PT10S"),
    )
    kind, role = role.split("-")
    flows, killed = by_kind.values(), Event()
    victim = node_with(cluster, role, by_kind[kind].source)
    survivor = victim % 3 + 1

    with ThreadPoolExecutor(2 * len(flows)) as threads:
        # Receivers outlive a host in some cases, and lose their own node in the others.
        receivers_node = survivor if role == "host" else victim
        clients = [
            threads.submit(flow.keep_running, work, cluster, node, survivor)
            for flow in flows
            for work, node in ((flow.send, victim), (flow.receive, receivers_node))
        ]
        try:
            wait_for_progress()
            # The node dies directly after a confirmation, so it cannot make up for an early one.
            by_kind[kind].after_confirmation = kill
            wait_for(killed.is_set)
            wait_for_progress()
            owed = {flow: set(flow.confirmed) for flow in flows}
            # This wait fails if a confirmed message was lost.
            wait_for(lambda: all(owed[flow] <= set(flow.delivered) for flow in flows))
        finally:
            for flow in flows:
                flow.stop.set()
            if killed.is_set():
                asyncio.run(cluster.restart(victim))

    gc.collect()  # Later tests would report the unclosed sockets.
    for each in clients:
        each.result()
    session = by_kind["session"]
    firsts = [each for each in dict.fromkeys(session.delivered) if each in owed[session]]
    assert firsts == sorted(firsts), "The session's messages were reordered."
