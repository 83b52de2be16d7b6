"""Defines the settings that hold addresses: one host:port, the controllers, and the listeners.

An IPv6 host is written in brackets, as in "[::1]:9092".
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import Final

from streamlog.model.hosts import PORT_MAX, split_address
from streamlog.model.settings.listener_protocols import PROTOCOLS
from streamlog.model.settings.setting import Setting, invalid_value_error

CONTROLLERS_MAX = 7
LISTENERS_MAX: Final = 32
GRPC: Final = "grpc"
GRPC_TLS: Final = "grpc-tls"
GRPC_MTLS: Final = "grpc-mtls"
KAFKA: Final = "kafka"
KAFKA_TLS: Final = "kafka-tls"
AMQP: Final = "amqp"
MQTT: Final = "mqtt"
MQTT_TLS: Final = "mqtt-tls"
MQTT_WS: Final = "mqtt-ws"
STOMP: Final = "stomp"
STOMP_WS: Final = "stomp-ws"
REDIS: Final = "redis"
NATS: Final = "nats"
SERVICEBUS: Final = "servicebus"
CLEAR_TEXT_PROTOCOLS: Final = tuple(name for name, each in PROTOCOLS.items() if not each.has_tls)
MUTUAL_TLS_PROTOCOLS: Final = tuple(name for name, each in PROTOCOLS.items() if each.is_mutual)
CLIENTS_LISTENER: Final = "clients"
"""The name of the listener that the settings `bind` and `advertised` describe."""
RESERVED_LISTENER_NAMES: Final = (CLIENTS_LISTENER, "nodes", "local")
"""The names of the listeners that every node has: for clients, for other nodes, and for local
calls.
"""
_LISTENER_NAME = re.compile(r"[a-z][a-z0-9-]{0,31}")
_ADDRESS_FORM = f"host:port with a port of 0 to {PORT_MAX}"


def host_of(address: str) -> str:
    """Return the host of a validated address, without brackets."""
    return address.rpartition(":")[0].strip("[]")


def port_of(address: str) -> int:
    """Return the port of a validated address."""
    return int(address.rpartition(":")[2])


@dataclass(frozen=True, slots=True)
class AddressSetting(Setting[str]):
    """A setting that holds host:port. An optional one may also be empty."""

    optional: bool = False

    @property
    def allowed_values(self) -> str:
        return _ADDRESS_FORM + (", or empty" if self.optional else "")

    def check(self, value: object) -> str:
        if self.optional and value == "":
            return ""
        if not isinstance(value, str) or split_address(value) is None:
            raise invalid_value_error(self.key, value, self.allowed_values)
        return value


@dataclass(frozen=True, slots=True)
class ControllersSetting(Setting[tuple[tuple[int, str], ...]]):
    """A setting that holds pairs of node id and address, written as "1@host:port,2@host:port"."""

    @property
    def allowed_values(self) -> str:
        return (
            f"at most {CONTROLLERS_MAX} comma-separated id@host:port entries,"
            f" with distinct addresses and distinct ids from 1 to {2**31 - 1}"
        )

    def parse(self, text: str) -> tuple[tuple[int, str], ...]:
        controllers: list[tuple[int, str]] = []
        for part in text.split(",") if text else []:
            node_id_text, at_sign, address = part.strip().partition("@")
            if (
                not at_sign
                or not (node_id_text.isascii() and node_id_text.isdigit())
                or len(node_id_text) > 10
            ):
                raise invalid_value_error(self.key, text, self.allowed_values)
            controllers.append((int(node_id_text), address))
        return self.check(tuple(controllers))

    def check(self, value: object) -> tuple[tuple[int, str], ...]:
        """Validate the pairs, and return them sorted by node id."""
        if not isinstance(value, tuple) or len(value) > CONTROLLERS_MAX:
            raise invalid_value_error(self.key, value, self.allowed_values)
        for controller in value:
            if not (isinstance(controller, tuple) and len(controller) == 2):
                raise invalid_value_error(self.key, value, self.allowed_values)
            node_id, address = controller
            if not isinstance(node_id, int) or not 1 <= node_id < 2**31:
                raise invalid_value_error(self.key, value, self.allowed_values)
            if not isinstance(address, str) or split_address(address) is None:
                raise invalid_value_error(self.key, value, self.allowed_values)
        if len({controller[0] for controller in value}) != len(value):
            raise invalid_value_error(self.key, value, self.allowed_values)
        if len({controller[1] for controller in value}) != len(value):
            raise invalid_value_error(self.key, value, self.allowed_values)
        return tuple(sorted(value))

    def format(self, value: object) -> str:
        return ",".join(f"{node_id}@{address}" for node_id, address in self.check(value))


@dataclass(frozen=True, slots=True)
class ListenerConfig:
    """A named address on which a node serves clients with one protocol."""

    name: str
    protocol: str
    """The name of the listener's protocol and transport, such as "mqtt-tls". It is a key of PROTOCOLS."""
    bind: str
    advertised: str = ""
    """The address at which clients reach the listener. Empty means the same as `bind`."""

    @property
    def api(self) -> str:
        """The listener's API, such as Kafka or MQTT, regardless of whether it uses TLS or WebSocket."""
        return PROTOCOLS[self.protocol].api.name

    def __str__(self) -> str:
        advertised_suffix = "" if self.advertised in {"", self.bind} else f"/{self.advertised}"
        return f"{self.name}={self.protocol}@{self.bind}{advertised_suffix}"


