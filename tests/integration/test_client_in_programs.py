"""Blocking clients in programs as people write them: forks, exits, callbacks that raise.

Each program is a process of its own, as it would be at a user's.
"""

import http.client
import os
import signal
import subprocess
import sys
import textwrap
from contextlib import closing

import pytest

from streamlog.client.sync import Consumer
from streamlog.tools.local_cluster import free_ports
from tests.support.processes.node_processes import until

PATIENCE_S = 60


def stored(bootstrap, topic):
    """Values in the topic."""
    with Consumer(bootstrap) as consumer:
        consumer.assign([(topic, 0)])
        (end,) = consumer.end_offsets([(topic, 0)]).values()
        values = []
        while consumer.position((topic, 0)) < end:
            for records in consumer.getmany(timeout_ms=1_000).values():
                values += [record.value for record in records]
    return values


def program(bootstrap, topic, code, *arguments):
    """Runs to its end, or fails the test: it must not hang."""
    return subprocess.run(
        [sys.executable, "-c", textwrap.dedent(code), *arguments],
        env={**os.environ, "A": bootstrap, "T": topic},
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )


FORKS = {
    "multiprocessing": """
        import multiprocessing
        child = multiprocessing.get_context("fork").Process(target=work, args=(b"child",))
        child.start(); child.join(); assert child.exitcode == 0, child.exitcode
    """,
    "a pool": """
        import concurrent.futures, multiprocessing
        context = multiprocessing.get_context("fork")
        with concurrent.futures.ProcessPoolExecutor(1, mp_context=context) as pool:
            pool.submit(work, b"child").result()
    """,
    "os.fork": """
        child = os.fork()
        if child == 0:
            work(b"child")
            sys.exit()
        assert os.waitpid(child, 0)[1] == 0
    """,
}


@pytest.mark.parametrize("fork", FORKS.values(), ids=FORKS)
def test_a_fork_makes_clients_of_its_own(bootstrap, topic, fork) -> None:
    """While its parent has some open, in another thread too, and has met a dead node; the parent's
    go on afterwards, and what a child does not flush is stored as well."""
    code = """
        import os, sys, threading
        from streamlog.client import CallPolicy, ClientError
        from streamlog.client.sync import Consumer, Producer
        A, T = os.environ["A"], os.environ["T"]

        def work(value):
            producer = Producer(A)
            producer.send(T, value)
            producer.send_nowait(T, value + b" at its exit")

        try:
            Producer("127.0.0.1:1", policy=CallPolicy(total_timeout_ms=300)).send(T, b"")
        except ClientError:
            pass
        seen = []

        def read():
            with Consumer(A, group=T, topics=[T]) as consumer:
                for record in consumer:
                    seen.append(record.value)
                    if record.value == b"last":
                        break

        parents = Producer(A)
        parents.send(T, b"first")
        reader = threading.Thread(target=read)
        reader.start()
    """
    code = (
        textwrap.dedent(code)
        + textwrap.dedent(fork)
        + textwrap.dedent("""
        parents.send(T, b"last")
        reader.join()
        assert seen == [b"first", b"child", b"child at its exit", b"last"], seen
    """)
    )
    done = program(bootstrap, topic, code)
    assert done.returncode == 0, done.stderr
    assert stored(bootstrap, topic) == [b"first", b"child", b"child at its exit", b"last"]


def test_a_fork_in_which_grpc_can_not_work_is_told_at_once(bootstrap, topic) -> None:
    """Its parent forks in the thread of an event loop with a client; "spawn" is the way out."""
    code = """
        import asyncio, multiprocessing, os, sys
        from streamlog.client import Producer, WrongUse, sync
        A, T = os.environ["A"], os.environ["T"]

        def work():
            with sync.Producer(A) as producer:
                producer.send(T, b"child")

        def told():
            try:
                work()
            except WrongUse as error:
                assert "spawn" in str(error), error
                os._exit(3)

        async def main():
            async with Producer(A) as producer:
                await producer.send(T, b"parent")
                child = multiprocessing.get_context("fork").Process(target=told)
                child.start(); child.join()
                await producer.send(T, b"parent")
                assert child.exitcode == 3, child.exitcode

        asyncio.run(main())
        child = multiprocessing.get_context("fork").Process(target=work)
        child.start(); child.join()
        assert child.exitcode == 0, "after the parent's client was closed"
    """
    done = program(bootstrap, topic, code)
    assert done.returncode == 0, done.stderr
    assert stored(bootstrap, topic) == [b"parent", b"parent", b"child"]


