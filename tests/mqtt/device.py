"""Wraps paho-mqtt's client in calls that wait for their results."""

import os
import socket
from itertools import count
from queue import Queue

from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from tests.mqtt.brokers import LOGIN
from tests.mqtt.packets import V5
from tests.mqtt.wire import unique
from tests.support.brokers import WAIT_S


def properties_of(kind, **values):
    properties = Properties(kind)
    for name, value in values.items():
        setattr(properties, name, value)
    return properties


class Device:
    """A connected client. If it is given an id, its session is persistent.

    With `reconnects`, it moves to the next node whenever it loses its connection.
    """

    def __init__(
        self,
        broker,
        client_id="",
        *,
        node=1,
        version=V5,
        transport="mqtt",
        will=None,
        reconnects=False,
    ):
        self.inbox, self.connacks, self.endings, self._answers = Queue(), Queue(), Queue(), Queue()
        self.paho = paho = Client(
            CallbackAPIVersion.VERSION2,
            client_id or unique(),
            clean_session=None if version == V5 else not client_id,
            protocol=MQTTProtocolVersion(version),
            transport="tcp" if transport == "mqtt" else "websockets",
            reconnect_on_failure=reconnects,
        )
        paho.connect_timeout = WAIT_S
        paho.on_connect = lambda *event: self.connacks.put((event[3], event[2].session_present))
        paho.on_disconnect = lambda *event: self.endings.put(event[3])
        paho.on_message = lambda *event: self.inbox.put(event[2])
        paho.on_subscribe = paho.on_unsubscribe = lambda *event: self._answers.put(event[3])
        if broker.ca_file:
            paho.tls_set_context(broker.tls)
            paho.username_pw_set(*LOGIN)
        if will:
            paho.will_set(*will)
        expiry = properties_of(PacketTypes.CONNECT, SessionExpiryInterval=600 if client_id else 0)
        options = {"clean_start": not client_id, "properties": expiry} if version == V5 else {}
        paho.connect(*broker.address(transport, node), **options)
        # paho has no list of servers, and its public setter refuses a change at this point.
        ports = (broker.address(transport, each)[1] for each in count(node + 1))
        paho.on_pre_connect = lambda *_: setattr(paho, "_port", next(ports))
        paho.loop_start()
        code, self.is_resumed = self.connacks.get(timeout=WAIT_S)
        assert code == 0

    def subscribe(self, topic_filter, qos=1):
        self.paho.subscribe(topic_filter, qos)
        assert self._answers.get(timeout=WAIT_S) == [qos]
        return self

    def unsubscribe(self, topic_filter):
        self.paho.unsubscribe(topic_filter)
        self._answers.get(timeout=WAIT_S)

    def publish(self, topic, body, qos=1, retain=False, **values):
        properties = properties_of(PacketTypes.PUBLISH, **values) if values else None
        sent = self.paho.publish(topic, body, qos, retain, properties)
        sent.wait_for_publish(WAIT_S)
        assert sent.is_published()

    def receive(self):
        return self.inbox.get(timeout=WAIT_S)

    def text(self, messages):
        return "".join(self.receive().payload.decode() for _ in range(messages))

    def drop(self):
        """End the connection without DISCONNECT."""
        connection = self.paho.socket()
        assert connection
        with socket.socket(fileno=os.dup(connection.fileno())) as same:
            same.shutdown(socket.SHUT_RDWR)

    def close(self):
        self.paho.disconnect()
        self.paho.loop_stop()
        # paho closes its internal sockets only when it is collected, which a cycle would delay.
        self.paho.reinitialise()
