"""Retries the requests of a backup or a restore while the store is overloaded or unreachable."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from streamlog.model.object_store import ObjectStore, StoredObject, StoreUnavailable

RETRY_TIMEOUT_S: Final = 120.0
"""How long a request is retried. S3 answers 503 while it gradually scales up to a higher rate."""
PAUSE_S_MAX: Final = 8.0

_ResultT = TypeVar("_ResultT")


class RetryingStore:
    """Wraps an `ObjectStore`, and retries the requests that raise StoreUnavailable.

    A request is retried for RETRY_TIMEOUT_S. If no request at all has succeeded for that long, new ones
    are not retried, so that a command does not wait again for each step of its clean-up.
    The callback `note` reports the waiting to the user, at most once in RETRY_TIMEOUT_S.
    """

    def __init__(self, store: ObjectStore, note: Callable[[str], None]) -> None:
        self._store = store
        self._notify_user = note
        self.location = store.location
        self._failing_since_s: float | None = None
        self._notified_at_s = -RETRY_TIMEOUT_S

    async def put(self, name: str, content: bytes, *, exclusive: bool = False) -> None:
        await self._retry(lambda: self._store.put(name, content, exclusive=exclusive))

    async def get(self, name: str, start: int = 0, length: int | None = None) -> bytes:
        return await self._retry(lambda: self._store.get(name, start, length))

    async def delete(self, name: str) -> None:
        await self._retry(lambda: self._store.delete(name))

    async def list_objects(self, folder: str) -> list[StoredObject]:
        return await self._retry(lambda: self._store.list_objects(folder))

    async def _retry(self, request: Callable[[], Awaitable[_ResultT]]) -> _ResultT:
        clock_s = asyncio.get_running_loop().time
        began_s = clock_s()
        pause_s = 0.5
        while True:
            try:
                result = await request()
            except StoreUnavailable as error:
                if self._failing_since_s is None:
                    self._failing_since_s = clock_s()
                if clock_s() - min(began_s, self._failing_since_s) >= RETRY_TIMEOUT_S:
                    raise
                if clock_s() - self._notified_at_s >= RETRY_TIMEOUT_S:
                    self._notified_at_s = clock_s()
                    self._notify_user(f"{error}; trying again for up to {RETRY_TIMEOUT_S:.0f} s")
            else:
                self._failing_since_s = None
                return result
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX)
