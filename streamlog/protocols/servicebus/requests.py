"""Provides the pair of links on which a client sends requests and gets their responses.

A request is a message whose application property `operation` names what to do. Its response has the
request's message id as its correlation id, and a status code as in HTTP.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Final

from streamlog.messaging.session import MessagingSession, SettleOutcome
from streamlog.protocols.amqp1.errors import (
    REFUSAL_ERRORS,
    Amqp1Condition,
    Amqp1Error,
    unsupported_error,
)
from streamlog.protocols.amqp1.frames import Composite
from streamlog.protocols.amqp1.links import ACCEPTED, Amqp1Link
from streamlog.protocols.amqp1.messages import encode_metadata_sections
from streamlog.protocols.amqp1.sections import APPLICATION_PROPERTIES, VALUE, MessageSections
from streamlog.protocols.amqp1.values import (
    NUMBER_CLASSES,
    Amqp1ValueReader,
    Array,
    DescribedValue,
    Symbol,
    encode,
)
from streamlog.protocols.amqp1.window import WORK_PER_FRAME, Amqp1ConnectionContext, SessionWindow
from streamlog.protocols.servicebus.errors import NO_TRANSACTIONS, argument_error, not_allowed_error
from streamlog.protocols.servicebus.receiving import BusReceiverLink
from streamlog.protocols.servicebus.sending import BusIncomingLink

CBS_ADDRESS: Final = "$cbs"
MANAGEMENT_SUFFIX: Final = "/$management"
REQUEST_BYTES_MAX: Final = 1 << 20
_STATUS_BY_CONDITION: Final = {
    Amqp1Condition.UNAUTHORIZED_ACCESS: 401, Amqp1Condition.RESOURCE_LIMIT_EXCEEDED: 403,
    Amqp1Condition.NOT_FOUND: 404, Amqp1Condition.MESSAGE_NOT_FOUND: 404, Amqp1Condition.TIMEOUT: 408,
    Amqp1Condition.ENTITY_ALREADY_EXISTS: 409, Amqp1Condition.MESSAGE_LOCK_LOST: 410,
    Amqp1Condition.SESSION_LOCK_LOST: 410, Amqp1Condition.INTERNAL_ERROR: 500,
    Amqp1Condition.NOT_IMPLEMENTED: 501, Amqp1Condition.SERVER_BUSY: 503,
}  # fmt: skip

Response = dict[str, Any] | None
"""The body of a response, or None for the status 204 (no content)."""
Responder = Callable[[str, str, Any], Awaitable[Response]]
"""A function that takes the address, the operation and the body of a request."""


@dataclass(frozen=True, slots=True)
class ManagementRequest:
    """A request to the `$management` address of a Service Bus queue, topic or subscription.

    Its methods raise Amqp1Error.
    """

    client: Amqp1ConnectionContext
    entity: str
    """The name of the addressed queue, topic or subscription, as `streamlog.messaging` knows it.

    The operation itself must check that it exists, and that the user has permission.
    """
    body: dict[Any, Any]
    receivers: list[BusReceiverLink]
    """The connection's receiver links for the queue or subscription that the request addresses."""

    @property
    def session(self) -> MessagingSession:
        """The connection's `MessagingSession`, which is unrelated to Service Bus's message sessions."""
        return self.client.session

    def argument(self, name: str, expected_type: type, default: Any = ...) -> Any:
        """Return a named value from the request's body, and check that it has the type `expected_type`.

        A missing value is an error, unless a default is given.
        """
        if (value := self.body.get(name)) is None and default is not ...:
            return default
        if not isinstance(value, expected_type):
            raise argument_error(
                f"{name} is {value!a:.60}, but must have the type {expected_type.__name__}"
            )
        return value

    def list_argument(self, name: str, element_type: type) -> list[Any]:
        """Return a required list from the request's body, and check that its elements are of `element_type`."""
        value = self.body.get(name)
        elements = value.elements if isinstance(value, Array) else value
        if not (
            isinstance(elements, list)
            and all(isinstance(element, element_type) for element in elements)
        ):
            raise argument_error(
                f"{name} is {elements!a:.60}, but must be an array of {element_type.__name__}"
            )
        return elements


Operation = Callable[[ManagementRequest], Awaitable[Response]]


