"""Starts the two brokers that every scenario runs against: ActiveMQ Artemis, and streamlog."""

import subprocess
from contextlib import contextmanager
from typing import NamedTuple

from streamlog.tools.certs.directory import init
from streamlog.tools.local_cluster import HOST, LocalCluster, free_ports
from tests.jms.programs import JAVA
from tests.support.brokers import STREAMLOG, background, running_streamlog
from tests.support.processes.cli_shell import Shell
from tests.support.processes.isolated import require_isolation

ARTEMIS, ARTEMIS_NAME = "artemis", "ActiveMQ Artemis 2.57"
LOGIN = USER, PASSWORD = "shop", "a-password-for-tests"
"""This user may use the destinations `allowed.*`, and receive from `read-only.*`."""


class Broker(NamedTuple):
    name: str
    urls: list[str]
    stomp: str = ""
    cluster: LocalCluster | None = None


@contextmanager
def artemis(directory):
    """Yield one server twice: as a broker without TLS, and as one with TLS and a login."""
    require_isolation()
    plain, tls, stomp = (f"{HOST}:{port}" for port in free_ports(3))
    init(certs := directory / "certs", {1: [HOST]})
    keys, node = directory / "keys.pemcfg", certs / "node-1"
    keys.write_text(f"source.key={node}/server.key\nsource.cert={node}/server.crt\n")
    acceptors = [
        f"tcp://{plain}?protocols=AMQP",
        f"tcp://{tls}?protocols=AMQP;sslEnabled=true;keyStoreType=PEMCFG;keyStorePath={keys}",
        f"tcp://{stomp}?protocols=STOMP;anycastPrefix=/queue/;multicastPrefix=/topic/",
    ]
    command = [*JAVA, "Artemis", directory, *LOGIN, *acceptors]
    with background(command, stdout=subprocess.PIPE) as server:
        assert server.stdout.readline() == b"ready\n"
        yield (
            Broker(ARTEMIS, [f"amqp://{plain}"], stomp),
            Broker(ARTEMIS, [_secured_url(tls, certs / "ca.crt", directory)]),
        )


@contextmanager
def streamlog(directory, secure=False, nodes=3):
    require_isolation()
    options = {"secure": secure, "protocols": ["amqp", "stomp"]}
    with running_streamlog(directory, 1 if secure else nodes, **options) as cluster:
        addresses = cluster.listeners["amqp"]
        urls = [f"amqp://{each}" for each in addresses.values()]
        if secure:
            _create_user(cluster, directory)
            urls = [_secured_url(addresses[1], cluster.ca_file, directory)]
        yield Broker(STREAMLOG, urls, cluster.listeners["stomp"][1], cluster)
    for node in cluster.addresses:
        assert "Traceback" not in cluster.log_of(node).read_text(), cluster.log_of(node)


@contextmanager
def either(directory, is_artemis, nodes=3):
    """Yield Artemis or streamlog, without TLS and logins."""
    if is_artemis:
        with artemis(directory) as (plain, _):
            yield plain
    else:
        with streamlog(directory, nodes=nodes) as broker:
            yield broker


def admin_shell(cluster):
    shell = Shell(cluster.bootstrap, cluster.directory)
    shell.environment |= cluster.client_environment
    return shell


def _create_user(cluster, directory):
    shell = admin_shell(cluster)
    (file := directory / "password").write_text(PASSWORD)
    file.chmod(0o600)
    shell.ok("user", "create", USER, "--new-password-file", str(file))
    grant(shell, USER)


def grant(shell, user):
    """Give a user the permissions that `LOGIN` describes."""
    allow = "acl", "allow", user, "--operation"
    for operations, prefix in ("read,write", "allowed"), ("read", "read-only"):
        shell.ok(*allow, f"create,{operations}", "--prefix", "--topic", f"mq.default.{prefix}")
        shell.ok(*allow, operations, "--mqtt-topic", f"{prefix}/#")
    # These two allow durable and shared subscriptions, and temporary topics.
    shell.ok(*allow, "create", "--prefix", "--topic", "mq.default.amq.user.")
    shell.ok(*allow, "read,write", "--mqtt-topic", "amq/temp/#")


def _secured_url(address, ca_file, directory):
    store = directory / "trust.p12"
    options = "-file", ca_file, "-keystore", store, "-storepass", PASSWORD
    subprocess.run(["keytool", "-importcert", "-noprompt", *options], check=True)
    return (
        f"amqps://{address}?jms.username={USER}&jms.password={PASSWORD}"
        f"&transport.trustStoreLocation={store}&transport.trustStorePassword={PASSWORD}"
    )
