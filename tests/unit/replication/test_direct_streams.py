"""An outbox keeps its order, whether its messages leave in callbacks or in the sending task."""

import asyncio
from collections import deque
from functools import partial
from itertools import product

import pytest

from replication.ports import ANONYMOUS, IncomingCall
from replication.streams import StreamOutbox, receive_each


class Numbers(StreamOutbox):
    def __init__(self):
        super().__init__()
        self.unsent, self.count = deque(), 0

    def put(self, *, at_once=False):
        self.unsent.append(b"%d" % self.count)
        self.count += 1
        self._schedule_send(at_once=at_once)

    def take_next_message(self):
        return self.unsent.popleft() if self.unsent else None


class PlainStream:
    """A stream whose flow control the test opens and closes."""

    call = IncomingCall("/test.Nodes/Numbers", ANONYMOUS, "nodes", "peer")

    def __init__(self, *incoming):
        self.sent, self.incoming, self.window = [], deque(incoming), asyncio.Event()
        self.is_sending = False
        self.window.set()

    async def send(self, message):
        self.is_sending = True
        await self.window.wait()
        self.sent.append(message)
        self.is_sending = False

    async def receive(self):
        return self.incoming.popleft() if self.incoming else None


class Direct(PlainStream):
    def send_nowait(self, message):
        assert not self.is_sending
        if self.window.is_set():
            self.sent.append(message)
        return self.window.is_set()

    async def receive_each(self, take):
        raise NotImplementedError


STEPS = ["put", "put at once", "flush", "close", "open", "iteration"]


@pytest.mark.parametrize("kind", [PlainStream, Direct])
async def test_every_message_leaves_once_and_in_order(kind):
    """This tries every sequence of five steps."""
    for steps in product(STEPS, repeat=5):
        outbox, stream = Numbers(), kind()
        sender = asyncio.create_task(outbox.drain(stream))
        actions = {
            "put": outbox.put,
            "put at once": partial(outbox.put, at_once=True),
            "flush": outbox.flush,
            "close": stream.window.clear,
            "open": stream.window.set,
        }
        for step in ["iteration", *steps, "open", *["iteration"] * 3]:
            if step == "iteration":
                await asyncio.sleep(0)
            else:
                actions[step]()
        assert not sender.done()
        assert stream.sent == [b"%d" % number for number in range(outbox.count)], steps
        sender.cancel()


async def test_only_the_first_message_of_an_iteration_leaves_at_once():
    """Otherwise a request with batches for many partitions would cost a system call for each."""
    outbox, stream = Numbers(), Direct()
    sender = asyncio.create_task(outbox.drain(stream))
    for expected in [b"0"], [b"0", b"1", b"2", b"3"]:
        await asyncio.sleep(0)
        for _ in range(3):
            outbox.put(at_once=True)
        assert stream.sent == expected
    sender.cancel()


async def test_a_refused_message_does_not_reach_the_next_stream():
    outbox, first, second = Numbers(), Direct(), Direct()
    sender = asyncio.create_task(outbox.drain(first))
    await asyncio.sleep(0)
    first.window.clear()
    outbox.put(at_once=True)
    sender.cancel()
    await asyncio.wait([sender])
    sender = asyncio.create_task(outbox.drain(second))
    outbox.put()
    await asyncio.sleep(0)
    assert (first.sent, second.sent) == ([], [b"1"])
    sender.cancel()


async def test_a_plain_stream_is_read_until_there_is_a_result():
    stream = PlainStream(b"a", b"b", b"c")
    assert await receive_each(stream, {b"b": 7}.get) == 7
    assert list(stream.incoming) == [b"c"]
    assert await receive_each(stream, {b"b": 7}.get) is None
