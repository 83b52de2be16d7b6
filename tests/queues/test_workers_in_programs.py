"""Workers in real processes: signals, handlers in threads, and `streamlog queue work`."""
# ruff: noqa: F401, F811 - two fixtures are imported

import os
import signal
import subprocess
import sys
import textwrap
import threading
import time
from contextlib import suppress
from pathlib import Path

import pytest

from streamlog.client import TimeLimitExceeded
from streamlog.client.sync import Client
from tests.integration.conftest import bootstrap, topic
from tests.support.processes.forked_commands import COMMAND
from tests.support.processes.node_processes import until

PATIENCE_S = 60
HANDLERS = """
import asyncio, os, signal, subprocess, sys, threading, time
from pathlib import Path

def note(word):
    with open("events", "a") as events:
        events.write(f"{word} {os.getpid()}\\n")

def plain(message):
    note("begun")
    if message.value == b"bad":
        raise KeyError("price")
    if message.value == b"exit":
        sys.exit(7)
    if message.value == b"crash":
        os.kill(os.getpid(), signal.SIGKILL)
    if message.value == b"_exit":
        os._exit(3)
    if message.value == b"nap":
        time.sleep(0.3)
        return
    if message.value == b"tool":
        script = 'echo tool $$ >> events; until [ -e go ]; do sleep 0.05; done'
        subprocess.run(["sh", "-c", script], check=True)
    if message.value == b"signal":
        time.sleep(0.3)
        signal.pthread_kill(threading.get_ident(), signal.SIGTERM)
        while signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
            time.sleep(0.02)
        return
    if message.value == b"hang":
        time.sleep(600)
    while not Path("go").exists():
        time.sleep(0.02)
    note("done")

def yields(message):
    yield

async def awaited(message):
    await asyncio.to_thread(plain, message)
"""
PROLOGUE = """
from jobs import *
from streamlog import client as aio
from streamlog.client import sync
A, T = os.environ["A"], os.environ["T"]
signal.signal(signal.SIGINT, signal.default_int_handler)
"""
PROGRAMS = {
    "blocking": """
        with sync.Client(A) as client:
            client.queue(T).run(plain, concurrency=1)
    """,
    "asyncio": """
        async def main():
            async with aio.Client(A) as client:
                await client.queue(T).run(awaited, concurrency=1)
        asyncio.run(main())
    """,
    "asyncio tasks": """
        async def main():
            async with aio.Client(A) as client:
                await asyncio.gather(client.queue(T).run(awaited), client.queue(T).run(awaited))
        asyncio.run(main())
    """,
    "blocking server": """
        with sync.Client(A) as client, client.serve(T, plain, queue=T, concurrency=1) as server:
            server.wait()
    """,
    "asyncio server": """
        async def main():
            async with aio.Client(A) as client:
                async with client.serve(T, awaited, queue=T, concurrency=1) as server:
                    await server.wait()
        asyncio.run(main())
    """,
    "blocking group": """
        with sync.Consumer(A, group=T, topics=[T], auto_commit_ms=None) as consumer:
            sync.Worker(consumer, plain, concurrency=1).run()
    """,
    "asyncio group": """
        async def main():
            async with aio.Consumer(A, group=T, topics=[T], auto_commit_ms=None) as consumer:
                await aio.Worker(consumer, awaited, concurrency=1).run()
        asyncio.run(main())
    """,
    "daemon thread": """
        threading.Thread(target=sync.Queue(A, T).run, args=[plain], kwargs={"concurrency": 1}, daemon=True).start()
        time.sleep(600)
    """,
}


class Shop:
    """A queue, a folder with handlers, and the processes that run them."""

    def __init__(self, client, bootstrap, name, folder):
        self.client, self.admin, self.name, self.folder = client, client.admin(), name, folder
        self.environment = os.environ | {
            "A": bootstrap,
            "STREAMLOG_BOOTSTRAP": bootstrap,
            "T": name,
        }
        self.admin.create_queue(name, topic=name)
        self.queue, self.processes = client.queue(name), []
        (folder / "jobs.py").write_text(HANDLERS)
        (folder / "events").touch()
        (folder / "log").touch()

    def start(self, *command):
        with (self.folder / "log").open("a") as log:
            process = subprocess.Popen(
                command, cwd=self.folder, env=self.environment, stderr=log, start_new_session=True
            )
        self.processes.append(process)
        return process

    def program(self, name):
        return self.start(sys.executable, "-c", PROLOGUE + textwrap.dedent(PROGRAMS[name]))

    def work(self, *words):
        return self.start(*COMMAND, "queue", "work", "-q", self.name, *words)

    def events(self, word):
        """The ids of the processes that have noted the word, once for each time."""
        lines = (self.folder / "events").read_text().splitlines()
        return [int(line.split()[1]) for line in lines if line.startswith(word)]

    def log(self):
        return (self.folder / "log").read_text()

    def finish_handlers(self):
        (self.folder / "go").touch()

    def totals(self):
        return self.admin.describe_queue(self.name).totals

    def dead_letters(self, count):
        until(lambda: self.totals().dead_letters == count, "dead letters")
        return {each.value: each.error for each in self.admin.list_dead_letters(self.name)}