def test_gunicorn_with_a_preloaded_application(bootstrap, topic, tmp_path) -> None:
    """The master has a producer open when it forks; each worker makes its own."""
    (tmp_path / "shop.py").write_text(
        textwrap.dedent("""
            import functools, os
            from streamlog.client.sync import Producer
            masters = Producer(os.environ["A"])
            masters.send(os.environ["T"], b"master")

            @functools.cache
            def producer():
                return Producer(os.environ["A"])

            def application(environ, start):
                place = producer().send(os.environ["T"], environ["PATH_INFO"].encode())
                start("200 OK", [("content-type", "text/plain")])
                return [b"%d" % place.offset]
        """)
    )
    (port,) = free_ports(1)
    server = subprocess.Popen(
        [
            *(sys.executable, "-m", "gunicorn", "--preload", "--workers", "2", "--threads", "2"),
            *("--bind", f"127.0.0.1:{port}", "--worker-tmp-dir", str(tmp_path), "shop:application"),
        ],
        cwd=tmp_path,
        env={**os.environ, "A": bootstrap, "T": topic, "HOME": str(tmp_path)},
    )

    def ask(path):
        with closing(
            http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)
        ) as connection:
            connection.request("GET", path)
            return connection.getresponse().status

    def answers():
        try:
            return ask("/ready") == 200
        except ConnectionError:
            return False

    try:
        until(answers, "gunicorn serves")
        assert [ask(f"/{number}") for number in range(8)] == [200] * 8
    finally:
        server.send_signal(signal.SIGTERM)
        assert server.wait(PATIENCE_S) == 0
    values = stored(bootstrap, topic)
    assert values[0] == b"master"
    assert sorted(values[2:]) == [b"/%d" % number for number in range(8)]


def test_gevent_is_named_when_it_is_the_cause(bootstrap, topic) -> None:
    """It makes greenlets of gRPC's threads, and every call would wait for ever."""
    code = """
        from gevent import monkey; monkey.patch_all()
        import asyncio, os
        from streamlog.client import Admin, WrongUse, sync
        for make in (lambda: sync.Producer(os.environ["A"]), lambda: Admin(os.environ["A"])):
            try:
                make()
            except WrongUse as error:
                assert "gevent" in str(error), error
            else:
                raise AssertionError("it was made")
    """
    done = program(bootstrap, topic, code)
    assert done.returncode == 0, done.stderr


ENDS = {
    "the end of the program": "producer = fill()",
    "an exception": "producer = fill(); raise LookupError",
    "a function": "fill(); import gc, time; gc.collect(); time.sleep(0.1)",
    "sys.exit": "producer = fill(); sys.exit(3)",
}


@pytest.mark.parametrize("end", ENDS.values(), ids=ENDS)
def test_what_nobody_flushed_is_stored(bootstrap, topic, end) -> None:
    """A program that just ends has its records stored."""
    code = """
        import os, sys
        from streamlog.client.sync import Producer

        def fill():
            producer = Producer(os.environ["A"], linger_ms=60_000)
            for number in range(30_000):
                producer.send_nowait(os.environ["T"], b"%d" % number)
            return producer
    """
    done = program(bootstrap, topic, textwrap.dedent(code) + end)
    assert "RuntimeWarning" not in done.stderr
    assert len(stored(bootstrap, topic)) == 30_000


KEPT = {
    "both": "client = Client(A); producer = client.producer(); fill(producer)",
    "the client": "client = Client(A); fill(client.producer())",
    "the producer": "producer = Client(A).producer(); fill(producer)",
    "neither, in a block": """
with Client(A) as client:
    fill(client.producer())
with Client(A) as client:
    assert len(list(client.read(T))) == 30_000, "the end of the block waits for them"
""",
}


