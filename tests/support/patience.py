"""How long clients of tests try: longer than any pause that a busy machine makes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import Final

from streamlog.client import CallPolicy

PATIENCE_S: Final = 60.0
PATIENT: Final = CallPolicy(
    request_timeout_ms=PATIENCE_S * 1_000,
    total_timeout_ms=PATIENCE_S * 1_000,
    unknown_topic_wait_ms=PATIENCE_S * 1_000,
)
"""A change that is not answered in time may have been made, and is not tried again by itself. So
its time is longer than that which a node itself takes to find the leader of the metadata."""


def deadline() -> Callable[[], None]:
    """For a loop that blocks: gives what fails when it is called after PATIENCE_S."""
    end_s = time.monotonic() + PATIENCE_S

    def in_time() -> None:
        assert time.monotonic() < end_s, f"it did not happen within {PATIENCE_S} s"

    return in_time


def wait_until(condition: Callable[[], object]) -> None:
    """Block until the condition holds, and fail after PATIENCE_S."""
    in_time = deadline()
    while not condition():
        in_time()
        time.sleep(0.02)


async def until(condition: Callable[[], object]) -> None:
    """Wait for it. Raises TimeoutError after PATIENCE_S."""
    async with asyncio.timeout(PATIENCE_S):
        while not condition():
            await asyncio.sleep(0.01)