@pytest.fixture
def shop(bootstrap, topic, tmp_path):
    with Client(bootstrap) as client:
        made = Shop(client, bootstrap, topic, tmp_path)
        yield made
    for pid in set(made.events("begun")):
        with suppress(OSError):  # The children of `queue work` lead their own process groups.
            if Path(f"/proc/{pid}/cwd").resolve() == tmp_path.resolve():
                os.killpg(pid, signal.SIGKILL)
    for process in made.processes:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        print(made.log())


def interrupt(process, number):
    """Send a signal, and wait until the process has given SIGTERM back, as it does on taking one."""
    process.send_signal(number)
    if number == signal.SIGTERM:
        until(lambda: not catches_sigterm(process), "the signal is taken")
    time.sleep(0.5)  # A worker that does not wait for its handlers ends meanwhile.


def catches_sigterm(process):
    with open(f"/proc/{process.pid}/status") as status:  # noqa: PTH123
        (mask,) = (line.split()[1] for line in status if line.startswith("SigCgt"))
    return int(mask, 16) >> (signal.SIGTERM - 1) & 1


@pytest.mark.parametrize(
    ("name", "number"),
    [
        pytest.param(name, number, id=f"{name}-{number.name}")
        for name in PROGRAMS
        for number in (signal.SIGINT, signal.SIGTERM)
        if (name, number) != ("daemon thread", signal.SIGTERM)
    ],
)
def test_a_signal_lets_the_running_handler_finish(shop, name, number):
    shop.queue.send(b"job", key=b"k")
    process = shop.program(name)
    until(lambda: shop.events("begun"), "a handler runs")
    interrupt(process, number)
    assert process.poll() is None
    shop.finish_handlers()
    assert process.wait(PATIENCE_S) == (143 if number == signal.SIGTERM else -signal.SIGINT)
    if "group" in name:
        (record,) = shop.client.read(shop.name)
        assert shop.admin.group_offsets(shop.name)[shop.name, 0].offset > record.offset
    else:
        assert shop.totals().acknowledged == 1
    assert "never retrieved" not in shop.log()


@pytest.mark.parametrize("name", ["blocking server", "asyncio server"])
def test_an_exit_in_a_server_lets_it_answer_the_other_requests(shop, name):
    shop.queue.send(b"job")
    code = textwrap.dedent(PROGRAMS[name]).replace("concurrency=1", "concurrency=2")
    process = shop.start(sys.executable, "-c", PROLOGUE + code)
    shop.queue.send(b"exit")
    until(lambda: len(shop.events("begun")) >= 2, "both handlers ran")
    shop.finish_handlers()
    assert process.wait(PATIENCE_S) == 7
    assert "Traceback" not in shop.log()
    assert len(list(shop.client.read(f"{shop.name}.replies"))) == shop.totals().acknowledged == 1


@pytest.mark.parametrize(("action", "code"), [("client.close()", 0), ("sys.exit(5)", 5)])
def test_a_signal_handler_of_the_application_stays_in_place(shop, action, code):
    shop.queue.send(b"job")
    own = f"signal.signal(signal.SIGTERM, lambda *_: note('signal') or {action})\n"
    program = PROLOGUE + own + textwrap.dedent(PROGRAMS["blocking"])
    process = shop.start(sys.executable, "-c", program)
    until(lambda: shop.events("begun"), "a handler runs")
    process.terminate()
    until(lambda: shop.events("signal"), "the application gets the signal")
    shop.finish_handlers()
    assert (process.wait(PATIENCE_S), shop.totals().acknowledged) == (code, 1)


@pytest.mark.parametrize("name", ["blocking", "asyncio", "blocking server"])
def test_a_signal_that_the_kernel_gives_to_another_thread_is_noticed(shop, name):
    shop.admin.alter_queue(shop.name, settings={"lease.ms": "1h"})
    shop.queue.send(b"signal")
    assert (shop.program(name).wait(PATIENCE_S), shop.totals().acknowledged) == (143, 1)


