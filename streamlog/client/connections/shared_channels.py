"""Shares one channel per address among all objects that a `Client` creates."""

from __future__ import annotations

from streamlog.client.transport import Connector, TransportChannel, TransportStream


class _SharedChannelHandle:
    """A handle on a gRPC channel that a client's producers, consumers and other objects share.

    Closing the handle leaves the channel open.
    """

    def __init__(self, channel: TransportChannel) -> None:
        self._channel = channel

    async def unary(self, method: str, request: bytes, timeout_ms: float) -> bytes:
        return await self._channel.unary(method, request, timeout_ms)

    def stream(self, method: str) -> TransportStream:
        return self._channel.stream(method)

    async def close(self) -> None:
        pass


class SharedChannels:
    """Creates one channel per node address, and shares it among all objects of one `Client`.

    The channels stay open until this object is closed.
    """

    def __init__(self, connector: Connector) -> None:
        self._connector = connector
        self._by_address: dict[str, TransportChannel] = {}

    def connect(self, address: str) -> TransportChannel:
        """Return a handle on the shared channel to "host:port"."""
        channel = self._by_address.get(address)
        if channel is None:
            channel = self._by_address[address] = self._connector.connect(address)
        return _SharedChannelHandle(channel)

    async def close(self) -> None:
        """Close all channels."""
        channels = list(self._by_address.values())
        self._by_address = {}
        for channel in channels:
            await channel.close()
