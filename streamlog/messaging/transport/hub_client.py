"""Connects one node to each MQTT hub, across the hub's failovers.

The operations of all the node's clients travel in order, one batch at a time, and a hub applies
each batch only once. A separate long-running call polls for the hub's notifications.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import count, islice
from typing import Any, Final, Protocol

from replication.ports import Clock
from replication.tasks import TaskOwner
from streamlog.messaging.catalog.leader import LEASE_LAPSED_S, MEMBER_TIMEOUT_S
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.transport.decoded_message import DecodedMessage
from streamlog.messaging.transport.hub_directory import HubDirectory
from streamlog.messaging.transport.publish_order import PublishOrder
from streamlog.messaging.transport.writers import BATCH_BYTES, BATCH_RECORDS, Refusals
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import RETAINED, CatalogBinding
from streamlog.partitions.leader_calls import (
    PartitionLeaderCalls,
    ResponseT,
    leader_unavailable_error,
)
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.serving.error_mapping import from_proto

RETRY_S: Final = 0.05
RETAINED_FETCHES_MAX: Final = 64
"""How many pages of retained messages a node may be fetching at a time for one hub's subscriptions.

The node reads each page from the central hub, and passes it to the subscriber's hub.
"""
CLEANUP_TIMEOUT_S: Final = 3 * LEASE_LAPSED_S
"""How long a node waits for a hub to clean up after deleted users. This is enough for a failover."""
_EMPTY_RESULT: Final = pb.Result()

ResultCallback = Callable[[pb.Result], object]


class NotificationReceiver(Protocol):
    """The callbacks by which a `HubClient` passes a hub's notifications to one MQTT connection."""

    @property
    def inbox(self) -> object:
        """The connection's `DeliveryInbox`, into which publishers on this node may put messages directly."""

    def on_notification(
        self, hub: int, notification: pb.Notice, message: DecodedMessage | None
    ) -> None:
        """Handle a hub's notification: a delivery, the result of a publish, or an order to disconnect."""

    def wake(self) -> None:
        """Let the adapter take the deliveries that have arrived."""

    def on_notifications_lost(self, hub_client: HubClient) -> None:
        """Repeat the requests whose answers may have been lost, as after the hub's failover."""

    def end(self, error: StreamlogError) -> None:
        """Close the connection with this error."""


class HubClients(dict[int, "HubClient"]):
    """One node's `HubClient` for each MQTT hub, by hub number. A missing one is created on access."""

    def __init__(
        self,
        directory: HubDirectory,
        calls: PartitionLeaderCalls,
        mirror: CatalogMirror,
        clock: Clock,
        tasks: TaskOwner,
    ) -> None:
        self.directory = directory
        self._client_arguments = (directory, calls, mirror, clock, tasks)
        self.untaken_bytes = 0
        """The memory used by MQTT deliveries that have reached this node and wait for their connections."""
        self.has_central_sessions = True
        """Whether the central hub may still keep MQTT sessions from the time when it was the only hub.

        While it may, a connecting client's session is looked for there first.
        """

    def __missing__(self, hub: int) -> HubClient:
        return self.setdefault(hub, HubClient(hub, *self._client_arguments))

    async def wait_for_cleanup(self, hubs: Iterable[int], entity_description: str) -> None:
        """Wait until these hubs have removed the data of deleted users and virtual hosts.

        If they do not, raise LEADER_NOT_AVAILABLE with a message that `entity_description`, such as "a user", cannot
        be created now.
        """
        for hub in hubs:
            call = partial(self[hub].call, "ReviewUsers", pb.ReviewUsersRequest(), pb.Result)
            try:
                await retrying(call, CLEANUP_TIMEOUT_S)
            except StreamlogError as error:
                error_message = (
                    f"{entity_description} can be created only while all MQTT sessions have leaders"
                )
                raise leader_unavailable_error(f"{error_message}: {error.message}") from None


