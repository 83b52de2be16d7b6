"""What a consumer and a worker are given is checked by the call that is given it."""

import inspect
from datetime import datetime, timedelta
from typing import Any

import pytest

from streamlog.client import Consumer, Worker
from tests.support.fakes.fake_group_source import FakeGroupSource

NOBODY = "127.0.0.1:1"
"""No call gets as far as asking a node."""
WITHOUT_ZONE = datetime(2026, 1, 1)  # noqa: DTZ001
PAIR = ("orders", 0)


@pytest.mark.parametrize(
    ("call", "kind", "text"),
    [
        (lambda c: c.partitions_for(b"orders"), TypeError, "did you mean 'orders'"),
        (lambda c: c.partitions_for(""), ValueError, "topic is empty"),
        (lambda c: c.assign("orders"), TypeError, "give pairs"),
        (lambda c: c.assign([("orders", -1)]), ValueError, "partition is -1"),
        (lambda c: c.assign([(b"orders", 0)]), TypeError, "topic is b'orders'"),
        (lambda c: c.assign([PAIR], start=-5), ValueError, "offset is -5"),
        (lambda c: c.assign([PAIR], start=1.5), ValueError, "offset is 1.5"),
        (lambda c: c.assign([PAIR], start="newest"), ValueError, "start is 'newest'"),
        (lambda c: c.assign([PAIR], start=WITHOUT_ZONE), ValueError, "no time zone"),
        (lambda c: c.assign([PAIR], start=timedelta(-1)), ValueError, "must not be negative"),
        (lambda c: c.seek("orders", 0), TypeError, "a partition is 'orders'"),
        (lambda c: c.seek(PAIR, "5"), TypeError, "offset is '5'"),
        (lambda c: c.seek(PAIR, -1), ValueError, "offset is -1"),
        (lambda c: c.seek(PAIR, 2**63), ValueError, "offset is 9223372036854775808"),
        (lambda c: c.seek_to_beginning("orders"), TypeError, "a partition is 'orders'"),
        (lambda c: c.seek_to_end(("orders", "0")), TypeError, "partition is '0'"),
        (lambda c: c.seek_to_time([PAIR]), TypeError, "times_ms are [('orders', 0)]"),
        (lambda c: c.seek_to_time({PAIR: WITHOUT_ZONE}), ValueError, "no time zone"),
        (lambda c: c.offsets_for_times({PAIR: "noon"}), TypeError, "time is 'noon'"),
        (lambda c: c.position("orders"), TypeError, "a partition is 'orders'"),
        (lambda c: c.beginning_offsets(PAIR), TypeError, "a partition is 'orders'"),
        (lambda c: c.end_offsets(None), TypeError, "partitions are None"),
        (lambda c: c.committed(["orders"]), TypeError, "a partition is 'orders'"),
        (lambda c: c.pause(5), TypeError, "a partition is 5"),
        (lambda c: c.resume("orders", 0), TypeError, "a partition is 'orders'"),
        (lambda c: c.subscribe("orders"), TypeError, "give a list"),
        (lambda c: c.subscribe([b"orders"]), TypeError, "did you mean 'orders'"),
        (lambda c: c.subscribe(pattern=b".*"), TypeError, "pattern is b'.*'"),
        (lambda c: c.commit([(PAIR, 5)]), TypeError, "offsets are"),
        (lambda c: c.commit({PAIR: -1}), ValueError, "offset is -1"),
        (lambda c: c.commit({PAIR: None}), TypeError, "offset is None"),
        (lambda c: c.commit({PAIR: (1, 5)}), TypeError, "metadata is 5"),
        (lambda c: c.commit_nowait({"orders": 5}), TypeError, "a partition is 'orders'"),
        (lambda c: c.commit_nowait(on_commit="told"), TypeError, "on_commit is 'told'"),
        (lambda c: c.getmany(max_records=0), ValueError, "max_records is 0"),
        (lambda c: c.getmany(max_records="9"), TypeError, "max_records is '9'"),
        (lambda c: c.getmany(timeout_ms="9"), TypeError, "timeout_ms is '9'"),
        (lambda c: c.getone(timeout_ms="9"), TypeError, "timeout_ms is '9'"),
        (lambda c: c.next_records(timeout_ms="9"), TypeError, "timeout_ms is '9'"),
    ],
)
async def test_a_call_refuses_what_it_can_not_use(call, kind, text) -> None:
    """By name, with the value."""
    consumer = Consumer(NOBODY, group="billing")

    async def work() -> None:
        result = call(consumer)
        if inspect.isawaitable(result):
            await result

    with pytest.raises(kind) as caught:
        await work()
    assert text in str(caught.value)


@pytest.mark.parametrize(
    ("options", "kind"),
    [
        ({"group": b"billing"}, TypeError),
        ({"group": "g", "topics": "orders"}, TypeError),
        ({"group": "g", "topics": [None]}, TypeError),
        ({"group": "g", "topics": 5}, TypeError),
        ({"group": "g", "pattern": 5}, TypeError),
        ({"group": "g", "instance_id": 5}, TypeError),
        ({"group": "g", "assignor": None}, TypeError),
        ({"group": "g", "session_timeout_ms": "6000"}, TypeError),
        ({"group": "g", "session_timeout_ms": 6000.5}, ValueError),
        ({"group": "g", "rebalance_timeout_ms": 5}, ValueError),
        ({"group": "g", "auto_commit_ms": "5000"}, TypeError),
        ({"group": "g", "on_assigned": "told"}, TypeError),
        ({"group": "g", "on_revoked": 5}, TypeError),
        ({"group": "g", "on_lost": 5}, TypeError),
        ({"prefetch_bytes": "1"}, TypeError),
        ({"response_bytes": 0}, ValueError),
        ({"min_bytes": -1}, ValueError),
        ({"max_wait_ms": None}, TypeError),
        ({"no_position": WITHOUT_ZONE}, ValueError),
        ({"below_start": timedelta(-1)}, ValueError),
        ({"above_end": 5}, ValueError),
        ({"on_reset": 5}, TypeError),
        ({"key_deserializer": "utf-8"}, TypeError),
        ({"value_deserializer": "utf-8"}, TypeError),
        ({"client_id": 5}, TypeError),
    ],
)
async def test_a_consumer_refuses_what_it_can_not_use(options, kind) -> None:
    """Each argument is named."""
    with pytest.raises(kind, match=list(options)[-1].rstrip("s")):
        Consumer(NOBODY, **options)


@pytest.mark.parametrize(
    ("options", "kind"),
    [
        ({"handler": None}, TypeError),
        ({"concurrency": "5"}, TypeError),
        ({"concurrency": 1.5}, ValueError),
        ({"key": "id"}, TypeError),
        ({"max_in_flight": None}, TypeError),
        ({"on_error": "retry"}, ValueError),
        ({"commit_ms": 5}, ValueError),
    ],
)
def test_a_worker_refuses_what_it_can_not_use(options, kind) -> None:
    """Each argument is named."""
    with pytest.raises(kind, match=next(iter(options))):
        Worker(FakeGroupSource(), **{"handler": print, **options})


async def test_partitions_may_come_as_one_list():
    """As other clients have it, wherever partitions are named; a number may be any whole one."""
    consumer: Any = Consumer(NOBODY)
    consumer.assign([PAIR, ("orders", 1)], start=1e3)
    consumer.pause([PAIR, ("orders", 1)])
    consumer.resume([PAIR])
    await consumer.seek(list(PAIR), 5.0)
    assert consumer.assignment == [PAIR, ("orders", 1)]
