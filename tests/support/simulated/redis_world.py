"""Secured nodes in virtual time with Redis listeners, and connections that can send any bytes."""

import asyncio
from contextlib import suppress
from dataclasses import replace

from replication.ports import CallFailed
from streamlog.model.settings.address import ListenerConfig, host_of
from tests.support.simulated.messaging_world import MessagingWorld

CLOSED = "the node has hung up"


def command(*words):
    """Return the bytes of a command. A single string is split at its spaces."""
    given = words[0].split() if len(words) == 1 else words
    parts = [w if isinstance(w, bytes) else str(w).encode(errors="surrogateescape") for w in given]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in parts)


def parse(data, at):
    """Return a reply and its end. Raises ValueError if it is incomplete."""
    end = data.index(b"\r\n", at)
    kind, line, at = chr(data[at]), data[at + 1 : end].decode(), end + 2
    if kind in "+-:":
        return int(line) if kind == ":" else kind.strip("+") + line, at
    if kind == "_" or (size := int(line)) < 0:
        return None, at
    if kind in "$=":
        assert data.index(b"\r\n", at + size) == at + size
        return data[at : at + size].decode(errors="surrogateescape"), at + size + 2
    items = []
    for _ in range(size * (1 + (kind == "%"))):
        item, at = parse(data, at)
        items.append(item)
    if kind == "%":
        return dict(zip(items[::2], items[1::2], strict=True)), at
    return {"*": list, ">": tuple}[kind](items), at


class RedisConnection:
    """Strings arrive as text, errors as text that begins with "-", and RESP3's pushes as tuples."""

    api = "redis"

    def __init__(self, world, node):
        (address,) = (n.advertised for n in world.node(node).config.listeners if n.name == self.api)
        self._world, method = world, f"/{self.api.title()}/Connection"
        self.stream = world.network.connect(address).stream(method)
        self.replies, self.received, self.may_read = [], bytearray(), asyncio.Event()
        self.may_read.set()
        self.reader = world.loop.create_task(self._read())

    async def _read(self):
        at = 0
        with suppress(CallFailed):
            while await self.may_read.wait() and (piece := await self.stream.receive()):
                self.received += piece
                with suppress(ValueError):
                    while True:
                        reply, at = self.parse(at)
                        self.replies.append(reply)
        return CLOSED

    def parse(self, at):
        return parse(self.received, at)

    def write(self, *pieces):
        with suppress(CallFailed):
            self._world.complete(self.stream.send(b"".join(pieces)))
        return self

    def send(self, *words):
        return self.write(command(*words))

    def next(self):
        """Return the next reply, or CLOSED."""
        if not self.replies:  # Every wait lets some time pass.
            self._world.wait(lambda: bool(self.replies) or self.reader.done())
        return self.replies.pop(0) if self.replies else self.reader.result()

    def ask(self, *words):
        return self.send(*words).next()

    def pipeline(self, *lines):
        """Send commands in one piece, and return their replies."""
        self.write(*map(command, lines))
        return [self.next() for _ in lines]

    def take(self, seconds=1):
        """Return all that arrives within this time."""
        self._world.run(seconds)
        taken, self.replies = self.replies, []
        return taken

    def leave(self):
        """Close the connection, as a client does that is killed."""
        self._world.complete(self.stream.done_sending())


class RedisWorld(MessagingWorld):
    connection = RedisConnection

    def configured(self, number, config):
        api = self.connection.api
        address = f"{host_of(config.advertised or config.bind)}:6380"
        listeners = *config.listeners, ListenerConfig(api, f"{api}-tls", address, address)
        return replace(config, listeners=listeners, tls_cert_file="c", tls_key_file="k")

    def socket(self, node=1):
        """Return a connection that has sent nothing yet."""

        async def opening():
            await asyncio.sleep(0)
            return self.connection(self, node)

        return self.complete(opening())

    def redis(self, key=None, node=1, version=2, user="default"):
        """Return a client that has logged in with an API key, by default the admin's."""
        client = self.socket(node)
        reply = client.ask("HELLO", version, "AUTH", user, key or self.admin)
        assert not isinstance(reply, str), reply
        return client
