"""This module simulates connections and calls with the semantics of gRPC over TCP.

A call has two halves, one per direction. Each half delivers in order and has a flow-control window,
so `send` waits while the receiver is too far behind. Each side ends a call independently: through
the server's status, through the client's cancellation, or because it found the connection broken.
As on a real network, a side cannot know whether its last messages arrived.

Handlers run as tasks on the server's loop, and callers run on their own. Everything between them
passes through a `fabric.Pipe`, and therefore through the scheduler.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TypeVar

from jepsen_like.sim.ports.fabric import Fabric, Listening, Pipe, Process
from replication.errors import invariant
from replication.ports import (
    CallFailed,
    IncomingCall,
    PrincipalKind,
    Service,
    StatusCode,
)
from replication.streams import receive_each_by_awaiting

MESSAGE_OVERHEAD_BYTES: Final = 5
"""The size of gRPC's message prefix. It also limits how many empty messages fit into a window."""
GIVEN_UP: Final = "the call was given up here"
CLIENT_GONE: Final = "the client is gone"
RESET_BY_PEER: Final = "connection reset by peer"
RESET_MS: Final = (0.2, 2.0)
"""The range of the delay until a host resets a connection that it does not know."""


@dataclass(frozen=True, slots=True)
class Open:
    """This item begins a call, and carries the request of a unary call."""

    method: str
    request: bytes | None = None


@dataclass(frozen=True, slots=True)
class HalfClose:
    """This item says that the client will send no more messages."""


@dataclass(frozen=True, slots=True)
class Cancel:
    """This item says that the client has cancelled the call."""


@dataclass(frozen=True, slots=True)
class End:
    """This item carries the server's status (None for OK), and the response of a unary call."""

    failure: CallFailed | None
    response: bytes | None = None


@dataclass(frozen=True, slots=True)
class Reset:
    """This item says that the other side has closed the connection."""

    reason: str


T = TypeVar("T")


class Half:
    """A half is one direction of a call, with the state of its sender and its receiver.

    Invariants: `outstanding` counts the bytes that were sent but not yet received. Once
    `sender_error` or `receiver_error` is set, it stays set.
    """

    def __init__(self, fabric: Fabric, sender: Process, receiver: Process) -> None:
        self.outstanding = 0
        self.sender_error: CallFailed | None = None
        self.receiver_error: CallFailed | None = None
        self._fabric = fabric
        self._sender, self._receiver = sender, receiver
        self._messages: deque[bytes] = deque()
        self._ended = False
        self._wants_message: asyncio.Future[None] | None = None
        self._wants_window: asyncio.Future[None] | None = None
        self._credit_due = False

    async def wait_for_window(self, message: bytes) -> None:
        """Wait until a message may be sent, and count it as sent."""
        conditions = self._fabric.conditions
        if self.sender_error is not None:
            raise self.sender_error
        if self._fabric.rng.random() < conditions.send_yield_probability:
            await asyncio.sleep(0)
        while self.outstanding >= conditions.window_bytes and self.sender_error is None:
            invariant(self._wants_window is None, "two senders on one stream")
            self._wants_window = self._sender.loop.create_future()
            try:
                await self._wants_window
            finally:
                self._wants_window = None
        if self.sender_error is not None:
            raise self.sender_error
        self.outstanding += len(message) + MESSAGE_OVERHEAD_BYTES

    def take_window(self, message: bytes) -> bool:
        """Count a message as sent, or return False if its sender would have to wait or fail."""
        conditions = self._fabric.conditions
        if (
            self.sender_error is not None
            or self.outstanding >= conditions.window_bytes
            or self._fabric.rng.random() < conditions.send_yield_probability
        ):
            return False
        self.outstanding += len(message) + MESSAGE_OVERHEAD_BYTES
        return True

    def arrived(self, message: bytes) -> None:
        """Queue a message that has reached the receiver."""
        if self.receiver_error is None:
            self._messages.append(message)
            _wake(self._wants_message)

    def arrived_end(self, failure: CallFailed | None) -> None:
        """Note that no message follows those that have arrived."""
        if self.receiver_error is None and not self._ended:
            self._ended = True
            self.receiver_error = failure
            _wake(self._wants_message)

    async def receive(self) -> bytes | None:
        """Return the next message, or None at the end of the stream."""
        while not self._messages:
            if self.receiver_error is not None:
                raise self.receiver_error
            if self._ended:
                return None
            invariant(self._wants_message is None, "two receivers on one stream")
            self._wants_message = self._receiver.loop.create_future()
            try:
                await self._wants_message
            finally:
                self._wants_message = None
        message = self._messages.popleft()
        self.outstanding -= len(message) + MESSAGE_OVERHEAD_BYTES
        if self._wants_window is not None and not self._credit_due:
            self._send_credit()
        return message

    def fail_sender(self, failure: CallFailed) -> None:
        """Make all sends fail from now on."""
        if self.sender_error is None:
            self.sender_error = failure
            _wake(self._wants_window)

    def fail_receiver(self, failure: CallFailed, *, drop: bool) -> None:
        """Make receives fail. Queued messages can still be read first, unless `drop` is set."""
        if drop:
            self._fabric.counters.messages_lost += len(self._messages)
            self._messages.clear()
        if self.receiver_error is None and not self._ended:
            self.receiver_error = failure
            _wake(self._wants_message)

    def _send_credit(self) -> None:
        self._credit_due = True
        fabric = self._fabric
        source, target = self._receiver.host, self._sender.host

        def arrive() -> None:
            if fabric.blocked(source, target):
                fabric.scheduler.call_later(fabric.draw((50.0, 150.0)), arrive)
                return
            self._credit_due = False
            _wake(self._wants_window)

        fabric.scheduler.call_later(fabric.delay(source, target), arrive)


