"""This client creates queues with filters, and publishes records that pass none of them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from benchmarks.clients.one_at_a_time import one_at_a_time
from benchmarks.clients.process import Figures, main
from streamlog.client import Admin, Binding, HeaderCondition, Producer, Queue

CALLS_AT_ONCE = 16
PATIENCE_MS = 20_000


def _binding(topic: str, number: int) -> Binding:
    """Return the binding of one queue. Five kinds of filter take turns."""
    conditions = (
        HeaderCondition("tenant", equals=f"{number}/eu"),
        HeaderCondition("tenant", prefix=f"{number}/"),
        HeaderCondition("amount", least=10 * number, most=10 * number + 9),
    )
    patterns = f"orders.{number}-a.#", f"orders.{number}-*.#"
    if (kind := number % 5) < len(conditions):
        return Binding(topic, all_of=[conditions[kind]])
    return Binding(topic, key=patterns[kind - len(conditions)])


def _sender(producer: Producer, topic: str, number: int) -> Callable[[bytes], Awaitable[object]]:
    """Return a function that sends a record which passes only the filter with this number."""
    headers = {"tenant": b"%d/eu" % number, "amount": b"%d" % (10 * number)}
    return partial(producer.send, topic, key=b"orders.%d-a.paid" % number, headers=headers)


async def _for_each(numbers: range, work: Callable[[int], Awaitable[object]]) -> None:
    async def some(first: int) -> None:
        for number in numbers[first::CALLS_AT_ONCE]:
            await work(number)

    await asyncio.gather(*map(some, range(CALLS_AT_ONCE)))


async def create(bootstrap: str, topic: str, first: int, end: int) -> Figures:
    """Create the queues with these numbers. They start at the end of the topic, and add no topics."""
    admin = Admin(bootstrap)
    await _for_each(
        range(first, end),
        lambda n: admin.create_queue(
            f"{topic}-{n}",
            bindings=[_binding(topic, n)],
            from_end=True,
            settings={"dead.letter.topic": ""},
        ),
    )
    return {}


async def publish(
    bootstrap: str, topic: str, queues: int, records: int, pids: Sequence[int]
) -> Figures:
    """Time records that no queue gets. Then check that each kind of filter gets its own record."""
    producer = Producer(bootstrap, linger_ms=0)
    figures = await one_at_a_time([_sender(producer, topic, 10 * queues)], records, pids)
    for number in range(queues)[-5:]:
        await _sender(producer, topic, number)(b"match")
        async with Queue(bootstrap, f"{topic}-{number}") as queue:
            messages = await queue.receive(10, timeout_ms=PATIENCE_MS)
            if (values := [each.value for each in messages]) != [b"match"]:
                raise RuntimeError(f"queue {number} got {values} in place of its one record")
            await queue.ack(messages)
    return figures


async def delete(bootstrap: str, topic: str, queues: int) -> Figures:
    """Delete the queues."""
    admin = Admin(bootstrap)
    await _for_each(range(queues), lambda n: admin.delete_queue(f"{topic}-{n}"))
    return {}


if __name__ == "__main__":
    main(create, publish, delete)
