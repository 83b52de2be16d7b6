"""Splits the input of an open connection into frames, and passes each to its channel.

Frames are handled in the order of their arrival, across all channels. So while one method waits for
the cluster, the later frames of that connection wait too. Deliveries and confirms continue.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from replication.ports import ByteStream
from streamlog.model.errors import StreamlogError
from streamlog.protocols.amqp.channel import Channel
from streamlog.protocols.amqp.client import Client
from streamlog.protocols.amqp.errors import AmqpError, Code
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
from streamlog.protocols.messaging.login import Login

WORK_PER_TURN: Final = 64 << 10
"""A connection yields to the event loop after this much work, which is about 250 small messages.

Each frame counts as FRAME_WORK, plus its bytes if they must be decoded.
"""
FRAME_WORK: Final = 64


class Dispatcher:
    """Reads the frames of an open connection, and opens and closes its channels."""

    def __init__(self, stream: ByteStream, client: Client, login: Login) -> None:
        self._stream, self.client, self._login = stream, client, login
        self._channels: dict[int, Channel] = {}
        self._blocked_sweeps: int | None = None
        """How many periodic connection checks a blocked publish has waited through, or None."""
        self._has_told_blocked = False
        self.failed_method_id = 0

    def release(self) -> None:
        """Release all channels."""
        for number in list(self._channels):
            self._remove(number)

    def tell_if_blocked(self) -> None:
        """Send `connection.blocked` if a publish has waited for about a second.

        The periodic sweep over all connections calls this.
        """
        if self._blocked_sweeps is not None:
            self._blocked_sweeps += 1
            if self._blocked_sweeps == 3 and self.client.terms.takes_blocked:
                self._has_told_blocked = True
                why = self.client.session.flow.why_blocked()
                self.client.send(0, "connection.blocked", why)

    async def take_all(self, data: bytes) -> int:
        """Handle all complete frames in the data, and return how many bytes the next frame needs."""
        channels, size_max = self._channels, self.client.terms.frame_bytes_max
        unpack, end, wanted = FRAME_START.unpack_from, len(data), FRAME_START.size
        at, work, may_publish = 0, 0, False
        while (start := at + 7) <= end:
            kind, number, size = unpack(data, at)
            if size > size_max or kind not in FRAME_NAMES:
                raise _bad_start(kind, size, size_max)
            if (stop := start + size) >= end:
                wanted = size + FRAME_OVERHEAD
                break
            if data[stop] != FRAME_END:
                raise AmqpError(Code.FRAME_ERROR, "a frame does not end with 0xCE")
            payload, at, channel = data[start:stop], stop + 1, channels.get(number)
            try:
                if not may_publish and kind in (HEADER, BODY):
                    if not self.client.session.flow.may_publish:
                        await self._until_unblocked()
                    may_publish = True
                if channel is None or not channel.take(kind, payload):
                    await self._handle(kind, number, payload)
                    work, may_publish = work + 8 * FRAME_WORK, False
            except (AmqpError, StreamlogError) as error:
                self._refuse(channel, AmqpError.of(error), kind, payload)
            work += FRAME_WORK if kind == BODY else FRAME_WORK + size
            if work >= WORK_PER_TURN:
                await asyncio.sleep(0)
                work, may_publish = 0, False
        del self._stream.buffer[:at]
        return wanted

    def _refuse(self, channel: Channel | None, error: AmqpError, kind: int, payload: bytes) -> None:
        """Close the channel for an error, or raise the error if it must close the whole connection."""
        method_id = int.from_bytes(payload[:4]) if kind == METHOD else METHODS["basic.publish"].id
        if channel is None or not error.closes_only_channel:
            self.failed_method_id = method_id
            raise error
        channel.refuse(error, method_id)

    async def _until_unblocked(self) -> None:
        self._blocked_sweeps = 0
        await self.client.session.flow.until_may_publish()
        if self._has_told_blocked:
            self.client.send(0, "connection.unblocked")
        self._blocked_sweeps, self._has_told_blocked = None, False

    async def _handle(self, kind: int, number: int, payload: bytes) -> None:
        if kind == HEARTBEAT and not number:
            return
        if kind != METHOD:
            raise AmqpError(Code.UNEXPECTED_FRAME, f"got {FRAME_NAMES[kind]} on channel {number}")
        method, given = decode_method(payload)
        if not number:
            await self._handle_own(method, given)
        elif (channel := self._channels.get(number)) is None:
            self._open(number, method)
        elif method == "channel.close":
            await channel.finish()
            self.client.send(number, "channel.close-ok")
            self._remove(number)
        elif method == "channel.open":
            raise AmqpError(Code.CHANNEL_ERROR, f"second 'channel.open' seen on channel {number}")
        elif not channel.is_closing:
            await channel.handle(method, given)
        elif method == "channel.close-ok":
            self._remove(number)
            await channel.finish()

    async def _handle_own(self, method: str, given: dict[str, Any]) -> None:
        if method == "connection.close":
            for channel in self._channels.values():
                await channel.finish()
            await self.client.session.close_and_wait()
            self.client.send(0, "connection.close-ok")
            raise HangUp
        if method != "connection.update-secret":
            code = Code.COMMAND_INVALID if method.startswith("connection.") else Code.CHANNEL_ERROR
            raise AmqpError(code, f"channel 0 of an open connection does not accept {method}")
        await update_secret(self._login, given["new_secret"])
        self.client.send(0, "connection.update-secret-ok")

    def _open(self, number: int, method: str) -> None:
        if method == "channel.close-ok":  # Both sides have closed the channel at the same time.
            return
        shares, user = self.client.shared.channels, self._login.session.user
        if method != "channel.open":
            raise AmqpError(Code.CHANNEL_ERROR, f"expected 'channel.open', but got {method}")
        if number > (highest := self.client.terms.channels_max):
            raise AmqpError(Code.NOT_ALLOWED, f"channel {number} is above channel_max ({highest})")
        if not shares.fits(user):
            why = f"the node has reached its limit of {shares.limit:,} channels"
            raise AmqpError(Code.NOT_ALLOWED, why + shares.explain(user))
        self._channels[number] = Channel(number, self.client)
        shares.take(user)
        self.client.send(number, "channel.open-ok")

    def _remove(self, number: int) -> None:
        self.client.shared.channels.give(self._login.session.user)
        self._channels.pop(number).release()


def _bad_start(kind: int, size: int, size_max: int) -> AmqpError:
    if kind not in FRAME_NAMES:
        return AmqpError(Code.FRAME_ERROR, f"a frame has the unknown type {kind}")
    return AmqpError(Code.FRAME_ERROR, f"a frame of {size} bytes is above frame_max ({size_max})")
