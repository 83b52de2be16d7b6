"""`streamlog dev --secure` and `streamlog dev` explain a client that uses the wrong port."""

import signal
import socket
import struct
from contextlib import suppress

import pytest
from confluent_kafka import Producer

from streamlog.client.connections.grpc_transport import GrpcConnector
from streamlog.client.connections.tls import TlsFiles
from streamlog.client.transport import TransportError
from tests.integration.test_dev_cluster import TIMEOUT_S, dev, until_greeted
from tests.support.processes.node_processes import free_addresses, until


def test_dev_prints_each_warning_about_a_kafka_client_once(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMLOG_AUTO_CREATE_TOPICS", "false")
    port, log = int(free_addresses(4)[0].rpartition(":")[2]), tmp_path / "node-1.log"
    log.write_text("0 [warning  ] kafka_topic_not_created [a] topic=of-an-earlier-run\n")
    with dev(tmp_path, port, 1) as process:
        until_greeted(process)
        for source in ("127.0.0.1", "127.0.0.2"):
            with socket.create_connection(("127.0.0.1", port), TIMEOUT_S, (source, 0)) as stray:
                stray.sendall(struct.pack(">ihhih", 14, 18, 0, 1, 4) + b"test")
                with suppress(ConnectionError):
                    while stray.recv(1_000):
                        pass
        producer = Producer({"bootstrap.servers": f"127.0.0.1:{port + 2}", "log_level": 0})
        producer.list_topics("missing", TIMEOUT_S)
        until(lambda: "topic=missing" in log.read_text(), "the warning about the topic")
        assert log.read_text().count("kafka_client_at_grpc_port") == 2
        process.send_signal(signal.SIGINT)
        printed = process.communicate(timeout=TIMEOUT_S)[1]
    assert printed.count("kafka_client_at_grpc_port") == 1
    assert f"bootstrap.servers=127.0.0.1:{port + 2}" in printed
    assert printed.count("kafka_topic_not_created") == printed.count("topic=missing") == 1
    assert str(log) in printed


async def test_a_native_client_at_a_kafka_port_with_tls_is_told_so(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    port = int(free_addresses(4)[0].rpartition(":")[2])
    with dev(tmp_path / "data", port, 1, "--secure") as process:
        until_greeted(process)
        connector = GrpcConnector(tls=TlsFiles(tmp_path / "data/certs/ca.crt"))
        channel = connector.connect(f"127.0.0.1:{port + 2}")
        try:
            with pytest.raises(TransportError) as failure:
                await channel.unary("/grpc.health.v1.Health/Check", b"", TIMEOUT_S * 1_000)
        finally:
            await channel.close()
    assert "may be a port for Kafka's clients" in failure.value.message
