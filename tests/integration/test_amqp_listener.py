"""pika connects to a real secured node through each kind of AMQP listener."""

import asyncio
import socket
import ssl
from typing import Any

import pika
import pytest

from streamlog.cli.node.dev import startup_text
from streamlog.model.settings.address import port_of
from streamlog.protocols.amqp1.frames import AMQP_HEADER, SASL_HEADER, encode_frame
from streamlog.tools.local_cluster import ADMIN, HOST, LISTENERS_VARIABLE, LocalCluster, free_ports


@pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated")
def test_passwords_and_certificates_log_in_and_a_stopping_node_says_so(tmp_path, monkeypatch):
    native, _, tls, mutual, clear = free_ports(5)
    monkeypatch.setenv(LISTENERS_VARIABLE, f"m=amqp-mtls@{HOST}:{mutual},c=amqp@{HOST}:{clear}")
    monkeypatch.setenv("STREAMLOG_LOOPBACK_PASSWORDS", "true")
    monkeypatch.setenv("STREAMLOG_HANDSHAKE_TIMEOUT_MS", "120000")
    cluster = LocalCluster(tmp_path, 1, [native], secure=True, amqp=True, first_ports={"amqp": tls})
    assert port_of(cluster.amqp_urls[1]) == tls

    def connect(port, credentials, context=None):
        options: dict[str, Any] = {
            "ssl_options": context and pika.SSLOptions(context, HOST),
            "stack_timeout": 120,
        }
        parameters = pika.ConnectionParameters(HOST, port, credentials=credentials, **options)
        return pika.BlockingConnection(parameters)

    try:
        asyncio.run(cluster.start())
        password = pika.PlainCredentials(ADMIN, cluster.password_file.read_text().strip())
        trust, proof = (ssl.create_default_context(cafile=cluster.ca_file) for _ in range(2))
        folder = cluster.certs / f"client-{ADMIN}"
        proof.load_cert_chain(folder / "client.crt", folder / "client.key")
        external, body = pika.credentials.ExternalCredentials(), bytes(range(256)) * 8_000
        for way in ((tls, password, trust), (mutual, external, proof), (clear, password)):
            with connect(*way) as connection:
                channel = connection.channel()
                channel.queue_declare("q", durable=True)
                channel.confirm_delivery()
                channel.basic_publish("", "q", body, pika.BasicProperties(user_id=ADMIN))
                assert next(channel.consume("q", auto_ack=True))[2] == body
        with proof.wrap_socket(
            socket.create_connection((HOST, mutual), 120), server_hostname=HOST
        ) as raw:
            login = SASL_HEADER + encode_frame(0, "sasl-init", mechanism="EXTERNAL") + AMQP_HEADER
            close = encode_frame(0, "close")
            raw.sendall(login + encode_frame(0, "open", container_id="AMQP 1.0") + close)
            assert b"".join(iter(raw.recv, b"")).endswith(close)
        with pytest.raises(pika.exceptions.ProbableAuthenticationError, match="403"):
            connect(tls, pika.PlainCredentials("guest", "guest"), trust)
        for way in ((tls, password), (mutual, password, trust)):
            with pytest.raises((pika.exceptions.AMQPConnectionError, OSError)):
                connect(*way)
        connection = connect(tls, password, trust)
        asyncio.run(cluster.stop())
        with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match=r"320.*stopping"):
            connection.sleep(60)
        assert "must begin with amqps://" in cluster.log_of(1).read_text()
    finally:
        cluster.kill_all()


def test_a_local_cluster_avoids_a_port_that_is_taken(tmp_path):
    with socket.create_server((HOST, 0)) as taken:
        port = taken.getsockname()[1]
        cluster = LocalCluster(tmp_path, 2, amqp=True, first_ports={"amqp": port})
    assert port not in map(port_of, cluster.amqp.values())
    assert f"RabbitMQ's clients: amqp://{cluster.amqp[1]} " in startup_text(cluster, None)


def test_a_port_in_use_moves_only_its_own_listener(tmp_path):
    first, second, *others = free_ports(6)
    with socket.create_server((HOST, second)):
        cluster = LocalCluster(tmp_path, 2, others[:2], amqp=True, first_ports={"amqp": first})
    assert port_of(cluster.amqp[1]) == first
    assert port_of(cluster.amqp[2]) != second
