"""Provides the pair of links on which a client sends requests and gets their responses.

A request is a message whose application property `operation` names what to do. Its response has the
request's message id as its correlation id, and a status code as in HTTP.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Final

from streamlog.messaging.session import Outcome, Session
from streamlog.protocols.amqp1.errors import REFUSALS, Amqp1Error, Condition, unsupported
from streamlog.protocols.amqp1.frames import Composite
from streamlog.protocols.amqp1.links import ACCEPTED, Link
from streamlog.protocols.amqp1.messages import head_of
from streamlog.protocols.amqp1.sections import APPLICATION, VALUE, Sections
from streamlog.protocols.amqp1.values import NUMBERS, Array, Described, Reader, Symbol, encode
from streamlog.protocols.amqp1.window import FRAME_WORK, Client, Window
from streamlog.protocols.servicebus.errors import NO_TRANSACTIONS, invalid, not_allowed
from streamlog.protocols.servicebus.receiving import Receiver
from streamlog.protocols.servicebus.sending import Inbound

CBS: Final = "$cbs"
MANAGEMENT: Final = "/$management"
REQUEST_BYTES_MAX: Final = 1 << 20
_STATUS: Final = {
    Condition.UNAUTHORIZED_ACCESS: 401, Condition.RESOURCE_LIMIT_EXCEEDED: 403,
    Condition.NOT_FOUND: 404, Condition.MESSAGE_NOT_FOUND: 404, Condition.TIMEOUT: 408,
    Condition.ENTITY_ALREADY_EXISTS: 409, Condition.MESSAGE_LOCK_LOST: 410,
    Condition.SESSION_LOCK_LOST: 410, Condition.INTERNAL_ERROR: 500,
    Condition.NOT_IMPLEMENTED: 501, Condition.SERVER_BUSY: 503,
}  # fmt: skip

Response = dict[str, Any] | None
"""The body of a response, or None for the status 204 (no content)."""
Responder = Callable[[str, str, Any], Awaitable[Response]]
"""A function that takes the address, the operation and the body of a request."""


@dataclass(frozen=True, slots=True)
class Request:
    """A request to an entity's `$management`. Its methods raise Amqp1Error."""

    client: Client
    entity: str
    """The entity's name in the core. The operation must check its existence and the permission."""
    body: dict[Any, Any]
    receivers: list[Receiver]
    """The connection's receivers of that entity."""

    @property
    def session(self) -> Session:
        """The connection's session of the core."""
        return self.client.session

    def get(self, name: str, kind: type, default: Any = ...) -> Any:
        """Return an argument of this type, which is required unless it has a default."""
        if (value := self.body.get(name)) is None and default is not ...:
            return default
        if not isinstance(value, kind):
            raise invalid(f"{name} is {value!a:.60}, but must have the type {kind.__name__}")
        return value

    def items(self, name: str, kind: type) -> list[Any]:
        """Return the elements of a required list or array."""
        given = self.body.get(name)
        found = given.elements if isinstance(given, Array) else given
        if not (isinstance(found, list) and all(isinstance(each, kind) for each in found)):
            raise invalid(f"{name} is {found!a:.60}, but must be an array of {kind.__name__}")
        return found


Operation = Callable[[Request], Awaitable[Response]]


class Responses(Link):
    """A link on which the node sends responses to `$cbs` and `$management` requests.

    Responses that wait for credit count against the connection's memory limit.
    """

    def __init__(self, window: Window, handle: int, address: str) -> None:
        super().__init__(window, handle)
        self.address, self.reply_to, self.is_presettled = address, None, True
        self.tag: bytes | None = None
        self._waiting: deque[bytes] = deque()

    async def _open(self, attach: Composite) -> dict[str, Any]:
        self.reply_to = getattr(attach.target, "address", None)
        self.is_presettled = attach.snd_settle_mode != 0
        return {"source": attach.source}

    async def flow(self, frame: Composite) -> None:
        self._take_credit(frame)
        if frame.drain and not self._waiting:
            self._delivery_count, self._credit = self._delivery_count + self._credit, 0
        if frame.drain or frame.echo:
            self._send_flow(drain=bool(frame.drain))
        self.window.offer(self)

    def add(self, data: bytes) -> None:
        """Send a response as soon as the client has given credit. Raises MemoryExceeded."""
        self.client.holding.take(FRAME_WORK + len(data))
        self._waiting.append(data)
        self.window.offer(self)

    def take(self, delivery_id: int) -> bytes | None:
        if not (self._waiting and self._credit):
            return None
        self._delivery_count += 1
        self._credit, self.tag = self._credit - 1, delivery_id.to_bytes(4)
        return self._pop()

    def _pop(self) -> bytes:
        self.client.holding.give(FRAME_WORK + len(self._waiting[0]))
        return self._waiting.popleft()

    def sent(self) -> None:
        """Do nothing, because a response is never sent again."""

    def release(self, outcome: Outcome) -> None:
        super().release(outcome)
        while self._waiting:
            self._pop()
        self.window.withdraw(self)


class Requests(Inbound):
    """A link on which the client sends requests to `$cbs` or `$management`.

    The link for the responses must be in the same session.
    """

    bytes_max = REQUEST_BYTES_MAX

    def __init__(
        self, window: Window, handle: int, address: str, links: dict[int, Link], respond: Responder
    ) -> None:
        super().__init__(window, handle)
        self._address, self._links, self._respond = address, links, respond

    async def _receive(self, transfer: Composite, data: bytes) -> None:
        if hasattr(transfer.state, "txn_id"):
            raise unsupported(NO_TRANSACTIONS)
        request = Sections(data)
        responses = self._responses_for(request.properties.reply_to)
        body = Reader(data, request.body[0].value_at).value() if request.body else None
        operation = str(request.maps.get(APPLICATION, {}).get("operation"))
        try:
            result = await self._respond(self._address, operation, body)
            status = self._status(204, "No Content") if result is None else self._status(200, "OK")
        except REFUSALS as error:
            code = (refusal := Amqp1Error.of(error)).code
            code = Condition.SERVER_BUSY if code is Condition.CONNECTION_FORCED else code
            self.client.refused(code.name)
            result, status = None, self._status(_STATUS.get(code, 400), str(refusal))
            status["errorCondition"] = Symbol(code.value)
        head = head_of(None, {"correlation_id": request.properties.message_id}, status)
        responses.add(head + encode(Described(VALUE, result or None)))
        if not transfer.settled:
            self.answer(transfer.delivery_id, transfer.delivery_id, ACCEPTED)

    def _status(self, code: int, text: str) -> dict[str, Any]:
        if self._address == CBS:
            return {"status-code": NUMBERS["int32"](code), "status-description": text}
        return {"statusCode": NUMBERS["int32"](code), "statusDescription": text}

    def _responses_for(self, reply_to: str | None) -> Responses:
        self.client.work += len(self._links)
        found = [
            each
            for each in self._links.values()
            if isinstance(each, Responses) and each.address == self._address and not each.is_ended
        ]
        if not found:
            raise not_allowed(f"first attach a receiver to {self._address!a:.200} in this session")
        return next((each for each in found if each.reply_to == reply_to), found[-1])

    def release(self, outcome: Outcome) -> None:
        super().release(outcome)
        self._links = {}  # This breaks a reference cycle.
