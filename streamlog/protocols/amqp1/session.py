"""Handles the frames of one AMQP 1.0 session, and passes the frames for a link on to that link.

Invariant: a detach, an end, a close and a disposition that awaits the node's settlement are
answered only after the earlier messages are stored and the earlier outcomes are committed.
"""

from __future__ import annotations

from itertools import groupby
from typing import Final

from streamlog.messaging.session import MessagingChannel, SettleOutcome
from streamlog.protocols.amqp1.consuming import (
    ConsumerLink,
    UnsettledDelivery,
    outcome_of_delivery_state,
)
from streamlog.protocols.amqp1.errors import (
    REFUSAL_ERRORS,
    Amqp1Condition,
    Amqp1Error,
    limit_exceeded_error,
)
from streamlog.protocols.amqp1.frames import SERIAL_MASK, Composite
from streamlog.protocols.amqp1.links import Amqp1Link, IncomingLink
from streamlog.protocols.amqp1.publishing import ProducerLink, SessionConfirmListener
from streamlog.protocols.amqp1.transactions import Amqp1OpenTransactions, CoordinatorLink
from streamlog.protocols.amqp1.window import WINDOW_FRAMES, Amqp1ConnectionContext, SessionWindow

LINKS_MAX: Final = 4_096


def outcome_for_unsettled_on_close(frame: Composite) -> SettleOutcome:
    """Return how to requeue the messages that are unsettled at a `detach`, `end` or `close` frame.

    If the frame has an error, they count as failed deliveries. Otherwise the client has settled every
    message that its application saw. The rest were only prefetched, so they do not count as delivered.
    """
    return "requeued" if frame.error else "unseen"


