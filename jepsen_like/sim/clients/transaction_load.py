"""This module has what the transactional clients of both protocols share in one simulation."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections import Counter
from collections.abc import Iterator

from jepsen_like.sim.checks.transactions import Evidence, Place, Transaction, Write
from jepsen_like.sim.clients.recorder import make_value
from jepsen_like.sim.clients.workload import Workload
from jepsen_like.sim.options import TRANSACTION_TOPICS

SOURCE, TARGET, TABLE, TAIL = TRANSACTION_TOPICS


class TransactionLoad:
    """The load decides what transactions contain and how long they take, and notes their records."""

    def __init__(self, workload: Workload) -> None:
        self.workload, self.options = workload, workload.options
        self.counts: Counter[str] = Counter()
        self.evidence = Evidence()
        self.numbers = itertools.count()
        """Numbers that make the names of instances, transactions and records unique."""
        self.is_calm = False
        """Whether the faults have ended, so that the clients finish their work."""
        rng = workload.scheduler.random("transaction load")
        self.timeout_ms, self._keys = rng.choice([1_000, 2_500]), rng.choice([3, 40])
        self.by_membership = rng.random() < 0.5
        """Whether each instance of a pipeline has its own id, so that only its group fences it."""

    def transaction(self, transactional_id: str) -> Transaction:
        """Return a new transaction."""
        name = f"{transactional_id}-{next(self.numbers)}"
        return Transaction(name, transactional_id=transactional_id)

    def batches(self, rng: random.Random, transaction: Transaction) -> Iterator[list[Write]]:
        """Yield a writer's batches. The first is for a source, where nothing hides if it counts."""
        for topic in (SOURCE, *rng.choices([SOURCE, TABLE, TABLE, TAIL], k=rng.randrange(4))):
            place: Place = topic, rng.randrange(self.options.partitions)
            for _ in range(2 if topic == TAIL else 1):  # A trim can come between the two.
                keys = (b"k%d" % rng.randrange(self._keys) for _ in range(rng.choice([1, 3])))
                yield [Write(transaction, place, key if topic == TABLE else None) for key in keys]

    def value_of(self, rng: random.Random, write: Write) -> bytes:
        """Add a record to the evidence, and return its value."""
        size = rng.choice([900, 3_000] if write.place[0] == TAIL else [10, 900])
        name, value = make_value(write.transaction.name, write.place[1], next(self.numbers), size)
        self.evidence.writes[name] = write
        return value

    async def think(self, rng: random.Random) -> None:
        """Pause inside a transaction, and rarely for longer than its timeout."""
        hangs = not self.is_calm and rng.random() < 0.02
        await asyncio.sleep(rng.random() * (1.5 * self.timeout_ms / 1_000 if hangs else 0.06))

    async def rest(self, rng: random.Random) -> None:
        """Pause between a writer's transactions, and sometimes until its id may have expired."""
        is_long = not self.is_calm and rng.random() < 0.15
        await asyncio.sleep(rng.random() * (0.2 + is_long * self.options.id_expiry_ms / 250))
