"""A real TCP listener whose handler answers each frame with its caller and the frame itself."""

import asyncio
import ssl
from contextlib import suppress

from replication.ports import Service
from streamlog.adapters.network import NodeNetwork
from streamlog.model.settings.address import ListenerConfig, port_of
from streamlog.model.settings.node import NodeConfig
from streamlog.tools.certs import directory
from tests.support.patience import PATIENCE_S

HOST = "127.0.0.1"


class Server:
    def __init__(self, root):
        directory.init(root, {1: [HOST]}, ["ann"])
        self.root, self.streams, self.frames, self.writers = root, [], [], []
        self.may_read = asyncio.Event()
        self.may_read.set()

    async def start(self, protocol="kafka", connections_max=6, **settings):
        listeners = (ListenerConfig("k", protocol, f"{HOST}:1"),)
        settings = {"handshake_timeout_ms": 60_000, "certs_dir": f"{self.root}/node-1", **settings}
        self.network = NodeNetwork(
            NodeConfig(listeners=listeners, **settings), connections_max=connections_max
        )
        self.listener = await self.network.listen(
            f"{HOST}:0", [Service("S", {}, {"M": self.echo})], "k"
        )

    async def echo(self, stream):
        self.streams.append(stream)
        try:
            while await self.may_read.wait() and await stream.peek(2):
                self.frames.append(await stream.receive())
                await stream.send(stream.call.principal.name.encode() + self.frames[-1])
        finally:
            self.streams.remove(stream)

    def tls(self, pair=""):
        context = ssl.create_default_context(cafile=self.root / "ca.crt")
        if pair:
            context.load_cert_chain(self.root / f"{pair}.crt", self.root / f"{pair}.key")
        return context

    async def send(self, *frames, **options):
        reader, writer = await asyncio.open_connection(
            HOST, port_of(self.listener.address), **options
        )
        self.writers.append(writer)
        writer.write(b"".join(len(frame).to_bytes(4) + frame for frame in frames))
        return reader

    async def ask(self, frame=b"!", **options):
        """On a new connection, which stays; None when it is refused."""
        with suppress(OSError, EOFError):
            reader = await self.send(frame, **options)
            return await reader.readexactly(int.from_bytes(await reader.readexactly(4)))

    async def close(self):
        for writer in self.writers:
            writer.transport.abort()
        await self.listener.close(0)


async def until(condition):
    async with asyncio.timeout(PATIENCE_S):
        while not condition():
            await asyncio.sleep(0.01)
