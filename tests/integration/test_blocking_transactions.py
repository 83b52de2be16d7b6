"""The blocking client's transactions and pipelines, on a real node."""

# ruff: noqa: PT012, SIM117 - the end of a block is what raises

import asyncio
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from uuid import uuid4

import pytest

from streamlog.client import TransactionAborted, WrongUse
from streamlog.client.sync import Client
from streamlog.client.transactions.session import TransactionalIdSession
from tests.support.patience import PATIENT
from tests.support.processes.node_processes import until


@pytest.fixture
def client(bootstrap):
    with Client(bootstrap, policy=PATIENT) as made:
        yield made


def new_topic(client):
    client.admin().create_topic(name := f"t-{uuid4().hex}", partitions=2)
    return name


def values(client, topic):
    return sorted(record.value for record in client.read(topic))


@pytest.mark.quick
def test_threads_take_turns_and_only_whole_blocks_count(client):
    topic = new_topic(client)
    producer = client.producer(transactional_id=topic)

    def write(number):
        with suppress(KeyError), producer.transaction() as tx:
            tx.send(topic, b"%d" % number, partition=0)
            with pytest.raises(WrongUse, match="nested"), producer.transaction():
                pass
            tx.send_many(topic, iter([b"%d" % number]))
            if number % 2:
                raise KeyError
        return tx.outcome

    with ThreadPoolExecutor(3) as threads:
        assert list(threads.map(write, range(4))) == ["committed", "aborted"] * 2
    until(lambda: values(client, topic) == [b"0", b"0", b"2", b"2"], "the committed records")


def test_ctrl_c_and_a_failing_iterator_abort(client):
    topic = new_topic(client)
    producer = client.producer(transactional_id=topic)
    with pytest.raises(KeyboardInterrupt), producer.transaction() as tx:
        tx.send(topic, b"interrupted")
        signal.raise_signal(signal.SIGINT)
    with pytest.raises(TransactionAborted, match="ZeroDivision"), producer.transaction() as tx:
        with suppress(ZeroDivisionError):
            tx.send_many(topic, (b"%d" % (1 // (1_500 - number)) for number in range(2_000)))
    with producer.transaction() as tx:
        tx.send(topic, b"kept")
    until(lambda: values(client, topic) == [b"kept"], "the committed record")


def test_an_invalid_record_is_named_by_its_index_in_the_whole_call(client):
    topic = new_topic(client)
    producer = client.producer(transactional_id=topic)
    with pytest.raises(TypeError, match=r"record 1,?500"), producer.transaction() as tx:
        tx.send_many(topic, iter([*[b"valid"] * 1_500, "text"]))


def test_ctrl_c_during_the_commit_leaves_it_to_be_resolved(client, monkeypatch):
    topic, end, may_end = (
        new_topic(client),
        TransactionalIdSession._call_end_transaction,
        threading.Event(),
    )
    producer = client.producer(transactional_id=topic)

    async def interrupted(self, **options):
        os.kill(os.getpid(), signal.SIGINT)
        await asyncio.to_thread(may_end.wait, 60)
        await end(self, **options)

    monkeypatch.setattr(TransactionalIdSession, "_call_end_transaction", interrupted)
    with pytest.raises(KeyboardInterrupt), producer.transaction() as tx:
        tx.send(topic, b"v")
    assert tx.outcome == "unknown"
    may_end.set()
    assert tx.resolve()
    until(lambda: values(client, topic) == [b"v"], "the committed record")


def test_a_pipeline_continues_where_a_transaction_has_committed(client):
    source, target = new_topic(client), new_topic(client)
    client.producer().append_batch(source, 0, [b"a", b"b", b"c"])
    with (
        client.consumer(group=source, topics=[source], auto_commit_ms=None) as consumer,
        client.producer(transactional_id=source) as producer,
        producer.transaction() as tx,
    ):
        tx.send(target, consumer.getone().value)
        tx.commit_offsets(consumer)

    def shout(record):
        assert threading.current_thread().name.startswith("streamlog pipeline")
        if record.value == b"c":
            pipeline.stop()
        return record.value.upper()

    pipeline = client.pipeline(source, target, shout, group=source)
    pipeline.run()
    until(lambda: values(client, target) == [b"B", b"C", b"a"], "the results")
