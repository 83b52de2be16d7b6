"""Publishes QoS 2 messages, retained messages and wills exactly once, to hubs, topics and queues.

One commit stores a message's receipt, its copies, and a *forward* for each other destination. The
forwards of a destination are sent in batches, each with a *stamp* that identifies a repetition.

A retained message goes to the central hub first, and only then to the other hubs. Until it has
arrived there, its publisher's later messages take the same route, so that they keep their order.

Invariant: a batch's stamp is committed before the batch is sent, so the hub's next leader repeats
exactly the same batch.
"""

from __future__ import annotations

import zlib
from collections import Counter, deque
from itertools import islice, takewhile
from typing import Final

from streamlog.messaging.catalog.router import route
from streamlog.messaging.hub.audiences import Audiences
from streamlog.messaging.hub.directory import CENTRAL, hub_of, subscribers_at
from streamlog.messaging.hub.mailboxes import PACKET_IDS
from streamlog.messaging.hub.rows import (
    ROW_BYTES,
    Commit,
    Forward,
    Message,
    Receipt,
    Rows,
    Session,
    Work,
)
from streamlog.messaging.hub.subscriptions import Subscriptions, Surroundings
from streamlog.messaging.outlets import BATCH_BYTES, BATCH_RECORDS, BatchStamp, Refusals
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import HUB_KINDS, RETAINED, TOPIC, Binding
from streamlog.model.messaging.envelope import opened
from streamlog.model.shares import Shares
from streamlog.serving.error_mapping import to_proto
from streamlog.v1.error_pb2 import Error

FORWARDS_BYTES_MAX: Final = 64 << 20
"""The memory limit of one hub's forwards, QoS 2 receipts and transactions together."""
REFUSED_MS: Final = 300_000
"""How long the receipt of a refused message is kept, because its client will not release it."""


