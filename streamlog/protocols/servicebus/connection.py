"""Runs the connection of a Service Bus client, which logs in after the connection has opened.

The SDKs send a token to `$cbs` for each entity, and send it again before it expires. The first token
decides the connection's user, whose ACLs apply to all entities. A token is an API key, a JWT, or a
signature that names an API key by its id. Any other signature counts as no login.

Invariant: a connection that logged in with a signature has links only to the addresses that its
signatures cover, and all those signatures come from the key that its login is verified against.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final
from urllib.parse import unquote

from replication.ports import ByteStream, Service
from streamlog.messaging.session import ImplicitDestinations
from streamlog.model.access.signatures import (
    SharedAccessSignature,
    parse_signature,
    parse_token_fields,
)
from streamlog.model.cluster_version import VERSION_WITH_STREAMS
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.names import DEFAULT_VHOST
from streamlog.protocols.amqp1.connection import (
    HANDSHAKE_BYTES_MAX,
    Amqp1Connection,
    connection_details,
)
from streamlog.protocols.amqp1.errors import (
    Amqp1Condition,
    Amqp1Error,
    limit_exceeded_error,
    unsupported_error,
)
from streamlog.protocols.amqp1.frames import Composite, encode_frame_with_all_fields
from streamlog.protocols.amqp1.window import Amqp1ConnectionContext
from streamlog.protocols.connections import ConnectionTracker
from streamlog.protocols.messaging.errors import HangUp
from streamlog.protocols.messaging.login import GUEST, is_token
from streamlog.protocols.messaging.resources import MessagingResources
from streamlog.protocols.messaging.service import create_connection_service
from streamlog.protocols.servicebus import operations, rules
from streamlog.protocols.servicebus.errors import DEFERRAL_UNSUPPORTED_MESSAGE, argument_error
from streamlog.protocols.servicebus.requests import (
    CBS_ADDRESS,
    MANAGEMENT_SUFFIX,
    ManagementRequest,
    Operation,
    Response,
)
from streamlog.protocols.servicebus.scopes import SignatureScopes, scope_of
from streamlog.protocols.servicebus.session import ServiceBusSession
from streamlog.protocols.servicebus.sessions import OPERATIONS as SESSION_OPERATIONS

SERVICE: Final = "SERVICEBUS"
IDLE_TIMEOUT_MS: Final = 360_000
"""The connection's idle timeout, which is longer than the longest lock on a message.

A client may send nothing while it processes a locked message.
"""
FRAMES_BEFORE_LOGIN_MAX: Final = 100
OPERATIONS: Final[dict[str, Operation]] = {
    **rules.OPERATIONS,
    **SESSION_OPERATIONS,
    **operations.OPERATIONS,
}
"""The operations of `$management`, by their names."""
_SHARED_ACCESS_KEY_ADVICE: Final = (
    "SharedAccessKey must be an API key from `streamlog key create USER --shared-access`, and"
    " SharedAccessKeyName must be that key's id"
)
_UNKNOWN_CREDENTIAL_MESSAGE: Final = (
    "the token is neither an API key, nor a JWT, nor a signature that names an API key"
)
_HTTP_REFUSAL_BODY: Final = (
    b"<Error><Code>400</Code><Detail>The administration API and WebSockets are not supported."
    b" Create entities with `streamlog servicebus apply`, and connect with AMQP.</Detail></Error>"
)
_HTTP_REFUSAL: Final = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: application/xml\r\nConnection: close\r\n"
    b"Content-Length: %d\r\n\r\n%b"
)


def create_service(resources: MessagingResources, connections: ConnectionTracker) -> Service:
    """Return the service that handles each connection to a node's Service Bus listeners."""
    return create_connection_service(
        SERVICE, partial(ServiceBusConnection, resources), resources, connections
    )