class AmqpSession:
    """One AMQP 1.0 session with its links. An error that its methods raise ends the connection."""

    def __init__(
        self,
        client: Amqp1ConnectionContext,
        transactions: Amqp1OpenTransactions,
        channel: int,
        begin: Composite,
    ) -> None:
        self._client = client
        self._transactions = transactions
        self._window = SessionWindow(client, channel, begin)
        self._confirms = SessionConfirmListener()
        self._channel: MessagingChannel | None = None
        self._links: dict[int, Amqp1Link] = {}
        self._unsettled_deliveries: dict[int, UnsettledDelivery] = {}
        self._links_with_uncommitted_outcomes: dict[ConsumerLink, None] = {}
        self.unanswered_dispositions: list[Composite] = []
        """The `disposition` frames that the client sent unsettled, and that the node has not answered yet.

        The node settles them once their outcomes, such as acknowledgements, are committed.
        """
        self._window.send_frame(
            "begin",
            remote_channel=channel,
            next_outgoing_id=0,
            incoming_window=WINDOW_FRAMES,
            outgoing_window=WINDOW_FRAMES,
            handle_max=LINKS_MAX - 1,
        )

    async def handle_frame(self, frame: Composite, payload: bytes) -> None:
        """Handle an `attach`, `flow`, `transfer`, `disposition` or `detach` frame of this session."""
        match frame.kind:
            case "transfer":
                self._window.next_incoming_id += 1
                await self._pass_to_link(self._find_link(frame), frame, payload)
            case "disposition":
                if frame.is_receiver:
                    self._handle_disposition(frame)
            case "flow":
                self._window.handle_flow(frame)
                if frame.handle is not None:
                    await self._pass_to_link(self._find_link(frame), frame, payload)
                elif frame.echo:
                    self._window.send_flow()
            case "attach":
                link = self._links[frame.handle] = self._create_link_within_limits(frame)
                await self._pass_to_link(link, frame, payload)
            case "detach":
                await self._handle_detach(self._find_link(frame), frame)
            case frame_kind:
                raise Amqp1Error(
                    Amqp1Condition.ILLEGAL_STATE, f"{frame_kind} is not allowed in an open session"
                )

    async def _pass_to_link(self, link: Amqp1Link, frame: Composite, payload: bytes) -> None:
        try:
            if link.is_ended:
                return
            if frame.kind == "flow":
                await link.handle_flow(frame)
            elif frame.kind == "attach":
                await link.handle_attach(frame)
            elif isinstance(link, IncomingLink):
                await link.handle_transfer(frame, payload)
            else:
                link.on_failed(
                    Amqp1Error(Amqp1Condition.ILLEGAL_STATE, "a receiver cannot send messages")
                )
        except REFUSAL_ERRORS as error:
            link.on_failed(error)
        finally:
            if link.is_ended and frame.kind == "transfer":
                self._transactions.mark_rollback_only(frame, "its link has ended")

    def _find_link(self, frame: Composite) -> Amqp1Link:
        if (link := self._links.get(frame.handle)) is None:
            raise Amqp1Error(
                Amqp1Condition.UNATTACHED_HANDLE, f"no link has the handle {frame.handle}"
            )
        return link

    def _create_link_within_limits(self, attach: Composite) -> Amqp1Link:
        if (handle := attach.handle) in self._links:
            raise Amqp1Error(Amqp1Condition.HANDLE_IN_USE, f"another link has the handle {handle}")
        if max(handle, self._client.link_count) >= LINKS_MAX:
            raise limit_exceeded_error(
                LINKS_MAX, "links for a connection, with handles below that number"
            )
        self._client.link_count += 1
        return self._create_link(handle, attach)

    def _create_link(self, handle: int, attach: Composite) -> Amqp1Link:
        if attach.is_receiver:
            return ConsumerLink(self._window, handle, self._unsettled_deliveries)
        self._channel = self._channel or self._client.session.open_channel(self._confirms)
        if attach.target and attach.target.kind == "coordinator":
            return CoordinatorLink(self._window, handle, self._channel, self._transactions)
        return ProducerLink(self._window, handle, self._channel, self._confirms, self._transactions)

    async def _handle_detach(self, link: Amqp1Link, frame: Composite) -> None:
        await self.wait_for_dispositions()
        must_answer = not link.is_ended
        refusal = None
        link.release(outcome_for_unsettled_on_close(frame))
        del self._links[link.handle]
        self._client.link_count -= 1
        try:  # A link that has failed must not delete its durable subscription.
            await link.finish_detach(
                is_closed=must_answer and bool(frame.closed) and not frame.error
            )
        except REFUSAL_ERRORS as error:
            refusal = Amqp1Error.from_error(error)
        if must_answer:
            link.send_detach(refusal, is_closed=bool(frame.closed))

    def _handle_disposition(self, frame: Composite) -> None:
        state = frame.state
        transaction = None
        if state and state.kind == "transactional-state":
            state, transaction = state.outcome, self._transactions[state.txn_id]
        if (outcome := outcome_of_delivery_state(state)) is None and not frame.settled:
            return
        popped_deliveries = self._pop_unsettled(
            frame.first, frame.first if frame.last is None else frame.last
        )
        if transaction and not popped_deliveries:
            transaction.failure = "an acknowledged message has already returned to its queue"
        for link, deliveries in groupby(popped_deliveries, lambda delivery: delivery.link):
            if transaction:
                transaction.settle(list(deliveries), outcome, is_settled=bool(frame.settled))
            else:
                link.settle(list(deliveries), outcome)
                if not frame.settled:
                    self._links_with_uncommitted_outcomes[link] = None
        if popped_deliveries and not (transaction or frame.settled):
            self.unanswered_dispositions.append(frame)

    def _pop_unsettled(
        self, first_delivery_id: int, last_delivery_id: int
    ) -> list[UnsettledDelivery]:
        """Remove and return the unsettled deliveries with ids from `first_delivery_id` to `last_delivery_id`, inclusive."""
        deliveries_by_id = self._unsettled_deliveries
        delivery_id_distance = (last_delivery_id - first_delivery_id) & SERIAL_MASK
        if delivery_id_distance > SERIAL_MASK // 2:
            raise Amqp1Error(
                Amqp1Condition.INVALID_FIELD,
                f"a disposition runs backward from {first_delivery_id} to {last_delivery_id}",
            )
        self._client.work_since_yield += min(delivery_id_distance, len(deliveries_by_id))
        if delivery_id_distance < len(deliveries_by_id):
            delivery_ids = [
                delivery_id & SERIAL_MASK
                for delivery_id in range(
                    first_delivery_id, first_delivery_id + delivery_id_distance + 1
                )
            ]
        else:
            delivery_ids = [
                delivery_id
                for delivery_id in deliveries_by_id
                if (delivery_id - first_delivery_id) & SERIAL_MASK <= delivery_id_distance
            ]
        return [
            deliveries_by_id.pop(delivery_id)
            for delivery_id in delivery_ids
            if delivery_id in deliveries_by_id
        ]

    async def answer_dispositions(self) -> None:
        """Confirm the client's acknowledgements that it sent as unsettled dispositions.

        This waits until their outcomes are committed, and then sends a settled disposition for each.
        """
        while self._links_with_uncommitted_outcomes:
            await self._links_with_uncommitted_outcomes.popitem()[0].channel.flush()
        for disposition in self.unanswered_dispositions:
            self._window.send_frame(
                "disposition", **vars(disposition) | {"is_receiver": False, "settled": True}
            )
        self.unanswered_dispositions.clear()

    async def wait_for_dispositions(self) -> None:
        """Wait until the client has been sent every disposition that it expects."""
        if self._channel:
            await self._channel.publisher.wait_until_stored()
        await self.answer_dispositions()

    def release(self, outcome: SettleOutcome) -> list[Amqp1Link]:
        """End the session and its links at once, and give all unsettled deliveries this outcome.

        Return the links, so that the caller can wait for their `finish_detach`.
        """
        links = list(self._links.values())
        self._links = {}
        self._client.link_count -= len(links)
        for link in links:
            link.release(outcome)
        if self._channel:
            self._channel.close()
        self._confirms.unconfirmed.clear()
        return links