@dataclass(frozen=True, slots=True)
class ListenersSetting(Setting[tuple[ListenerConfig, ...]]):
    """A setting that holds listeners, each written as "name=protocol@host:port/host:port"."""

    @property
    def allowed_values(self) -> str:
        return (
            f"at most {LISTENERS_MAX} comma-separated entries of the form name=protocol@host:port or"
            " name=protocol@host:port/advertised-host:port, with the protocols"
            f" {', '.join(PROTOCOLS)}"
        )

    def parse(self, text: str) -> tuple[ListenerConfig, ...]:
        listeners = []
        for part in text.split(",") if text else []:
            name, equals_sign, definition = part.strip().partition("=")
            protocol, at_sign, addresses = definition.partition("@")
            bind_address, slash, advertised_address = addresses.partition("/")
            if not equals_sign or not at_sign or (slash and not advertised_address):
                raise invalid_value_error(self.key, text, self.allowed_values)
            listeners.append(ListenerConfig(name, protocol, bind_address, advertised_address))
        return self.check(tuple(listeners))

    def check(self, value: object) -> tuple[ListenerConfig, ...]:
        """Validate the listeners, and return them with their advertised addresses filled in."""
        if not isinstance(value, tuple) or len(value) > LISTENERS_MAX:
            raise invalid_value_error(self.key, value, self.allowed_values)
        taken_names = list(RESERVED_LISTENER_NAMES)
        checked_listeners = []
        for listener in value:
            if not isinstance(listener, ListenerConfig):
                raise invalid_value_error(self.key, value, self.allowed_values)
            if not _LISTENER_NAME.fullmatch(listener.name):
                allowed_description = "a name of at most 32 lower-case letters, digits and hyphens, starting with a letter"
                raise invalid_value_error(self.key, listener, allowed_description)
            if listener.name in taken_names:
                raise invalid_value_error(
                    self.key,
                    listener,
                    f"a unique name other than {', '.join(RESERVED_LISTENER_NAMES)}",
                )
            if listener.protocol not in PROTOCOLS:
                raise invalid_value_error(
                    self.key, listener, f"a protocol that is one of {', '.join(PROTOCOLS)}"
                )
            for address in (listener.bind, listener.advertised or listener.bind):
                if split_address(address) is None:
                    raise invalid_value_error(
                        self.key, listener, f"{_ADDRESS_FORM}, not {address!r}"
                    )
            taken_names.append(listener.name)
            checked_listeners.append(
                replace(listener, advertised=listener.advertised or listener.bind)
            )
        return tuple(checked_listeners)

    def format(self, value: object) -> str:
        return ",".join(map(str, self.check(value)))
