"""A broadcast is neither copied for each client nor written in one turn of the event loop."""

import asyncio
from functools import partial
from typing import Any

from streamlog.protocols.messaging.output import SLICE_BYTES, ConnectionOutput, OutputScheduler


class FullStream:
    """A client that must catch up after each slice."""

    def __init__(self):
        self.data = b""

    def write(self, data):
        self.data += data
        return len(data) < SLICE_BYTES


async def test_a_shared_body_is_written_in_turns_and_counted_once():
    writer, body = OutputScheduler(), bytes(range(256)) * 4_096
    streams: list[Any] = [FullStream() for _ in range(300)]
    outputs: list[Any] = [ConnectionOutput(each, writer, lambda: None) for each in streams]
    for each in outputs:
        each.call_when_writable(partial(each.add_shared_body, b"<", body))
    await asyncio.sleep(0)
    assert not streams[-1].data
    outputs[0].add(b">")
    for _ in range(100):
        streams[0].on_writable()
        await asyncio.sleep(0)
    assert streams[0].data == b"<" + body + b">"
    assert {len(each.data) for each in streams[1:]} == {1 + SLICE_BYTES}
    assert writer.unread_bytes == len(body)
    for each in outputs:
        each.end()
    assert writer.unread_bytes == 0
