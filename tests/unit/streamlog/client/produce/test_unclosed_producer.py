"""A program that ends without `flush` or `close` is told what it lost."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[5]
PATIENCE_S = 60

HEAD = """
import asyncio
from streamlog.client import Producer
from tests.support.fakes.fake_nodes import TOPIC, FakeCluster

cluster = FakeCluster("one:1")

async def begin():
    producer = Producer("one:1", linger_ms=60_000, environment=cluster.environment())
    await producer.send_many(TOPIC, [b"x"] * 5)
    producer.send_nowait("missing", b"x")
    assert producer.unacknowledged_records == 6
    return producer

"""
ENDS = {
    "its loop ended": "asyncio.run(begin())",
    "its loop ended, and it is still there": "producer = asyncio.run(begin())",
    "its loop was stopped": """
loop = asyncio.new_event_loop()
producer = loop.run_until_complete(begin())
""",
    "it was used in a function": """
async def main():
    await begin()
    await asyncio.sleep(0.01)

asyncio.run(main())
""",
}


def said(program: str) -> str:
    """On standard error, by a program that ends well."""
    done = subprocess.run(
        [sys.executable, "-c", HEAD + program],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=True,
    )
    return done.stderr


@pytest.mark.long
@pytest.mark.parametrize("how", ENDS)
def test_what_was_not_sent_is_counted(how: str) -> None:
    """It once ended with the exit code 0, and without a word."""
    assert "6 of its records were not acknowledged; await producer.flush()" in said(ENDS[how])


def test_a_producer_that_lost_nothing_is_silent() -> None:
    """Closed, or flushed, or told of its losses."""
    program = """
async def main():
    async with Producer("one:1", environment=cluster.environment()) as producer:
        producer.send_nowait(TOPIC, b"x")
    other = Producer("one:1", environment=cluster.environment())
    other.send_nowait(TOPIC, b"x")
    await other.flush()
    assert other.unacknowledged_records == 0

asyncio.run(main())
"""
    assert said(program) == ""
