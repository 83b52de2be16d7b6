"""Handles the frames of one session, and passes those of a link on to that link.

Invariant: a detach, an end, a close and a disposition that awaits the node's settlement are answered
only after the earlier messages are stored and the earlier outcomes are committed.
"""

from __future__ import annotations

from itertools import groupby
from typing import Final

from streamlog.messaging.session import Channel, Outcome
from streamlog.protocols.amqp1.consuming import Consumer, Sent, verdict_of
from streamlog.protocols.amqp1.errors import REFUSALS, Amqp1Error, Condition, exceeded
from streamlog.protocols.amqp1.frames import SERIAL_MASK, Composite
from streamlog.protocols.amqp1.links import Incoming, Link
from streamlog.protocols.amqp1.publishing import Confirms, Producer
from streamlog.protocols.amqp1.transactions import Coordinator, Transactions
from streamlog.protocols.amqp1.window import WINDOW_FRAMES, Client, Window

LINKS_MAX: Final = 4_096


def outcome_after(frame: Composite) -> Outcome:
    """Return the outcome of the deliveries that a detach, an end or a close leaves unsettled.

    A client that leaves gracefully has settled all that its application saw. The rest was only
    prefetched, so it does not count as delivered.
    """
    return "requeued" if frame.error else "unseen"


class AmqpSession:
    """One AMQP 1.0 session with its links. An error that its methods raise ends the connection."""

    def __init__(
        self, client: Client, transactions: Transactions, channel: int, begin: Composite
    ) -> None:
        self._client, self._transactions = client, transactions
        self._window, self._confirms = Window(client, channel, begin), Confirms()
        self._channel: Channel | None = None
        self._links: dict[int, Link] = {}
        self._unsettled: dict[int, Sent] = {}
        self._unflushed: dict[Consumer, None] = {}
        self.owed: list[Composite] = []
        """The client's unsettled dispositions. The node answers them once they are committed."""
        self._window.send(
            "begin",
            remote_channel=channel,
            next_outgoing_id=0,
            incoming_window=WINDOW_FRAMES,
            outgoing_window=WINDOW_FRAMES,
            handle_max=LINKS_MAX - 1,
        )

    async def handle(self, frame: Composite, payload: bytes) -> None:
        """Handle any frame between the session's begin and its end."""
        match frame.kind:
            case "transfer":
                self._window.next_incoming_id += 1
                await self._pass_on(self._link(frame), frame, payload)
            case "disposition":
                if frame.is_receiver:
                    self._settle(frame)
            case "flow":
                self._window.update(frame)
                if frame.handle is not None:
                    await self._pass_on(self._link(frame), frame, payload)
                elif frame.echo:
                    self._window.send_flow()
            case "attach":
                link = self._links[frame.handle] = self._new_link(frame)
                await self._pass_on(link, frame, payload)
            case "detach":
                await self._detach(self._link(frame), frame)
            case other:
                raise Amqp1Error(
                    Condition.ILLEGAL_STATE, f"{other} is not allowed in an open session"
                )

    async def _pass_on(self, link: Link, frame: Composite, payload: bytes) -> None:
        try:
            if link.is_ended:
                return
            if frame.kind == "flow":
                await link.flow(frame)
            elif frame.kind == "attach":
                await link.attach(frame)
            elif isinstance(link, Incoming):
                await link.transfer(frame, payload)
            else:
                link.failed(Amqp1Error(Condition.ILLEGAL_STATE, "a receiver cannot send messages"))
        except REFUSALS as error:
            link.failed(error)
        finally:
            if link.is_ended and frame.kind == "transfer":
                self._transactions.spoil(frame, "its link has ended")

    def _link(self, frame: Composite) -> Link:
        if (link := self._links.get(frame.handle)) is None:
            raise Amqp1Error(Condition.UNATTACHED_HANDLE, f"no link has the handle {frame.handle}")
        return link

    def _new_link(self, attach: Composite) -> Link:
        if (handle := attach.handle) in self._links:
            raise Amqp1Error(Condition.HANDLE_IN_USE, f"another link has the handle {handle}")
        if max(handle, self._client.links) >= LINKS_MAX:
            raise exceeded(LINKS_MAX, "links for a connection, with handles below that number")
        self._client.links += 1
        return self._link_for(handle, attach)

    def _link_for(self, handle: int, attach: Composite) -> Link:
        if attach.is_receiver:
            return Consumer(self._window, handle, self._unsettled)
        self._channel = self._channel or self._client.session.channel(self._confirms)
        if attach.target and attach.target.kind == "coordinator":
            return Coordinator(self._window, handle, self._channel, self._transactions)
        return Producer(self._window, handle, self._channel, self._confirms, self._transactions)

    async def _detach(self, link: Link, frame: Composite) -> None:
        await self.until_answered()
        is_owed, refusal = not link.is_ended, None
        link.release(outcome_after(frame))
        del self._links[link.handle]
        self._client.links -= 1
        try:  # A link that has failed must not delete its durable subscription.
            await link.finish(is_closed=is_owed and bool(frame.closed) and not frame.error)
        except REFUSALS as error:
            refusal = Amqp1Error.of(error)
        if is_owed:
            link.send_detach(refusal, is_closed=bool(frame.closed))

    def _settle(self, frame: Composite) -> None:
        state, work = frame.state, None
        if state and state.kind == "transactional-state":
            state, work = state.outcome, self._transactions[state.txn_id]
        if (verdict := verdict_of(state)) is None and not frame.settled:
            return
        taken = self._take(frame.first, frame.first if frame.last is None else frame.last)
        if work and not taken:
            work.failure = "an acknowledged message has already returned to its queue"
        for link, deliveries in groupby(taken, lambda each: each.link):
            if work:
                work.settle(list(deliveries), verdict, is_settled=bool(frame.settled))
            else:
                link.settle(list(deliveries), verdict)
                if not frame.settled:
                    self._unflushed[link] = None
        if taken and not (work or frame.settled):
            self.owed.append(frame)

    def _take(self, first: int, last: int) -> list[Sent]:
        """Remove and return the unsettled deliveries with ids from `first` to `last`, inclusive."""
        unsettled, span = self._unsettled, (last - first) & SERIAL_MASK
        if span > SERIAL_MASK // 2:
            raise Amqp1Error(
                Condition.INVALID_FIELD, f"a disposition runs backward from {first} to {last}"
            )
        self._client.work += min(span, len(unsettled))
        if span < len(unsettled):
            ids = [each & SERIAL_MASK for each in range(first, first + span + 1)]
        else:
            ids = [each for each in unsettled if (each - first) & SERIAL_MASK <= span]
        return [unsettled.pop(each) for each in ids if each in unsettled]

    async def settle_owed(self) -> None:
        """Wait until the outcomes in `owed` are committed, and settle their deliveries."""
        while self._unflushed:
            await self._unflushed.popitem()[0].channel.flush()
        for each in self.owed:
            self._window.send("disposition", **vars(each) | {"is_receiver": False, "settled": True})
        self.owed.clear()

    async def until_answered(self) -> None:
        """Wait until the client has been sent every disposition that it expects."""
        if self._channel:
            await self._channel.publisher.until_stored()
        await self.settle_owed()

    def release(self, outcome: Outcome) -> list[Link]:
        """End the session at once, and return its links."""
        links, self._links = list(self._links.values()), {}
        self._client.links -= len(links)
        for each in links:
            each.release(outcome)
        if self._channel:
            self._channel.close()
        self._confirms.awaited.clear()
        return links
