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

from streamlog.messaging.connection.mqtt.attachment import HubAttachment
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.hub.mailboxes import PACKET_ID_MAX
from streamlog.messaging.transport.hub_directory import hub_of_destination
from streamlog.messaging.transport.writers import MESSAGE_OVERHEAD_BYTES, Refusals
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import RETAINED, CatalogBinding
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.serving.error_mapping import from_proto

_INTERNAL_PACKET_ID_COUNT: Final = 1 << 31

AcceptCallback = Callable[[StreamlogError | None], None]


class PublishOutbox:
    """Sends the messages that one MQTT connection publishes to the hubs, and keeps their order."""

    def __init__(self, core: MessagingCore, attachment: HubAttachment) -> None:
        self._destinations = core.destinations
        self._hub_clients = core.hub_clients
        self._attachment = attachment
        self._waiting: deque[tuple[Callable[[], None], bool]] = deque()
        """The sends that have not started yet, in publishing order.

        Each entry has the function that sends some messages, and whether those messages must go through
        the hub that stores the client's session.
        """
        self._waiting_for_home_hub_count = self._in_flight_count = self._last_internal_packet_id = 0
        self._sends_via_home_hub = self._has_will = False
        self._send_leave: Callable[[], None] | None = None
        self.pending_exactly_once: dict[int, tuple[pb.Accept, list[AcceptCallback]]] = {}
        """The unanswered messages that go through the hub that stores the session, by packet id.

        Each value has the `pb.Accept` request that carries the message, and the callbacks for its result.
        A request whose token is 0 has not been sent yet.
        """

    def put(
        self, hubs: list[CatalogBinding], records: Sequence[bytes], done: Callable[[Refusals], None]
    ) -> None:
        """Send messages with QoS 0 or 1 to their subscribers' hubs, and then call `done`."""
        size_bytes = sum(map(len, records)) + MESSAGE_OVERHEAD_BYTES * len(records) * len(hubs)
        refusals = dict[int, StreamlogError]()
        unanswered_count = 0

        def stored(destination: CatalogBinding | None, new_refusals: Refusals) -> None:
            nonlocal unanswered_count
            refusals.update(new_refusals)
            if destination and new_refusals:
                self._destinations.report_refusal(
                    destination, len(new_refusals), next(iter(new_refusals.values()))
                )
            if not (unanswered_count := unanswered_count - 1):
                self._attachment.add_unanswered_bytes(-size_bytes)
                self._on_send_finished()
                done(refusals)

        def accepted(index: int, packet_id: int, refusal: StreamlogError | None) -> None:
            if self._attachment.is_connected:
                self._attachment.submit(self._attachment.home_hub, None, release=packet_id)
                if refusal:  # The home hub has counted the refusal.
                    self._destinations.remember_refusal(hubs[0])
            stored(None, {index: refusal} if refusal else {})

        def send() -> None:
            nonlocal unanswered_count
            unanswered_count = len(records if self._sends_via_home_hub else hubs)
            order = self._attachment.publish_order
            first_sequence = order.allocate(len(records)) if order else 0
            for destination in () if self._sends_via_home_hub else hubs:
                hub_client = self._hub_clients[hub_of_destination(destination)]
                connection_number = (
                    self._attachment.connection_number
                    if hub_client is self._attachment.home_hub
                    else 0
                )
                hub_client.publish(
                    destination,
                    self._attachment.user,
                    records,
                    partial(stored, destination),
                    connection_number,
                    order,
                    first_sequence,
                )
            for index, record in enumerate(records if self._sends_via_home_hub else ()):
                self._last_internal_packet_id = (
                    self._last_internal_packet_id % _INTERNAL_PACKET_ID_COUNT + 1
                )
                accept_request = pb.Accept(
                    packet_id=PACKET_ID_MAX + self._last_internal_packet_id, record=record
                )
                self.pending_exactly_once[accept_request.packet_id] = (
                    accept_request,
                    [partial(accepted, index, accept_request.packet_id)],
                )
                self._send_exactly_once(accept_request)

        self._attachment.add_unanswered_bytes(size_bytes)
        self._enqueue(send, needs_home=hubs[0].kind == RETAINED)

    async def store_repeated(
        self, destination: CatalogBinding, records: Sequence[bytes]
    ) -> Refusals:
        """Send a message that the client has repeated to one hub, and return any refusals.

        This first waits until the connection's earlier messages are stored. Raises StreamlogError.
        """
        await self._destinations.changes.wait_until(lambda: not self._in_flight_count)
        # Each repetition of a retained message would reach the hubs that do not refuse it.
        for hub in (
            self._hub_clients.directory.hub_numbers[1:] if destination.kind == RETAINED else ()
        ):
            await self._attachment.call(
                self._hub_clients[hub],
                vhost=destination.vhost,
                user=self._attachment.user,
                trial=records[0],
            )
        answers: asyncio.Queue[Refusals] = asyncio.Queue()
        self.put([destination], records, answers.put_nowait)
        return await answers.get()

    def put_exactly_once(self, packet_id: int, record: bytes) -> None:
        """Send a QoS 2 message to the hub that stores the client's session, which routes it exactly once.

        To learn the outcome, the caller adds a callback to the packet id's entry in `pending_exactly_once`.
        """

        def accepted(_: StreamlogError | None) -> None:
            self._attachment.add_unanswered_bytes(-len(record))
            self._on_send_finished()

        accept_request = pb.Accept(packet_id=packet_id, record=record)
        self.pending_exactly_once[packet_id] = accept_request, [accepted]
        self._attachment.add_unanswered_bytes(len(record))
        self._enqueue(partial(self._send_exactly_once, accept_request), needs_home=True)

    def close(self, leave: Callable[[], None], *, has_will: bool) -> None:
        """Call `leave`, which disconnects the session, once it cannot overtake a published message.

        With `has_will`, the will that the disconnect publishes must not overtake a message either.
        """
        self._send_leave = leave
        self._has_will = has_will
        self._fail_unanswered()
        self._send_waiting()

    def _fail_unanswered(self) -> None:
        """Fail the messages that the session's hub has not answered, because the connection is closed."""
        sent_packet_ids = [
            packet_id
            for packet_id, (accept_request, _) in self.pending_exactly_once.items()
            if accept_request.token
        ]
        for _, callbacks in list(map(self.pending_exactly_once.pop, sent_packet_ids)):
            callbacks[0](leader_unavailable_error("the connection is closed"))

    def _enqueue(self, send: Callable[[], None], *, needs_home: bool) -> None:
        needs_home &= self._attachment.is_spread or len(self._hub_clients.directory.hub_numbers) > 1
        self._waiting.append((send, needs_home))
        if needs_home:
            self._waiting_for_home_hub_count += 1
        self._send_waiting()

    def _on_send_finished(self) -> None:
        self._in_flight_count -= 1
        self._send_waiting()

    def _send_waiting(self) -> None:
        """Send the queued messages that cannot overtake earlier ones, and then any pending disconnect.

        A message goes either directly to its subscribers' hubs or through the session's hub. It waits
        while messages are in flight on the other path.
        """
        while self._waiting:
            must_use_home_hub = self._waiting_for_home_hub_count > 0 or (
                self._sends_via_home_hub and not self._attachment.is_connected
            )
            if self._in_flight_count and must_use_home_hub != self._sends_via_home_hub:
                return
            send, needs_home = self._waiting.popleft()
            if needs_home:
                self._waiting_for_home_hub_count -= 1
            self._in_flight_count += 1
            self._sends_via_home_hub = must_use_home_hub
            send()
        can_will_overtake = self._has_will and self._attachment.is_spread and self._in_flight_count
        if (send_leave := self._send_leave) and (self._sends_via_home_hub or not can_will_overtake):
            self._send_leave = None
            send_leave()
            self._fail_unanswered()

    # The home hub's answers.

    def resend_unanswered(self) -> None:
        """Resend the messages that the session's hub has not answered, as answers may have been lost."""
        for accept_request, _ in self.pending_exactly_once.values():
            if accept_request.token:
                self._send_exactly_once(accept_request)

    def _send_exactly_once(self, accept_request: pb.Accept) -> None:
        """Ask the session's hub to publish a message exactly once.

        Each attempt has a new token, so that the answers to earlier attempts are ignored.
        """
        accept_request.token = attempt_token = next(self._destinations.ids)

        def answered(result: pb.Result) -> None:
            if result.HasField("error"):
                self.on_exactly_once_result(
                    pb.Notice(
                        packet_id=accept_request.packet_id, token=attempt_token, error=result.error
                    )
                )

        self._attachment.submit(self._attachment.home_hub, answered, accept=accept_request)

    def on_exactly_once_result(self, notification: pb.Notice) -> None:
        """Pass the hub's result for an exactly-once publish to its callbacks.

        The result of any attempt but the latest is ignored.
        """
        accept_request, callbacks = self.pending_exactly_once.get(
            notification.packet_id, (None, [])
        )
        if accept_request is not None and accept_request.token == notification.token:
            del self.pending_exactly_once[notification.packet_id]
            if (order := self._attachment.publish_order) and notification.HasField("error"):
                order.note_refusal(0, accept_request.record)  # Whatever is unsent is later.
            for callback in callbacks:
                callback(from_proto(notification.error) if notification.HasField("error") else None)