class Forwards:
    """A hub's QoS 2 receipts, and the messages that it must still send to other destinations."""

    def __init__(
        self, rows: Rows, audiences: Audiences, subscriptions: Subscriptions, node: Surroundings
    ) -> None:
        self._rows, self._audiences, self._subscriptions = rows, audiences, subscriptions
        self._node, self.memory = node, Shares(FORWARDS_BYTES_MAX)
        self.waiting: dict[Binding, deque[Forward]] = {}
        self.unserved: list[Binding] = []
        """The destinations in `waiting` for which no sending task has been started yet."""
        self._at_central = Counter[tuple[str, str, str]]()
        """How many messages of each session wait to go through the central hub, by session name."""

    def index(self, row: Receipt | Forward) -> None:
        """Add a saved receipt or forward to the in-memory indexes, and charge its memory."""
        if isinstance(row, Receipt):
            row.session.receipts[row.packet_id] = row
            self.memory.take(row.session.user, ROW_BYTES)
            self._rows.remind(row, self._rows.now_ms + REFUSED_MS if row.refused else 0)
            return
        # A topic or a hub must have one batch at a time, even if several virtual hosts use it.
        to = Binding("" if row.kind == TOPIC else row.vhost, "", row.kind, row.destination)
        if row.kind == RETAINED:
            self._at_central[row.vhost, row.user, row.destination] += 1
        if (to := subscribers_at(hub_of(to)) if row.kind in HUB_KINDS else to) not in self.waiting:
            self.waiting[to] = deque()
            self.unserved.append(to)
        self.waiting[to].append(row)
        self.memory.take(row.user, row.message.size_bytes)
        if receipt := self._receipt(row.receipt):
            receipt.forwards += 1

    def accept(self, session: Session, told: pb.Accept) -> Work[None]:
        """Publish a QoS 2 message, unless its packet id already has a receipt. Raises HUB_FULL.

        After a refusal, a client may repeat the message or use its packet id for another one. A
        repetition goes only to the destinations that have refused it.
        """
        receipt, checksum = session.receipts.get(told.packet_id), zlib.crc32(told.record)
        if receipt is None or (receipt.refused and not receipt.forwards):
            self._node.check_disk(self._rows.hub)
            self.check_room(session.user, len(told.record))
            only = receipt.refused if receipt and receipt.checksum == checksum else ()
            if receipt:
                self.release(receipt)
            self.add(receipt := Receipt(session, told.packet_id, checksum))
            yield from self.publish(session, told.record, receipt, only)
        receipt.token = told.token
        self._answer_if_done(receipt)

    def release(self, row: Receipt) -> None:
        """Delete a receipt. Its message still goes to all its destinations."""
        del row.session.receipts[row.packet_id]
        self.memory.give(row.session.user, ROW_BYTES)
        self._rows.delete(row)

    def add(self, row: Receipt | Forward) -> None:
        """Save a new receipt or forward, and add it to the in-memory indexes."""
        self._rows.save(row)
        self.index(row)

    def publish(
        self, session: Session, record: bytes, receipt: Receipt | None, only: tuple[str, ...] = ()
    ) -> Work[None]:
        """Route a session's message to all its destinations. A message without a receipt is a will."""
        envelope, message = opened(record)[0], Message(record)
        found = route(self._node.topology, session.vhost, envelope, envelope.exchange)
        hubs = self._hubs_for(session, [to for to in found if to.kind in HUB_KINDS], only)
        others = [
            to
            for to in found
            if to.kind not in HUB_KINDS and (not only or to.destination_label in only)
        ]
        has_room = self.memory.fits(session.user, message.size_bytes)
        for to in hubs if receipt and receipt.packet_id > PACKET_IDS else [*hubs, *others]:
            yield
            try:
                if receipt is None:
                    self._node.check_sender(session, envelope.routing_key)
                self._node.check_destination(to)
                if to.kind not in HUB_KINDS or not (has_room or hub_of(to) == self._rows.hub):
                    self.check_room(session.user, message.size_bytes)
                yield from self._send_to(
                    to, session.user, message, receipt.number if receipt else 0
                )
            except StreamlogError as error:
                self._refused(to, receipt, error)

    def _hubs_for(
        self, session: Session, routed: list[Binding], only: tuple[str, ...]
    ) -> list[Binding]:
        """Return the hubs to which a message goes first."""
        vhost = session.vhost
        if only:
            refused = [Binding.from_destination_label(vhost, each) for each in only]
            return [to for to in refused if to.kind in HUB_KINDS]
        is_retained = any(to.kind == RETAINED for to in routed)
        if is_retained and not self._rows.is_spread:
            return [subscribers_at(CENTRAL, vhost)]
        if is_retained or (routed and (vhost, session.user, session.client_id) in self._at_central):
            return [Binding(vhost, "", RETAINED, session.client_id)]
        return routed

    def _send_to(self, to: Binding, user: str, message: Message, receipt: int) -> Work[None]:
        """Publish a message to this hub's subscribers, or else forward it. Raises HUB_FULL."""
        if to.kind not in HUB_KINDS or hub_of(to) != self._rows.hub:
            self.add(Forward(to.vhost, to.kind, to.destination, user, message, receipt))
            return
        position = self._rows.position + 1 if to.kind == RETAINED else message.position
        yield from self._subscriptions.publish(
            to.vhost, user, message.record, "refuse" if receipt else "drop", position=position
        )
        if to.kind == RETAINED:
            message.position = position
            yield from self._pass_on(to.vhost, user, message, receipt)

    def _pass_on(self, vhost: str, user: str, message: Message, receipt: int) -> Work[None]:
        """Send a message that has passed the central hub to the other hubs with subscribers for it."""
        routes = self._subscriptions.routes_of(vhost, opened(message.record)[0].routing_key)
        for hub in sorted({*map(hub_of, routes)} - {CENTRAL}):
            try:
                yield from self._send_to(subscribers_at(hub, vhost), user, message, receipt)
            except StreamlogError as error:
                self._refused(subscribers_at(hub, vhost), self._receipt(receipt), error)

    def _receipt(self, number: int) -> Receipt | Commit | None:
        return found if isinstance(found := self._rows.all.get(number), Receipt | Commit) else None

    def next_request(self, to: Binding) -> Work[pb.TellRequest]:
        """Return the next batch for another hub, which recognizes it by its first forward.

        The other hub's answer says how many it has taken, so a repetition may be longer.
        """
        request = pb.TellRequest(member=self._rows.hub + 1, batch=self.waiting[to][0].number)
        for each in _first_batch(self.waiting[to]):
            request.operations.add(
                vhost=each.vhost,
                user=each.user,
                publish=each.message.record,
                position=each.message.position,
                is_will=not each.receipt,
            )
            yield
        return request

    def next_batch(self, to: Binding, stamp: BatchStamp) -> Work[list[Forward]]:
        """Return the batch that a former leader has already stamped, or else stamp a new batch."""
        if (waiting := self.waiting[to])[0].stamp:
            return list(takewhile(lambda each: each.stamp, waiting))
        for each in (batch := _first_batch(waiting)):
            each.stamp = stamp
            self._rows.save(each)
            yield
        return batch

    def finish_batch(
        self, to: Binding, count: int, refusals: Refusals, position: int = 0
    ) -> Work[bool]:
        """Delete the forwards of a batch, and return whether the destination has more."""
        for index in range(count):
            receipt = self._receipt((row := self.waiting[to].popleft()).receipt)
            if index in refusals:
                self._refused(
                    Binding(row.vhost, "", row.kind, row.destination), receipt, refusals[index]
                )
            elif row.kind == RETAINED:
                row.message.position = position
                yield from self._pass_on(row.vhost, row.user, row.message, row.receipt)
            if row.kind == RETAINED:
                self._at_central[name := (row.vhost, row.user, row.destination)] -= 1
                if not self._at_central[name]:
                    del self._at_central[name]
            self._rows.delete(row)
            self.memory.give(row.user, row.message.size_bytes)
            if receipt:
                receipt.forwards -= 1
            if isinstance(receipt, Receipt):
                self._answer_if_done(receipt)
            yield
        if not self.waiting[to]:
            del self.waiting[to]
        return to in self.waiting

    def check_room(self, user: str, size_bytes: int) -> None:
        """Raise HUB_FULL unless the user's share of the memory has room for this many more bytes."""
        if not self.memory.fits(user, size_bytes):
            why = f"unfinished QoS 2 messages and commits may have {self.memory.limit:,} bytes"
            raise StreamlogError(Reason.HUB_FULL, why + self.memory.explain(user))

    def _refused(
        self, to: Binding, receipt: Receipt | Commit | None, error: StreamlogError
    ) -> None:
        self._node.refused(to, error)
        if receipt:
            receipt.refusal = to_proto(error).SerializeToString(deterministic=True)
            self._rows.save(receipt)
        if isinstance(receipt, Receipt):
            receipt.refused += (to.destination_label,)
            self._rows.remind(receipt, self._rows.now_ms + REFUSED_MS)

    def _answer_if_done(self, receipt: Receipt) -> None:
        if receipt.token and not receipt.forwards:
            self._audiences[receipt.session.member].add(
                None,
                connection=receipt.session.connection,
                packet_id=receipt.packet_id,
                token=receipt.token,
                error=Error.FromString(receipt.refusal) if receipt.refused else None,
            )


def _first_batch(waiting: deque[Forward]) -> list[Forward]:
    batch, room = [], BATCH_BYTES
    for each in islice(waiting, BATCH_RECORDS):
        batch.append(each)
        if (room := room - len(each.message.record)) <= 0:
            break
    return batch
