"""Answers the HTTP request with which a WebSocket connection begins (RFC 6455 §4.2).

A browser lets any page connect to any address, and presents the user's client certificate there.
Only the header `Origin` reveals which page it is. These requests are accepted:

| `Origin` | reason |
|---|---|
| none | The client is not a web page. |
| the address that the client connects to | Many libraries send this, and a listener has no pages. |
| one in `websocket.origins` | The operator trusts it. |
| a page on loopback, or any with `*` | This is for development, and never for client certificates. |

A foreign site can point its own name at the listener (DNS rebinding). So on a listener that has
neither TLS nor logins, the second row counts only for IP addresses, localhost and the advertised
host.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, Request
from wsproto.utilities import RemoteProtocolError

from streamlog.model.hosts import is_allowed_host_header, is_loopback
from streamlog.model.settings.address import ListenerConfig, host_of
from streamlog.model.settings.listener_protocols import PROTOCOLS
from streamlog.model.settings.node import NodeConfig
from streamlog.model.settings.origins import ANY_ORIGIN, parse_origin

REQUEST_BYTES_MAX: Final = 16 << 10
_HEADERS_END: Final = b"\r\n\r\n"


class UpgradeRefused(Exception):
    """A WebSocket upgrade request was refused. The message is sent to the client, and also logged."""

    def __init__(self, status: HTTPStatus, why: str) -> None:
        super().__init__(why)
        body = f"{why}\n".encode()
        self.response = (
            f"HTTP/1.1 {status.value} {status.phrase}\r\n"
            "Connection: upgrade, close\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
            "Content-Type: text/plain; charset=utf-8\r\nX-Content-Type-Options: nosniff\r\n"
            f"Content-Length: {len(body)}\r\n\r\n"
        ).encode() + body


class WebSocketUpgrader:
    """Validates and answers the WebSocket upgrade requests of one listener."""

    def __init__(self, listener: ListenerConfig, config: NodeConfig) -> None:
        self._protocol = protocol = PROTOCOLS[listener.protocol]
        assert protocol.websocket is not None
        self.rules = protocol.websocket
        listed_origins = config.websocket_origins.split(",")
        self._allows_any_origin = ANY_ORIGIN in listed_origins
        self._allowed_origins = set(map(parse_origin, listed_origins))
        self._host = host_of(listener.advertised or listener.bind).lower()
        self._has_tls_or_logins = protocol.has_tls or config.authentication == "required"
        self._how_to_connect_text = (
            f"This port serves {protocol.api.clients_label} on WebSocket. Connect to"
            f" {protocol.url('HOST:PORT')} with the subprotocol {self.rules.subprotocols[0]}."
        )

    def handle_request(self, receive_buffer: bytearray) -> bytes | None:
        """Consume the HTTP upgrade request in `receive_buffer`, and return the response that accepts it.

        Return None if the request is still incomplete. Raises UpgradeRefused.
        """
        if not receive_buffer[:1].isupper():
            raise UpgradeRefused(
                HTTPStatus.BAD_REQUEST, f"The request is not HTTP. {self._how_to_connect_text}"
            )
        if (headers_end := receive_buffer.find(_HEADERS_END, 0, REQUEST_BYTES_MAX)) < 0:
            if len(receive_buffer) < REQUEST_BYTES_MAX:
                return None
            reason = f"The request has more than {REQUEST_BYTES_MAX} bytes."
            raise UpgradeRefused(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, reason)
        handshake = WSConnection(ConnectionType.SERVER)
        try:
            handshake.receive_data(bytes(receive_buffer[: headers_end + len(_HEADERS_END)]))
        except (RemoteProtocolError, UnicodeError) as error:
            reason = (
                str(error) if isinstance(error, RemoteProtocolError) else "A header is not valid"
            )
            raise UpgradeRefused(
                HTTPStatus.UPGRADE_REQUIRED, f"{reason}. {self._how_to_connect_text}"
            ) from None
        del receive_buffer[: headers_end + len(_HEADERS_END)]
        request = next(handshake.events())
        assert isinstance(request, Request)
        self._check_origin(request)
        return handshake.send(AcceptConnection(self._choose_subprotocol(request.subprotocols)))

    def _choose_subprotocol(self, offered_subprotocols: list[str]) -> str | None:
        chosen_subprotocol = next(
            (
                subprotocol
                for subprotocol in self.rules.subprotocols
                if subprotocol in offered_subprotocols
            ),
            None,
        )
        if offered_subprotocols and chosen_subprotocol is None:
            reason = f"The subprotocol {offered_subprotocols[0][:40]!r} is not supported. {self._how_to_connect_text}"
            raise UpgradeRefused(HTTPStatus.BAD_REQUEST, reason)
        return chosen_subprotocol

    def _check_origin(self, request: Request) -> None:
        for name, value in request.extra_headers:
            if name == b"origin" and not self._is_origin_allowed(
                origin := value.decode("latin-1"), request.host
            ):
                reason = (
                    f"The origin {origin[:100]!r} is not listed in the setting websocket.origins."
                )
                raise UpgradeRefused(HTTPStatus.FORBIDDEN, reason)

    def _is_origin_allowed(self, origin_header: str, host_header: str) -> bool:
        origin = parse_origin(origin_header)
        is_local = origin is not None and is_loopback(origin.host)
        if (self._allows_any_origin or is_local) and not self._protocol.is_mutual:
            return True
        if origin is None:
            return False
        if origin in self._allowed_origins:
            return True
        requested_origin = parse_origin(f"{self._protocol.scheme}://{host_header}")
        is_same_origin = requested_origin is not None and (origin.host, origin.port) == (
            requested_origin.host,
            requested_origin.port,
        )
        return is_same_origin and (
            self._has_tls_or_logins or is_allowed_host_header(host_header, (self._host,))
        )
