"""Provides the link on which a client receives from a queue or a subscription.

Each link has its own channel of the core, so that a lost permission ends only that link.

Invariant: the messages that wait in a link never exceed its credit.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any, Final, Literal, NamedTuple
from urllib.parse import quote

from streamlog.messaging.session import Interest, Outcome, Subscription
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import CONSUMER_TIMEOUT_MS, TTL_MS_MAX
from streamlog.model.messaging.envelope import Envelope, expiration_ms
from streamlog.model.messaging.names import TEMPORARY_PREFIX, check_name
from streamlog.protocols.amqp1.errors import Amqp1Error, Condition, exceeded, malformed, unsupported
from streamlog.protocols.amqp1.frames import Composite, compose
from streamlog.protocols.amqp1.links import Link, NoListener
from streamlog.protocols.amqp1.messages import message_of
from streamlog.protocols.amqp1.values import Described
from streamlog.protocols.amqp1.window import FRAME_WORK, Window
from streamlog.v1.record_pb2 import Record

WAITING_BYTES_MAX: Final = 1 << 20
"""A link takes no more messages from its queue while this many bytes wait to be written."""
UNDELIVERABLE_MAX: Final = 1_000
_SELECTOR: Final = (0x468C_0000_0004, "apache.org:selector-filter:string")
_NO_LOCAL: Final = (0x468C_0000_0003, "apache.org:no-local-filter:list")

Verdict = Outcome | Literal["undeliverable"]
_VERDICTS: Final[dict[str, Verdict]] = {
    "accepted": "acknowledged", "rejected": "rejected", "released": "unseen",
}  # fmt: skip


def verdict_of(state: Composite | None) -> Verdict | None:
    """Translate a delivery state into the core's outcome. Return None if it is not an outcome."""
    if state is None or state.kind != "modified":
        return _VERDICTS.get(state.kind) if state else None
    if state.undeliverable_here:
        return "undeliverable"
    return "requeued" if state.delivery_failed else "unseen"


class Sent(NamedTuple):
    """A delivery that the client has not settled, with its number in the link's channel."""

    link: Consumer
    delivery_id: int
    number: int
    expires_at_ms: int | None


