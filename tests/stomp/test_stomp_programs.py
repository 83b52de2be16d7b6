"""stomp.js and Spring's broker relay work with both brokers, and clients can log in over TLS."""

import json
import ssl
import subprocess
from contextlib import closing

import pytest
from websockets.sync.client import connect

from tests.stomp.client import StompClient
from tests.stomp.install import CLIENTS, SPRING, STOMP_JS
from tests.support.brokers import WAIT_S, running_streamlog


def run(*command):
    return subprocess.check_output(command, text=True, timeout=2 * WAIT_S)


def test_stomp_js(broker, topic):
    printed = run("node", STOMP_JS / "scenario.js", f"ws://{broker.web[0]}/ws", topic)
    assert json.loads(printed) == ["1.2", "21 °C", "a:b", "true", [0, 255], "heart-beat"]


@pytest.mark.exhaustive
def test_springs_broker_relay(broker, topic):
    program = CLIENTS / "spring" / "Relay.java"
    printed = run("java", "-cp", f"{SPRING}/*", program, *broker.tcp[0].split(":"), topic)
    assert printed.split() == [
        "CONNECTED",
        "RECEIPT",
        "MESSAGE:server",
        "MESSAGE:browser",
        "RECEIPT",
    ]


def test_streamlog_serves_tls_and_sends_one_websocket_message_for_each_frame(tmp_path):
    with running_streamlog(tmp_path, 1, secure=True, protocols=["stomp"]) as cluster:
        password, address = cluster.password_file.read_text().strip(), cluster.listeners["stomp"][1]
        with closing(StompClient(address, "1.2", ("admin", password), cluster.ca_file)) as client:
            client.send("/queue/q", "a", "b", b"\xff")
        context = ssl.create_default_context(cafile=cluster.ca_file)
        with connect(
            cluster.urls("stomp-ws")[1], ssl=context, proxy=None, open_timeout=WAIT_S
        ) as web:
            web.send(
                f"CONNECT\nlogin:admin\npasscode:{password}\n\n\0SUBSCRIBE\ndestination:q\n\n\0"
            )
            assert [web.recv(WAIT_S)[-2:] for _ in range(4)] == ["\n\0", "a\0", "b\0", b"\xff\0"]
