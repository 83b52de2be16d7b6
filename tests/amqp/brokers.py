"""Starts the two brokers that every scenario runs against: a real RabbitMQ 4, and streamlog."""

from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass

from benchmarks.peers.rabbitmq import RabbitMq
from tests.support.brokers import STREAMLOG, running_peer, running_streamlog

RABBITMQ = "rabbitmq"
BROKERS = RABBITMQ, STREAMLOG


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
        with running_peer(QuietRabbitMq(directory, rabbitmq_nodes)) as rabbitmq:
            assert rabbitmq.description().startswith("RabbitMQ 4."), "Install micromamba."
            yield Broker(name, rabbitmq.amqp_addresses, rabbitmq.kill)
    else:
        with running_streamlog(directory, amqp=True) as cluster:
            yield Broker(name, list(cluster.amqp.values()), cluster.kill)