def _wake(future: asyncio.Future[None] | None) -> None:
    if future is not None and not future.done():
        future.set_result(None)


class SimCall:
    """A simulated call holds the state of both its ends, and is the handler's `ServerStream`."""

    def __init__(
        self, connection: Connection, method: str, authorization: str, *, unary: bool
    ) -> None:
        fabric = connection.fabric
        client, server = connection.client, connection.server
        self.connection = connection
        self.method = method
        self.unary = unary
        self.call = IncomingCall(
            method,
            client.principal,
            connection.listener.name,
            f"sim:{client.host}",
            authorization=authorization,
        )
        self._from_node = client.principal.kind is PrincipalKind.NODE
        self.up = Half(fabric, client, server)
        self.down = Half(fabric, server, client)
        self.task: asyncio.Task[None] | None = None
        """The task that runs the handler."""
        self.client_done = False
        self.server_done = False
        self._up_pipe = Pipe(fabric, client.host, server.host, self._at_server)
        self._down_pipe = Pipe(fabric, server.host, client.host, self._at_client)

    def _to_server(self, item: object) -> None:
        self._up_pipe.transmit(item)
        if self.connection.server_gone:
            self.connection.talk_to_the_dead(at_client=True)

    def _to_client(self, item: object) -> None:
        self._down_pipe.transmit(item)
        if self.connection.client_gone:
            self.connection.talk_to_the_dead(at_client=False)

    # The client's end.

    def open(self, request: bytes | None) -> None:
        """Begin the call."""
        self._count(request)
        self.connection.fabric.counters.calls += 1
        self._to_server(Open(self.method, request))

    async def client_send(self, message: bytes) -> None:
        """Implement `ClientStream.send`. As in gRPC, cancelling a send cancels the call."""
        try:
            await self.up.wait_for_window(message)
        except asyncio.CancelledError:
            self.cancel(CallFailed(StatusCode.CANCELLED, GIVEN_UP))
            raise
        self._count(message)
        self._to_server(message)

    def client_send_nowait(self, message: bytes) -> bool:
        """Implement `DirectStream.send_nowait` for the client."""
        if is_sent := self.up.take_window(message):
            self._count(message)
            self._to_server(message)
        return is_sent

    def half_close(self) -> None:
        """Implement `ClientStream.done_sending`."""
        if not self.client_done:
            self._to_server(HalfClose())

    def cancel(self, failure: CallFailed) -> None:
        """Cancel the call from the client's side, where it ends with `failure`."""
        if not self.client_done:
            self._to_server(Cancel())
            self._end_client(failure, drop=True)

    def _end_client(self, failure: CallFailed, *, drop: bool) -> None:
        self.client_done = True
        self.up.fail_sender(failure)
        self.down.fail_receiver(failure, drop=drop)
        self._down_pipe.close()
        self._forget_if_over()

    def _at_client(self, item: object) -> None:
        if isinstance(item, bytes):
            self.down.arrived(item)
        elif isinstance(item, End):
            if item.response is not None:
                self.down.arrived(item.response)
            self.client_done = True
            ended = CallFailed(StatusCode.CANCELLED, "the server has ended the call")
            self.up.fail_sender(item.failure or ended)
            self.down.arrived_end(item.failure)
            self._forget_if_over()

    # The server's end, as its handler sees it.

    async def receive(self) -> bytes | None:
        return await self.up.receive()

    async def send(self, message: bytes) -> None:
        await self.down.wait_for_window(message)
        self._count(message)
        self._to_client(message)

    def send_nowait(self, *pieces: bytes) -> bool:
        if is_sent := self.down.take_window(message := b"".join(pieces)):
            self._count(message)
            self._to_client(message)
        return is_sent

    async def receive_each(self, take: Callable[[bytes], T | None]) -> T | None:
        return await receive_each_by_awaiting(self, take)

    def _at_server(self, item: object) -> None:
        if isinstance(item, bytes):
            self.up.arrived(item)
        elif isinstance(item, Open):
            self._start(item)
        elif isinstance(item, HalfClose):
            self.up.arrived_end(None)
        elif isinstance(item, Cancel):
            self.end_server(CallFailed(StatusCode.CANCELLED, CLIENT_GONE), drop=True)

    def _start(self, item: Open) -> None:
        listener = self.connection.listener
        if not listener.accepting:
            self._finish(End(CallFailed(StatusCode.UNAVAILABLE, "the server is shutting down")))
            return
        service = listener.services.get(item.method[1:].partition("/")[0])
        if (
            service is None
            or (service.nodes_only and not self._from_node)
            or item.method not in (listener.unary if self.unary else listener.streams)
        ):
            self._finish(End(CallFailed(StatusCode.UNIMPLEMENTED, f"no method {item.method}")))
            return
        run = self._run(service, item.request or b"")
        self.task = self.connection.server.loop.create_task(run)

    async def _run(self, service: Service, request: bytes) -> None:
        listener, response = self.connection.listener, None
        try:
            if service.admit is not None and not self._from_node:
                await service.admit(self.call)
            if self.unary:
                response = await listener.unary[self.method](self.call, request)
                self._count(response)
            else:
                await listener.streams[self.method](self)
        except BaseException as failure:  # all of them end the call
            self._finish(End(self._status_of(failure)))
        else:
            self._finish(End(None, response))

    def _status_of(self, failure: BaseException) -> CallFailed:
        if isinstance(failure, CallFailed):
            return failure
        if isinstance(failure, asyncio.CancelledError):
            return CallFailed(StatusCode.CANCELLED, "the handler was cancelled")
        connection = self.connection
        report = connection.fabric.on_handler_error
        if report is not None and connection.server.alive:
            report(connection.server.host, self.method, failure)
        return CallFailed(StatusCode.INTERNAL, "a defect of the node; see its log")

    def _finish(self, end: End) -> None:
        if not self.server_done:
            self._to_client(end)
            self.end_server(CallFailed(StatusCode.UNAVAILABLE, "the call has ended"), drop=True)

    def end_server(self, failure: CallFailed, *, drop: bool) -> None:
        """End the server's side of the call, and cancel its handler if that is still running."""
        if self.server_done:
            return
        self.server_done = True
        self.up.fail_receiver(failure, drop=drop)
        self.down.fail_sender(failure)
        self._up_pipe.close()
        if self.task is not None and not self.task.done() and self.connection.server.alive:
            running = asyncio._get_running_loop()  # noqa: SLF001
            if running is None or asyncio.current_task(running) is not self.task:
                self.task.cancel()
        self._forget_if_over()

    # Both ends.

    def break_side(self, at_client: bool, failure: CallFailed, *, drop: bool) -> None:
        """End one side of the call, because that side found the connection broken."""
        if at_client:
            if not self.client_done:
                self._end_client(failure, drop=drop)
        else:
            self.end_server(CallFailed(StatusCode.CANCELLED, CLIENT_GONE), drop=drop)

    def _count(self, message: bytes | None) -> None:
        fabric, size = self.connection.fabric, len(message or b"")
        fabric.counters.messages += 1
        fabric.counters.bytes += size
        for host in self.connection.client.host, self.connection.server.host:
            fabric.messages_of[host] += 1
            fabric.bytes_of[host] += size

    def _forget_if_over(self) -> None:
        if self.client_done and self.server_done:
            self.connection.forget(self)


