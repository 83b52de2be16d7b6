"""One address cannot take all connections of the HTTP server."""

import asyncio
import socket
from contextlib import suppress

from starlette.responses import PlainTextResponse

from streamlog.adapters.http.asgi_server import serving_asgi


async def test_another_address_is_served_while_one_holds_every_connection():
    writers = []

    async def is_served(source):
        reader, writer = await asyncio.open_connection(*address, local_addr=(source, 0))
        writers.append(writer)
        with suppress(ConnectionError):
            await asyncio.sleep(
                0.05
            )  # A refused connection is closed in the next turns of the loop.
            writer.write(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            return b"200" in await reader.readline()
        return False

    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = listener.getsockname()
        async with serving_asgi(PlainTextResponse("ok"), listener, None, 8):
            served = [await is_served("127.0.0.1") for _ in range(9)]
            served.append(await is_served("127.0.0.2"))
            for writer in writers:
                writer.close()
    # The ninth connection takes the place of the one of its address that was idle for longest.
    assert served == [True] * 10
