"""This module runs the least that a Python server can do for XADD and for MQTT's PUBLISH.

Its figures show how much of a gap to Redis or Mosquitto is due to Python's event loop and system
calls. It understands only the benchmarks' own clients, and has no checks, logins or replicas.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import cast

import uvloop

from benchmarks.peers.peer import Peer
from streamlog.protocols.mqtt import packets
from streamlog.protocols.redis import resp

LOG_BYTES = 16 << 20
"""The log is a file of this size that is written in a circle, so that no fsync changes its size."""

Entries = list[tuple[asyncio.Transport, bytes]]


class Prototype(Peer):
    """This system is one process of this module."""

    name = "Python prototype"
    clients = ""

    def __init__(self, directory: Path, nodes: int = 1) -> None:
        super().__init__(directory, min(nodes, 1))
        self.redis_addresses = [self._addresses[1]]
        self.mqtt_addresses = [self._internal_addresses[1]]

    def description(self) -> str:
        return "The Python prototype fsyncs XADDs and passes MQTT messages on, and checks nothing."

    async def _install(self) -> None:
        pass

    async def _configure(self, number: int) -> Sequence[str]:
        addresses = self._addresses[number], self._internal_addresses[number]
        return [sys.executable, "-m", __name__, str(self.directory / "entries"), *addresses]

    async def _is_ready(self) -> bool:
        return b"ready" in (self.directory / "1.log").read_bytes()

    async def create_topic(self, topic: str, partitions: int) -> None:
        pass

    async def delete_topic(self, topic: str) -> None:
        pass


class _Log:
    """A thread fsyncs one batch of entries at a time, and their clients are then answered."""

    def __init__(self, path: str) -> None:
        self.lengths = Counter[bytes]()
        self._loop = asyncio.get_running_loop()
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_DSYNC)
        os.write(self._descriptor, bytes(LOG_BYTES))
        self._waiting: Entries = []
        self._batches = SimpleQueue[Entries]()
        self._is_busy = False
        Thread(target=self._write_batches, daemon=True).start()

    def add(self, client: asyncio.Transport, key: bytes, value: bytes) -> None:
        self.lengths[key] += 1
        self._waiting.append((client, value))
        if not self._is_busy:
            self._is_busy = True
            self._loop.call_soon(self._answer_and_continue, Entries())

    def _answer_and_continue(self, stored: Entries) -> None:
        self._is_busy = bool(self._waiting)
        if self._waiting:
            self._batches.put(self._waiting)
            self._waiting = []
        for client, _ in stored:
            client.write(b"$3\r\n1-0\r\n")

    def _write_batches(self) -> None:
        position = 0
        while batch := self._batches.get():
            data = b"".join([value for _, value in batch])
            position = (position + os.pwrite(self._descriptor, data, position)) % (LOG_BYTES // 2)
            self._loop.call_soon_threadsafe(self._answer_and_continue, batch)


class _Connection(asyncio.Protocol):
    def __init__(self, log: _Log, subscribers: dict[bytes, asyncio.Transport]) -> None:
        self._log, self._subscribers, self._buffer = log, subscribers, bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._client = cast(asyncio.Transport, transport)


class _RedisConnection(_Connection):
    def data_received(self, data: bytes) -> None:
        self._buffer += data
        while self._buffer and (command := resp.peek_small_command(self._buffer)):
            words, size_bytes = command
            del self._buffer[:size_bytes]
            if words[0] == b"XADD":
                self._log.add(self._client, words[1], words[-1])
            elif words[0] in (b"XLEN", b"DEL"):
                self._client.write(b":%d\r\n" % self._log.lengths[words[1]])
            else:
                self._client.write(b"-ERR unknown command\r\n")


class _MqttConnection(_Connection):
    def data_received(self, data: bytes) -> None:
        data, start = bytes(self._buffer) + data, 0
        messages, replies, topic = [], [], b""
        while start + 2 <= len(data) and (end := start + 2 + data[start + 1]) <= len(data):
            packet, start = data[start:end], end
            if packet[0] >> 4 == packets.PUBLISH:
                topic = packet[2 : (id_start := 4 + packet[3])]
                messages.append(packet)
                if packet[0] & 2:
                    replies.append(b"\x40\2" + packet[id_start : id_start + 2])
            elif packet[0] >> 4 == packets.CONNECT:
                replies.append(b"\x20\2\0\0")
            elif packet[0] >> 4 == packets.SUBSCRIBE:
                self._subscribers[packet[4:-1]] = self._client
                replies.append(b"\x90\3" + packet[2:4] + packet[-1:])
        self._buffer[:] = data[start:]
        if messages:
            self._subscribers[topic].write(b"".join(messages))
        if replies:
            self._client.write(b"".join(replies))


async def _serve(path: str, redis_address: str, mqtt_address: str) -> None:
    loop, log, subscribers = (
        asyncio.get_running_loop(),
        _Log(path),
        dict[bytes, asyncio.Transport](),
    )
    host, port = redis_address.split(":")
    await loop.create_server(lambda: _RedisConnection(log, subscribers), host, int(port))
    host, port = mqtt_address.split(":")
    server = await loop.create_server(lambda: _MqttConnection(log, subscribers), host, int(port))
    print("ready", flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    uvloop.run(_serve(*sys.argv[1:]))