def test_a_second_ctrl_c_does_not_wait_and_does_not_release(shop):
    shop.queue.send(b"hang")
    process = shop.program("blocking")
    until(lambda: shop.events("begun"), "a handler runs")
    until(lambda: interrupt(process, signal.SIGINT) or process.poll() is not None, "it ends")
    assert "queue_lease_lost" in shop.log()
    assert shop.admin.describe_queue(shop.name).leased == 1


@pytest.mark.parametrize("how", ["exit", "close in a handler", "close in another thread"])
def test_a_blocking_worker_finishes_the_other_handlers(shop, bootstrap, how):
    both_run, ending = threading.Barrier(2), threading.Event()

    def handle(message):
        both_run.wait(PATIENCE_S)
        if message.value == b"slow":
            ending.wait(PATIENCE_S)
            time.sleep(0.3)
            client.queue(shop.name).send(b"result", delay=600)
            return
        ending.set()
        if how == "exit":
            sys.exit(7)
        if how == "close in a handler":
            client.close()
        else:
            threading.Thread(target=client.close).start()

    shop.queue.send(b"slow"), shop.queue.send(b"ends it")
    try:
        with Client(bootstrap) as client:
            client.queue(shop.name).run(handle)
    except SystemExit as end:
        assert (how, end.code) == ("exit", 7)  # noqa: PT017
    assert shop.totals().acknowledged == (1 if how == "exit" else 2)
    assert shop.client.list_scheduled(shop.name).total == 1


def test_a_blocking_worker_acknowledges_nothing_for_a_generator(shop):
    def yields(message):
        yield

    def wrapped(message):
        shop.queue.stop()
        return yields(message)

    shop.queue.send(b"job")
    with pytest.raises(TypeError, match="returned a generator"):
        shop.queue.run(wrapped)
    with pytest.raises(TypeError, match="generator function"):
        shop.queue.run(yields)
    with pytest.raises(TypeError, match="generator function"), shop.client.serve("t", yields):
        pass
    assert shop.totals().acknowledged == 0


def test_a_plain_handler_is_interrupted_at_its_time_limit(shop):
    shop.admin.alter_queue(shop.name, settings={"max.deliveries": 1})
    unblocked, interrupted, stuck = threading.Event(), [], []

    def handle(message):
        try:
            while message.value == b"loop":
                time.sleep(0.01)
            unblocked.wait(PATIENCE_S)
        except TimeLimitExceeded:
            interrupted.append(message.value)
            raise

    def on_stuck(message):
        stuck.append(message.value)
        if message.value == b"blocked":
            shop.queue.stop()

    shop.queue.send(b"loop"), shop.queue.send(b"blocked")
    shop.queue.run(handle, time_limit=1, on_stuck=on_stuck)
    assert set(shop.dead_letters(2).values()) == {
        "TimeLimitExceeded: the handler ran for longer than 1.0 s"
    }
    assert b"blocked" in stuck
    unblocked.set()
    until(lambda: sorted(interrupted) == [b"blocked", b"loop"], "both are interrupted")


@pytest.mark.parametrize("handler", ["plain", "awaited"])
def test_work_shares_messages_among_processes_and_stops_gracefully(shop, handler):
    for value in (b"bad", b"1", b"2", b"waits"):
        shop.queue.send(value)
    process = shop.work(f"jobs:{handler}", "--processes=2", "-c1", "--final=LookupError")
    until(lambda: len(shop.events("begun")) == 3, "two handlers run")
    assert len(set(shop.events("begun"))) == 2
    os.killpg(process.pid, signal.SIGINT)  # As a terminal does.
    until(lambda: "stopping" in shop.log(), "it stops")
    time.sleep(0.5)
    shop.finish_handlers()
    assert process.wait(PATIENCE_S) == 0
    assert shop.totals().acknowledged >= 2
    assert shop.admin.describe_queue(shop.name).leased == shop.totals().redeliveries == 0
    assert shop.dead_letters(1) == {b"bad": "KeyError: 'price'"}


def test_work_replaces_a_process_that_hangs_or_crashes_and_ends_with_an_exit(shop):
    shop.admin.alter_queue(shop.name, settings={"max.deliveries": 1})
    for value in (b"hang", b"crash", b"exit"):
        shop.queue.send(value)
    assert shop.work("jobs:plain", "-c1", "--time-limit=1").wait(PATIENCE_S) == 7
    assert len(set(shop.events("begun"))) == 3
    assert f"queue_handler_stuck topic={shop.name!r} partition=0 offset=" in shop.log()


