"""Starts the two brokers that every scenario runs against: a real Mosquitto, and streamlog."""

import ssl
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from benchmarks.peers.mosquitto import PREFIX, Mosquitto
from streamlog.tools.certs.directory import init
from streamlog.tools.local_cluster import HOST, LocalCluster, free_ports
from tests.mqtt.install import DEBIAN
from tests.support.brokers import STREAMLOG, running_peer, running_streamlog
from tests.support.processes.cli_shell import Shell
from tests.support.processes.isolated import require_isolation

MOSQUITTO = "mosquitto"
BROKERS = MOSQUITTO, STREAMLOG
PORT = 1883
LOGIN = USER, PASSWORD = "device", "a-password-for-tests"
"""On a secured broker, this user may read and write `allowed/#`, and read `read-only/#`."""
BRIDGE_STATES = "$SYS/broker/connection/+/state"
"""The user may also read and write these topics."""


@dataclass(frozen=True)
class Broker:
    name: str
    addresses: dict[str, list[str]]
    """The nodes' addresses for each transport, which is "mqtt" or "ws"."""
    ca_file: Path | None = None
    """If this is set, both transports need TLS and a login."""
    cluster: LocalCluster | None = None

    def address(self, transport="mqtt", node=1):
        """Return a node's host and port. Numbers beyond the last node start again at the first."""
        addresses = self.addresses[transport]
        return HOST, int(addresses[(node - 1) % len(addresses)].rpartition(":")[2])

    def url(self, transport, node=1):
        host, port = self.address(transport, node)
        return f"{transport}{'s' if self.ca_file else ''}://{host}:{port}/mqtt"

    @property
    def tls(self):
        return self.ca_file and ssl.create_default_context(cafile=self.ca_file)


def running(name, directory, secure=False):
    require_isolation()
    return (_mosquitto if name == MOSQUITTO else _streamlog)(directory, secure)


@contextmanager
def running_on_default_port(directory, *, original):
    """Serve plain MQTT on PORT, with Debian's Mosquitto or with one of three nodes. Yield that server."""
    if original:
        server = Mosquitto(directory, port=PORT)
        server.command, server.settings = _debians_command(), ["allow_anonymous true"]
        with running_peer(server):
            yield server
    else:
        with running_streamlog(
            directory, protocols=["mqtt"], first_ports={"mqtt": PORT}
        ) as cluster:
            yield cluster


@contextmanager
def _streamlog(directory, secure):
    options = {"secure": secure, "protocols": ["mqtt"]}
    with running_streamlog(directory, 1 if secure else 3, **options) as cluster:
        if secure:
            shell = Shell(cluster.bootstrap, directory)
            shell.environment |= cluster.client_environment
            (file := directory / "password").write_text(PASSWORD)
            file.chmod(0o600)
            shell.ok("user", "create", USER, "--new-password-file", str(file))
            allow = partial(shell.ok, "acl", "allow", USER, "--operation")
            allow("read,write", "--mqtt-topic", "allowed/#", "--mqtt-topic", BRIDGE_STATES)
            allow("read", "--mqtt-topic", "read-only/#")
        tcp, web = (list(cluster.listeners[each].values()) for each in ("mqtt", "mqtt-ws"))
        yield Broker(
            STREAMLOG, {"mqtt": tcp, "ws": web}, cluster.ca_file if secure else None, cluster
        )
    for node in cluster.addresses:
        assert "Traceback" not in cluster.log_of(node).read_text(), cluster.log_of(node)


@contextmanager
def _mosquitto(directory, secure):
    """Each transport has its own server, so all clients of a scenario must use the same one."""
    tcp, web = Mosquitto(directory), Mosquitto(directory / "ws")
    web.directory.mkdir()
    tcp.settings = _security(directory) if secure else ["allow_anonymous true"]
    web.settings = ["protocol websockets", "socket_domain ipv4", *tcp.settings]
    # This version does not start with only a WebSocket listener.
    web.settings += [f"listener {free_ports(1)[0]} {HOST}"]
    web.command = _debians_command()
    with running_peer(tcp), running_peer(web):
        addresses = {"mqtt": tcp.mqtt_addresses, "ws": web.mqtt_addresses}
        yield Broker(MOSQUITTO, addresses, directory / "certs" / "ca.crt" if secure else None)


def _debians_command():
    libraries = ":".join(map(str, DEBIAN.glob("usr/lib/*-linux-*")))
    return ["env", f"LD_LIBRARY_PATH={libraries}", f"{DEBIAN}/usr/sbin/mosquitto"]


def _security(directory):
    """Write Mosquitto's certificate, users and ACLs, and return the settings that name them."""
    init(directory / "certs", {1: [HOST]})
    users, acls, node = directory / "users", directory / "acls", directory / "certs" / "node-1"
    subprocess.run([PREFIX / "bin" / "mosquitto_passwd", "-c", "-b", users, *LOGIN], check=True)
    topics = "readwrite allowed/#", f"readwrite {BRIDGE_STATES}", "read read-only/#"
    acls.write_text(f"user {USER}\n" + "".join(f"topic {each}\n" for each in topics))
    return [
        f"certfile {node}/server.crt",
        f"keyfile {node}/server.key",
        f"password_file {users}",
        f"acl_file {acls}",
    ]
