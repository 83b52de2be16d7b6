"""A real node that stops gracefully tells each busy client so, as the client's own broker does."""

import select
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pika.frame
import pytest
from pika.spec import Connection

from tests.support.brokers import running_streamlog
from tests.support.patience import wait_until

pytestmark = pytest.mark.long
PATIENCE_S = 120
AMQP_LOGIN = (
    Connection.StartOk({}, "PLAIN", b"\0guest\0guest"),
    Connection.TuneOk(1, 131_072, 0),
    Connection.Open(),
)
# Each row has a login, the end of its answer, a heartbeat and a part of the expected goodbye.
DIALOGUES = {
    "amqp": (
        b"AMQP\0\0\x09\x01" + b"".join(pika.frame.Method(0, m).marshal() for m in AMQP_LOGIN),
        b"\0\x0a\0\x29",
        pika.frame.Heartbeat().marshal(),
        b"\x01\x40\x28CONNECTION_FORCED - the node is stopping",
    ),
    "mqtt": (b"\x10\x0e\0\x04MQTT\x05\x02\0\0\0\0\x01a", b"\x20", b"\xc0\0", b"\x8b"),
    "stomp": (b"STOMP\naccept-version:1.2\n\n\0", b"\0", b"\n", b"message:the node is stopping"),
    "nats": (
        b'CONNECT {"protocol":1,"verbose":false}\r\nPING\r\n',
        b"PONG",
        b"PONG\r\n",
        b'"ldm":true',
    ),
}


def log_in(address, login, answer):
    host, _, port = address.rpartition(":")
    link, received = socket.create_connection((host, port), PATIENCE_S), b""
    link.sendall(login)
    while answer not in received:
        received += (piece := link.recv(4096))
        assert piece, received
    return link


def last_words(link, heartbeat, goodbye):
    """Write before each read, until the goodbye has come. A reset fails the write, and hides it."""
    received = b""
    with link:
        while goodbye not in received:
            link.sendall(heartbeat * 100)
            time.sleep(0.002)
            link.sendall(heartbeat)
            if select.select([link], [], [], 0)[0]:
                received += (piece := link.recv(1 << 20))
                assert piece, received[-200:]


def test_a_client_that_keeps_sending_gets_the_goodbye(tmp_path):
    with running_streamlog(tmp_path, 1, protocols=list(DIALOGUES)) as cluster:
        links = {
            name: log_in(cluster.listeners[name][1], *row[:2]) for name, row in DIALOGUES.items()
        }
        with ThreadPoolExecutor(len(links)) as pool:
            ends = {
                n: pool.submit(last_words, link, *DIALOGUES[n][2:]) for n, link in links.items()
            }
            cluster.signal(1, signal.SIGTERM)
        assert {name: end.exception() for name, end in ends.items()} == dict.fromkeys(DIALOGUES)
        wait_until(lambda: cluster.exit_code(1) is not None)
        assert cluster.exit_code(1) == 0
        assert "_connection_closed" not in cluster.log_of(1).read_text()