@pytest.mark.parametrize("kept", KEPT.values(), ids=KEPT)
def test_what_nobody_flushed_of_a_shared_client_is_stored(bootstrap, topic, kept) -> None:
    """The connections that it shares end after what uses them, whatever the program holds on to."""
    code = """
        import os
        from streamlog.client.sync import Client
        A, T = os.environ["A"], os.environ["T"]

        def fill(producer):
            assert producer.send_many(T, [b"x"] * 30_000) == 30_000
    """
    done = program(bootstrap, topic, textwrap.dedent(code) + kept)
    assert (done.returncode, done.stderr) == (0, "")
    assert len(stored(bootstrap, topic)) == 30_000


def test_what_could_not_be_stored_at_the_exit_is_told(topic) -> None:
    """Within a bound, with the number of records."""
    code = """
        import os
        from streamlog.client.sync import Producer
        producer = Producer("127.0.0.1:1")
        for number in range(5):
            producer.send_nowait(os.environ["T"], b"x")
    """
    done = program("", topic, code)
    assert done.returncode == 0
    assert "a producer was not closed: 5 records were not acknowledged" in done.stderr
    assert "excepthook" not in done.stderr


def test_a_callback_that_raises_for_a_refused_record_stops_nothing(bootstrap, topic) -> None:
    """Records behind it are stored, `flush` returns, and the log has the traceback."""
    code = """
        import os
        from streamlog.client.sync import Producer
        T = os.environ["T"]

        def told(place, error):
            raise LookupError("an application's own error")

        with Producer(os.environ["A"]) as producer:
            producer.send_nowait(T, {"a": 1}, on_delivery=told)
            producer.send_nowait("no-such-topic", b"x", on_delivery=told)
            for number in range(10):
                producer.send_nowait(T, b"%d" % number, on_delivery=told)
            producer.flush()
    """
    done = program(bootstrap, topic, code)
    assert done.returncode == 0, done.stderr
    assert done.stderr.count("LookupError: an application's own error") == 12
    assert stored(bootstrap, topic) == [b"%d" % number for number in range(10)]


EXITS = {
    "on_delivery": """
        producer.send_nowait(T, b"x", on_delivery=lambda place, error: sys.exit(7))
        producer.flush()
    """,
    "on_delivery, noticed by the next call": """
        producer.send_nowait(T, b"x", on_delivery=lambda place, error: sys.exit(7))
        time.sleep(1)
        producer.send_nowait(T, b"x")
    """,
    "a serializer": """
        Producer(A, value_serializer=lambda value: sys.exit(7)).send(T, b"x")
    """,
    "on_commit": """
        consumer = Consumer(A, group=T, topics=[T])
        consumer.getone()
        consumer.commit_nowait(on_commit=lambda error, offsets: sys.exit(7))
        consumer.getone()
    """,
    "on_assigned": """
        Consumer(A, group=T, topics=[T], on_assigned=lambda pairs: sys.exit(7)).getone()
    """,
    "a worker's handler": """
        with Consumer(A, group=T, topics=[T], auto_commit_ms=None) as consumer:
            Worker(consumer, lambda record: sys.exit(7), on_error=lambda *_: "skip").run()
    """,
}


@pytest.mark.parametrize("where", EXITS.values(), ids=EXITS)
def test_sys_exit_in_a_callback_ends_the_program(bootstrap, topic, where) -> None:
    """With its exit code, and not the loop that the clients of other threads need."""
    code = """
        import os, sys, threading, time
        from streamlog.client.sync import Consumer, Producer, Worker
        A, T = os.environ["A"], os.environ["T"]
        producer = Producer(A)
        producer.send(T, b"first")
        others = Producer(A)
        try:
    """
    code = textwrap.dedent(code) + textwrap.indent(textwrap.dedent(where), "    ")
    code += "\nfinally:\n    others.send(T, b'the loop goes on')\n"
    done = program(bootstrap, topic, code)
    assert done.returncode == 7, done.stderr
    assert b"the loop goes on" in stored(bootstrap, topic)


