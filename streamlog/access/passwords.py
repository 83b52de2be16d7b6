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

from replication.ports import ComputeWorker, Random
from replication.tasks import TaskOwner
from streamlog.model.access.scram import ScramCredential, derive_credential

CACHED_PASSWORDS_MAX: Final = 20_000
HASHES_PER_JOB: Final = 4
"""The most passwords that are hashed in one job on the worker thread.

They share a job because, on a busy node, starting a job takes longer than a hash.
"""


@dataclass(frozen=True, slots=True, eq=False)
class _PasswordCheck:
    stored: ScramCredential
    password: str = field(repr=False)
    mac: bytes = field(repr=False)
    result: asyncio.Future[tuple[bool, float]]


class PasswordChecker:
    """Verifies plain passwords against their stored hashes, and caches the correct ones.

    It hashes only one password at a time, so unauthenticated callers cannot occupy the node's worker.
    """

    def __init__(self, random: Random, worker: ComputeWorker, tasks: TaskOwner) -> None:
        self._random = random
        self._worker = worker
        self._tasks = tasks
        self._accepted_password_macs: OrderedDict[bytes, None] = OrderedDict()
        self._pending_checks: deque[_PasswordCheck] = deque()
        """The password checks that wait to be run. The limit on concurrent logins bounds their number."""
        self._is_running = False

    async def check(self, credential: ScramCredential, password: str) -> tuple[bool, float]:
        """Return whether the password is correct, and the event loop time at which its check began.

        The caller uses that time to make every failed login take equally long.
        """
        mac_input = f"{credential.stored_key.hex()}:{password}".encode()
        mac = hashlib.blake2b(mac_input, key=self._mac_key, digest_size=32).digest()
        check = _PasswordCheck(
            credential, password, mac, asyncio.get_running_loop().create_future()
        )
        self._pending_checks.append(check)
        if not self._is_running:
            self._is_running = True
            self._tasks.start(self._run_pending_checks(), "password checks")
        try:
            return await check.result
        except asyncio.CancelledError:
            if check in self._pending_checks:
                self._pending_checks.remove(check)
            raise

    @cached_property
    def _mac_key(self) -> bytes:
        return self._random.getrandbits(256).to_bytes(32)

    async def _run_pending_checks(self) -> None:
        while self._pending_checks:
            await self._check_next_batch()
        self._is_running = False

    async def _check_next_batch(self) -> None:
        began_s = asyncio.get_running_loop().time()
        checks = []
        uncached_checks: list[_PasswordCheck] = []
        while self._pending_checks and len(uncached_checks) < HASHES_PER_JOB:
            checks.append(check := self._pending_checks.popleft())
            if check.mac not in self._accepted_password_macs:
                uncached_checks.append(check)
        if uncached_checks:
            for mac in await self._worker.run(partial(_macs_of_correct_passwords, uncached_checks)):
                self._accepted_password_macs[mac] = None
        for check in checks:
            if not check.result.done():
                check.result.set_result((check.mac in self._accepted_password_macs, began_s))
        while len(self._accepted_password_macs) > CACHED_PASSWORDS_MAX:
            self._accepted_password_macs.popitem(last=False)


def _macs_of_correct_passwords(checks: list[_PasswordCheck]) -> list[bytes]:
    return [check.mac for check in checks if _is_correct_password(check.stored, check.password)]


def _is_correct_password(stored_credential: ScramCredential, password: str) -> bool:
    derived_credential = derive_credential(
        stored_credential.mechanism, password, stored_credential.salt, stored_credential.iterations
    )
    return hmac.compare_digest(derived_credential.stored_key, stored_credential.stored_key)
