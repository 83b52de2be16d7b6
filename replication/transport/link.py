"""The streams that this node opens to one peer: Control, Append, and Bulk during a snapshot
install.

Each stream begins with a Hello in both directions. A broken stream is reopened after a backoff that
doubles up to one second. While a stream is down, its messages are dropped as on a lossy network,
and `on_append_stream_lost` and `on_append_stream_up` notify the groups.

If the control stream gets no response within the stall timeout, the whole link is reconnected.
Otherwise a connection whose other end has vanished would retransmit for minutes, and the end of a
network partition would go unnoticed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from replication.group import AddressBook
from replication.ports import CallFailed, ClientStream, Network, NetworkChannel, Random, StatusCode
from replication.streams import StreamOutbox, receive_each
from replication.tasks import TaskOwner, cancel_and_wait, wait_until_ended
from replication.transport import wire
from replication.transport.handshake import (
    build_hello,
    handshake_refusal_reason,
    own_journal_position_in,
)
from replication.transport.identity import NodeIdentity
from replication.transport.messages import (
    BulkSender,
    InstallBegin,
    InstallChunk,
    InstallProgress,
    PeerHandler,
)
from replication.transport.outbox import AppendOutbox, ControlOutbox
from replication.transport.settings import TransportSettings
from replication.types import NodeId
from replication.v1 import peer_service_pb2 as pb
from replication.v1.peer_service_mapping import heartbeat_answer_from_proto

SERVICE = "replication.v1.PeerService"
_Response = pb.ControlResponse | pb.AppendResponse | pb.BulkResponse


class PeerLink:
    """Keeps this node's control and append streams to one peer open, each with its send queue.

    Invariant: a send queue is empty while its stream is down.
    """

    def __init__(
        self,
        *,
        node_id: NodeId,
        identity: NodeIdentity,
        network: Network,
        addresses: AddressBook,
        random: Random,
        settings: TransportSettings,
        handler: PeerHandler,
        tasks: TaskOwner,
    ) -> None:
        self.node_id = node_id
        self.control = ControlOutbox(settings.control_queue_messages_max)
        self.appends = AppendOutbox(
            settings.append_queue_bytes_max, settings.append_message_bytes_max
        )
        self.is_control_stream_up = False
        self.is_append_stream_up = False
        self._identity = identity
        self._network = network
        self._addresses = addresses
        self._random = random
        self._settings = settings
        self._handler = handler
        self._tasks = tasks
        self._stream_tasks: list[asyncio.Task[None]] = []
        self._control_stream: ClientStream | None = None
        self._append_stream: ClientStream | None = None
        self._try_fallback_address_next = False
        """Whether the next connection attempt uses the peer's address from this node's settings.

        Each failed handshake switches between that fallback address and the peer's usual address.
        """
        self._stopping = False
        self._reconnect_requested = asyncio.Event()

    def start(self) -> None:
        """Open the streams to the peer in the background, and reopen them whenever they break."""
        for stream_coroutine, stream_name in (
            (self._keep_control_stream_open(), "control"),
            (self._keep_append_stream_open(), "append"),
        ):
            task = self._tasks.start(
                stream_coroutine, f"{stream_name} stream to node {self.node_id}"
            )
            if task is not None:
                self._stream_tasks.append(task)

    async def stop(self) -> None:
        """Close the streams. Pending sends and receives end as for a cancelled call."""
        self._stopping = True
        self.reconnect_now()
        for stream in (self._control_stream, self._append_stream):
            if stream is not None:
                stream.cancel()
        for task in self._stream_tasks:
            await wait_until_ended(task)
        self._stream_tasks.clear()

    def reconnect_now(self) -> None:
        """Skip the backoff before the next connection attempt, because the peer has just called."""
        self._reconnect_requested.set()
        self._reconnect_requested.clear()

    async def open_install_stream(self) -> BulkSender:
        """Open a stream for one snapshot install. Raises CallFailed."""
        channel_and_hello = self._prepare_channel_and_hello()
        if channel_and_hello is None:
            raise CallFailed(
                StatusCode.UNAVAILABLE, f"the address of node {self.node_id} is not known"
            )
        channel, hello = channel_and_hello
        stream = channel.stream(f"/{SERVICE}/Bulk")
        try:
            await self._exchange_hellos(stream, pb.BulkRequest(hello=hello), pb.BulkResponse())
        except BaseException:
            stream.cancel()
            await channel.close()
            raise
        return _InstallSenderStream(stream, channel, self._tasks)

    # -- the life of a stream ----------------------------------------------------------------

    def _prepare_channel_and_hello(self) -> tuple[NetworkChannel, pb.Hello] | None:
        """Return a channel to the peer and the Hello to send, or None if the peer's address is unknown.

        The Hello states that the peer is a member of this cluster only if the peer registered the address
        itself. An address from the settings may belong to a node of another cluster.
        """
        fallback_address = (
            self._addresses.fallback_address_of(self.node_id)
            if self._try_fallback_address_next
            else None
        )
        address = fallback_address or self._addresses.address_of(self.node_id)
        if address is None:
            return None
        known_directories = self._handler.directories_of(self.node_id)
        is_member = (
            known_directories
            and not fallback_address
            and self._addresses.is_self_registered(self.node_id)
        )
        hello = build_hello(
            self._identity,
            self.node_id if is_member else None,
            self._handler.journal_position_of(self.node_id),
        )
        return self._network.connect(address, self.node_id), hello

    async def _keep_control_stream_open(self) -> None:
        await self._stay_connected(self._run_control_session)

    async def _keep_append_stream_open(self) -> None:
        await self._stay_connected(self._run_append_session)

    async def _stay_connected(
        self, run_session: Callable[[NetworkChannel, pb.Hello], Awaitable[bool]]
    ) -> None:
        """Run one stream through the callback `run_session`, and reconnect with backoff whenever it ends."""
        pause_ms = self._settings.backoff_min_ms
        while not self._stopping:
            channel_and_hello = self._prepare_channel_and_hello()
            if channel_and_hello is not None:
                channel, hello = channel_and_hello
                try:
                    if await run_session(channel, hello):
                        pause_ms = self._settings.backoff_min_ms
                except CallFailed:
                    pass  # the channel did not even open a stream
                finally:
                    await channel.close()
            if self._stopping:
                return
            if self._addresses.is_sole_founder(self.node_id):
                pause_ms = min(pause_ms, self._settings.founder_backoff_max_ms)
            jittered_ms = pause_ms * (0.5 + 0.5 * self._random.random())
            try:
                async with asyncio.timeout(jittered_ms / 1_000):
                    await self._reconnect_requested.wait()
            except TimeoutError:
                pass
            pause_ms = min(2 * pause_ms, self._settings.backoff_max_ms)

    async def _run_control_session(self, channel: NetworkChannel, hello: pb.Hello) -> bool:
        """Run the control stream until it fails. Return whether the handshake succeeded."""
        stream = self._control_stream = channel.stream(f"/{SERVICE}/Control")
        is_handshake_done = False
        try:
            request = pb.ControlRequest(hello=hello)
            await self._exchange_hellos(stream, request, pb.ControlResponse())
            is_handshake_done = True
            self.control.clear()
            self.is_control_stream_up = True
            self._handler.on_peer_connected(self.node_id)
            await self._send_and_receive(stream, self.control, self._read_control_responses(stream))
        except (CallFailed, TimeoutError, wire.ProtocolError):
            pass  # The caller reconnects after a backoff.
        finally:
            stream.cancel()
            self._control_stream = None
            self.is_control_stream_up = False
            self.control.clear()
            if not is_handshake_done:
                self._try_fallback_address_next = not self._try_fallback_address_next
            if self._append_stream is not None:
                self._append_stream.cancel()
        return is_handshake_done

    async def _run_append_session(self, channel: NetworkChannel, hello: pb.Hello) -> bool:
        """Run the append stream until it fails. Return whether the handshake succeeded."""
        stream = self._append_stream = channel.stream(f"/{SERVICE}/Append")
        is_handshake_done = False
        try:
            request = pb.AppendRequest(hello=hello)
            await self._exchange_hellos(stream, request, pb.AppendResponse())
            is_handshake_done = True
            self.appends.clear()
            self.is_append_stream_up = True
            self._handler.on_append_stream_up(self.node_id)
            await self._send_and_receive(
                stream, self.appends, receive_each(stream, self._handle_append_responses)
            )
        except (CallFailed, TimeoutError, wire.ProtocolError):
            pass
        finally:
            stream.cancel()
            self._append_stream = None
            self.is_append_stream_up = False
            self.appends.clear()
            if is_handshake_done:
                self._handler.on_append_stream_lost(self.node_id)
        return is_handshake_done

    async def _exchange_hellos(
        self,
        stream: ClientStream,
        request: pb.ControlRequest | pb.AppendRequest | pb.BulkRequest,
        response: _Response,
    ) -> None:
        """Send this node's Hello on a new stream, and check the peer's Hello in the response.

        Raises CallFailed or TimeoutError.
        """
        async with asyncio.timeout(self._settings.connect_timeout_ms / 1_000):
            try:
                await stream.send(request.SerializeToString())
                data = await stream.receive()
            except CallFailed as failure:
                if failure.code is StatusCode.FAILED_PRECONDITION:
                    self._handler.on_handshake_refused(self.node_id, failure.message)
                raise
        if data is None:
            raise CallFailed(StatusCode.UNAVAILABLE, "the peer ended the stream")
        hello = wire.parse(response, data).hello
        known_directories = self._handler.directories_of(self.node_id)
        reason = handshake_refusal_reason(hello, self._identity, self.node_id, known_directories)
        reason = reason or self._handler.check_own_journal(own_journal_position_in(hello))
        if reason is not None:
            self._handler.on_handshake_refused(self.node_id, reason)
            raise CallFailed(StatusCode.FAILED_PRECONDITION, reason)

    async def _send_and_receive(
        self, stream: ClientStream, outbox: StreamOutbox, receive_responses: Awaitable[None]
    ) -> None:
        """Send the outbox's messages and receive the responses, until either direction fails."""

        async def send_all() -> None:
            try:
                await outbox.drain(stream)
            except CallFailed:
                stream.cancel()  # This also ends the receiving side.

        sender_task = self._tasks.start(send_all(), f"sender to node {self.node_id}")
        try:
            await receive_responses
        finally:
            await cancel_and_wait(sender_task)

    async def _read_control_responses(self, stream: ClientStream) -> None:
        stall_timeout_s = self._settings.stall_timeout_ms / 1_000
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(stall_timeout_s) as stall_timeout:
            while (data := await stream.receive()) is not None:
                stall_timeout.reschedule(loop.time() + stall_timeout_s)
                response = wire.parse(pb.ControlResponse(), data)
                self._handler.on_peer_response(self.node_id)
                if response.HasField("heartbeat"):
                    heartbeat_response = heartbeat_answer_from_proto(response.heartbeat)
                    self._handler.on_heartbeat_response(self.node_id, heartbeat_response)
                for group_id, message in wire.read_control_reply(response):
                    self._handler.on_message(self.node_id, group_id, message)

    def _handle_append_responses(self, data: bytes) -> None:
        for response_proto in wire.parse(pb.AppendResponse(), data).responses:
            group_id, message = wire.read_append_reply(response_proto)
            self._handler.on_message(self.node_id, group_id, message)


class _InstallSenderStream:
    """Sends the chunks of one snapshot install on a gRPC stream, and receives the follower's progress."""

    def __init__(self, stream: ClientStream, channel: NetworkChannel, tasks: TaskOwner) -> None:
        self._stream = stream
        self._channel = channel
        self._tasks = tasks

    async def send(self, message: InstallBegin | InstallChunk) -> None:
        await self._stream.send(wire.encode_bulk_request(message))

    async def receive(self) -> InstallProgress | None:
        data = await self._stream.receive()
        return None if data is None else wire.read_bulk_response(data)

    def cancel(self) -> None:
        self._stream.cancel()
        self._tasks.start(self._channel.close(), "close a bulk channel")