def test_a_cancelled_call_does_not_keep_grpc_at_work(bootstrap, topic) -> None:
    """By its traceback; gRPC's thread would then meet an interpreter that is gone."""
    code = """
        import gc, os, threading, grpc
        from streamlog.client.sync import Client
        T = os.environ["T"]
        with Client(os.environ["A"]) as client:
            client.admin().create_queue(T, topic=T)
            queue = client.queue(T)
            threading.Timer(1, queue.stop).start()
            queue.run(print)
        gc.collect()
        print(sum(issubclass(type(each), grpc.aio.Call) for each in gc.get_objects()))
    """
    done = program(bootstrap, topic, code)
    assert (done.stdout, done.stderr) == ("0\n", "")


@pytest.mark.parametrize("use", ["client.producer().send(T, b'x')", "list(client.read(T))"])
def test_a_closed_client_disconnects_without_the_garbage_collector(bootstrap, topic, use) -> None:
    """Otherwise a program that opens many clients in turn runs into the node's connection limit."""
    code = f"""
        import gc, os, time
        from streamlog.client.sync import Client
        A, T = os.environ["A"], os.environ["T"]

        def connections():
            port = ":%04X" % int(A.rpartition(":")[2])
            own = {{os.path.realpath(each.path).rpartition("[")[2][:-1] for each in os.scandir("/proc/self/fd")}}
            tables = [each for each in ("/proc/net/tcp", "/proc/net/tcp6") if os.path.exists(each)]
            rows = [line.split() for table in tables for line in open(table)]
            return sum(row[2].endswith(port) and row[9] in own for row in rows)

        gc.disable()
        with Client(A) as client:
            client.producer().send(T, b"first")
            {use}
            assert connections()
        deadline = time.monotonic() + 30
        while connections() and time.monotonic() < deadline:
            time.sleep(0.05)
        print(connections())
    """
    done = program(bootstrap, topic, code)
    assert (done.stdout, done.stderr) == ("0\n", "")


@pytest.mark.parametrize(
    ("ending", "busy"),
    [
        ("pass", False),
        ("await asyncio.sleep(0)", False),
        ("await asyncio.sleep(0)", True),
        ("await queue.close()", True),
    ],
)
def test_an_unclosed_queue_reports_its_lost_acknowledgements(bootstrap, topic, ending, busy):
    code = f"""
        import asyncio, os
        from streamlog.client import Admin, Queue
        A, T = os.environ["A"], os.environ["T"]
        async def main():
            async with Admin(A) as admin:
                await admin.create_queue(T, topic=T)
            queue = Queue(A, T)
            await queue.send(b"x")
            messages = await queue.receive()
            while {busy!r} and not queue._settlements.stream.is_open:
                await queue.receive(timeout_ms=20)
            queue.ack_nowait(messages)
            {ending}
        asyncio.run(main())
    """
    done = program(bootstrap, topic, code)
    assert done.returncode == 0, done.stderr
    if "close" in ending:
        assert done.stderr == ""
    else:
        assert "was not closed, and 1 of its acknowledgements" in done.stderr


def test_a_producer_that_outlives_its_program_reports_its_lost_records(topic):
    code = """
        import asyncio, ctypes, os
        from streamlog.client import Producer
        async def main():
            producer = Producer("127.0.0.1:1")
            ctypes.pythonapi.Py_IncRef(ctypes.py_object(producer))
            producer.send_nowait(os.environ["T"], b"x")
        asyncio.run(main())
    """
    assert program("", topic, code).stderr.count("was not closed, and 1 of its records") == 1


def test_a_queue_that_outlives_its_program_reports_its_lost_acknowledgements(bootstrap, topic):
    """A pending gRPC call can keep the queue alive until the end, as the extra reference does."""
    code = """
        import asyncio, ctypes, os
        from streamlog.client import Admin, Queue
        A, T = os.environ["A"], os.environ["T"]
        async def main():
            async with Admin(A) as admin:
                await admin.create_queue(T, topic=T)
            queue = Queue(A, T)
            ctypes.pythonapi.Py_IncRef(ctypes.py_object(queue))
            await queue.send(b"x")
            queue.ack_nowait(await queue.receive())
        asyncio.run(main())
    """
    assert "was not closed, and 1 of its" in program(bootstrap, topic, code).stderr
