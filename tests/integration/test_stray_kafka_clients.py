"""A real node warns of a Kafka client at its gRPC port, and of nothing else that connects there."""

import socket
import ssl
import struct
from contextlib import suppress

import pytest
from confluent_kafka import Producer

from streamlog.client.connections.grpc_transport import GrpcConnector
from streamlog.client.sync import Admin
from streamlog.client.transport import TransportError
from tests.support.patience import PATIENCE_S
from tests.support.processes.node_processes import until

WARNING = "kafka_client_at_grpc_port"


def connect(node, source):
    host, port = node.bootstrap.split(":")
    return socket.create_connection((host, int(port)), PATIENCE_S, (source, 0))


def lines(node, event, source):
    found = node.log_of(1).read_text().splitlines()
    return [line for line in found if event in line and f"peer={source} " in line]


def until_closed(connection):
    with suppress(ConnectionError):
        while connection.recv(1_000):
            pass


def test_the_warning_names_the_kafka_port(kafka_node):
    producer = Producer({"bootstrap.servers": kafka_node.bootstrap, "log_level": 0})
    producer.produce("t", b"it makes the client connect")
    until(lambda: lines(kafka_node, WARNING, "127.0.0.1"), "the warning")
    producer.purge()
    line = lines(kafka_node, WARNING, "127.0.0.1")[0]
    assert "warning" in line.lower()
    assert f"bootstrap.servers={kafka_node.kafka_bootstrap}" in line


@pytest.mark.parametrize("key", [3, 17, 18])
def test_each_opening_request_is_recognized_and_its_connection_closed(kafka_node, key):
    source = f"127.0.1.{key}"
    with connect(kafka_node, source) as connection:
        connection.sendall(struct.pack(">ihhih", 14, key, 0, 1, 4) + b"test")
        until_closed(connection)
    until(lambda: lines(kafka_node, WARNING, source), "the warning")


def test_other_visitors_cause_no_warning(kafka_node):
    source, postgres = "127.0.2.1", struct.pack(">ii", 19, 3 << 16) + b"user\0anna\0\0"
    connect(kafka_node, source).close()
    for greeting in (b"GET / HTTP/1.1\r\n\r\n", postgres, bytes(100)):
        with connect(kafka_node, source) as connection:
            connection.sendall(greeting)
            until_closed(connection)
    with connect(kafka_node, source) as plain, pytest.raises((ssl.SSLError, ConnectionError)):
        ssl.create_default_context().wrap_socket(plain, server_hostname="localhost")
    with connect(kafka_node, source), Admin(kafka_node.bootstrap) as admin:
        admin.list_topics()
        until(lambda: lines(kafka_node, "connection_without_call", source), "the idle client")
    assert not lines(kafka_node, WARNING, source)


async def test_a_native_client_at_the_kafka_port_is_told_so(kafka_node):
    channel = GrpcConnector().connect(kafka_node.kafka_bootstrap)
    try:
        with pytest.raises(TransportError) as failure:
            await channel.unary("/grpc.health.v1.Health/Check", b"", PATIENCE_S * 1_000)
    finally:
        await channel.close()
    assert "may be a port for Kafka's clients" in failure.value.message
