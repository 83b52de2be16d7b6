"""Lists the APIs that a node can serve, and derives the protocols of listeners from them.

A listener's protocol is an API on a transport. For example, `mqtt-wss` is MQTT on WebSocket with
TLS. The settings, the listeners and `streamlog dev` all read this table, so a new API needs only a
row in `APIS` and its service in the node.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class WebSocketRules:
    """The conventions for running a client protocol over WebSocket: subprotocols, port and path."""

    subprotocols: tuple[str, ...]
    """The WebSocket subprotocol names that a client may offer, with the preferred one first."""
    port: int
    """The customary port for this client protocol over WebSocket."""
    path: str
    """The customary path, for printed URLs. A listener accepts any path."""
    allows_text_messages: bool = False
    """Whether clients may send text messages, and get output that is valid UTF-8 as text."""


@dataclass(frozen=True, slots=True)
class ClientApi:
    """A client protocol, such as Kafka or MQTT, apart from its transport (TCP, TLS or WebSocket)."""

    name: str
    clients_label: str
    """The name that messages to the user have for this API's clients, such as "MQTT clients"."""
    port: int = 0
    """The customary port of a messaging protocol such as MQTT, or 0 for the native and Kafka APIs."""
    websocket: WebSocketRules | None = None


@dataclass(frozen=True, slots=True)
class ListenerProtocol:
    """A listener's client protocol together with its transport, such as MQTT over TLS."""

    api: ClientApi
    websocket: WebSocketRules | None = None
    has_tls: bool = False
    is_mutual: bool = False
    """Whether clients must present a certificate."""

    @property
    def name(self) -> str:
        """The protocol's name as written in the setting `listeners`, such as "mqtt-tls"."""
        if self.websocket:
            return f"{self.api.name}-{self.scheme}{'-mtls' if self.is_mutual else ''}"
        return self.api.name + ("-mtls" if self.is_mutual else "-tls" if self.has_tls else "")

    @property
    def scheme(self) -> str:
        """The URL scheme with which clients connect to this protocol, such as "mqtts" or "ws"."""
        if self.api.name == "nats" and self.has_tls and not self.websocket:
            return "tls"
        if self.api.name == "servicebus":
            return "sb"
        return ("ws" if self.websocket else self.api.name) + ("s" if self.has_tls else "")

    @property
    def with_tls(self) -> ListenerProtocol:
        """The same protocol with TLS."""
        return ListenerProtocol(self.api, self.websocket, has_tls=True, is_mutual=self.is_mutual)

    def url(self, address: str) -> str:
        """Return the URL of a listener at this host:port."""
        return f"{self.scheme}://{address}{self.websocket.path if self.websocket else ''}"


APIS: Final = (
    ClientApi("grpc", "Native clients"),
    ClientApi("kafka", "Kafka's clients"),
    ClientApi("amqp", "RabbitMQ's clients", 5672),
    ClientApi("mqtt", "MQTT clients", 1883, WebSocketRules(("mqtt", "mqttv3.1"), 8083, "/mqtt")),
    ClientApi(
        "stomp",
        "STOMP clients",
        61613,
        WebSocketRules(
            ("v12.stomp", "v11.stomp", "v10.stomp", "stomp"),
            15674,
            "/ws",
            allows_text_messages=True,
        ),
    ),
    ClientApi("redis", "Redis clients", 6379),
    ClientApi("nats", "NATS clients", 4222),
    ClientApi("servicebus", "Service Bus clients", 5682),
)
PROTOCOLS: Final = {
    protocol.name: protocol
    for api in APIS
    for websocket in dict.fromkeys((None, api.websocket))
    for protocol in (
        ListenerProtocol(api, websocket),
        ListenerProtocol(api, websocket, has_tls=True),
        ListenerProtocol(api, websocket, has_tls=True, is_mutual=True),
    )
}
"""All protocols by name. Each transport comes in clear text, with TLS, and with mutual TLS."""
MESSAGING_PORTS: Final = {
    name: (protocol.websocket or protocol.api).port
    for name, protocol in PROTOCOLS.items()
    if protocol.api.port and not protocol.has_tls
}
"""The customary port of each messaging protocol in clear text."""
