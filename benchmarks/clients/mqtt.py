"""This client plays many MQTT 3.1.1 devices, for RabbitMQ and streamlog alike.

It builds its own packets and answers each read with one write, because a client library would cost
more CPU time than the servers that it measures.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import cycle, islice
from typing import Any

import uvloop

from benchmarks.clients.process import Figures, main
from benchmarks.processes import peak_watch, resident_mb, stopwatch

BODY = bytes(100)
"""With this body every packet has less than 128 bytes, so its length takes one byte."""
IDS = [number.to_bytes(2) for number in range(1, 1 << 16)]
CONNECT, PUBLISH, PUBACK, PUBREC = 0x10, 0x30, 0x40, 0x50
PUBREL, PUBCOMP, SUBSCRIBE = 0x62, 0x70, 0x82
CLEAN, WILL_AT_QOS_1 = 0x02, 0x0C
AT_ONCE = 100
"""This many devices connect at the same time, except when all reconnect."""
RETRY_S = 1.0
WARM_UP_S = 2.0


def _string(text: str) -> bytes:
    return len(text).to_bytes(2) + text.encode()


def _packet(first_byte: int, content: bytes) -> bytes:
    return bytes([first_byte, len(content)]) + content


class Device(asyncio.Protocol):
    """A device is one connection. It acknowledges every message, and counts what it has seen."""

    def __init__(self) -> None:
        self.sent = self.confirmed = self.received = 0
        self.on_progress: Callable[[], object] = lambda: None
        self._rest = b""
        self._answers: asyncio.Queue[bytes] = asyncio.Queue()

    @classmethod
    async def connect(cls, address: str, name: str = "", *, resumes: bool = False) -> Device:
        """Connect. A device with a name has a persistent session and a will."""
        host, port = address.split(":")
        _, device = await asyncio.get_running_loop().create_connection(cls, host, int(port))
        header = _string("MQTT") + bytes([4, WILL_AT_QOS_1 if name else CLEAN, 0, 0])
        fields = (name, f"status/{name}", "offline") if name else (secrets.token_hex(8),)
        await device.call(CONNECT, header + b"".join(map(_string, fields)), bytes([resumes, 0]))
        return device

    async def subscribe(self, topic: str, qos: int) -> Device:
        await self.call(SUBSCRIBE, IDS[0] + _string(topic) + bytes([qos]), IDS[0] + bytes([qos]))
        return self

    async def call(self, first_byte: int, content: bytes, expected: bytes) -> None:
        self.transport.write(_packet(first_byte, content))
        if not (answer := await self._answers.get()) or answer == b"\0\3":
            raise ConnectionError("the server closed the connection or is unavailable")
        if answer != expected:
            raise RuntimeError(f"the server answered {answer!r} instead of {expected!r}")

    def sender(self, topic: str, qos: int, *, retain: bool = False) -> Callable[[int], None]:
        """Return a function that publishes a number of messages."""
        whole = _packet(PUBLISH | qos << 1 | retain, _string(topic) + IDS[0] * bool(qos) + BODY)
        head = whole[: -len(BODY) - 2]

        def send(count: int) -> None:
            numbers = range(self.sent, self.sent + count)
            self.sent += count
            self.transport.write(
                b"".join([head + IDS[n % 65_535] + BODY for n in numbers]) if qos else whole * count
            )

        return send

    def connection_made(self, transport: Any) -> None:
        self.transport: asyncio.Transport = transport

    def connection_lost(self, _: Exception | None) -> None:
        self._answers.put_nowait(b"")

    def data_received(self, data: bytes) -> None:
        data, start, replies = self._rest + data, 0, []
        size = len(data)
        while start + 1 < size and (end := start + 2 + data[start + 1]) <= size:
            kind = data[start]
            if kind & 0xF0 == PUBLISH:
                self.received += 1
                if kind & 6:
                    at = start + 4 + data[start + 3]
                    replies.append((b"\x40\2" if kind & 2 else b"\x50\2") + data[at : at + 2])
            elif kind in (PUBACK, PUBCOMP):
                self.confirmed += 1
            elif kind in (PUBREC, PUBREL):
                replies.append((b"\x62" if kind == PUBREC else b"\x70") + data[start + 1 : end])
            else:
                self._answers.put_nowait(data[start + 2 : end])
            start = end
        self._rest = data[start:]
        if replies:
            self.transport.write(b"".join(replies))
        self.on_progress()


class Flow:
    """A flow keeps `window` messages under way. They must be confirmed, and reach any reader."""

    def __init__(
        self, writer: Device, reader: Device | None, topic: str, qos: int, *, retain: bool = False
    ) -> None:
        self.writer, self.reader, self.window, self.done = writer, reader, 0, 0
        self.send, self._qos = writer.sender(topic, qos, retain=retain), qos
        writer.on_progress = (reader or writer).on_progress = self.fill

    def fill(self) -> None:
        done = self.writer.confirmed if self._qos else self.writer.sent
        self.done = min(done, self.reader.received) if self.reader else done
        if (room := self.done + self.window - self.writer.sent) > 0:
            self.send(room)


async def _until(condition: Callable[[], bool]) -> None:
    while not condition():
        await asyncio.sleep(0.02)


async def rate_of(
    flows: Sequence[Flow], window: int, seconds: float, pids: Sequence[int]
) -> Figures:
    """Time the flows after a warm-up, and then wait for every message that was sent."""
    for flow in flows:
        flow.window = window
        flow.fill()
    await asyncio.sleep(WARM_UP_S)
    before, stop = sum(flow.done for flow in flows), stopwatch(pids)
    await asyncio.sleep(seconds)
    figures = stop(sum(flow.done for flow in flows) - before)
    for flow in flows:
        flow.window = 0
    await _until(lambda: all(flow.done == flow.writer.sent for flow in flows))
    return figures | {"records": sum(flow.done for flow in flows)}


async def new_pair(addresses: Sequence[str], number: int, qos: int) -> tuple[Device, Device, str]:
    """Connect a publisher, and its subscriber to the next node."""
    first, second = islice(cycle(addresses), number, number + 2)
    writer, reader, topic = (
        await Device.connect(first),
        await Device.connect(second),
        secrets.token_hex(4),
    )
    return writer, await reader.subscribe(topic, qos), topic


async def ingest(
    addresses: Sequence[str], devices: int, seconds: float, pids: Sequence[int]
) -> Figures:
    """Have each device publish one QoS 1 message at a time to its own topic under `sensors`."""
    flows = [
        Flow(await Device.connect(address), None, f"sensors/{number}", 1)
        for number, address in enumerate(islice(cycle(addresses), devices))
    ]
    return await rate_of(flows, 1, seconds, pids)


async def hold(addresses: Sequence[str], devices: int, pids: Sequence[int]) -> Figures:
    """Connect all devices to the first node, cut them off, and let them all return at once."""
    names, turns, retries = [f"d{n}" for n in range(devices)], asyncio.Semaphore(AT_ONCE), 0
    peaks = [(resident_mb(pid), peak_watch(pid)) for pid in pids]
    controller = await (await Device.connect(addresses[-1])).subscribe("status/+", 1)

    async def join(name: str) -> Device:
        async with turns:
            return await (await Device.connect(addresses[0], name)).subscribe(f"to/{name}", 1)

    async def rejoin(name: str) -> Device:
        nonlocal retries
        while True:
            with suppress(ConnectionError, TimeoutError):
                return await Device.connect(addresses[0], name, resumes=True)
            retries += 1
            await asyncio.sleep(RETRY_S)

    begin = time.perf_counter()
    fleet = await asyncio.gather(*map(join, names))
    figures = {"seconds": time.perf_counter() - begin, "mb": max(map(resident_mb, pids))}
    begin = time.perf_counter()
    for device in fleet:
        device.transport.abort()
    fleet = await asyncio.gather(*map(rejoin, names))
    figures["reconnect_s"] = time.perf_counter() - begin
    for name in names:
        controller.sender(f"to/{name}", 1)(1)
    await _until(lambda: controller.received == devices and all(each.received for each in fleet))
    peak_mb = max(before + growth() for before, growth in peaks)
    return figures | {"peak_mb": peak_mb, "retries": retries}


if __name__ == "__main__":
    main(ingest, hold, new_loop=uvloop.new_event_loop)
