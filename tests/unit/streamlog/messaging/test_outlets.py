"""A message with very many destinations leaves the event loop to others in between."""

import asyncio
from collections import Counter

from replication.tasks import TaskOwner
from streamlog.messaging.transport.writers import (
    WRITER_STARTS_PER_LOOP_TURN_MAX,
    BatchWriter,
    WriterResources,
    WriterStartLimiter,
)
from streamlog.serving.budget import ByteBudget


def test_a_wide_fanout_starts_its_outlets_over_several_turns():
    turn, turns, stored = 0, Counter(), []

    class Counting(BatchWriter[bytes]):
        async def _store_batch(self, records):
            turns[turn] += 1
            stored.append(records)
            return {}

    async def publish():
        nonlocal turn
        tasks = TaskOwner(print)
        sending = WriterResources(tasks, ByteBudget(1), WriterStartLimiter(tasks))
        outlets = [Counting(sending) for _ in range(1_000)]
        for record in b"first", b"second":
            for each in outlets:
                each.put([record], lambda _: None)
        while not all(each.is_idle for each in outlets):
            await asyncio.sleep(0)
            turn += 1

    asyncio.run(publish())
    assert stored == [[b"first", b"second"]] * 1_000
    assert max(turns.values()) <= WRITER_STARTS_PER_LOOP_TURN_MAX
