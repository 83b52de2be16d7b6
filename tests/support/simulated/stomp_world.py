"""Secured nodes in virtual time with STOMP listeners, and connections that can send any bytes."""

import asyncio
from contextlib import suppress
from dataclasses import replace

from replication.ports import CallFailed
from streamlog.model.settings.address import ListenerConfig, host_of
from streamlog.protocols.stomp.frames import encode
from tests.support.simulated.messaging_world import MessagingWorld


def frame(command, destination=None, body=b"", **given):
    """Return a frame. Underscores in lower-case names of headers stand for hyphens."""
    headers = {n.replace("_", "-") if n.islower() else n: str(v) for n, v in given.items()}
    return encode(
        "1.2", command, headers | ({"destination": destination} if destination else {}), body
    )


class StompConnection:
    """A received frame is a dict of its headers, with "command" and "body". Bodies have no nulls."""

    def __init__(self, world, node):
        (address,) = (n.advertised for n in world.node(node).config.listeners if n.name == "stomp")
        self._world, self.stream = world, world.network.connect(address).stream("/STOMP/Connection")
        self.answers, self.messages, self.beats, self.may_read = [], [], 0, asyncio.Event()
        self.may_read.set()
        self.reader = world.loop.create_task(self._read())

    async def _read(self):
        rest = b""
        with suppress(CallFailed):
            while await self.may_read.wait() and (piece := await self.stream.receive()):
                self.beats += piece == b"\n"
                *frames, rest = (rest + piece).split(b"\0")
                for each in frames:
                    head, body = each.lstrip().split(b"\n\n", 1)
                    got = dict(
                        line.split(":", 1) for line in f"command:{head.decode()}".split("\n")
                    )
                    kept = self.messages if got["command"] == "MESSAGE" else self.answers
                    kept.append(got | {"body": body.decode()})

    def write(self, *frames):
        with suppress(CallFailed):
            self._world.complete(self.stream.send(b"".join(frames)))
        return self

    def next(self):
        """Return the next frame that is not a MESSAGE, or None if the node has hung up."""
        self._world.wait(lambda: bool(self.answers) or self.reader.done())
        return self.answers.pop(0) if self.answers else self.reader.result()

    def ask(self, *parts, **headers):
        return self.write(frame(*parts, receipt="r", **headers)).next()

    def ok(self, *parts, **headers):
        assert (answer := self.ask(*parts, **headers))["command"] != "ERROR", answer
        return self

    def take(self, seconds=1):
        self._world.run(seconds)
        taken, self.messages = self.messages, []
        return taken

    def texts(self, seconds=1):
        return "".join(each["body"] for each in self.take(seconds))


class StompWorld(MessagingWorld):
    def configured(self, number, config):
        address = f"{host_of(config.advertised or config.bind)}:61614"
        listeners = *config.listeners, ListenerConfig("stomp", "stomp-tls", address, address)
        return replace(config, listeners=listeners, tls_cert_file="c", tls_key_file="k")

    def socket(self, node=1):
        """Return a connection that has sent nothing yet."""

        async def opening():
            await asyncio.sleep(0)
            return StompConnection(self, node)

        return self.complete(opening())

    def stomp(self, key=None, node=1, **headers):
        """Return a client that has logged in with an API key, by default the admin's."""
        headers = {"accept_version": "1.2", "passcode": key or self.admin} | headers
        return self.socket(node).ok("CONNECT", **headers)
