"""MQTT's rules for WebSocket."""

import pytest
from websockets import ConnectionClosed, Subprotocol
from websockets.sync.client import connect

from tests.mqtt.packets import CONNACK, PINGREQ, PINGRESP, packet
from tests.mqtt.statements import checks
from tests.mqtt.wire import Packets, unique


@pytest.fixture
def websocket(broker, wait_s):
    offered = [Subprotocol("other"), Subprotocol("mqtt")]
    with connect(broker.url("ws"), subprotocols=offered, proxy=None, open_timeout=wait_s) as opened:
        yield opened


@checks(v3="6.0.0-1..2 6.0.0-4", v5="6.0.0-1..2 6.0.0-4")
@pytest.mark.parametrize("size", [1, 7, 1_000])
def test_frames_need_not_align_with_packets(websocket, version, wait_s, size):
    assert websocket.subprotocol == "mqtt"
    data, answers = Packets(version).connect(unique()) + 3 * packet(PINGREQ), b""
    for start in range(0, len(data), size):
        websocket.send(data[start : start + size])
    while not answers.endswith(3 * packet(PINGRESP)):
        frame = websocket.recv(wait_s)
        assert isinstance(frame, bytes)
        answers += frame
    assert (answers[0], answers[3]) == (CONNACK, 0)


@checks(v3="6.0.0-1", v5="6.0.0-1")
def test_text_frame_closes_the_connection(websocket, version, wait_s):
    websocket.send(Packets(version).connect(unique()).decode())
    with pytest.raises(ConnectionClosed):
        websocket.recv(wait_s)