class Connection:
    """This class models one TCP connection. Each side may find it broken at a different time."""

    def __init__(
        self, fabric: Fabric, client: Process, server: Process, listener: Listening
    ) -> None:
        self.fabric, self.client, self.server, self.listener = fabric, client, server, listener
        self.connection_id = fabric.next_connection_id()
        self.broken_at_client = False
        self.broken_at_server = False
        self.client_gone = False
        """Whether the client's process died silently, so that its host does not know the
        connection.
        """
        self.server_gone = False
        self.unanswered = False
        """Whether data was sent to a dead side. TCP retransmits it until the host responds."""
        self._calls: dict[int, SimCall] = {}
        self._to_server = Pipe(fabric, client.host, server.host, self._reset_at_server)
        self._to_client = Pipe(fabric, server.host, client.host, self._reset_at_client)
        fabric.connections[self.connection_id] = self
        fabric.counters.connections += 1

    def new_call(self, method: str, authorization: str, *, unary: bool) -> SimCall:
        """Return a new call on this connection. Its `open` method begins it."""
        call = SimCall(self, method, authorization, unary=unary)
        self._calls[id(call)] = call
        return call

    def forget(self, call: SimCall) -> None:
        """Remove a call that has ended on both sides."""
        self._calls.pop(id(call), None)

    @property
    def active_calls(self) -> list[SimCall]:
        """The calls that have not ended at the server."""
        return [call for call in self._calls.values() if not call.server_done]

    def break_side(self, at_client: bool, reason: str) -> None:
        """Break the connection at one side, and send a reset to the other."""
        if self.broken_at_client if at_client else self.broken_at_server:
            return
        self.fabric.counters.connections_broken += 1
        failure = CallFailed(StatusCode.UNAVAILABLE, reason)
        if at_client:
            self.broken_at_client = True
            self._to_server.transmit(Reset(reason))
        else:
            self.broken_at_server = True
            self._to_client.transmit(Reset(reason))
        drop = self.fabric.rng.random() < 0.5
        for call in list(self._calls.values()):
            call.break_side(at_client, failure, drop=drop)
        self._forget_if_over()

    def side_gone(self, at_client: bool, *, silent: bool) -> None:
        """Handle the death of one side's process.

        The other side normally gets a reset. After a silent death, it finds out when its keepalive
        expires, or when the restarted host resets the connection.
        """
        if at_client:
            self.broken_at_client = True
        else:
            self.broken_at_server = True
        if not silent:
            pipe = self._to_server if at_client else self._to_client
            pipe.transmit(Reset(RESET_BY_PEER))
        else:
            self.client_gone = self.client_gone or at_client
            self.server_gone = self.server_gone or not at_client
            delay = self.fabric.draw(self.fabric.conditions.keepalive_ms)
            self.fabric.scheduler.call_later(
                delay, lambda: self.break_side(not at_client, "keepalive timed out")
            )
        self._forget_if_over()

    def talk_to_the_dead(self, *, at_client: bool) -> None:
        """Note that the surviving side sent data, and reset it if the dead side's host is up again."""
        self.unanswered = True
        gone = self.server if at_client else self.client
        if gone.host in self.fabric.processes:
            self.answer_for_the_dead(at_client=at_client, within_ms=RESET_MS)

    def answer_for_the_dead(self, *, at_client: bool, within_ms: tuple[float, float]) -> None:
        """Schedule the reset that the dead side's restarted host sends."""
        delay = self.fabric.draw(within_ms)
        self.fabric.scheduler.call_later(delay, lambda: self.break_side(at_client, RESET_BY_PEER))

    def _reset_at_server(self, item: object) -> None:
        assert isinstance(item, Reset)
        self.break_side(False, item.reason)

    def _reset_at_client(self, item: object) -> None:
        assert isinstance(item, Reset)
        self.break_side(True, item.reason)

    def _forget_if_over(self) -> None:
        if self.broken_at_client and self.broken_at_server:
            self.fabric.connections.pop(self.connection_id, None)
