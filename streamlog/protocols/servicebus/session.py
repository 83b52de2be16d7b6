"""Chooses the links of an AMQP session by their addresses, and answers the client's settlements.

Invariants:
- A link is attached only to `$cbs`, or to an address that the connection's tokens allow.
- A settlement is confirmed only after it has been committed.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any, NamedTuple, Protocol

from replication.tasks import TaskOwner, end
from streamlog.messaging.session import Outcome
from streamlog.model.messaging.entities import entity_name
from streamlog.model.messaging.envelope import TEXT_BYTES_MAX
from streamlog.model.messaging.values import Table
from streamlog.protocols.amqp1.consuming import Sent, verdict_of
from streamlog.protocols.amqp1.errors import REFUSALS, Amqp1Error, Condition, unsupported
from streamlog.protocols.amqp1.frames import SERIAL_MASK, Composite, compose, compose_error
from streamlog.protocols.amqp1.links import Link
from streamlog.protocols.amqp1.session import AmqpSession
from streamlog.protocols.amqp1.transactions import Transactions
from streamlog.protocols.amqp1.window import Client, Window
from streamlog.protocols.servicebus.errors import NO_DEFERRAL, NO_TRANSACTIONS, invalid, lock_lost
from streamlog.protocols.servicebus.operations import changes_of
from streamlog.protocols.servicebus.receiving import Receiver
from streamlog.protocols.servicebus.requests import CBS, MANAGEMENT, Requests, Response, Responses
from streamlog.protocols.servicebus.sending import Sender
from streamlog.protocols.servicebus.sessions import FILTER, SessionReceiver
from streamlog.serving.error_mapping import to_streamlog_error


class Owner(Protocol):
    """The methods of a Service Bus connection that its AMQP sessions use."""

    def require_token(self, address: str) -> None:
        """Raise Amqp1Error unless the connection has sent a token for this address."""

    async def respond(self, address: str, operation: str, body: Any) -> Response:
        """Carry out a request to `$cbs` or `$management`."""


class _Refused(Link):
    """A link that exists only to report why it cannot be attached."""

    def __init__(self, window: Window, handle: int, refusal: Amqp1Error) -> None:
        super().__init__(window, handle)
        self._refusal = refusal

    async def _open(self, attach: Composite) -> dict[str, Any]:
        raise Amqp1Error.of(self._refusal)

    async def flow(self, frame: Composite) -> None:
        """Do nothing, because the link has ended."""


class _Answer(NamedTuple):
    """The pending answer to a settlement: `state` if `is_committed` turns out true, or else `refusal`."""

    first: int
    last: int
    refusal: Amqp1Error
    is_committed: asyncio.Future[bool] | None = None
    state: Any = None


class ServiceBusSession(AmqpSession):
    """One AMQP session of a Service Bus client. It is unrelated to Service Bus's message sessions."""

    def __init__(self, client: Client, channel: int, begin: Composite, owner: Owner) -> None:
        super().__init__(client, Transactions(), channel, begin)
        self._owner, self._answers = owner, list[_Answer]()
        self._addresses: dict[int, str] = {}
        """The address of each link that is not for `$cbs`, by its handle."""
        self._attaching: dict[Link, asyncio.Task[None]] = {}
        self._early_flows: dict[Link, Composite] = {}
        self._tasks = TaskOwner(partial(_end_for_defect, client), handles_defects=True)

    def receivers_of(self, entity: str) -> list[Receiver]:
        """Return the open links on which the client receives from an entity."""
        self._client.work += len(self._links)
        found = [each for each in self._links.values() if isinstance(each, Receiver)]
        return [each for each in found if each.entity == entity and not each.is_ended]

    def addresses(self) -> list[str]:
        """Return the addresses of the open links that need a token."""
        handles = (handle for handle, link in self._links.items() if not link.is_ended)
        return [self._addresses[each] for each in handles if each in self._addresses]

    def _link_for(self, handle: int, attach: Composite) -> Link:
        try:
            address, window = self._address_of(attach), self._window
        except Amqp1Error as error:
            return _Refused(self._window, handle, Amqp1Error.of(error))
        if address != CBS:
            self._addresses[handle] = address
        if address == CBS or address.endswith(MANAGEMENT):
            if attach.is_receiver:
                return Responses(window, handle, address)
            return Requests(window, handle, address, self._links, self._owner.respond)
        if attach.is_receiver:
            kind = SessionReceiver if FILTER in (attach.source.filter or ()) else Receiver
            return kind(window, handle, self._unsettled, address)
        return Sender(window, handle, address)

    def _address_of(self, attach: Composite) -> str:
        wanted = "source" if attach.is_receiver else "target"
        kind = getattr(terminus := getattr(attach, wanted), "kind", None)
        if kind == "coordinator":
            raise unsupported(NO_TRANSACTIONS)
        address = entity_name(terminus.address or "") if kind == wanted else ""
        if not 0 < len(address.removesuffix(MANAGEMENT).encode()) <= TEXT_BYTES_MAX:
            raise invalid(f"the {wanted} {address!a:.60} must have 1 to {TEXT_BYTES_MAX} bytes")
        if address != CBS:
            self._owner.require_token(address)
        return address

    # Attaches that wait.

    async def _pass_on(self, link: Link, frame: Composite, payload: bytes) -> None:
        if frame.kind == "attach" and isinstance(link, Receiver) and link.attaches_slowly:
            task = self._tasks.start(self._attach_slowly(link, frame), "attach a receiver")
            assert task is not None
            self._attaching[link] = task
            await asyncio.sleep(0)  # The task must begin, so that it can answer if it is cancelled.
        elif link not in self._attaching:
            await super()._pass_on(link, frame, payload)
        elif frame.kind == "flow":
            frame.properties = None
            self._early_flows[link] = frame

    async def _attach_slowly(self, link: Link, frame: Composite) -> None:
        try:
            await super()._pass_on(link, frame, b"")
        except asyncio.CancelledError:
            if not link.is_ended:  # The client has detached, and an attach must precede the answer.
                fields = {"name": frame.name, "handle": link.handle, "target": frame.target}
                self._window.send("attach", is_receiver=False, initial_delivery_count=0, **fields)
            raise
        else:
            while flow := self._early_flows.pop(link, None):
                await super()._pass_on(link, flow, b"")
        finally:
            del self._attaching[link]
            self._early_flows.pop(link, None)

    async def _detach(self, link: Link, frame: Composite) -> None:
        await end(self._attaching.get(link))
        await super()._detach(link, frame)
        self._addresses.pop(link.handle, None)

    # Settlements.

    def _settle(self, frame: Composite) -> None:
        if not (frame.settled or verdict_of(frame.state) or hasattr(frame.state, "txn_id")):
            return
        first, last = frame.first, frame.first if frame.last is None else frame.last
        answers = [self._apply(each, frame) for each in self._take(first, last)]
        if not frame.settled:
            if len(answers) <= (last - first) & SERIAL_MASK:
                answers.append(_Answer(first, last, lock_lost()))
            self._answers += answers
            self.owed.append(frame)

    def _apply(self, sent: Sent, frame: Composite) -> _Answer:
        link, ids = sent.link, (sent.delivery_id, sent.delivery_id)
        assert isinstance(link, Receiver)
        try:
            outcome, changes = _meaning_of(frame.state)
            result = self._client.session.locks.settle(link.tokens[sent.number], outcome, changes)
        except REFUSALS as error:
            link.expect(sent)
            if (refusal := Amqp1Error.of(error)).code is not Condition.UNAUTHORIZED_ACCESS:
                # After most other conditions, Go's SDK reconnects and then reports success.
                refusal.code = Condition.NOT_ALLOWED
            if frame.settled:  # The client expects no answer, so only ending the link can tell it.
                link.failed(refusal)
            return _Answer(*ids, refusal)
        return _Answer(*ids, link.lock_lost(), result, frame.state and compose(frame.state.kind))

    async def settle_owed(self) -> None:
        answers, self._answers, self.owed = self._answers, [], []
        for first, last, refusal, is_committed, confirmation in answers:
            state = confirmation
            if is_committed is None or not await asyncio.shield(is_committed):
                self._client.refused(refusal.code.name)
                state = compose("rejected", error=compose_error(refusal))
            self._window.send(
                "disposition", is_receiver=False, first=first, last=last, settled=True, state=state
            )

    async def until_answered(self) -> None:
        for each in [link for link in self._links.values() if isinstance(link, Sender)]:
            await each.channel.publisher.until_stored()
        await self.settle_owed()

    def release(self, outcome: Outcome) -> list[Link]:
        for task in self._attaching.values():
            task.cancel()
        return super().release(outcome)


def _meaning_of(state: Composite | None) -> tuple[Outcome, Table | None]:
    if hasattr(state, "txn_id"):
        raise unsupported(NO_TRANSACTIONS)
    if (outcome := verdict_of(state) or "unseen") == "undeliverable":
        raise unsupported(NO_DEFERRAL)
    if state and state.kind == "modified":  # Most SDKs abandon without setting delivery-failed.
        return "requeued", changes_of("requeued", state.annotations)
    error = getattr(state, "error", None)
    return outcome, changes_of(outcome, getattr(error, "info", None))


def _end_for_defect(client: Client, error: BaseException) -> None:
    client.end(Amqp1Error.of(to_streamlog_error(error)))
