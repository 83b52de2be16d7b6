"""Shares one channel per address among all objects that a `Client` creates."""

from __future__ import annotations

from streamlog.client.transport import Channel, ClientStream, Connector


class _Lent:
    """One object's handle on a shared channel. Closing the handle leaves the channel open."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel

    async def unary(self, method: str, request: bytes, timeout_ms: float) -> bytes:
        return await self._channel.unary(method, request, timeout_ms)

    def stream(self, method: str) -> ClientStream:
        return self._channel.stream(method)

    async def close(self) -> None:
        pass


class SharedChannels:
    """A connector whose channels stay open until it is closed."""

    def __init__(self, connector: Connector) -> None:
        self._connector = connector
        self._by_address: dict[str, Channel] = {}

    def connect(self, address: str) -> Channel:
        """Return a handle on the shared channel to "host:port"."""
        channel = self._by_address.get(address)
        if channel is None:
            channel = self._by_address[address] = self._connector.connect(address)
        return _Lent(channel)

    async def close(self) -> None:
        """Close all channels."""
        channels, self._by_address = list(self._by_address.values()), {}
        for channel in channels:
            await channel.close()
