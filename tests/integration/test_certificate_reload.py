"""Every port that serves TLS takes a renewed certificate without a restart."""

import asyncio
import os
import signal
import socket
import ssl
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest

from streamlog.model.settings.address import port_of
from streamlog.tools.certs import authority, directory
from streamlog.tools.local_cluster import HOST, LocalCluster, free_ports
from tests.support.processes.node_processes import WAIT_SECONDS, until
from tests.support.processes.openssl_certificates import certify


def served(port):
    """Return the certificate at a port, or None if nothing listens there yet."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2", "http/1.1"])
    with (
        suppress(OSError),
        socket.create_connection((HOST, port), WAIT_SECONDS) as connection,
        context.wrap_socket(connection) as secured,
    ):
        return secured.getpeercert(binary_form=True)
    return None


def until_served(path, ports):
    wanted = ssl.PEM_cert_to_DER_cert(Path(path).read_text())
    until(lambda: all(served(port) == wanted for port in ports), f"{path} is served at {ports}")
    return wanted


@pytest.fixture
def node(tmp_path, monkeypatch):
    bind, _, _, mutual, kafka_mutual, peer, *web = free_ports(8)
    node: Any = LocalCluster(tmp_path, 1, [bind], secure=True, kafka=True)
    listeners = f"m=grpc-mtls@{HOST}:{mutual},k=kafka-mtls@{HOST}:{kafka_mutual}"
    with monkeypatch.context() as patch:
        patch.setenv("STREAMLOG_LISTENERS", listeners)
        patch.setenv("STREAMLOG_OPERATIONS_TLS", "true")
        patch.setenv("STREAMLOG_PEER_PORT", str(peer))
        try:
            asyncio.run(node.start())
        except BaseException:
            node.kill_all()
            raise
    others = port_of(node.kafka_bootstrap), port_of(node.operations[1])
    node.client_ports, node.peer_port, node.web_ports = (
        [bind, mutual, kafka_mutual, *others],
        peer,
        web,
    )
    yield node
    node.kill_all()


def test_all_ports_take_a_good_certificate_and_keep_it_when_the_next_is_bad(node, tmp_path):
    own, output = node.certs / "node-1", tmp_path / "output"
    https = f"--https-cert-file={own}/server.crt", f"--https-key-file={own}/server.key"
    with ExitStack() as stack:
        servers = []
        for words, port in zip(
            (["console"], ["gateway", "sqs", "--no-signatures"]), node.web_ports, strict=True
        ):
            command = [sys.executable, "-m", "streamlog.cli.main", *words, *https]
            servers.append(
                subprocess.Popen(
                    [*command, f"--bind={HOST}:{port}", "-b", node.bootstrap],
                    env=node.client_environment,
                    stdout=subprocess.DEVNULL,
                    stderr=stack.enter_context(output.open("a")),
                )
            )
            stack.callback(servers[-1].wait)
            stack.callback(servers[-1].kill)

        def reload():
            for server in servers:
                server.send_signal(signal.SIGHUP)
            os.kill(node.pids()[0], signal.SIGHUP)

        ports = [*node.client_ports, *node.web_ports]
        until_served(own / "server.crt", ports)
        for stem, ca, usages, names in (
            ("server", "ca", authority.SERVER_USAGES, {"hosts": [HOST]}),
            ("peer", "peer-ca", authority.PEER_USAGES, {"node_id": 1}),
        ):
            renewed = authority.issue_certificate(
                directory.load_ca(node.certs, ca), "new", usages, **names
            )
            directory.write_key_and_certificate(own / stem, renewed)
        reload()
        good = until_served(own / "server.crt", ports)
        until_served(own / "peer.crt", [node.peer_port])

        certify(own / "server", "ECDSA secp256k1")
        reload()
        until(lambda: output.read_text().count("fails a handshake") >= 2, "both servers refuse it")
        until(lambda: "secp256k1" in node.log_of(1).read_text(), "the node refuses it")
        assert [served(port) for port in ports] == [good] * len(ports)
