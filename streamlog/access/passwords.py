"""Checks the passwords that clients send in plain form, and caches the correct ones.

A check hashes for a few milliseconds on purpose, so 10,000 reconnecting devices would need half a
minute. The node therefore keeps a MAC of each accepted password together with its credential. The
MAC's key exists only in this process, and a changed password has another credential.

Invariant: the cache does not make guessing faster. Every check waits in the same queue, even for a
cached password, and every wrong password is hashed before the checks behind it are answered.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
from collections import OrderedDict, deque
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Final

from replication.ports import Random, Worker
from replication.tasks import TaskOwner
from streamlog.model.access.scram import ScramCredential, derive

REMEMBERED_MAX: Final = 20_000
HASHES_PER_JOB: Final = 4
"""The most passwords per job of the worker. On a busy node, starting a job takes longer than a hash."""


@dataclass(frozen=True, slots=True, eq=False)
class _Check:
    stored: ScramCredential
    password: str = field(repr=False)
    mac: bytes = field(repr=False)
    result: asyncio.Future[tuple[bool, float]]


class Passwords:
    """Hashes one password at a time, so that unauthenticated callers cannot occupy the worker."""

    def __init__(self, random: Random, worker: Worker, tasks: TaskOwner) -> None:
        self._random, self._worker, self._tasks = random, worker, tasks
        self._accepted: OrderedDict[bytes, None] = OrderedDict()
        self._line: deque[_Check] = deque()
        """The waiting checks. The login slots bound their number."""
        self._is_running = False

    async def check(self, stored: ScramCredential, password: str) -> tuple[bool, float]:
        """Return whether the password is right, and the loop's time at which its check began."""
        signed = f"{stored.stored_key.hex()}:{password}".encode()
        mac = hashlib.blake2b(signed, key=self._key, digest_size=32).digest()
        check = _Check(stored, password, mac, asyncio.get_running_loop().create_future())
        self._line.append(check)
        if not self._is_running:
            self._is_running = True
            self._tasks.start(self._run(), "password checks")
        try:
            return await check.result
        except asyncio.CancelledError:
            if check in self._line:
                self._line.remove(check)
            raise

    @cached_property
    def _key(self) -> bytes:
        return self._random.getrandbits(256).to_bytes(32)

    async def _run(self) -> None:
        while self._line:
            await self._answer_some()
        self._is_running = False

    async def _answer_some(self) -> None:
        began_s, checks = asyncio.get_running_loop().time(), []
        unknown: list[_Check] = []
        while self._line and len(unknown) < HASHES_PER_JOB:
            checks.append(check := self._line.popleft())
            if check.mac not in self._accepted:
                unknown.append(check)
        if unknown:
            for mac in await self._worker.run(partial(_right_ones, unknown)):
                self._accepted[mac] = None
        for check in checks:
            if not check.result.done():
                check.result.set_result((check.mac in self._accepted, began_s))
        while len(self._accepted) > REMEMBERED_MAX:
            self._accepted.popitem(last=False)


def _right_ones(checks: list[_Check]) -> list[bytes]:
    return [each.mac for each in checks if _matches(each.stored, each.password)]


def _matches(stored: ScramCredential, password: str) -> bool:
    derived = derive(stored.mechanism, password, stored.salt, stored.iterations)
    return hmac.compare_digest(derived.stored_key, stored.stored_key)
