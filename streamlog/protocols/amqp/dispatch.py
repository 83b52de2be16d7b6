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
from streamlog.protocols.amqp.common_frames import ACK_FRAME, peek_acks, peek_message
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
_ACKS_PER_STEP: Final = 256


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
        self._work_since_yield = 0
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

    def handle_new_input(self) -> None:
        """Handle the messages and acks that have just arrived, without waking the connection's task."""
        self._work_since_yield = 0
        self._handle_common_frames()

    def _handle_common_frames(self) -> None:
        """Handle the whole messages and the acks at the start of the input, for at most one turn's work."""
        buffer = self._stream.buffer
        frame_bytes_max = self.client.negotiated.frame_bytes_max
        may_publish = False
        while buffer and self._work_since_yield < WORK_PER_TURN:
            message = peek_message(buffer, frame_bytes_max)
            acks = None if message else peek_acks(buffer, _ACKS_PER_STEP)
            if (
                (frames := message or acks) is None
                or (channel := self._channels.get(frames[0])) is None
                or channel.is_closing
                or channel.publisher.expected_frame_type != METHOD
            ):
                return
            try:
                if message:
                    if not (may_publish := may_publish or self.client.session.flow.may_publish):
                        return
                    _, method, properties, body, size_bytes = message
                    del buffer[:size_bytes]
                    self._work_since_yield += 3 * WORK_PER_FRAME + size_bytes - len(body)
                    channel.publisher.handle_whole_message(method, properties, body)
                elif acks:
                    _, first_tag, count = acks
                    del buffer[: count * ACK_FRAME.size]
                    self._work_since_yield += count * WORK_PER_FRAME
                    channel.deliverer.acknowledge_each(first_tag, count)
            except (AmqpError, StreamlogError) as error:
                method_id = METHODS["basic.publish" if message else "basic.ack"].id
                self._close_channel_or_raise(channel, AmqpError.from_error(error), method_id)

    async def handle_frames(self) -> int:
        """Handle all complete frames in the input, and return how many bytes the next frame needs.

        Return 0 if the input is empty.
        """
        buffer = self._stream.buffer
        frame_bytes_max = self.client.negotiated.frame_bytes_max
        while True:
            self._handle_common_frames()
            if self._work_since_yield >= WORK_PER_TURN:
                await asyncio.sleep(0)
                self._work_since_yield = 0
                continue
            if len(buffer) < FRAME_START.size:
                return FRAME_START.size if buffer else 0
            frame_type, channel_number, payload_size = FRAME_START.unpack_from(buffer)
            if payload_size > frame_bytes_max or frame_type not in FRAME_NAMES:
                raise _bad_frame_header_error(frame_type, payload_size, frame_bytes_max)
            if len(buffer) < (frame_size := payload_size + FRAME_OVERHEAD):
                return int(frame_size)
            if buffer[frame_size - 1] != FRAME_END:
                raise AmqpError(AmqpReplyCode.FRAME_ERROR, "a frame does not end with 0xCE")
            payload = bytes(memoryview(buffer)[FRAME_START.size : frame_size - 1])
            del buffer[:frame_size]
            self._work_since_yield += WORK_PER_FRAME + (0 if frame_type == BODY else payload_size)
            channel = self._channels.get(channel_number)
            try:
                if frame_type in (HEADER, BODY) and not self.client.session.flow.may_publish:
                    await self._wait_until_may_publish()
                if channel is None or not channel.try_handle_frame(frame_type, payload):
                    self._work_since_yield += 8 * WORK_PER_FRAME
                    await self._handle_frame(frame_type, channel_number, payload)
            except (AmqpError, StreamlogError) as error:
                is_method = frame_type == METHOD
                method_id = (
                    int.from_bytes(payload[:4]) if is_method else METHODS["basic.publish"].id
                )
                self._close_channel_or_raise(channel, AmqpError.from_error(error), method_id)

    def _close_channel_or_raise(
        self, channel: AmqpChannel | None, error: AmqpError, method_id: int
    ) -> None:
        """Close the channel for an error, or raise the error if it must close the whole connection."""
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
