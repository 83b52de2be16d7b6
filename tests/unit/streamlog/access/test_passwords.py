"""A right password is hashed once, and a wrong one every time."""

import asyncio
import random

import pytest

from replication.ports import ComputeWorker
from replication.tasks import TaskOwner
from streamlog.access import passwords
from streamlog.model.access.scram import SHA_256, derive_credential

OLD, NEW = (derive_credential(SHA_256, password, b"salt", 1) for password in ("old", "new"))


class Checker(ComputeWorker):
    def __init__(self):
        self.jobs, self.may_hash = 0, asyncio.Event()
        self.may_hash.set()
        self.passwords = passwords.PasswordChecker(
            random.Random(1), self, TaskOwner(lambda error: pytest.fail(str(error)))
        )

    async def run(self, work):
        self.jobs += 1
        await self.may_hash.wait()
        return work()

    async def __call__(self, stored, password):
        return (await self.passwords.check(stored, password))[0], self.jobs


async def test_only_the_current_password_is_remembered(monkeypatch):
    monkeypatch.setattr(passwords, "CACHED_PASSWORDS_MAX", 1)
    check = Checker()
    assert [await check(OLD, "old"), await check(OLD, "old")] == [(True, 1), (True, 1)]
    assert [await check(NEW, "old"), await check(NEW, "old")] == [(False, 2), (False, 3)]
    assert [await check(NEW, "new"), await check(OLD, "old")] == [(True, 4), (True, 5)]


async def test_a_right_guess_waits_for_the_wrong_ones_before_it():
    await (check := Checker())(OLD, "old")
    check.may_hash.clear()
    guesses = [asyncio.ensure_future(check(OLD, each)) for each in ("wrong", "old")]
    done, _ = await asyncio.wait(guesses, timeout=0.01)
    assert not done
    guesses[0].cancel()
    check.may_hash.set()
    assert await guesses[1] == (True, 2)
