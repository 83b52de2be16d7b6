"""Connects one node to each hub, across the hub's failovers.

The operations of all clients travel in order, in one batch at a time, which a hub applies once. A
second call polls for the hub's notifications.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any, Final, Protocol

from replication.ports import Clock
from replication.tasks import TaskOwner
from streamlog.messaging.catalog.leader import LAPSED_S, SILENCE_S
from streamlog.messaging.catalog.mirror import Mirror
from streamlog.messaging.hub.directory import Directory
from streamlog.messaging.outlets import BATCH_BYTES, BATCH_RECORDS, Refusals
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.v1.rows_pb2 import MessageRow
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import RETAINED, Binding
from streamlog.model.messaging.envelope import opened
from streamlog.partitions.leader_calls import LeaderCalls, ResponseT, unavailable
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.serving.error_mapping import from_proto

RETRY_S: Final = 0.05
DELIVERY_BYTES: Final = 150
MESSAGE_BYTES: Final = 1_000
"""The memory that is charged for a decoded message, in addition to its record."""
FETCHES_MAX: Final = 64
"""How many pages of retained messages a node passes from the central hub to another at a time."""
REVIEW_S: Final = 3 * LAPSED_S
"""How long a node waits for a hub to clean up after deleted users. This is enough for a failover."""
_EMPTY: Final = pb.Result()

Done = Callable[[pb.Result], object]


class Message:
    """A message that was decoded once, and that all its recipients on a node share."""

    __slots__ = ("_clock", "_expires_at_ms", "body", "encoded", "envelope", "holders", "size_bytes")

    def __init__(self, row: MessageRow, clock: Clock) -> None:
        (self.envelope, self.body), self.size_bytes = opened(data := row.record), len(data)
        self._expires_at_ms, self._clock, self.holders = row.expires_at_ms, clock, 0
        self.encoded: dict[Any, Any] = {}
        """A cache in which protocol adapters may keep their encodings of the message."""

    def add_holder(self) -> int:
        """Count one more waiting delivery, and return the bytes that it adds."""
        self.holders += 1
        if self.holders == 1:
            return DELIVERY_BYTES + MESSAGE_BYTES + self.size_bytes
        return DELIVERY_BYTES

    def remove_holder(self) -> int:
        """Count one waiting delivery less, and return the bytes that this frees."""
        self.holders -= 1
        if self.holders == 0:
            return DELIVERY_BYTES + MESSAGE_BYTES + self.size_bytes
        return DELIVERY_BYTES

    def remaining_s(self) -> int | None:
        """Return the seconds until the message expires, rounded up, or None if it does not."""
        if not self._expires_at_ms:
            return None
        return min(max(0, -((self._clock.wall_ms() - self._expires_at_ms) // 1_000)), 0xFFFF_FFFF)


class Recipient(Protocol):
    """The callbacks by which an `Uplink` passes a hub's notifications to one connection."""

    def notice(self, hub: int, notice: pb.Notice, message: Message | None) -> None:
        """Handle a delivery, the answer to an Accept, or the hub's order to close the connection."""

    def wake(self) -> None:
        """Let the adapter take the deliveries that have arrived."""

    def ask_again(self, uplink: Uplink) -> None:
        """Repeat the requests whose answers may have been lost, as after the hub's failover."""

    def end(self, error: StreamlogError) -> None:
        """Close the connection with this error."""


class Uplinks(dict[int, "Uplink"]):
    """A node's hub clients, by the numbers of their hubs. A missing one is created on access."""

    def __init__(
        self,
        directory: Directory,
        calls: LeaderCalls,
        mirror: Mirror,
        clock: Clock,
        tasks: TaskOwner,
    ) -> None:
        self.directory, self._parts = directory, (directory, calls, mirror, clock, tasks)
        self.untaken_bytes = 0
        """The memory of the deliveries that the adapters have yet to take."""
        self.has_central_sessions = True
        """Whether the central hub may still keep sessions from before they were spread."""

    def __missing__(self, hub: int) -> Uplink:
        return self.setdefault(hub, Uplink(hub, *self._parts))

    async def review(self, hubs: Iterable[int], what: str) -> None:
        """Wait until these hubs have removed the data of deleted users and virtual hosts.

        Raises LEADER_NOT_AVAILABLE, which says that `what` cannot be created.
        """
        for hub in hubs:
            call = partial(self[hub].call, "ReviewUsers", pb.ReviewUsersRequest(), pb.Result)
            try:
                await retrying(call, REVIEW_S)
            except StreamlogError as error:
                why = f"{what} can be created only while all MQTT sessions have leaders"
                raise unavailable(f"{why}: {error.message}") from None


