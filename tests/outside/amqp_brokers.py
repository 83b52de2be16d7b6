"""Starts the broker for a suite of AMQP 0-9-1: three nodes of streamlog, or one of RabbitMQ.

Clients connect to the first node as `guest`. A secured broker checks that user's password, and also
listens with TLS.
"""

import asyncio
import signal
import threading
import time
from contextlib import ExitStack, contextmanager, nullcontext
from xmlrpc.server import SimpleXMLRPCServer

from benchmarks.peers.rabbitmq import install_server
from streamlog.client import Admin
from streamlog.model.access.entries import Acl, Operation, ResourceType
from streamlog.tools.certs import directory as certificates
from streamlog.tools.local_cluster import HOST, LISTENERS_VARIABLE, LocalCluster, free_ports
from tests.amqp.brokers import QuietRabbitMq, management_gateway
from tests.outside.suite import Original
from tests.support.brokers import PATIENT, running_peer
from tests.support.patience import deadline

RABBITMQ = Original("RabbitMQ 4", install_server)
AMQP_PORT = 5672
MANAGEMENT_PORT = 15672
KILL_DELAY_S = 0.3
"""Tests kill the broker just after an acknowledgement, and do not expect that message again."""


class Streamlog(LocalCluster):
    def __init__(self, directory, port, is_secured):
        defaults = PATIENT | {"STREAMLOG_LOOPBACK_PASSWORDS": "true"}
        super().__init__(directory, 3, secure=is_secured, amqp=True, defaults=defaults)
        self.port = port or free_ports(1)[0]
        self.tls_port = int(self.amqp[1].rpartition(":")[2])

    def _listeners_of(self, node):
        host = {1: HOST, 2: "[::1]"}.get(node)  # One node cannot have a port twice.
        plain = f",plain=amqp@{host}:{self.port}" if host else ""
        return {LISTENERS_VARIABLE: super()._listeners_of(node)[LISTENERS_VARIABLE] + plain}

    async def start(self):
        await super().start()
        kinds = ResourceType.TOPIC, ResourceType.EXCHANGE
        async with Admin(self.bootstrap, security=self.security) as admin:
            if self.secure:
                await admin.create_user("guest", "guest")
                await admin.alter_access(put=[Acl("User:guest", Operation.ALL, e) for e in kinds])
            await admin.create_virtual_host("/")  # This waits until the catalog is ready.

    def stop(self):
        self.kill_all()

    def halt(self, number):
        self.signal(1, number)
        self._processes[1].wait()

    def resume(self):
        asyncio.run(self.restart(1))


class RabbitMq(QuietRabbitMq):
    def __init__(self, directory, port):
        super().__init__(directory, 1)
        directory.mkdir(exist_ok=True)
        self.port, self.tls_port = port or free_ports(1)[0], self._plugin_ports[0]

    async def _configure(self, number):
        self._command, certs = await super()._configure(number), self.directory / "certs"
        certificates.init(certs, {1: (HOST, "localhost")}, [])
        with (self.directory / "1.conf").open("a") as file:
            file.write(
                f"listeners.tcp.2 = {HOST}:{self.port}\n"
                f"listeners.tcp.3 = ::1:{self.port}\n"
                f"listeners.ssl.1 = {HOST}:{self.tls_port}\n"
                f"ssl_options.certfile = {certs}/node-1/server.crt\n"
                f"ssl_options.keyfile = {certs}/node-1/server.key\n"
            )
            if self.port == AMQP_PORT:  # The tests of amqp091-go close connections through this.
                (self.directory / "plugins1").write_text("[rabbitmq_management].\n")
                file.write(f"management.tcp.ip = {HOST}\nmanagement.tcp.port = {MANAGEMENT_PORT}\n")
        return self._command

    def halt(self, number):
        self._processes[1].send_signal(number)
        self._processes[1].wait()

    def resume(self):
        self._spawn(1, self._command)
        in_time = deadline()
        while not asyncio.run(self._is_ready()):
            in_time()
            time.sleep(0.2)


def running(job, name="broker", port=AMQP_PORT, is_secured=False):
    """Return a context manager that runs a broker. The port 0 stands for any free one."""
    place = job.scratch / name, port
    return running_peer(RabbitMq(*place) if job.original else Streamlog(*place, is_secured))


def management_api(job, broker):
    """Return a context manager that serves the management API, which RabbitMQ does by itself."""
    return (
        nullcontext()
        if job.original
        else management_gateway(broker.bootstrap, port=MANAGEMENT_PORT)
    )


@contextmanager
def instead_of_docker(job):
    """Start and stop brokers for `plugins/without_docker.py`, and yield its environment."""
    brokers = []

    def run(has_tls):
        stack = ExitStack()
        broker = stack.enter_context(running(job, f"broker-{len(brokers)}", 0, has_tls))
        brokers.append((broker, stack))
        return len(brokers) - 1, {"5672/tcp": broker.port, "5671/tcp": broker.tls_port}

    def kill(id_):
        time.sleep(KILL_DELAY_S)
        brokers[id_][0].halt(signal.SIGKILL)

    actions = {
        "run": run,
        "kill": kill,
        "stop": lambda id_: brokers[id_][0].halt(signal.SIGTERM),
        "start": lambda id_: brokers[id_][0].resume(),
        "remove": lambda id_: brokers[id_][1].close(),
    }
    with SimpleXMLRPCServer((HOST, 0), allow_none=True, logRequests=False) as server:
        for name, action in actions.items():
            server.register_function(action, name)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield {"BROKERS_URL": f"http://{HOST}:{server.server_address[1]}"}
        finally:
            server.shutdown()
            for _, stack in brokers:
                stack.close()
