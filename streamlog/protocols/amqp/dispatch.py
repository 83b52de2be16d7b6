"""Splits the input of an open connection into frames, and passes each to its channel.

Frames are handled in the order of their arrival, across all channels. So while one method waits for
the cluster, the later frames of that connection wait too. Deliveries and confirms continue.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from replication.ports import ByteStream
from streamlog.model.errors import StreamlogError
from streamlog.protocols.amqp.channel import AmqpChannel
from streamlog.protocols.amqp.client import AmqpConnectionContext
from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode
from streamlog.protocols.amqp.login import update_secret
from streamlog.protocols.amqp.methods import (
    BODY,
    FRAME_END,
    FRAME_NAMES,
    FRAME_OVERHEAD,
    FRAME_START,
    HEADER,
    HEARTBEAT,
    METHOD,
    METHODS,
    decode_method,
)
from streamlog.protocols.messaging.errors import HangUp
from streamlog.protocols.messaging.login import MessagingLogin

WORK_PER_TURN: Final = 64 << 10
"""A connection yields to the event loop after this much work, which is about 250 small messages.

Each frame counts as WORK_PER_FRAME, plus its bytes if they must be decoded.
"""
WORK_PER_FRAME: Final = 64


class AmqpFrameDispatcher:
    """Reads the frames of an open connection, and opens and closes its channels."""

    def __init__(
        self, stream: ByteStream, client: AmqpConnectionContext, login: MessagingLogin
    ) -> None:
        self._stream = stream
        self.client = client
        self._login = login
        self._channels: dict[int, AmqpChannel] = {}
        self._checks_while_blocked: int | None = None
        """How many periodic connection checks have run while flow control has blocked a publish.

        It is None while no publish is blocked.
        """
        self._has_sent_blocked = False
        self.failed_method_id = 0

    def release_channels(self) -> None:
        """Close all channels of the connection, without sending anything to the client."""
        for channel_number in list(self._channels):
            self._remove_channel(channel_number)

    def notify_if_blocked(self) -> None:
        """Send `connection.blocked` if a publish has waited for about a second.

        The periodic sweep over all connections calls this.
        """
        if self._checks_while_blocked is not None:
            self._checks_while_blocked += 1
            if self._checks_while_blocked == 3 and self.client.negotiated.supports_blocked_notify:
                self._has_sent_blocked = True
                reason = self.client.session.flow.why_blocked()
                self.client.send_method(0, "connection.blocked", reason)

    async def handle_frames(self, data: bytes) -> int:
        """Handle all complete frames in the data, and return how many bytes the next frame needs."""
        channels = self._channels
        frame_bytes_max = self.client.negotiated.frame_bytes_max
        unpack = FRAME_START.unpack_from
        end = len(data)
        needed_bytes = FRAME_START.size
        byte_position = 0
        work_since_yield = 0
        may_publish = False
        while (payload_start := byte_position + 7) <= end:
            frame_type, channel_number, payload_size = unpack(data, byte_position)
            if payload_size > frame_bytes_max or frame_type not in FRAME_NAMES:
                raise _bad_frame_header_error(frame_type, payload_size, frame_bytes_max)
            if (payload_end := payload_start + payload_size) >= end:
                needed_bytes = payload_size + FRAME_OVERHEAD
                break
            if data[payload_end] != FRAME_END:
                raise AmqpError(AmqpReplyCode.FRAME_ERROR, "a frame does not end with 0xCE")
            payload = data[payload_start:payload_end]
            byte_position = payload_end + 1
            channel = channels.get(channel_number)
            try:
                if not may_publish and frame_type in (HEADER, BODY):
                    if not self.client.session.flow.may_publish:
                        await self._wait_until_may_publish()
                    may_publish = True
                if channel is None or not channel.try_handle_frame(frame_type, payload):
                    await self._handle_frame(frame_type, channel_number, payload)
                    work_since_yield = work_since_yield + 8 * WORK_PER_FRAME
                    may_publish = False
            except (AmqpError, StreamlogError) as error:
                self._close_channel_or_raise(
                    channel, AmqpError.from_error(error), frame_type, payload
                )
            work_since_yield += (
                WORK_PER_FRAME if frame_type == BODY else WORK_PER_FRAME + payload_size
            )
            if work_since_yield >= WORK_PER_TURN:
                await asyncio.sleep(0)
                work_since_yield = 0
                may_publish = False
        del self._stream.buffer[:byte_position]
        return needed_bytes

    def _close_channel_or_raise(
        self, channel: AmqpChannel | None, error: AmqpError, frame_type: int, payload: bytes
    ) -> None:
        """Close the channel for an error, or raise the error if it must close the whole connection."""
        method_id = (
            int.from_bytes(payload[:4]) if frame_type == METHOD else METHODS["basic.publish"].id
        )
        if channel is None or not error.closes_only_channel:
            self.failed_method_id = method_id
            raise error
        channel.close_with_error(error, method_id)

    async def _wait_until_may_publish(self) -> None:
        self._checks_while_blocked = 0
        await self.client.session.flow.wait_until_may_publish()
        if self._has_sent_blocked:
            self.client.send_method(0, "connection.unblocked")
        self._checks_while_blocked = None
        self._has_sent_blocked = False

    async def _handle_frame(self, frame_type: int, channel_number: int, payload: bytes) -> None:
        if frame_type == HEARTBEAT and not channel_number:
            return
        if frame_type != METHOD:
            raise AmqpError(
                AmqpReplyCode.UNEXPECTED_FRAME,
                f"got {FRAME_NAMES[frame_type]} on channel {channel_number}",
            )
        method, arguments = decode_method(payload)
        if not channel_number:
            await self._handle_connection_method(method, arguments)
        elif (channel := self._channels.get(channel_number)) is None:
            self._open_channel(channel_number, method)
        elif method == "channel.close":
            await channel.flush_and_release()
            self.client.send_method(channel_number, "channel.close-ok")
            self._remove_channel(channel_number)
        elif method == "channel.open":
            raise AmqpError(
                AmqpReplyCode.CHANNEL_ERROR,
                f"second 'channel.open' seen on channel {channel_number}",
            )
        elif not channel.is_closing:
            await channel.handle_method(method, arguments)
        elif method == "channel.close-ok":
            self._remove_channel(channel_number)
            await channel.flush_and_release()

    async def _handle_connection_method(self, method: str, arguments: dict[str, Any]) -> None:
        if method == "connection.close":
            for channel in self._channels.values():
                await channel.flush_and_release()
            await self.client.session.close_and_wait()
            self.client.send_method(0, "connection.close-ok")
            raise HangUp
        if method != "connection.update-secret":
            code = (
                AmqpReplyCode.COMMAND_INVALID
                if method.startswith("connection.")
                else AmqpReplyCode.CHANNEL_ERROR
            )
            raise AmqpError(code, f"channel 0 of an open connection does not accept {method}")
        await update_secret(self._login, arguments["new_secret"])
        self.client.send_method(0, "connection.update-secret-ok")

    def _open_channel(self, channel_number: int, method: str) -> None:
        if method == "channel.close-ok":  # Both sides have closed the channel at the same time.
            return
        channel_limit = self.client.shared.channel_counts
        user = self._login.session.user
        if method != "channel.open":
            raise AmqpError(
                AmqpReplyCode.CHANNEL_ERROR, f"expected 'channel.open', but got {method}"
            )
        if channel_number > (channels_max := self.client.negotiated.channels_max):
            raise AmqpError(
                AmqpReplyCode.NOT_ALLOWED,
                f"channel {channel_number} is above channel_max ({channels_max})",
            )
        if not channel_limit.may_take(user):
            error_message = f"the node has reached its limit of {channel_limit.limit:,} channels"
            raise AmqpError(
                AmqpReplyCode.NOT_ALLOWED, error_message + channel_limit.describe_user_share(user)
            )
        self._channels[channel_number] = AmqpChannel(channel_number, self.client)
        channel_limit.take(user)
        self.client.send_method(channel_number, "channel.open-ok")

    def _remove_channel(self, channel_number: int) -> None:
        self.client.shared.channel_counts.release(self._login.session.user)
        self._channels.pop(channel_number).release()


def _bad_frame_header_error(frame_type: int, payload_size: int, frame_bytes_max: int) -> AmqpError:
    if frame_type not in FRAME_NAMES:
        return AmqpError(AmqpReplyCode.FRAME_ERROR, f"a frame has the unknown type {frame_type}")
    return AmqpError(
        AmqpReplyCode.FRAME_ERROR,
        f"a frame of {payload_size} bytes is above frame_max ({frame_bytes_max})",
    )