class HubClient:
    """One node's client of one hub. It sends operations in batches, and polls for notifications."""

    def __init__(
        self,
        hub: int,
        directory: HubDirectory,
        calls: PartitionLeaderCalls,
        mirror: CatalogMirror,
        clock: Clock,
        tasks: TaskOwner,
    ) -> None:
        self.hub = hub
        self._directory = directory
        self._calls = calls
        self._caller_identity = mirror.caller
        self._clock = clock
        self._tasks = tasks
        self.connections: dict[int, NotificationReceiver] = {}
        self.pending_operations: deque[
            tuple[pb.Operation, ResultCallback | None, float, PublishOrder | None, int]
        ] = deque()
        """The unanswered operations, each with the other arguments of its `submit`."""
        self.retained_fetch_slots = asyncio.Semaphore(RETAINED_FETCHES_MAX)
        self._batch_number = 0
        self._is_sending = False
        self._is_polling = False

    def add_connection(self, connection_number: int, receiver: NotificationReceiver) -> None:
        """Start passing the hub's notifications for one MQTT connection to `receiver`.

        To stop, remove the connection from `connections`.
        """
        self.connections[connection_number] = receiver
        if not self._is_polling:
            self._is_polling = True
            self._tasks.start(self._poll_notifications(), "listen to the hub")

    def submit(
        self,
        operation: pb.Operation,
        done: ResultCallback | None = None,
        since_ms: float = 0,
        order: PublishOrder | None = None,
        sequence: int = 0,
    ) -> None:
        """Queue an operation for the hub, and call `done` with its result once it is committed.

        Operations are applied in the order of their submission. For a repeated operation, `since_ms` is
        the monotonic time of its first attempt. A message of an MQTT 3 client has its connection's
        `order`, and its `sequence` number in that.
        """
        if order:
            operation.publisher = order.publisher
        self.pending_operations.append(
            (operation, done, since_ms or self._clock.monotonic_ms(), order, sequence)
        )
        if not self._is_sending:
            self._is_sending = True
            self._tasks.start(self._send_batches(), "send operations to the hub")

    def publish(
        self,
        to: CatalogBinding,
        user: str,
        records: Sequence[bytes],
        done: Callable[[Refusals], None],
        connection: int = 0,
        order: PublishOrder | None = None,
        first_sequence: int = 0,
    ) -> None:
        """Send serialized records to this hub's subscribers, and then call `done` with any refusals.

        If `connection` is given, the records are refused if that MQTT connection has lost its session
        at this hub.
        """
        refusals = dict[int, StreamlogError]()
        indexes = count()

        def answered(result: pb.Result) -> None:
            index = next(indexes)  # Operations are answered in order.
            if result.is_stale:
                refusals[index] = self.end_stale_connection(connection)
            elif result is not _EMPTY_RESULT:
                refusals[index] = from_proto(result.error)
            if index == len(records) - 1:
                done(refusals)

        fields = pb.Operation(
            connection=connection, vhost=to.vhost, user=user, is_retained=to.kind == RETAINED
        ).SerializeToString()
        now_ms = self._clock.monotonic_ms()
        for sequence, record in enumerate(records, first_sequence):
            (operation := pb.Operation.FromString(fields)).publish = record
            self.submit(operation, answered, now_ms, order, sequence)

    async def forward_until_answered(self, request: pb.TellRequest) -> pb.TellResponse:
        """Send this client's hub a batch of messages from a hub on this node, retrying until answered."""
        return await self._send_until_answered(lambda _: request)

    def end_stale_connection(self, connection_number: int) -> StreamlogError:
        """Close an MQTT connection that has lost its session, and return the SESSION_TAKEN_OVER error.

        The client then reconnects, and sends its unacknowledged messages again.
        """
        error = StreamlogError(Reason.SESSION_TAKEN_OVER, "the connection has lost its session")
        if receiver := self.connections.get(connection_number):
            receiver.end(error)
        return error

    async def _send_batches(self) -> None:
        while self.pending_operations:
            batch = []
            remaining_bytes = BATCH_BYTES
            for operation, _, first_attempt_ms, order, sequence in islice(
                self.pending_operations, BATCH_RECORDS
            ):
                if order and sequence > order.refused_sequence:
                    operation.follows_refusal = True
                batch.append((operation, first_attempt_ms))
                if (remaining_bytes := remaining_bytes - operation.ByteSize()) <= 0:
                    break
            self._batch_number += 1
            response = await self._send_until_answered(partial(self._build_batch_request, batch))
            results = {result.index: result for result in response.results}
            for index in range(response.taken):
                operation, on_result, _, order, sequence = self.pending_operations.popleft()
                if order and index in results and results[index].HasField("error"):
                    order.note_refusal(sequence, operation.publish or operation.accept.record)
                if on_result:
                    on_result(results.get(index, _EMPTY_RESULT))
        self._is_sending = False

    def _build_batch_request(
        self, batch: list[tuple[pb.Operation, float]], is_repeated: bool
    ) -> pb.TellRequest:
        for operation, first_attempt_ms in batch:
            if operation.HasField("connect"):
                operation.connect.waited_ms = int(self._clock.monotonic_ms() - first_attempt_ms)
            if is_repeated:
                operation.is_repeated = True
        return pb.TellRequest(
            member=self._caller_identity.member,
            batch=self._batch_number,
            operations=[operation for operation, _ in batch],
        )

    async def _send_until_answered(
        self, build_request: Callable[[bool], pb.TellRequest]
    ) -> pb.TellResponse:
        """Send a batch until the hub answers.

        `build_request` returns the request for each attempt. Its argument is true if an earlier attempt
        may have taken effect.
        """
        is_repeated = False
        while True:
            request = build_request(is_repeated)
            try:
                return await self.call("TellHub", request, pb.TellResponse)
            except StreamlogError as error:
                is_repeated |= error.reason.info.indefinite
            await asyncio.sleep(RETRY_S)

    async def _poll_notifications(self) -> None:
        generation = 1
        last_contact_ms = self._clock.monotonic_ms()
        while True:
            request = pb.ListenRequest(member=self._caller_identity.member, generation=generation)
            try:
                response = await self.call("ListenToHub", request, pb.ListenResponse)
            except StreamlogError:
                generation += 1
                if self._clock.monotonic_ms() > last_contact_ms + 1_000 * MEMBER_TIMEOUT_S:
                    last_contact_ms = self._clock.monotonic_ms()
                    for connection in list(
                        self.connections.values()
                    ):  # Another node may serve them.
                        connection.end(
                            leader_unavailable_error(
                                "this node cannot reach a majority of the cluster"
                            )
                        )
                await asyncio.sleep(RETRY_S)
                continue
            last_contact_ms = self._clock.monotonic_ms()
            self._dispatch_notifications(response)
            await asyncio.sleep(0)  # A hub on this node may answer without waiting.

    def _dispatch_notifications(self, response: pb.ListenResponse) -> None:
        for receiver in self.connections.values() if response.begins_again else ():
            receiver.on_notifications_lost(self)
        messages = [
            None,
            *[
                DecodedMessage.from_record(row.record, self._clock, row.expires_at_ms)
                for row in response.messages
            ],
        ]
        notified_receivers: dict[NotificationReceiver, None] = {}
        for notification in response.notices:
            if client := self.connections.get(notification.connection):
                client.on_notification(self.hub, notification, messages[notification.message])
                notified_receivers[client] = None
        for receiver in notified_receivers:
            receiver.wake()

    async def call(
        self, method: str, request: Any, answer: type[ResponseT], owner: Owner | None = None
    ) -> ResponseT:
        """Make one attempt to call the hub. Raises StreamlogError."""
        partition_id = await self._directory.partition_of(self.hub)
        return await self._calls.call(partition_id, method, request, answer, owner)