@pytest.mark.parametrize(("handler", "processes"), [("plain", 1), ("awaited", 2)])
def test_a_job_that_crashes_its_process_is_the_only_dead_letter(shop, handler, processes):
    settings = {"lease.ms": "2s", "max.deliveries": 2, "backoff.ms": 0}
    shop.admin.alter_queue(shop.name, settings=settings)
    for value in (b"nap", b"crash", b"nap", b"nap"):
        shop.queue.send(value)
    shop.work(f"jobs:{handler}", f"--processes={processes}")
    until(lambda: (now := shop.totals()).acknowledged + now.dead_letters == 4, "all have left")
    assert shop.totals().acknowledged == 3
    assert list(shop.dead_letters(1)) == [b"crash"]


@pytest.mark.parametrize("handler", ["plain", "awaited"])
def test_work_treats_an_exit_that_bypasses_python_as_a_crash(shop, handler):
    for value in (b"_exit", b"exit"):
        shop.queue.send(value)
    shop.admin.alter_queue(shop.name, settings={"max.deliveries": 1})
    assert shop.work(f"jobs:{handler}", "-c1").wait(PATIENCE_S) == 7
    assert "exited with code 3; starting another" in shop.log()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP], ids=lambda each: each.name)
def test_a_signal_of_the_terminal_spares_the_subprocess_of_a_handler(shop, number):
    shop.queue.send(b"tool")
    process = shop.work("jobs:plain")
    until(lambda: shop.events("tool"), "the subprocess runs")
    os.killpg(process.pid, number)
    until(lambda: "stopping" in shop.log() or process.poll() is not None, "it stops")
    if number == signal.SIGHUP:  # Both the shell and the kernel send one.
        os.killpg(process.pid, number)
        time.sleep(0.3)
    shop.finish_handlers()
    assert (process.wait(PATIENCE_S), shop.totals().acknowledged) == (0, 1)


def test_work_finishes_its_jobs_when_its_terminal_is_closed(shop):
    shop.queue.send(b"job")
    terminal, output = os.openpty()
    command = [*COMMAND, "queue", "work", "-q", shop.name, "jobs:plain"]
    process = subprocess.Popen(
        command, cwd=shop.folder, env=shop.environment, stderr=output, start_new_session=True
    )
    shop.processes.append(process)
    until(lambda: shop.events("begun"), "a handler runs")
    os.close(terminal)
    os.close(output)
    process.send_signal(signal.SIGHUP)
    time.sleep(0.5)
    shop.finish_handlers()
    assert (process.wait(PATIENCE_S), shop.totals().acknowledged) == (0, 1)


def test_a_second_signal_to_work_kills_the_subprocess_of_a_handler(shop):
    shop.queue.send(b"tool")
    process = shop.work("jobs:plain")
    until(lambda: shop.events("tool"), "the subprocess runs")
    process.terminate()
    until(lambda: "stopping" in shop.log(), "it stops")
    process.terminate()
    assert process.wait(PATIENCE_S) == 130
    until(lambda: not is_running(shop.events("tool")[0]), "the subprocess ends")


@pytest.mark.parametrize(
    ("handler", "message"),
    [
        ("jobs.py:plain", "give jobs:plain"),
        ("./shop/jobs.py:plain", "give shop.jobs:plain"),
        ("jbos:plain", "there is no module 'jbos'"),
        ("jobs:plain", "no queue is named 'jobs'"),
    ],
)
def test_work_blames_the_queue_only_if_the_module_exists(shop, handler, message):
    assert shop.start(*COMMAND, "queue", "work", handler).wait(PATIENCE_S) != 0
    assert message in shop.log()


def test_the_processes_of_work_finish_and_end_when_it_is_killed(shop):
    shop.queue.send(b"job")
    process = shop.work("jobs:plain")
    until(lambda: shop.events("begun"), "a handler runs")
    process.kill()
    shop.finish_handlers()
    until(lambda: not is_running(shop.events("begun")[0]), "the child ends")
    assert shop.totals().acknowledged == 1


def is_running(pid):
    try:
        with open(f"/proc/{pid}/stat") as stat:  # noqa: PTH123
            return stat.read().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["jobs.py"], "give MODULE:FUNCTION"),
        (["jobs:plain", "--time-limit=soon"], "--time-limit is 'soon'"),
        (["jobs:yields"], "TypeError: the handler yields is a generator function"),
        (["os:EX_OK"], "os:EX_OK is not a function; its type is int"),
        (["jobs:plain", "--final=ValueErorr"], "no built-in exception is named 'ValueErorr'"),
        (["jbos:plain"], "there is no module 'jbos'"),
        (["jobs:plain", "--final=jobs:note"], "not a subclass of Exception"),
    ],
)
def test_work_names_what_is_wrong(shop, words, message):
    assert shop.work(*words).wait(PATIENCE_S) == 2
    assert message in shop.log()
    assert "Traceback" not in shop.log()
