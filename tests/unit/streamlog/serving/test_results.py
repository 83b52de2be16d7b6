"""Results of a stream: gathered, all sent, and no task while there are none."""

import asyncio

import pytest

from replication.ports import ANONYMOUS, CallFailed, IncomingCall, StatusCode
from streamlog.serving.results import ResultSender
from streamlog.v1.record_service_pb2 import PublishResponse, PublishResult


class Stream:
    call = IncomingCall("/Publish", ANONYMOUS, "clients", "a test")

    def __init__(self, failure=None):
        self.sent, self.failure = [], failure

    async def receive(self):
        await asyncio.Event().wait()

    async def send(self, message):
        if self.failure:
            raise self.failure
        self.sent.append([result.id for result in PublishResponse.FromString(message).results])


async def test_the_call_lasts_until_every_result_is_sent():
    """Those of one moment share a message; between them the call's task is the only one."""
    stream = Stream()
    results = ResultSender(stream, PublishResponse)
    tasks = asyncio.all_tasks()

    async def read():
        for _ in range(3):
            results.expect_result()
        results.add(PublishResult(id=1))
        results.add(PublishResult(id=2))
        await asyncio.sleep(0)
        assert asyncio.all_tasks() == tasks
        asyncio.get_running_loop().call_soon(results.add, PublishResult(id=3))

    await results.serve(read())
    assert stream.sent == [[1, 2], [3]]


async def test_a_write_that_fails_ends_the_call():
    """Though the client sends nothing: it waits for that result."""
    stream = Stream(CallFailed(StatusCode.RESOURCE_EXHAUSTED, "too large"))
    results = ResultSender(stream, PublishResponse)

    async def read():
        results.expect_result()
        results.add(PublishResult(id=1))
        await stream.receive()

    with pytest.raises(CallFailed, match="too large"):
        await asyncio.wait_for(results.serve(read()), 60)


async def test_a_client_that_takes_no_results_is_not_read(monkeypatch):
    monkeypatch.setattr("streamlog.serving.results.QUEUED_RESULTS_MAX", 10)
    takes, requests = asyncio.Event(), iter(range(100))

    class Deaf(Stream):
        async def receive(self):
            return next(requests, None)

        async def send(self, message):
            await takes.wait()
            await super().send(message)

    results = ResultSender(stream := Deaf(), PublishResponse)

    async def read():
        while await results.receive() is not None:
            results.expect_result()
            results.add(PublishResult())

    asyncio.get_running_loop().call_later(0.01, takes.set)
    await results.serve(read())
    assert [len(each) for each in stream.sent] == [10] * 10
