"""This process runs streamlog consumers, and reports as `groups.members` describes.

Usage: python -m benchmarks.clients.group_member_platform BOOTSTRAP GROUP TOPIC NAMES COUNT
           SESSION_MS
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import sys
import time
from collections.abc import Awaitable, Callable

from benchmarks.groups.members import COMMITS_WARM_UP_S, line
from streamlog.client import ClientClosed, Consumer, TopicPartition


class Member:
    """A member is one consumer, with a task that reads from it."""

    def __init__(self, name: str, bootstrap: str, group: str, topic: str, session_ms: int) -> None:
        self._name = name
        self._settings = bootstrap, group, topic, session_ms
        self._mine: dict[int, None] = {}
        self._consumer: Consumer | None = None
        self._reading: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Join the consumer group."""
        bootstrap, group, topic, session_ms = self._settings
        self._say("joining")
        self._consumer = Consumer(
            bootstrap,
            group=group,
            topics=[topic],
            session_timeout_ms=session_ms,
            client_id=self._name,
            on_assigned=self._told("assigned"),
            on_revoked=self._told("revoked"),
            on_lost=self._told("revoked"),
        )
        await self._consumer.__aenter__()
        self._reading = asyncio.ensure_future(self._read(self._consumer))

    async def leave(self) -> None:
        """Leave the consumer group gracefully."""
        assert self._consumer is not None
        self._say("leaving")
        await self._consumer.close()

    async def commit(self, seconds: float) -> None:
        """Commit offsets, each after the previous commit has succeeded."""
        assert self._consumer is not None
        _, _, topic, _ = self._settings
        partition = TopicPartition(topic, next(iter(self._mine)))
        count = offset = 0
        timed_from_s = time.monotonic() + COMMITS_WARM_UP_S
        while (now_s := time.monotonic()) < timed_from_s + seconds:
            offset += 1
            count += now_s >= timed_from_s
            await self._consumer.commit({partition: offset})
        stored = (await self._consumer.committed([partition]))[partition]
        self._say("committed", count, offset, stored.offset if stored else -1)

    async def _read(self, consumer: Consumer) -> None:
        with contextlib.suppress(ClientClosed):
            async for record in consumer:
                self._say("read", record.partition, (record.value or b"0").decode())

    def _told(self, kind: str) -> Callable[[list[TopicPartition]], None]:
        def told(partitions: list[TopicPartition]) -> None:
            numbers = [partition for _, partition in partitions]
            for number in numbers:
                if kind == "assigned":
                    self._mine[number] = None
                else:
                    self._mine.pop(number, None)
            self._say(kind, *numbers)

        return told

    def _say(self, kind: str, *words: object) -> None:
        sys.stdout.write(line(kind, self._name, *words))
        sys.stdout.flush()


async def main() -> None:
    """Follow the commands on standard input until it ends."""
    bootstrap, group, topic, names, count, session_ms = sys.argv[1:7]
    members = [
        Member(f"{names}-{number}", bootstrap, group, topic, int(session_ms))
        for number in range(int(count))
    ]
    gc.freeze()
    words = asyncio.StreamReader()
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(words), sys.stdin)
    sys.stdout.write(line("ready"))
    sys.stdout.flush()
    acts: dict[str, Callable[..., Awaitable[None]]] = {
        "go": Member.start,
        "leave": Member.leave,
        "commit": Member.commit,
    }
    async for command in words:
        word, *numbers = command.decode().split()
        await asyncio.gather(*(acts[word](each, *map(float, numbers)) for each in members))


if __name__ == "__main__":
    asyncio.run(main())
