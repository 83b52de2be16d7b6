"""Sends one connection's messages to the hubs, so that every subscriber gets them in order.

Most messages go *directly* to each hub that has subscribers for them. QoS 2 messages, retained
messages and the will go *through the home hub*, which forwards them. A message may take one path only
when nothing is in flight on the other. All messages that wait ahead of one for the home hub go there
too, so that a mixed stream does not stall at each message.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from streamlog.messaging.core import Core
from streamlog.messaging.destinations import MESSAGE_OVERHEAD_BYTES
from streamlog.messaging.hub.attachment import Attachment
from streamlog.messaging.hub.directory import hub_of
from streamlog.messaging.hub.mailboxes import PACKET_IDS
from streamlog.messaging.outlets import Refusals
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import RETAINED, Binding
from streamlog.partitions.leader_calls import unavailable
from streamlog.serving.error_mapping import from_proto

_OWN_IDS: Final = 1 << 31

Accepted = Callable[[StreamlogError | None], None]


class Outbox:
    """The messages of one connection that the hubs have not stored yet."""

    def __init__(self, core: Core, attachment: Attachment) -> None:
        self._destinations, self._uplinks, self._to = core.destinations, core.uplinks, attachment
        self._waiting: deque[tuple[Callable[[], None], bool]] = deque()
        """Each entry has the function that sends some messages, and whether they need the home."""
        self._for_home = self._unfinished = self._own_id = 0
        self._is_through_home = self._has_will = False
        self._leave: Callable[[], None] | None = None
        self.accepting: dict[int, tuple[pb.Accept, list[Accepted]]] = {}
        """The Accept and the callbacks of each message for the home hub, by its packet id.

        An Accept with the token 0 has not been sent yet.
        """

    def put(
        self, hubs: list[Binding], records: Sequence[bytes], done: Callable[[Refusals], None]
    ) -> None:
        """Send messages with QoS 0 or 1 to their subscribers' hubs, and then call `done`."""
        size_bytes = sum(map(len, records)) + MESSAGE_OVERHEAD_BYTES * len(records) * len(hubs)
        refusals, waiting = dict[int, StreamlogError](), 0

        def stored(to: Binding | None, refused: Refusals) -> None:
            nonlocal waiting
            refusals.update(refused)
            if to and refused:
                self._destinations.refused(to, len(refused), next(iter(refused.values())))
            if not (waiting := waiting - 1):
                self._to.count(-size_bytes)
                self._finish()
                done(refusals)

        def accepted(index: int, packet_id: int, refusal: StreamlogError | None) -> None:
            if self._to.is_present:
                self._to.tell(self._to.home, None, release=packet_id)
                if refusal:  # The home hub has counted the refusal.
                    self._destinations.note_refusing(hubs[0])
            stored(None, {index: refusal} if refusal else {})

        def send() -> None:
            nonlocal waiting
            waiting = len(records if self._is_through_home else hubs)
            for to in () if self._is_through_home else hubs:
                uplink = self._uplinks[hub_of(to)]
                connection = self._to.number if uplink is self._to.home else 0
                uplink.publish(to, self._to.user, records, partial(stored, to), connection)
            for index, record in enumerate(records if self._is_through_home else ()):
                self._own_id = self._own_id % _OWN_IDS + 1
                accept = pb.Accept(packet_id=PACKET_IDS + self._own_id, record=record)
                self.accepting[accept.packet_id] = (
                    accept,
                    [partial(accepted, index, accept.packet_id)],
                )
                self._offer(accept)

        self._to.count(size_bytes)
        self._add(send, needs_home=hubs[0].kind == RETAINED)

    async def store(self, to: Binding, records: Sequence[bytes]) -> Refusals:
        """Send a repeated message to one destination, after all earlier ones. Raises StreamlogError."""
        await self._destinations.changes.until(lambda: not self._unfinished)
        # Each repetition of a retained message would reach the hubs that do not refuse it.
        for hub in self._uplinks.directory.hubs[1:] if to.kind == RETAINED else ():
            await self._to.ask(
                self._uplinks[hub], vhost=to.vhost, user=self._to.user, trial=records[0]
            )
        answers: asyncio.Queue[Refusals] = asyncio.Queue()
        self.put([to], records, answers.put_nowait)
        return await answers.get()

    def put_once(self, packet_id: int, record: bytes) -> None:
        """Send a QoS 2 message through the home hub. The caller adds its callbacks to `accepting`."""

        def accepted(_: StreamlogError | None) -> None:
            self._to.count(-len(record))
            self._finish()

        accept = pb.Accept(packet_id=packet_id, record=record)
        self.accepting[packet_id] = accept, [accepted]
        self._to.count(len(record))
        self._add(partial(self._offer, accept), needs_home=True)

    def close(self, leave: Callable[[], None], *, has_will: bool) -> None:
        """Call `leave` as soon as neither the Leave nor the will can overtake a message."""
        self._leave, self._has_will = leave, has_will
        self._abandon()
        self._advance()

    def _abandon(self) -> None:
        """Fail the messages that await the home hub, whose answers cannot reach a closed connection."""
        offered = [key for key, (accept, _) in self.accepting.items() if accept.token]
        for _, callbacks in list(map(self.accepting.pop, offered)):
            callbacks[0](unavailable("the connection is closed"))

    def _add(self, send: Callable[[], None], *, needs_home: bool) -> None:
        needs_home &= self._to.is_spread or len(self._uplinks.directory.hubs) > 1
        self._waiting.append((send, needs_home))
        if needs_home:
            self._for_home += 1
        self._advance()

    def _finish(self) -> None:
        self._unfinished -= 1
        self._advance()

    def _advance(self) -> None:
        """Send the waiting messages whose path is free, and then any Leave that is due."""
        while self._waiting:
            through_home = self._for_home > 0 or (self._is_through_home and not self._to.is_present)
            if self._unfinished and through_home != self._is_through_home:
                return
            send, needs_home = self._waiting.popleft()
            if needs_home:
                self._for_home -= 1
            self._unfinished += 1
            self._is_through_home = through_home
            send()
        is_overtaking = self._has_will and self._to.is_spread and self._unfinished
        if (leave := self._leave) and (self._is_through_home or not is_overtaking):
            self._leave = None
            leave()
            self._abandon()

    # The home hub's answers.

    def offer_again(self) -> None:
        """Repeat the unanswered messages, because their answers may have been lost."""
        for accept, _ in self.accepting.values():
            if accept.token:
                self._offer(accept)

    def _offer(self, accept: pb.Accept) -> None:
        """Send an Accept with a new token, so that the answers to earlier attempts are ignored."""
        accept.token = token = next(self._destinations.ids)

        def answered(result: pb.Result) -> None:
            if result.HasField("error"):
                self.accepted(
                    pb.Notice(packet_id=accept.packet_id, token=token, error=result.error)
                )

        self._to.tell(self._to.home, answered, accept=accept)

    def accepted(self, notice: pb.Notice) -> None:
        """Complete a message when the home hub has answered its latest Accept."""
        accept, callbacks = self.accepting.get(notice.packet_id, (None, []))
        if accept is not None and accept.token == notice.token:
            del self.accepting[notice.packet_id]
            for done in callbacks:
                done(from_proto(notice.error) if notice.HasField("error") else None)
