"""Chooses the links of an AMQP session by their addresses, and answers the client's settlements.

Invariants:
- A link is attached only to `$cbs`, or to an address that the connection's tokens allow.
- A settlement is confirmed only after it has been committed.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any, NamedTuple, Protocol

from replication.tasks import TaskOwner, cancel_and_wait
from streamlog.messaging.session import SettleOutcome
from streamlog.model.messaging.entities import entity_name
from streamlog.model.messaging.envelope import TEXT_BYTES_MAX
from streamlog.model.messaging.values import Table
from streamlog.protocols.amqp1.consuming import UnsettledDelivery, outcome_of_delivery_state
from streamlog.protocols.amqp1.errors import (
    REFUSAL_ERRORS,
    Amqp1Condition,
    Amqp1Error,
    unsupported_error,
)
from streamlog.protocols.amqp1.frames import (
    SERIAL_MASK,
    Composite,
    build_composite,
    build_error_composite,
)
from streamlog.protocols.amqp1.links import Amqp1Link
from streamlog.protocols.amqp1.session import AmqpSession
from streamlog.protocols.amqp1.transactions import Amqp1OpenTransactions
from streamlog.protocols.amqp1.window import Amqp1ConnectionContext, SessionWindow
from streamlog.protocols.servicebus.errors import (
    DEFERRAL_UNSUPPORTED_MESSAGE,
    NO_TRANSACTIONS,
    argument_error,
    lock_lost_error,
)
from streamlog.protocols.servicebus.operations import property_changes
from streamlog.protocols.servicebus.receiving import BusReceiverLink
from streamlog.protocols.servicebus.requests import (
    CBS_ADDRESS,
    MANAGEMENT_SUFFIX,
    ManagementRequestLink,
    ManagementResponseLink,
    Response,
)
from streamlog.protocols.servicebus.sending import BusSenderLink
from streamlog.protocols.servicebus.sessions import SESSION_FILTER, SessionReceiver
from streamlog.serving.error_mapping import to_streamlog_error


class BusSessionOwner(Protocol):
    """The methods of a Service Bus connection that its AMQP sessions use."""

    def require_token(self, address: str) -> None:
        """Raise Amqp1Error unless the connection has sent a token for this address."""

    async def respond(self, address: str, operation: str, body: Any) -> Response:
        """Handle a request to `$cbs` (token login) or `$management`, and return the response's body."""


class _RefusedLink(Amqp1Link):
    """A placeholder for a link whose attach must fail. It sends the client the stored error."""

    def __init__(self, window: SessionWindow, handle: int, refusal: Amqp1Error) -> None:
        super().__init__(window, handle)
        self._refusal = refusal

    async def _open_source_or_target(self, attach: Composite) -> dict[str, Any]:
        raise Amqp1Error.from_error(self._refusal)

    async def handle_flow(self, frame: Composite) -> None:
        """Do nothing, because the link has ended."""


class _SettlementAnswer(NamedTuple):
    """The reply that the node owes a client for completing, abandoning or dead-lettering messages.

    The reply is the delivery state `state` if `is_committed` resolves to True, or else the error
    `refusal`.
    """

    first: int
    last: int
    refusal: Amqp1Error
    is_committed: asyncio.Future[bool] | None = None
    state: Any = None


