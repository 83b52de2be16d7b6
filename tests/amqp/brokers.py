"""Starts the two brokers that every scenario runs against: a real RabbitMQ 4, and streamlog."""

import sys
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass
from subprocess import PIPE

from benchmarks.peers.rabbitmq import RabbitMq
from streamlog.tools.local_cluster import HOST, NODE_ENTRY_SCRIPT
from tests.support.brokers import STREAMLOG, background, running_peer, running_streamlog

RABBITMQ = "rabbitmq"
BROKERS = RABBITMQ, STREAMLOG


class QuietRabbitMq(RabbitMq):
    """Erlang's schedulers do not spin while they wait for work, because tests share the machine."""

    erlang_flags = "+sbwt none +sbwtdcpu none +sbwtdio none"

    def kill(self, node):
        self._processes[node].kill()


class ManagedRabbitMq(QuietRabbitMq):
    """A single node that also serves the management API, on loopback."""

    @property
    def management_url(self):
        return f"http://{HOST}:{self._plugin_ports[0]}"

    async def _configure(self, number):
        command = await super()._configure(number)
        (self.directory / "plugins1").write_text("[rabbitmq_management].\n")
        with (self.directory / "1.conf").open("a") as file:
            file.write(
                f"management.tcp.ip = {HOST}\nmanagement.tcp.port = {self._plugin_ports[0]}\n"
                "collect_statistics_interval = 500\n"
            )
        return command


@contextmanager
def management_gateway(bootstrap, *options, port=0):
    """Run streamlog's gateway for the management API, and yield its URL."""
    command = [
        sys.executable,
        "-P",
        NODE_ENTRY_SCRIPT,
        "gateway",
        "rabbitmq",
        f"--bind={HOST}:{port}",
    ]
    with background(
        [*command, f"--bootstrap={bootstrap}", *options], stdout=PIPE, text=True
    ) as gateway:
        yield gateway.stdout.readline().split()[-1]


@dataclass(frozen=True)
class Broker:
    name: str
    addresses: list[str]
    kill: Callable[[int], None]
    """Kills the node with this number, counting from 1."""
    management_url: str = ""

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


@contextmanager
def running_with_management(name, directory):
    """Yield a broker that also serves the management API, which slows RabbitMQ's start."""
    if name == RABBITMQ:
        with running_peer(ManagedRabbitMq(directory, 1)) as rabbitmq:
            yield Broker(name, rabbitmq.amqp_addresses, rabbitmq.kill, rabbitmq.management_url)
    else:
        with (
            running_streamlog(directory, amqp=True) as cluster,
            management_gateway(cluster.bootstrap) as url,
        ):
            yield Broker(name, list(cluster.amqp.values()), cluster.kill, url)
