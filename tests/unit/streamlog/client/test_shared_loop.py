"""An unclosed blocking object ends once, whichever threads ask for that."""

import asyncio
import threading

from streamlog.client.shared_loop import LoopCalls

PATIENCE_S = 60


def test_two_threads_that_end_an_object_wait_for_the_same_end(monkeypatch):
    """At exit, the main thread and a client both end its producer.

    A second end would return at once, and the client would disconnect during the first one's flush.
    """
    keeper, calls = LoopCalls("client"), LoopCalls("producer")
    asked_again, asked, ends = threading.Event(), [], []
    schedule = asyncio.run_coroutine_threadsafe

    def schedule_and_lose_the_cpu(work, loop):
        future = schedule(work, loop)
        if threading.current_thread() is caller:
            assert asked_again.wait(PATIENCE_S)
        return future

    async def end():
        ends.append("begun")
        if not asked:
            asked.append(calls.close_in_background())
            asked_again.set()

    caller = threading.current_thread()
    calls.register_finalizer(keeper, end)
    monkeypatch.setattr(asyncio, "run_coroutine_threadsafe", schedule_and_lose_the_cpu)
    try:
        for ending in (calls.close_in_background(), *asked):
            ending.result(PATIENCE_S)
    finally:
        keeper.close()
    assert ends == ["begun"]
