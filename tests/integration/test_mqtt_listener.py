"""paho logs in to a real node with a certificate, and is told why the node closes the connection."""

import asyncio
from queue import SimpleQueue

from paho.mqtt.client import Client, MQTTv5
from paho.mqtt.enums import CallbackAPIVersion

from streamlog.tools.local_cluster import ADMIN, HOST, LISTENERS_VARIABLE, LocalCluster, free_ports

PATIENCE_S = 120


def test_a_certificate_logs_in_and_a_stopping_node_says_so(tmp_path, monkeypatch):
    native, _, port = free_ports(3)
    monkeypatch.setenv(LISTENERS_VARIABLE, f"m=mqtt-mtls@{HOST}:{port}")
    monkeypatch.setenv("STREAMLOG_HANDSHAKE_TIMEOUT_MS", "120000")
    cluster, events = LocalCluster(tmp_path, 1, [native], secure=True), SimpleQueue()
    client = Client(CallbackAPIVersion.VERSION2, protocol=MQTTv5)
    client.on_connect = client.on_disconnect = lambda *given: events.put(str(given[3]))
    client.on_message = lambda *given: events.put(given[2].payload)

    def report_refusal(reason):
        if reason.is_failure:
            events.put(str(reason))

    client.on_subscribe = lambda *given: report_refusal(given[3][0])
    client.on_publish = lambda *given: report_refusal(given[3])
    try:
        asyncio.run(cluster.start())
        folder, body = cluster.certs / f"client-{ADMIN}", bytes(range(256)) * 40_000
        client.tls_set(str(cluster.ca_file), str(folder / "client.crt"), str(folder / "client.key"))
        client.connect(HOST, port, PATIENCE_S)
        client.loop_start()
        assert events.get(timeout=PATIENCE_S) == "Success"
        client.subscribe("t", 1)
        client.publish("t", body, 1)
        assert events.get(timeout=PATIENCE_S) == body
        asyncio.run(cluster.stop())
        assert events.get(timeout=PATIENCE_S) == "Server shutting down"
    finally:
        client.disconnect()
        client.loop_stop()
        cluster.kill_all()
