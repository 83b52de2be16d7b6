"""Clients that check a deployment from inside a container."""

import json

_KAFKA = """
import json, sys, confluent_kafka
producer, errors = confluent_kafka.Producer(json.load(sys.stdin)), []
for partition in range(3):
    producer.produce("t", "kafka", partition=partition, on_delivery=lambda e, _: errors.append(e))
producer.flush(100)
assert errors == [None] * 3, errors
"""


def produce_with_kafka(container, bootstrap: str, ca_file="", password="") -> None:
    """Write the value "kafka" to each of the three partitions of the topic t."""
    settings = {"bootstrap.servers": bootstrap}
    if ca_file:
        settings |= {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": ca_file,
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": "admin",
            "sasl.password": password,
        }
    container.run("python", "-c", _KAFKA, text=json.dumps(settings))


_AMQP = """
import json, ssl, sys, pika
host, port, ca_file, password = json.load(sys.stdin)
tls = pika.SSLOptions(ssl.create_default_context(cafile=ca_file), host) if ca_file else None
login = pika.PlainCredentials("admin", password)
to = pika.ConnectionParameters(host, port, credentials=login, ssl_options=tls, stack_timeout=100)
with pika.BlockingConnection(to) as connection:
    connection.channel().queue_declare("", exclusive=True)
"""


def declare_with_amqp(container, host: str, port: int, ca_file="", password="") -> None:
    """Log in with AMQP, and declare a queue that ends with the connection."""
    container.run("python", "-c", _AMQP, text=json.dumps([host, port, ca_file, password]))


_MQTT = r"""
import json, socket, ssl, sys
from websockets.sync.client import connect
host, port, websocket_port, ca_file, password = json.load(sys.stdin)
tls = ssl.create_default_context(cafile=ca_file) if ca_file else None
body = b"\0\4MQTT\4\xc2\0\0\0\0\0\5admin" + len(password).to_bytes(2) + password.encode()
packet, accepted = bytes([0x10, len(body)]) + body, b"\x20\2\0\0"
plain = socket.create_connection((host, port), 100)
with tls.wrap_socket(plain, server_hostname=host) if tls else plain as client:
    client.sendall(packet)
    assert client.recv(4) == accepted
url = f"{'wss' if tls else 'ws'}://{host}:{websocket_port}"
with connect(url, ssl=tls, subprotocols=["mqtt"], proxy=None, open_timeout=100) as client:
    client.send(packet)
    assert client.recv(100) == accepted
"""


def connect_with_mqtt(
    container, host: str, ports: tuple[int, int], ca_file="", password=""
) -> None:
    """Log in with MQTT at the first port, and with MQTT on WebSocket at the second."""
    container.run("python", "-c", _MQTT, text=json.dumps([host, *ports, ca_file, password]))
