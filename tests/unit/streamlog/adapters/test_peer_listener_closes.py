"""The port for nodes closes, however far a new connection has come."""

import asyncio
import socket

import pytest
import uvloop

from streamlog.adapters.network import NodeNetwork
from streamlog.adapters.peers.server import PeerPortListener
from streamlog.model.settings.node import NodeConfig
from tests.support.patience import PATIENCE_S


@pytest.mark.parametrize("new_loop", [asyncio.SelectorEventLoop, uvloop.new_event_loop])
def test_at_every_turn_of_an_accept(new_loop):
    async def close_after(turns):
        listener = PeerPortListener({}, {}, 1_000, NodeNetwork(NodeConfig()).trust, 60_000)
        port = await listener.acceptor.bind("127.0.0.1", 0)
        with socket.create_connection(("127.0.0.1", port)):
            for _ in range(turns):
                await asyncio.sleep(0)
            async with asyncio.timeout(PATIENCE_S):
                await listener.close(0)

    with asyncio.Runner(loop_factory=new_loop) as runner:
        for turns in range(10):
            runner.run(close_after(turns))
