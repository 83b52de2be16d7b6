"""Sends and receives with paho-mqtt, over MQTT 5."""

from contextlib import closing, contextmanager

from tests.mqtt.brokers import Broker
from tests.mqtt.device import Device
from tests.pairs.message import KEY, Message
from tests.support.brokers import STREAMLOG

LISTENER = "mqtt"


@contextmanager
def connect(cluster, client):
    def send(message):
        device.publish(
            message.key.replace(".", "/"),
            message.body,
            ContentType=message.content_type,
            CorrelationData=message.correlation_id.encode(),
            UserProperty=list(message.headers.items()),
        )

    def receive():
        got = vars((message := device.receive()).properties)
        request = got["CorrelationData"].decode() if "CorrelationData" in got else None
        properties = got.get("ContentType"), request, dict(got.get("UserProperty", ()))
        return Message(
            message.topic.translate(str.maketrans("/.", "./")), message.payload, *properties
        )

    broker = Broker(STREAMLOG, {"mqtt": list(cluster.listeners["mqtt"].values())})
    with closing(Device(broker, node=3)) as device:
        device.subscribe(KEY.replace(".", "/"))
        yield send, receive