class ServiceBusConnection(Amqp1Connection):
    """One connection of a Service Bus client."""

    _protocol = SERVICE
    _mechanisms = ("MSSBCBS", "PLAIN", "ANONYMOUS")
    _capabilities = ()
    _encode_frame = staticmethod(encode_frame_with_all_fields)

    def __init__(self, resources: MessagingResources, stream: ByteStream) -> None:
        super().__init__(resources, stream)
        self._client: Amqp1ConnectionContext | None = None
        self._client_details: dict[str, str] = {}
        self._signature_scopes: SignatureScopes | None = None
        """The addresses that the connection's shared access signatures cover.

        It is None if the connection did not log in with such a signature.
        """
        self._logs_in_with_cbs_token = False
        self._frame_count = 0
        self._idle_timeout_ms = IDLE_TIMEOUT_MS

    async def _run_handshake(self) -> Composite:
        await self._wait_for_bytes_or_hang_up(8)
        if self._stream.buffer.startswith((b"GET /", b"PUT /", b"POST /", b"DELETE /")):
            self._output.add(_HTTP_REFUSAL % (len(_HTTP_REFUSAL_BODY), _HTTP_REFUSAL_BODY))
            with suppress(TimeoutError):
                await self._discard_input()
            raise HangUp("the client speaks HTTP, but a Service Bus listener serves only AMQP")
        return await super()._run_handshake()

    async def _log_in_as_guest(self) -> None:
        self._logs_in_with_cbs_token = self._resources.settings.current.authentication != "off"
        if not self._logs_in_with_cbs_token:
            await super()._log_in_as_guest()

    async def _set_up_client_session(
        self, client: Amqp1ConnectionContext, frame: Composite
    ) -> None:
        self._client, self._client_details = client, connection_details("Service Bus", frame)
        if not self._logs_in_with_cbs_token:
            await self._open_client_session(client)

    async def _open_client_session(self, client: Amqp1ConnectionContext) -> None:
        client.session = await self._open_session(DEFAULT_VHOST, self._client_details)
        client.session.core.require_version("Service Bus clients", VERSION_WITH_STREAMS)
        client.endpoints, client.user = (
            ImplicitDestinations(client.session),
            self._login.session.user,
        )
        client.held_memory.assign_to_user(client.user)

    def _next_frame_size(self) -> int:
        size = super()._next_frame_size()
        stream = self._stream
        if (
            self.must_log_in
            and stream.received_bytes - len(stream.buffer) + size > HANDSHAKE_BYTES_MAX
        ):
            raise limit_exceeded_error(HANDSHAKE_BYTES_MAX, "bytes before the login")
        return size

    async def _handle_frame(
        self, client: Amqp1ConnectionContext, channel: int, frame: Composite, payload: bytes
    ) -> None:
        self._frame_count += 1
        if self.must_log_in and self._frame_count > FRAMES_BEFORE_LOGIN_MAX:
            raise limit_exceeded_error(FRAMES_BEFORE_LOGIN_MAX, "frames before the login")
        if frame.kind == "detach" and channel not in self._sessions:
            return  # Python's SDK detaches some links after it has ended their session.
        await super()._handle_frame(client, channel, frame, payload)

    def _begin_session(
        self, client: Amqp1ConnectionContext, channel: int, frame: Composite
    ) -> ServiceBusSession:
        return ServiceBusSession(client, channel, frame, self)

    async def respond(self, address: str, operation: str, body: Any) -> Response:
        """Handle a request to `$cbs` (token login) or `$management`, and return the response's body.

        Raises Amqp1Error and StreamlogError.
        """
        assert self._client is not None
        if address == CBS_ADDRESS and operation == "put-token":
            await self._handle_put_token(self._client, _parse_token(body))
            return {}
        if operation == "com.microsoft:receive-by-sequence-number":
            raise unsupported_error(DEFERRAL_UNSUPPORTED_MESSAGE)
        if address == CBS_ADDRESS or operation not in OPERATIONS:
            raise unsupported_error(f"the operation {operation!a:.80} is not supported")
        if not isinstance(body, dict):
            raise argument_error(f"the body of {operation} must be a map")
        entity = address.removesuffix(MANAGEMENT_SUFFIX)
        receivers = [
            link
            for session in self._service_bus_amqp_sessions()
            for link in session.receivers_of(entity)
        ]
        return await OPERATIONS[operation](ManagementRequest(self._client, entity, body, receivers))

    def _service_bus_amqp_sessions(self) -> list[ServiceBusSession]:
        return [
            session for session in self._sessions.values() if isinstance(session, ServiceBusSession)
        ]

    # Tokens.

    async def _handle_put_token(
        self, client: Amqp1ConnectionContext, credential: SharedAccessSignature | str | None
    ) -> None:
        login = self._login
        previous_roles = self._login.roles
        if self.must_log_in:
            await self._log_in_with(credential)
            try:
                await self._open_client_session(client)
            except StreamlogError as error:
                self.end(Amqp1Error.from_error(error))
                raise
        elif isinstance(credential, str) and login.session.user:
            await login.authenticate(credential)
            self._signature_scopes = None
            if (
                login.roles != previous_roles
            ):  # The core's session keeps the roles with which it was opened.
                self._ask_to_reconnect("the new token has other roles")
        elif isinstance(credential, SharedAccessSignature) and self._signature_scopes is not None:
            if credential.key_id != self._signature_scopes.key_id:
                raise self._ask_to_reconnect("the new token is signed with another key")
            await self._add_signature(credential)
        elif credential and self._logs_in_with_cbs_token and not login.session.user:
            error_message = (
                "the connection began without a login; use a new connection for this token"
            )
            raise Amqp1Error(Amqp1Condition.UNAUTHORIZED_ACCESS, error_message)

    async def _log_in_with(self, credential: SharedAccessSignature | str | None) -> None:
        if isinstance(credential, SharedAccessSignature):
            await self._add_signature(credential)
        elif credential:
            await self._login.log_in("", credential)
        else:
            with _with_login_advice(_UNKNOWN_CREDENTIAL_MESSAGE):
                await self._login.log_in(GUEST, None)

    async def _add_signature(self, signature: SharedAccessSignature) -> None:
        scope = scope_of(signature)
        with _with_login_advice():
            await self._login.authenticate_signature(signature)
        if self._signature_scopes is None:
            self._signature_scopes = SignatureScopes(signature.key_id)
        self._signature_scopes.add(scope, signature.expires_at_ms)

    def _ask_to_reconnect(self, reason: str) -> Amqp1Error:
        self.end(error := Amqp1Error(Amqp1Condition.CONNECTION_FORCED, f"{reason}; connect again"))
        return Amqp1Error.from_error(error)

    def require_token(self, address: str) -> None:
        """Raise Amqp1Error unless the connection has sent a token for this address."""
        if self.must_log_in:
            error_message = f"the cluster is secured, so first send a token to {CBS_ADDRESS}"
            raise Amqp1Error(Amqp1Condition.UNAUTHORIZED_ACCESS, error_message)
        if self._signature_scopes is not None and not self._signature_scopes.covers(
            address, self._wall_ms()
        ):
            error_message = (
                f"no signature covers {address!a:.260}; send one whose sr names it or its parent"
            )
            self._login.session.audit_refusal(
                "access_denied", f"/{self.metrics_method_label}", error_message
            )
            raise Amqp1Error(Amqp1Condition.UNAUTHORIZED_ACCESS, error_message)

    def check_timeouts(self, now_ms: float) -> None:
        super().check_timeouts(now_ms)
        scopes = self._signature_scopes
        if scopes is not None and self._session and scopes.drop_expired(wall_ms := self._wall_ms()):
            used_addresses = (
                address
                for session in self._service_bus_amqp_sessions()
                for address in session.addresses_requiring_token()
            )
            if not (scopes and all(scopes.covers(address, wall_ms) for address in used_addresses)):
                reason = f"a signature of the API key {scopes.key_id} has expired"
                self._login.session.audit_refusal(
                    "login_refused", f"/{self.metrics_method_label}", reason
                )
                self._ask_to_reconnect(reason)

    def _wall_ms(self) -> float:
        assert self._session is not None
        return self._session.core.clock.wall_ms()

    def _release_protocol_state(self) -> None:
        super()._release_protocol_state()
        self._client = None


@contextmanager
def _with_login_advice(replacement_message: str = "") -> Iterator[None]:
    """Catch a failed login in the `with` block, and add advice on the connection string to its error.

    `replacement_message`, if given, replaces the error's original message.
    """
    try:
        yield
    except StreamlogError as error:
        if (code := Amqp1Error.from_error(error).code) is not Amqp1Condition.UNAUTHORIZED_ACCESS:
            raise
        raise Amqp1Error(
            code, f"{replacement_message or error.message}. {_SHARED_ACCESS_KEY_ADVICE}"
        ) from None


def _parse_token(token: Any) -> SharedAccessSignature | str | None:
    """Return the signature, API key or JWT in a `put-token` body, or None if it has none of them.

    An API key or a JWT may be the whole token, or may stand in the place of its signature.
    """
    if isinstance(token, bytes):
        token = token.decode(errors="replace")
    if not isinstance(token, str) or len(token) > HANDSHAKE_BYTES_MAX:
        raise argument_error(
            f"a token must be a string of at most {HANDSHAKE_BYTES_MAX:,} characters"
        )
    fields = parse_token_fields(token)
    secret = unquote(fields["sig"]) if "sig" in fields else token
    return secret if is_token(secret) else parse_signature(fields)