class ServiceBusSession(AmqpSession):
    """One AMQP session of a Service Bus client. It is unrelated to Service Bus's message sessions."""

    def __init__(
        self, client: Amqp1ConnectionContext, channel: int, begin: Composite, owner: BusSessionOwner
    ) -> None:
        super().__init__(client, Amqp1OpenTransactions(), channel, begin)
        self._service_bus_connection = owner
        self._pending_settlement_replies = list[_SettlementAnswer]()
        self._addresses: dict[int, str] = {}
        """The address of each link that is not for `$cbs`, by its handle."""
        self._attach_tasks: dict[Amqp1Link, asyncio.Task[None]] = {}
        self._flow_frames_awaiting_attach: dict[Amqp1Link, Composite] = {}
        self._tasks = TaskOwner(partial(_close_connection_after_bug, client), handles_defects=True)

    def receivers_of(self, entity: str) -> list[BusReceiverLink]:
        """Return this session's open links that receive from the queue or subscription `entity`."""
        self._client.work_since_yield += len(self._links)
        receivers = [link for link in self._links.values() if isinstance(link, BusReceiverLink)]
        return [
            receiver
            for receiver in receivers
            if receiver.entity == entity and not receiver.is_ended
        ]

    def addresses_requiring_token(self) -> list[str]:
        """Return the addresses of this session's open links, except `$cbs`, which needs no token."""
        handles = (handle for handle, link in self._links.items() if not link.is_ended)
        return [self._addresses[handle] for handle in handles if handle in self._addresses]

    def _create_link(self, handle: int, attach: Composite) -> Amqp1Link:
        try:
            address = self._authorized_address_of(attach)
            window = self._window
        except Amqp1Error as error:
            return _RefusedLink(self._window, handle, Amqp1Error.from_error(error))
        if address != CBS_ADDRESS:
            self._addresses[handle] = address
        if address == CBS_ADDRESS or address.endswith(MANAGEMENT_SUFFIX):
            if attach.is_receiver:
                return ManagementResponseLink(window, handle, address)
            return ManagementRequestLink(
                window, handle, address, self._links, self._service_bus_connection.respond
            )
        if attach.is_receiver:
            link_class = (
                SessionReceiver
                if SESSION_FILTER in (attach.source.filter or ())
                else BusReceiverLink
            )
            return link_class(window, handle, self._unsettled_deliveries, address)
        return BusSenderLink(window, handle, address)

    def _authorized_address_of(self, attach: Composite) -> str:
        terminus_name = "source" if attach.is_receiver else "target"
        terminus_type = getattr(terminus := getattr(attach, terminus_name), "kind", None)
        if terminus_type == "coordinator":
            raise unsupported_error(NO_TRANSACTIONS)
        address = entity_name(terminus.address or "") if terminus_type == terminus_name else ""
        if not 0 < len(address.removesuffix(MANAGEMENT_SUFFIX).encode()) <= TEXT_BYTES_MAX:
            raise argument_error(
                f"the {terminus_name} {address!a:.60} must have 1 to {TEXT_BYTES_MAX} bytes"
            )
        if address != CBS_ADDRESS:
            self._service_bus_connection.require_token(address)
        return address

    # Attaches that wait.

    async def _pass_to_link(self, link: Amqp1Link, frame: Composite, payload: bytes) -> None:
        if frame.kind == "attach" and isinstance(link, BusReceiverLink) and link.attaches_slowly:
            task = self._tasks.start(self._attach_in_background(link, frame), "attach a receiver")
            assert task is not None
            self._attach_tasks[link] = task
            await asyncio.sleep(0)  # The task must begin, so that it can answer if it is cancelled.
        elif link not in self._attach_tasks:
            await super()._pass_to_link(link, frame, payload)
        elif frame.kind == "flow":
            frame.properties = None
            self._flow_frames_awaiting_attach[link] = frame

    async def _attach_in_background(self, link: Amqp1Link, frame: Composite) -> None:
        try:
            await super()._pass_to_link(link, frame, b"")
        except asyncio.CancelledError:
            if not link.is_ended:  # The client has detached, and an attach must precede the answer.
                fields = {"name": frame.name, "handle": link.handle, "target": frame.target}
                self._window.send_frame(
                    "attach", is_receiver=False, initial_delivery_count=0, **fields
                )
            raise
        else:
            while flow := self._flow_frames_awaiting_attach.pop(link, None):
                await super()._pass_to_link(link, flow, b"")
        finally:
            del self._attach_tasks[link]
            self._flow_frames_awaiting_attach.pop(link, None)

    async def _handle_detach(self, link: Amqp1Link, frame: Composite) -> None:
        await cancel_and_wait(self._attach_tasks.get(link))
        await super()._handle_detach(link, frame)
        self._addresses.pop(link.handle, None)

    # Settlements.

    def _handle_disposition(self, frame: Composite) -> None:
        if not (
            frame.settled
            or outcome_of_delivery_state(frame.state)
            or hasattr(frame.state, "txn_id")
        ):
            return
        first_delivery_id = frame.first
        last_delivery_id = frame.first if frame.last is None else frame.last
        settlement_replies = [
            self._apply_settlement(delivery, frame)
            for delivery in self._pop_unsettled(first_delivery_id, last_delivery_id)
        ]
        if not frame.settled:
            if len(settlement_replies) <= (last_delivery_id - first_delivery_id) & SERIAL_MASK:
                settlement_replies.append(
                    _SettlementAnswer(first_delivery_id, last_delivery_id, lock_lost_error())
                )
            self._pending_settlement_replies += settlement_replies
            self.unanswered_dispositions.append(frame)

    def _apply_settlement(self, delivery: UnsettledDelivery, frame: Composite) -> _SettlementAnswer:
        link = delivery.link
        first_and_last_id = (delivery.delivery_id, delivery.delivery_id)
        assert isinstance(link, BusReceiverLink)
        try:
            outcome, changed_headers = _parse_outcome_and_new_properties(frame.state)
            is_committed_future = self._client.session.locks.settle(
                link.lock_tokens[delivery.number], outcome, changed_headers
            )
        except REFUSAL_ERRORS as error:
            link.track_unsettled(delivery)
            if (
                refusal := Amqp1Error.from_error(error)
            ).code is not Amqp1Condition.UNAUTHORIZED_ACCESS:
                # After most other conditions, Go's SDK reconnects and then reports success.
                refusal.code = Amqp1Condition.NOT_ALLOWED
            if frame.settled:  # The client expects no answer, so only ending the link can tell it.
                link.on_failed(refusal)
            return _SettlementAnswer(*first_and_last_id, refusal)
        return _SettlementAnswer(
            *first_and_last_id,
            link.new_lock_lost_error(),
            is_committed_future,
            frame.state and build_composite(frame.state.kind),
        )

    async def answer_dispositions(self) -> None:
        settlement_replies = self._pending_settlement_replies
        self._pending_settlement_replies = []
        self.unanswered_dispositions = []
        for (
            first_delivery_id,
            last_delivery_id,
            refusal,
            is_committed,
            confirmation,
        ) in settlement_replies:
            state = confirmation
            if is_committed is None or not await asyncio.shield(is_committed):
                self._client.count_refusal(refusal.code.name)
                state = build_composite("rejected", error=build_error_composite(refusal))
            self._window.send_frame(
                "disposition",
                is_receiver=False,
                first=first_delivery_id,
                last=last_delivery_id,
                settled=True,
                state=state,
            )

    async def wait_for_dispositions(self) -> None:
        for sender in [link for link in self._links.values() if isinstance(link, BusSenderLink)]:
            await sender.channel.publisher.wait_until_stored()
        await self.answer_dispositions()

    def release(self, outcome: SettleOutcome) -> list[Amqp1Link]:
        for task in self._attach_tasks.values():
            task.cancel()
        return super().release(outcome)


def _parse_outcome_and_new_properties(
    state: Composite | None,
) -> tuple[SettleOutcome, Table | None]:
    if hasattr(state, "txn_id"):
        raise unsupported_error(NO_TRANSACTIONS)
    if (outcome := outcome_of_delivery_state(state) or "unseen") == "undeliverable":
        raise unsupported_error(DEFERRAL_UNSUPPORTED_MESSAGE)
    if state and state.kind == "modified":  # Most SDKs abandon without setting delivery-failed.
        return "requeued", property_changes("requeued", state.annotations)
    error = getattr(state, "error", None)
    return outcome, property_changes(outcome, getattr(error, "info", None))


def _close_connection_after_bug(client: Amqp1ConnectionContext, error: BaseException) -> None:
    client.end_connection(Amqp1Error.from_error(to_streamlog_error(error)))
