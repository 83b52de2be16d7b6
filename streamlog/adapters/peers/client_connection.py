"""Implements the calling end of one connection to another node's port for nodes (`peer.port`)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final, TypeVar

from replication.errors import invariant
from replication.ports import CallFailed, StatusCode
from streamlog.adapters.peers.frames import (
    FrameType,
    MalformedStream,
    MessageTooLarge,
    encode_client_preface,
    encode_frame_header,
    parse_end_payload,
    read_server_preface,
)
from streamlog.adapters.peers.protocol import PeerConnection

CANCELLED_MESSAGE: Final = "the call was given up here"

_LOG = logging.getLogger(__name__)
T = TypeVar("T")


class ClientConnection(PeerConnection):
    """The calling end of a connection to another node. It implements `replication.ports.ClientStream`."""

    _PEER_GONE_MESSAGE = "the server has ended the call"

    def __init__(
        self,
        address: str,
        listener_id: int,
        method: str,
        message_bytes_max: int,
        verify: Callable[[ClientConnection, asyncio.BaseTransport], None] | None = None,
    ) -> None:
        """Prepare a call of `method`, which begins once the connection is made.

        With TLS, `verify` checks the other node's certificate, and must raise CallFailed if it is wrong.
        """
        super().__init__(message_bytes_max)
        self._verify_peer = verify
        self._address = address
        self._listener_id = listener_id
        self._method = method
        self._is_half_closed = False
        self.opened_at_s = self._loop.time()

    @property
    def is_broken(self) -> bool:
        """Whether the connection failed for a reason other than the peer ending the call."""
        return self._failure is not None and not self._peer_finished_sending

    async def send(self, message: bytes) -> None:
        """Send a message. Cancelling the send cancels the whole call."""
        invariant(not self._is_half_closed, "a message after the half-close", method=self._method)
        try:
            await super().send(message)
        except asyncio.CancelledError:
            self.cancel()
            raise

    async def receive(self) -> bytes | None:
        """Receive a message. Cancelling the receive cancels the whole call."""
        try:
            return await super().receive()
        except asyncio.CancelledError:
            self.cancel()
            raise

    async def receive_each(self, on_message: Callable[[bytes], T | None]) -> T | None:
        """Pass each received message to `on_message` until `on_message` returns a result, and return that result.

        Cancelling the wait cancels the whole call.
        """
        try:
            return await super().receive_each(on_message)
        except asyncio.CancelledError:
            self.cancel()
            raise

    async def done_sending(self) -> None:
        if not self._closed_for_sending and self._failure is None:
            assert self._transport is not None
            self._is_half_closed = self._closed_for_sending = True
            self._transport.write(encode_frame_header(FrameType.HALF_CLOSE, 0))

    def cancel(self) -> None:
        self._discard_input()
        self._fail_call(CallFailed(StatusCode.CANCELLED, CANCELLED_MESSAGE))
        self.abort()

    def close_idle(self) -> None:
        """Close a connection that has no call in progress, without marking it as broken."""
        self._peer_finished_sending = self._peer_finished_sending or self._failure is None
        self.cancel()

    # -- hooks -------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        assert self._transport is not None
        try:
            if self._verify_peer is not None:
                self._verify_peer(self, transport)
        except CallFailed as failure:
            self._fail_call(failure)
        if self._failure is not None:
            self._discard_input()
            self._loop.call_soon(self.abort)
        else:
            self._transport.write(encode_client_preface(self._listener_id, self._method))

    def _handle_preface(self, data: bytes) -> int | None:
        return read_server_preface(data)

    def _handle_control_frame(self, frame_type: FrameType, payload: bytes) -> None:
        if frame_type is not FrameType.END:
            raise MalformedStream(f"an unexpected frame of type {frame_type.name}")
        failure = parse_end_payload(payload)
        self._peer_finished_sending = self._closed_for_sending = True
        if failure is not None:
            self._fail_call(failure)
        self._wake_sender_and_receiver()
        self.close_after_flush()

    def _on_malformed_stream(self, error: MalformedStream) -> None:
        _LOG.warning(
            "peer_stream_malformed",
            extra={"peer": self._address, "method": self._method, "reason": str(error)},
        )
        is_message_too_large = isinstance(error, MessageTooLarge)
        code = StatusCode.RESOURCE_EXHAUSTED if is_message_too_large else StatusCode.UNAVAILABLE
        self._is_discarding_input = True
        self._fail_call(CallFailed(code, f"{self._address}: {error}"))
        self.abort()

    def _on_connection_lost(self, error: Exception | None) -> None:
        if not self._peer_finished_sending:
            reason = str(error) if error is not None else "it was closed"
            if self._verify_peer is not None and self._partial_preface == b"":
                # In TLS 1.3 a client's handshake ends before its certificate is verified.
                reason += "; if it refuses this certificate, its log says why (peer_tls_refused)"
            self._fail_call(
                CallFailed(
                    StatusCode.UNAVAILABLE, f"the connection to {self._address} broke: {reason}"
                )
            )