class Consumer(Link):
    """A link on which the node sends messages to the client. It listens to its own core channel."""

    tag: bytes | None = None

    def __init__(self, window: Window, handle: int, unsettled: dict[int, Sent]) -> None:
        super().__init__(window, handle)
        self.channel, self.unsettled = self.client.session.channel(self), unsettled
        """The unsettled deliveries of the whole session, by their ids."""
        self.transacted: set[int] = set()
        """The numbers of the deliveries settled in open transactions. They keep the channel open."""
        self._ids: dict[int, int] = {}
        self._consumer: Subscription | None = None
        self._interest = Interest()
        self._default: Verdict = "unseen"
        self._waiting: deque[tuple[int, Record, int, int]] = deque()
        """The number, record, count of failed deliveries and size of each unsent message."""
        self._waiting_bytes = self._bytes_max = self._undeliverable = self._last_number = 0
        self.is_presettled = self._is_draining = self._has_dead_letters = self._is_lookup = False

    async def _open(self, attach: Composite) -> dict[str, Any]:
        if (source := attach.source) is None:
            return {"source": await self._look_up(attach)}
        if source.kind != "source":
            raise malformed(f"the source of a link cannot be a {source.kind}")
        address, interest = await self._address_of(source), self._filters_of(source)
        if "::" in address.key and address.exchange:
            raise unsupported(
                f"ADDRESS::QUEUE is not supported, as in {address.key!a}; use a shared subscription"
            )
        if address.exchange:
            self._interest = interest = self._named(interest, attach.name, source)
            if address.key.startswith(TEMPORARY_PREFIX):
                await self.client.session.find(address.key, "take from")
        elif source.distribution_mode == "copy":
            raise unsupported("browsing a queue is not supported; receive with a consumer instead")
        self._consumer = consumer = await self.client.endpoints.consume(
            self.channel, address, attach.name[:200], interest
        )
        if consumer.timeout_ms == CONSUMER_TIMEOUT_MS:  # JMS may keep its prefetch for any time.
            consumer.timeout_ms = TTL_MS_MAX
        self._has_dead_letters = consumer.link.options.dead_letter_exchange is not None
        self.is_presettled, self._bytes_max = attach.snd_settle_mode == 1, attach.max_message_size
        self._default = verdict_of(source.default_outcome) or "unseen"
        return {"source": source}

    def _filters_of(self, source: Composite) -> Interest:
        interest = Interest()
        for name, each in (source.filter or {}).items():
            match each:
                case Described(descriptor, str(text)) if descriptor in _SELECTOR:
                    interest = interest._replace(selector=str(text))
                case Described(descriptor, _) if descriptor in _NO_LOCAL:
                    interest = interest._replace(not_from=self.client.container_id)
                case _:
                    why = f"the filter {name!a:.60} is not supported; use a selector or no-local"
                    raise unsupported(why)
        return interest

    def _named(self, interest: Interest, link_name: str, source: Composite) -> Interest:
        """Name a durable or shared subscription after its link.

        Links that share a subscription add a suffix after "|", which is not part of the name.
        """
        if not ((is_shared := "shared" in source.capabilities) or source.durable):
            return interest
        check_name("subscription", name := link_name.partition("|")[0] if is_shared else link_name)
        scope = "" if "global" in source.capabilities else self.client.container_id
        return interest._replace(
            name=name, client_id=scope, is_durable=bool(source.durable), is_shared=is_shared
        )

    async def _look_up(self, attach: Composite) -> Described:
        """Find the durable subscription that a client wants to delete."""
        wanted = Composite(durable=True, capabilities=attach.desired)
        interest = self._named(Interest(), attach.name, wanted)
        if (found := await self.client.endpoints.describe(interest)) is None:
            why = f"there is no durable subscription named {interest.name!a}"
            raise Amqp1Error(Condition.NOT_FOUND, why)
        self._interest, self._is_lookup = interest, True
        bound_to, _ = found
        address = f"/exchanges/{quote(bound_to.exchange, safe='')}/{quote(bound_to.key, safe='')}"
        return compose("source", address=address, durable=2, expiry_policy="never")

    async def flow(self, frame: Composite) -> None:
        if frame.properties and "txn-id" in frame.properties:
            raise unsupported("transactional acquisition is not supported; settle in a transaction")
        self._take_credit(frame)
        if (consumer := self._consumer) is None:
            if self._credit:
                raise unsupported("a link without a source can only delete its subscription")
            return
        self._is_draining = False
        self._return_waiting(self._credit)
        consumer.allow(self._credit - len(self._waiting))
        if frame.drain:
            await consumer.drain()
            self._is_draining = not self.is_ended
        elif frame.echo:
            self._send_flow()
        self._continue()

    def _continue(self) -> None:
        """Resume the consumer, and answer a drain, once no message waits any more."""
        if self._consumer and not (self._waiting or self.window.sender is self):
            self._consumer.set_paused(is_paused=False)
            if self._is_draining:
                self._delivery_count += self._credit
                self._credit, self._is_draining = 0, False
                self._send_flow(drain=True)

    def _return_waiting(self, kept: int) -> None:
        """Return the newest unsent messages to their queue, so that at most `kept` remain."""
        returned = [self._waiting.pop() for _ in range(len(self._waiting) - kept)]
        self._count_waiting(-sum(size for _, _, _, size in returned))
        self._settle([number for number, _, _, _ in reversed(returned)], "unseen")

    def _count_waiting(self, size: int) -> None:
        self._waiting_bytes += size
        self.window.waiting_bytes += size

    # The window calls these methods.

    def take(self, delivery_id: int) -> bytes | None:
        if not self._waiting:
            return None
        number, record, failures, size = self._waiting[0]
        data, expires_at_ms = self._encode(number, record, failures)
        if self._bytes_max and len(data) > self._bytes_max:
            why = f"a message has {len(data)} bytes, and your max-message-size is {self._bytes_max}"
            self.failed(Amqp1Error(Condition.MESSAGE_SIZE_EXCEEDED, why))
            return None
        self._waiting.popleft()
        self._count_waiting(-size)
        if expires_at_ms and expiration_ms(record) == 0 and self._consumer:
            # It expired before it reached the queue, which passes it to a waiting consumer anyway.
            self._settle([number], "rejected")
            replacements = 0 if self._is_draining else 1
            self._consumer.allow(self._consumer.allowance + replacements)
            self.window.offer(self)
            self._continue()
            return None
        self._delivery_count += 1
        self._credit, self._last_number = self._credit - 1, number
        if not self.is_presettled:
            self.expect(Sent(self, delivery_id, number, expires_at_ms))
        return data

    def _encode(self, number: int, record: Record, failures: int) -> tuple[bytes, int | None]:
        del number
        return message_of(Envelope.of(record), record.value, failures)

    def sent(self) -> None:
        if self.is_presettled:
            self._settle([self._last_number], "acknowledged")
        self._continue()

    # Settlements.

    def expect(self, sent: Sent) -> None:
        """Record a delivery as unsettled, until the client settles it."""
        self.unsettled[sent.delivery_id], self._ids[sent.number] = sent, sent.delivery_id

    def settle(self, deliveries: list[Sent], verdict: Verdict | None) -> None:
        """Apply an outcome, or the link's default, to deliveries that have left `unsettled`.

        The queue would give an undeliverable message straight back. So unless the message has
        expired or can become a dead letter, it stays with the link until the link ends.
        """
        for each in deliveries:
            self._ids.pop(each.number, None)
        consumer = self._consumer
        if verdict == "unseen" and consumer and self.channel.accepts_returns(consumer.link):
            verdict = "returned"  # The queue may delay what a client releases.
        if (verdict := verdict or self._default) == "undeliverable":
            if not self._has_dead_letters:
                now_ms, count = self.client.session.core.clock.wall_ms(), len(deliveries)
                deliveries = [e for e in deliveries if 0 < (e.expires_at_ms or 0) <= now_ms]
                self._undeliverable += count - len(deliveries)
            verdict = "rejected"
        self._settle([each.number for each in deliveries], verdict)
        if self._undeliverable > UNDELIVERABLE_MAX:
            self.failed(exceeded(UNDELIVERABLE_MAX, "undeliverable messages for a link"))
        self._close_if_done()

    def _settle(self, numbers: list[int], outcome: Outcome) -> None:
        if numbers and not self.channel.is_closed:
            self.channel.settle(numbers, outcome)

    def release(self, outcome: Outcome) -> None:
        super().release(outcome)
        consumer, self._consumer = self._consumer, None
        if consumer in self.channel.consumers:
            self.channel.forget(consumer)
        self._settle(
            [n for n, each in self._ids.items() if self.unsettled.pop(each, None)], outcome
        )
        self._ids.clear()
        self._return_waiting(0)
        self.window.withdraw(self)
        self._close_if_done()

    def _close_if_done(self) -> None:
        if self.is_ended and not self.transacted:
            self.channel.close()
            self.channel.listener = NoListener()  # This breaks a reference cycle.

    async def finish(self, *, is_closed: bool) -> None:
        await self.channel.flush()
        await super().finish(is_closed=is_closed)
        if is_closed and self._interest.is_durable:
            try:
                await self.client.endpoints.unsubscribe(self._interest)
            except StreamlogError as error:
                if error.reason is not Reason.DECLARATION_CONFLICT:
                    raise
                if self._is_lookup:
                    why = f"the subscription {self._interest.name!a} still has a consumer"
                    raise Amqp1Error(Condition.RESOURCE_LOCKED, why) from None

    # The core calls these methods, and `failed`.

    def deliver(
        self,
        consumer: Subscription,
        first: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None:
        for number, record in enumerate(records, first):
            self._count_waiting(size := FRAME_WORK + record.ByteSize())
            self._waiting.append((number, record, failures, size))
        consumer.set_paused(is_paused=self._waiting_bytes >= WAITING_BYTES_MAX)
        self.window.offer(self)

    def cancelled(self, consumer: Subscription) -> None:
        self.failed(Amqp1Error(Condition.RESOURCE_DELETED, consumer.why_cancelled))

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        """Do nothing, because this channel does not publish."""
