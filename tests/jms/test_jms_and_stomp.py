"""stomp.py uses ActiveMQ's headers, and exchanges messages with Qpid JMS."""

import time
from contextlib import closing
from uuid import uuid4

import pytest

from tests.stomp.client import StompClient
from tests.support.brokers import STREAMLOG


@pytest.fixture
def script(broker):
    with closing(StompClient(broker.stomp)) as client:
        yield client


def test_a_frame_without_a_length_is_a_text_message(jvm, broker, script):
    def answer(names):
        queue, topic = names.split()
        got = script.subscribe(f"/queue/{queue}").receive()
        expected: dict[str, str | None] = {
            "n": "7",
            "correlation-id": "request-7",
            "type": "reading",
        }
        # Like ActiveMQ Classic, streamlog marks a text message by leaving out its length.
        length = None if broker.name == STREAMLOG else "6"
        expected |= {"persistent": "true", "content-length": length}
        assert got.body.decode() == "21 °C"
        assert {name: got.headers.get(name) for name in expected} == expected
        script.connection.auto_content_length = False
        headers = {"n": "8", "JMSXGroupID": "g", "correlation_id": "request-7", "type": "answer"}
        script.send(f"/topic/{topic}", "22°C", priority="7", persistent="true", **headers)
        script.send(f"/topic/{topic}", b"\0\1", content_length="2")

    jvm.run("Stomp.exchange", broker, answer)


def test_selector(script):
    script.subscribe(topic := f"/topic/{uuid4().hex}", selector="color = 'red'")
    assert script.send(topic, "a", color="blue").send(topic, "b", color="red").texts(1) == "b"


def test_expiry_and_delay(script):
    queue, now_ms = f"/queue/{uuid4().hex}", int(time.time() * 1000)
    script.send(queue, "expired", expires=now_ms - 1000)
    script.send(queue, "late", headers={"AMQ_SCHEDULED_DELAY": 3_600_000})
    script.send(queue, "a", expires=0).send(queue, "b", expires=now_ms + 3_600_000)
    script.send(queue, "c", headers={"AMQ_SCHEDULED_DELAY": 300})
    assert sorted(script.subscribe(queue).texts(3)) == ["a", "b", "c"]
