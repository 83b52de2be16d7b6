"""The blocking table against a real node: threads, Ctrl-C and closing."""

import os
import signal
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from streamlog.client import ClientClosed, TableChange, TableFull
from streamlog.client.shared_loop import SHARED_LOOP
from streamlog.client.sync import Client


@pytest.fixture
def client(bootstrap):
    with Client(bootstrap) as made:
        yield made


@pytest.fixture
def topic(client):
    name = f"table-{uuid.uuid4().hex}"
    client.admin().create_topic(name, partitions=2, config={"cleanup.policy": "compact"})
    return name


@pytest.mark.quick
def test_a_script_reads_and_watches(client, topic):
    producer = client.producer()
    producer.send(topic, b"1", key=b"a")
    with ThreadPoolExecutor(1) as pool:
        with client.table(topic, key_deserializer=bytes.decode, value_deserializer=int) as table:
            assert table == {"a": 1}
            watch = table.watch("a")
            assert watch.get(timeout_ms=1) is None
            producer.send(topic, None, key=b"a")
            table.catch_up()
            assert "a" not in table
            changes = pool.submit(list, table.watch("b"))
            assert next(watch) == TableChange("a", None, 1, deleted=True)
        assert changes.result(60) == []
    assert list(watch) == []
    with pytest.raises(ClientClosed):
        table.get("a")


def test_threads_iterate_while_it_changes(client, topic):
    producer, table, done = client.producer(), client.table(topic), threading.Event()

    def read():
        while not done.is_set():
            assert all(key == value for key, value in table.items())
            assert all(table.get(key, key) == key for key in table)

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-4)
    with ThreadPoolExecutor(2) as pool:
        readers = [pool.submit(read) for _ in range(2)]
        try:
            for turn in range(10):
                keys = [b"%d-%d" % (turn, number) for number in range(300)]
                producer.send_many(topic, [(key, key) for key in keys])
                producer.send_many(topic, [(key, None) for key in keys[::2]])
                producer.flush()
            table.catch_up()
        finally:
            done.set()
            sys.setswitchinterval(interval)
    assert [reader.result() for reader in readers] == [None, None]
    assert len(table) == 1_500


def interrupt_soon():
    threading.Timer(0.2, os.kill, (os.getpid(), signal.SIGINT)).start()


def test_ctrl_c_ends_a_wait_and_leaves_the_table_usable(client, topic):
    table = client.table(topic)
    watch = table.watch()
    with pytest.raises(KeyboardInterrupt):  # noqa: PT012
        interrupt_soon()
        next(watch)
    client.producer().send(topic, b"1", key=b"a")
    assert next(watch).value == b"1"


def test_a_load_that_is_interrupted_or_fails_leaves_nothing_open(client, topic):
    client.producer().send(topic, b"1", key=b"a")
    before, interrupted = set(SHARED_LOOP._open_clients), threading.Event()

    def interrupt(value):
        os.kill(os.getpid(), signal.SIGINT)
        interrupted.wait(60)

    def raise_interrupt(*_):
        interrupted.set()
        raise KeyboardInterrupt

    handler = signal.signal(signal.SIGINT, raise_interrupt)
    try:
        with pytest.raises(KeyboardInterrupt) as first:
            client.table(topic, value_deserializer=interrupt)
    finally:
        signal.signal(signal.SIGINT, handler)
    with pytest.raises(TableFull) as second:
        client.table(topic, max_bytes=1)
    assert set(SHARED_LOOP._open_clients) <= before, (
        first,
        second,
    )  # Their tracebacks keep the tables alive.