class ManagementResponseLink(Amqp1Link):
    """A link on which the node sends responses to `$cbs` and `$management` requests.

    Responses that wait for credit count against the connection's memory limit.
    """

    def __init__(self, window: SessionWindow, handle: int, address: str) -> None:
        super().__init__(window, handle)
        self.address = address
        self.reply_to = None
        self.is_presettled = True
        self.tag: bytes | None = None
        self._unsent_responses: deque[bytes] = deque()

    async def _open_source_or_target(self, attach: Composite) -> dict[str, Any]:
        self.reply_to = getattr(attach.target, "address", None)
        self.is_presettled = attach.snd_settle_mode != 0
        return {"source": attach.source}

    async def handle_flow(self, frame: Composite) -> None:
        self._update_credit(frame)
        if frame.drain and not self._unsent_responses:
            self._delivery_count = self._delivery_count + self._credit
            self._credit = 0
        if frame.drain or frame.echo:
            self._send_flow(drain=bool(frame.drain))
        self.window.schedule_sender(self)

    def send_response(self, data: bytes) -> None:
        """Send a response as soon as the client has given credit. Raises MemoryExceeded."""
        self.client.held_memory.reserve(WORK_PER_FRAME + len(data))
        self._unsent_responses.append(data)
        self.window.schedule_sender(self)

    def take_next_message(self, delivery_id: int) -> bytes | None:
        if not (self._unsent_responses and self._credit):
            return None
        self._delivery_count += 1
        self._credit, self.tag = self._credit - 1, delivery_id.to_bytes(4)
        return self._pop_response()

    def _pop_response(self) -> bytes:
        self.client.held_memory.release(WORK_PER_FRAME + len(self._unsent_responses[0]))
        return self._unsent_responses.popleft()

    def on_message_sent(self) -> None:
        """Do nothing, because a response is never sent again."""

    def release(self, outcome: SettleOutcome) -> None:
        super().release(outcome)
        while self._unsent_responses:
            self._pop_response()
        self.window.remove_sender(self)


class ManagementRequestLink(BusIncomingLink):
    """A link on which the client sends requests to `$cbs` or `$management`.

    The link for the responses must be in the same session.
    """

    message_bytes_max = REQUEST_BYTES_MAX

    def __init__(
        self,
        window: SessionWindow,
        handle: int,
        address: str,
        links: dict[int, Amqp1Link],
        respond: Responder,
    ) -> None:
        super().__init__(window, handle)
        self._address = address
        self._session_links = links
        self._handle_request = respond

    async def _handle_message(self, transfer: Composite, data: bytes) -> None:
        if hasattr(transfer.state, "txn_id"):
            raise unsupported_error(NO_TRANSACTIONS)
        request = MessageSections(data)
        response_link = self._find_response_link(request.properties.reply_to)
        body = (
            Amqp1ValueReader(data, request.body[0].value_at).read_value() if request.body else None
        )
        operation = str(request.map_sections.get(APPLICATION_PROPERTIES, {}).get("operation"))
        try:
            result = await self._handle_request(self._address, operation, body)
            status_properties = (
                self._status_properties(204, "No Content")
                if result is None
                else self._status_properties(200, "OK")
            )
        except REFUSAL_ERRORS as error:
            code = (refusal := Amqp1Error.from_error(error)).code
            code = Amqp1Condition.SERVER_BUSY if code is Amqp1Condition.CONNECTION_FORCED else code
            self.client.count_refusal(code.name)
            result, status_properties = (
                None,
                self._status_properties(_STATUS_BY_CONDITION.get(code, 400), str(refusal)),
            )
            status_properties["errorCondition"] = Symbol(code.value)
        metadata_sections = encode_metadata_sections(
            None, {"correlation_id": request.properties.message_id}, status_properties
        )
        response_link.send_response(
            metadata_sections + encode(DescribedValue(VALUE, result or None))
        )
        if not transfer.settled:
            self.send_disposition(transfer.delivery_id, transfer.delivery_id, ACCEPTED)

    def _status_properties(self, code: int, text: str) -> dict[str, Any]:
        if self._address == CBS_ADDRESS:
            return {"status-code": NUMBER_CLASSES["int32"](code), "status-description": text}
        return {"statusCode": NUMBER_CLASSES["int32"](code), "statusDescription": text}

    def _find_response_link(self, reply_to: str | None) -> ManagementResponseLink:
        self.client.work_since_yield += len(self._session_links)
        response_links = [
            link
            for link in self._session_links.values()
            if isinstance(link, ManagementResponseLink)
            and link.address == self._address
            and not link.is_ended
        ]
        if not response_links:
            raise not_allowed_error(
                f"first attach a receiver to {self._address!a:.200} in this session"
            )
        return next(
            (link for link in response_links if link.reply_to == reply_to), response_links[-1]
        )

    def release(self, outcome: SettleOutcome) -> None:
        super().release(outcome)
        self._session_links = {}  # This breaks a reference cycle.
