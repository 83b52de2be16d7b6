"""This module simulates an object store that all nodes share, with its faults.

A request takes effect on the scheduler, not in the process that sent it. So it can take effect after
its sender has given up, lost its leadership or died.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Final, TypeVar

from jepsen_like.sim.ports.scheduler import Scheduler
from streamlog.model.object_store import ObjectExists, ObjectMissing, StoredObject, StoreFailed

T = TypeVar("T")

STORE_FAULTS: Final = (
    "store away",
    "store slow",
    "store full",
    "store acts late",
    "store garbles reads",
    "store damages writes",
)
AWAY, SLOW, FULL, LATE, GARBLED, TORN = STORE_FAULTS
LATE_S_MAX: Final = 2.0


class SimObjectStore:
    """This class implements `ObjectStore` in memory and in virtual time."""

    def __init__(self, scheduler: Scheduler, location: str = "sim://store") -> None:
        self.location = location
        self.contents: dict[str, bytes] = {}
        self.faults: dict[str, float] = {}
        """The probability with which each present fault hits a request."""
        self.slow_s = 1.0
        """The delay of a slow request."""
        self.counts: Counter[str] = Counter()
        """How often each kind of request was made, and each fault has hit."""
        self.abandoned: set[str] = set()
        """The objects whose writers never learned that the write had taken effect."""
        self.on_request: Callable[[], None] = lambda: None
        self.on_delete: Callable[[], None] = lambda: None
        self._scheduler, self._rng = scheduler, scheduler.random(location)

    async def put(self, name: str, content: bytes, *, exclusive: bool = False) -> None:
        def write() -> None:
            if self._hits(FULL):
                raise StoreFailed(f"cannot write {name}: the store is full")
            if exclusive and name in self.contents:
                raise ObjectExists(f"cannot write {name}: it exists")
            self.contents[name] = self._damaged(content) if self._hits(TORN) else content

        self.abandoned.add(name)
        await self._request("put", write)
        self.abandoned.discard(name)

    async def get(self, name: str, start: int = 0, length: int | None = None) -> bytes:
        def read() -> bytes:
            if name not in self.contents:
                raise ObjectMissing(f"cannot read {name}: there is no such object")
            content = self.contents[name][start:][:length]
            return self._damaged(content) if self._hits(GARBLED) else content

        return await self._request("get", read)

    async def delete(self, name: str) -> None:
        def remove() -> None:
            if self.contents.pop(name, None) is not None:
                self.on_delete()

        await self._request("delete", remove)

    async def list_objects(self, folder: str) -> list[StoredObject]:
        def find() -> list[StoredObject]:
            names = sorted(name for name in self.contents if name.startswith(f"{folder}/"))
            return [StoredObject(name, len(self.contents[name]), 0) for name in names]

        return await self._request("list", find)

    async def _request(self, kind: str, act: Callable[[], T]) -> T:
        self.counts[kind] += 1
        self.on_request()
        delay_s = self.slow_s if self._hits(SLOW) else self._rng.uniform(0.001, 0.01)
        outcomes: list[T | StoreFailed] = []

        def take_effect() -> None:
            try:
                outcomes.append(act())
            except StoreFailed as error:
                outcomes.append(error)

        if not self._hits(AWAY):
            within_s = LATE_S_MAX if self._hits(LATE) else 0.9 * delay_s
            self._scheduler.call_later(self._rng.random() * within_s, take_effect)
        await asyncio.sleep(delay_s)
        outcome = outcomes[0] if outcomes else StoreFailed(f"{self.location} cannot be reached")
        if isinstance(outcome, StoreFailed):
            raise outcome
        return outcome

    def _hits(self, fault: str) -> bool:
        is_hit = fault in self.faults and self._rng.random() < self.faults[fault]
        self.counts[fault] += is_hit
        return is_hit

    def _damaged(self, content: bytes) -> bytes:
        """Return the content cut short, or with one byte changed."""
        at = self._rng.randrange(len(content) or 1)
        if not content or self._rng.random() < 0.2:
            return content[:at]
        return content[:at] + bytes([content[at] ^ self._rng.randrange(1, 256)]) + content[at + 1 :]
