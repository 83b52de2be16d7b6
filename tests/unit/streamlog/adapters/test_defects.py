"""Which escaped exceptions count as defects of the node, on both kinds of event loop."""

import asyncio
import gc
import socket
import ssl
import threading

import pytest
import uvloop

from replication.background import start_background
from replication.errors import StorageFailed
from replication.tasks import TaskOwner
from streamlog.adapters.defects import defects_reported_to
from streamlog.model.errors import Reason, StreamlogError


def broken(*_):
    raise KeyError("planted")


async def raising(error):
    raise error


async def run_in(owner, error):
    await asyncio.wait([owner.start(raising(error), "retention")])


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def defects_of(request):
    """Return a function that runs a scenario and lists the defects that it caused."""

    async def watched(scenario):
        found = []
        with defects_reported_to(found.append):
            await scenario(asyncio.get_running_loop())
            for _ in range(5):
                await asyncio.sleep(0)
        return [str(each) for each in found]

    with asyncio.Runner(loop_factory=request.param) as runner:
        yield lambda scenario: runner.run(watched(scenario))


def test_tasks_timers_and_threads_are_reported(defects_of):
    async def scenario(loop):
        await asyncio.wait([start_background(raising(OSError("gone")), "sweep")])
        await run_in(TaskOwner(lambda _: None), KeyError(1))
        loop.call_later(0.001, broken)
        await asyncio.sleep(0.01)
        thread = threading.Thread(target=broken, name="audit")
        thread.start()
        thread.join()

    assert defects_of(scenario) == [
        "a defect in the task 'sweep': OSError('gone')",
        "a defect in the task 'retention': KeyError(1)",
        "a defect in the callback broken: KeyError('planted')",
        "a defect in the thread audit: KeyError('planted')",
    ]


def test_operating_errors_and_the_tasks_of_clients_go_to_their_owner_only(defects_of):
    errors = [
        StorageFailed("a write", "no disk"),
        StreamlogError(Reason.OVERLOADED, "busy"),
        KeyError(1),
    ]
    heard = []

    async def scenario(_):
        for error in errors:
            owner = TaskOwner(heard.append, handles_defects=isinstance(error, KeyError))
            await run_in(owner, error)

    assert defects_of(scenario) == []
    assert heard == errors


@pytest.mark.parametrize("event", ["data_received", "connection_lost"])
def test_the_failure_of_one_connection_is_only_logged(defects_of, caplog, event):
    async def scenario(loop):
        ours, theirs = socket.socketpair()
        protocol = type("Broken", (asyncio.Protocol,), {event: broken})
        await loop.connect_accepted_socket(protocol, ours)
        with theirs:
            theirs.send(b"x")
        async with asyncio.timeout(60):
            while "planted" not in caplog.text:
                await asyncio.sleep(0.01)

    assert defects_of(scenario) == []


def test_an_error_that_nobody_waited_for_is_only_logged(defects_of, caplog):
    async def scenario(loop):
        loop.create_future().set_exception(KeyError("planted"))
        gc.collect(0)

    assert defects_of(scenario) == []
    assert "planted" in caplog.text


def test_a_tls_handshake_that_is_cancelled_at_any_moment_logs_nothing(defects_of, caplog):
    async def scenario(loop):
        tls = {"ssl": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "server_hostname": "node"}
        for turns in range(1, 6):
            ours, theirs = socket.socketpair()
            task = loop.create_task(loop.create_connection(asyncio.Protocol, sock=ours, **tls))
            theirs.close()
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        await asyncio.sleep(0.01)
        gc.collect(1)

    assert defects_of(scenario) == []
    assert caplog.text == ""