class Uplink:
    """One node's client of one hub. It sends operations in batches, and polls for notifications."""

    def __init__(
        self,
        hub: int,
        directory: Directory,
        calls: LeaderCalls,
        mirror: Mirror,
        clock: Clock,
        tasks: TaskOwner,
    ) -> None:
        self.hub, self._directory, self._calls, self._caller = hub, directory, calls, mirror.caller
        self._clock, self._tasks = clock, tasks
        self.clients: dict[int, Recipient] = {}
        self.operations: deque[tuple[pb.Operation, Done | None, float]] = deque()
        """The unanswered operations, each with its callback and the time of its first attempt."""
        self.fetches = asyncio.Semaphore(FETCHES_MAX)
        self._batch, self._is_sending, self._is_listening = 0, False, False

    def add(self, connection: int, client: Recipient) -> None:
        """Pass a connection's notifications to a receiver, until that is removed from `clients`."""
        self.clients[connection] = client
        if not self._is_listening:
            self._is_listening = True
            self._tasks.start(self._listen(), "listen to the hub")

    def tell(self, operation: pb.Operation, done: Done | None = None, since_ms: float = 0) -> None:
        """Have an operation committed after all earlier ones, and then call `done`.

        For a repeated operation, `since_ms` is the monotonic time of its first attempt.
        """
        self.operations.append((operation, done, since_ms or self._clock.monotonic_ms()))
        if not self._is_sending:
            self._is_sending = True
            self._tasks.start(self._send(), "send operations to the hub")

    def publish(
        self,
        to: Binding,
        user: str,
        records: Sequence[bytes],
        done: Callable[[Refusals], None],
        connection: int = 0,
    ) -> None:
        """Send serialized records to this hub's subscribers, and then call `done` with any refusals.

        With a connection, they are refused if the connection has lost its session at this hub.
        """
        refusals, is_retained = dict[int, StreamlogError](), to.kind == RETAINED

        def answered(index: int, result: pb.Result) -> None:
            if result.is_stale:
                refusals[index] = self.end_stale(connection)
            elif result is not _EMPTY:
                refusals[index] = from_proto(result.error)
            if index == len(records) - 1:
                done(refusals)

        for index, each in enumerate(records):
            operation = pb.Operation(
                connection=connection,
                vhost=to.vhost,
                user=user,
                publish=each,
                is_retained=is_retained,
            )
            self.tell(operation, partial(answered, index))

    async def insist(self, request: pb.TellRequest) -> pb.TellResponse:
        """Send a batch that a local hub forwards to this hub, and retry until it is answered."""
        while True:
            with suppress(StreamlogError):
                return await self.call("TellHub", request, pb.TellResponse)
            await asyncio.sleep(RETRY_S)

    def end_stale(self, connection: int) -> StreamlogError:
        """Close a connection that has lost its session, so that its client reconnects and repeats."""
        error = StreamlogError(Reason.SESSION_TAKEN_OVER, "the connection has lost its session")
        if client := self.clients.get(connection):
            client.end(error)
        return error

    async def _send(self) -> None:
        while self.operations:
            batch, room = [], BATCH_BYTES
            for operation, _, since_ms in islice(self.operations, BATCH_RECORDS):
                batch.append((operation, since_ms))
                if (room := room - operation.ByteSize()) <= 0:
                    break
            self._batch += 1
            response = await self._insist(batch)
            results = {each.index: each for each in response.results}
            for index in range(response.taken):
                if done := self.operations.popleft()[1]:
                    done(results.get(index, _EMPTY))
        self._is_sending = False

    async def _insist(self, batch: list[tuple[pb.Operation, float]]) -> pb.TellResponse:
        operations = [operation for operation, _ in batch]
        while True:
            for operation, since_ms in batch:
                if operation.HasField("connect"):
                    operation.connect.waited_ms = int(self._clock.monotonic_ms() - since_ms)
            request = pb.TellRequest(
                member=self._caller.member, batch=self._batch, operations=operations
            )
            try:
                return await self.call("TellHub", request, pb.TellResponse)
            except StreamlogError as error:
                for operation in operations if error.reason.info.indefinite else ():
                    operation.is_repeated = True
            await asyncio.sleep(RETRY_S)

    async def _listen(self) -> None:
        generation, heard_ms = 1, self._clock.monotonic_ms()
        while True:
            request = pb.ListenRequest(member=self._caller.member, generation=generation)
            try:
                response = await self.call("ListenToHub", request, pb.ListenResponse)
            except StreamlogError:
                generation += 1
                if self._clock.monotonic_ms() > heard_ms + 1_000 * SILENCE_S:
                    heard_ms = self._clock.monotonic_ms()
                    for each in list(self.clients.values()):  # Another node may serve them.
                        each.end(unavailable("this node cannot reach a majority of the cluster"))
                await asyncio.sleep(RETRY_S)
                continue
            heard_ms = self._clock.monotonic_ms()
            self._hand_out(response)
            await asyncio.sleep(0)  # A hub on this node may answer without waiting.

    def _hand_out(self, response: pb.ListenResponse) -> None:
        for each in self.clients.values() if response.begins_again else ():
            each.ask_again(self)
        messages = [None, *[Message(each, self._clock) for each in response.messages]]
        reached: dict[Recipient, None] = {}
        for notice in response.notices:
            if client := self.clients.get(notice.connection):
                client.notice(self.hub, notice, messages[notice.message])
                reached[client] = None
        for each in reached:
            each.wake()

    async def call(
        self, method: str, request: Any, answer: type[ResponseT], owner: Owner | None = None
    ) -> ResponseT:
        """Make one attempt to call the hub. Raises StreamlogError."""
        to = await self._directory.partition_of(self.hub)
        return await self._calls.call(to, method, request, answer, owner)
