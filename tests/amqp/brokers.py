"""Starts the two brokers that every scenario runs against: a real RabbitMQ 4, and streamlog."""

import asyncio
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass

from benchmarks.peers import peer
from benchmarks.peers.rabbitmq import RabbitMq
from streamlog.tools import local_cluster
from streamlog.tools.local_cluster import LocalCluster

BROKERS = RABBITMQ, STREAMLOG = "rabbitmq", "streamlog"
local_cluster.START_TIMEOUT_S = peer.READY_WITHIN_S = 300


class QuietRabbitMq(RabbitMq):
    """Erlang's schedulers do not spin while they wait for work, because tests share the machine."""

    erlang_flags = "+sbwt none +sbwtdcpu none +sbwtdio none"

    def kill(self, node):
        self._processes[node].kill()


@dataclass(frozen=True)
class Broker:
    name: str
    addresses: list[str]
    kill: Callable[[int], None]
    """Kills the node with this number, counting from 1."""

    @property
    def urls(self):
        """Three URLs, which name different nodes if the broker has several."""
        return [f"amqp://guest:guest@{address}" for address in (self.addresses * 3)[:3]]


@contextmanager
def running(name, directory, rabbitmq_nodes=1):
    """Yield a broker. streamlog always has three nodes, which must behave like one RabbitMQ node."""
    if name == RABBITMQ:
        rabbitmq = QuietRabbitMq(directory, rabbitmq_nodes)
        try:
            asyncio.run(rabbitmq.start())
            assert rabbitmq.description().startswith("RabbitMQ 4."), "Install micromamba."
            yield Broker(name, rabbitmq.amqp_addresses, rabbitmq.kill)
        finally:
            rabbitmq.stop()
    else:
        # A queue pauses for seconds when its leader changes, which short TTLs would notice.
        patient = {"STREAMLOG_ELECTION_TIMEOUT_MS": "2000", "STREAMLOG_LEADER_RETURN_MS": "0"}
        cluster = LocalCluster(directory, 3, amqp=True, defaults=patient)
        try:
            asyncio.run(cluster.start())
            yield Broker(name, list(cluster.amqp.values()), cluster.kill)
        finally:
            cluster.kill_all()
