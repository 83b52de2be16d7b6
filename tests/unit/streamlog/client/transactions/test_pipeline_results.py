"""A pipeline writes what its function returned, and loses nothing around a record that fails."""

import json
from random import Random

import pytest

from streamlog.client import PermissionDenied, TransactionAborted
from tests.support.simulated.client_world import simulated


def yields_and_raises(_):
    yield b"half"
    raise KeyError("the application's own")


@pytest.mark.parametrize(
    ("bad", "error", "text"),
    [
        (yields_and_raises, KeyError, "application's own"),
        (lambda _: next(iter(())), RuntimeError, "StopIteration"),
        (lambda record: record, TypeError, "returned a ConsumerRecord"),
        (lambda _: [b"half", (None, b"v", "noon")], TypeError, "noon"),
        (lambda _: [b"half", Random(0).randbytes(1_100_000)], TransactionAborted, "TOO_LARGE"),
    ],
)
@simulated
async def test_skipping_the_named_record_loses_no_other(world, bad, error, text):
    await world.feed(range(10))

    def function(record):
        return bad(record) if record.value == b"7" else record.value

    with pytest.raises(error, match=rf"(?s){text}.*group reset pay --topic in:1 --to 4$"):
        await world.user().pipeline("in", "out", function, group="pay").run()
    assert (await world.offsets("pay"))[1] == 3
    await world.admin.reset_group_offsets("pay", {("in", 1): 4})
    await world.run_pipelines([world.user().pipeline("in", "out", function, group="pay")], [5, 5])
    assert await world.values() == [b"%d" % number for number in range(10) if number != 7]


@simulated
async def test_a_skip_is_not_advised_unless_the_earlier_records_are_committed(world):
    await world.feed(range(0, 10, 2))
    client = world.user()

    def function(record):
        if record.offset == 3:
            client.lose["StageOffsets"] = "request"
            raise KeyError
        return record.value

    with pytest.raises(KeyError, match=r"(?s)in/0 at offset 3.*do not skip it yet"):
        await client.pipeline("in", "out", function, group="pay").run()


@pytest.mark.parametrize("header_type", [bytes, memoryview, lambda same: same])
@simulated
async def test_a_function_may_change_what_it_has_returned(world, header_type):
    await world.feed(range(0, 8, 2))
    key, total, headers = bytearray(), {"n": 0}, {}

    async def function(_):
        for _ in range(2):
            total["n"] += 1
            key[:] = b"%d" % total["n"]
            headers["n"] = header_type(key)
            yield key, total, None, headers

    options = {"value_serializer": lambda value: json.dumps(value).encode()}
    pipeline = world.user().pipeline("in", "out", function, group="pay", producer_options=options)
    await world.run_pipelines([pipeline], [4, None])
    found = [
        (int(each.key), json.loads(each.value)["n"], int(dict(each.headers)["n"]))
        async for each in world.root.read("out")
    ]
    assert sorted(found) == [(n, n, n) for n in range(1, 9)]


@simulated
async def test_a_denied_pipeline_names_the_permission_that_it_needs(world):
    with pytest.raises(PermissionDenied, match="WRITE on the transactional id prefix 'other:'"):
        await world.user().pipeline("in", "out", print, group="other").run()
