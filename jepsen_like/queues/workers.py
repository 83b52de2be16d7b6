"""`python -m jepsen_like.queues.workers BOOTSTRAP COUNT FILE` runs workers on a real cluster.

They run until standard input ends. Each event is written to FILE as a line of JSON before its
worker continues.
"""

from __future__ import annotations

import asyncio
import json
import random
import sys
from typing import Final, TextIO

from jepsen_like.queues.checks import Event
from jepsen_like.queues.load import QueueLoad
from streamlog.client import Client

TROUBLE: Final = 0.02
BATCH: Final = 50


async def work(bootstrap: str, count: int, file: TextIO) -> None:
    """Run `count` workers, and write their events to `file`."""

    def note(event: Event) -> None:
        file.write(json.dumps(event) + "\n")

    load = QueueLoad(Client(bootstrap), note, random.Random(), TROUBLE)
    asyncio.get_running_loop().add_reader(sys.stdin, sys.exit)
    await asyncio.gather(*(load.work(BATCH) for _ in range(count)))


if __name__ == "__main__":
    with open(sys.argv[3], "w", buffering=1, encoding="utf-8") as events:  # noqa: PTH123
        asyncio.run(work(sys.argv[1], int(sys.argv[2]), events))
