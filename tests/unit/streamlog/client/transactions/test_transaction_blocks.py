"""What a transaction's block reports, and what readers get, when things go wrong."""

# ruff: noqa: PT012 - the end of a block is what raises

import asyncio
from contextlib import suppress

import pytest

from streamlog.client import (
    ClientError,
    PermissionDenied,
    ProducerFenced,
    TransactionAborted,
    TransactionOutcomeUnknown,
    WrongUse,
)
from streamlog.client.produce.partition_queue import ProducerIdentity
from streamlog.client.transactions.session import RENEW_AFTER_MS
from streamlog.model.settings.node import NODE_SETTINGS
from streamlog.model.settings.setting import IntegerSetting
from streamlog.transactions import machine
from tests.support.simulated.client_world import PASSWORD, simulated
from tests.support.simulated.closed_world import acl


def payer(client, **options):
    return client.producer(transactional_id="payer", **options)


async def write(producer, *values, pause_s=0.0, then=lambda: None):
    async with producer.transaction() as tx:
        for number, value in enumerate(values):
            await tx.send("out", value, partition=number % 2)
        await asyncio.sleep(pause_s)
        then()
    return tx


def fail():
    raise KeyError("the application's own")


@simulated
async def test_records_count_from_the_commit_on(world):
    producer = payer(world.user(), batch_bytes=1)
    async with producer.transaction() as tx:
        await tx.send_many("out", [b"%02d" % number for number in range(20)])
        await tx.send("others", b"c")
        assert (await world.values(), tx.outcome) == ([], "open")
    assert (len(await world.values()), await world.stored("others")) == (20, [b"c"])
    assert (await write(producer, b"x", b"y")).outcome == "committed"
    assert (await world.values())[20:] == [b"x", b"y"]
    with pytest.raises(WrongUse, match="not open"):
        await tx.send("out", b"late")


@simulated
async def test_an_admin_sees_its_own_clients_transaction_from_the_first_send(world):
    admin = world.root.admin()
    async with payer(world.root, linger_ms=30_000).transaction() as tx:
        assert await admin.list_transactions() == []
        await tx.send("out", b"a", partition=0)
        (listing,) = await admin.list_transactions()
        assert (listing.transactional_id, listing.state) == ("payer", "open")
        await tx.send("out", b"b", partition=1)
        assert len((await admin.describe_transaction("payer")).members) == 2
    assert await world.values() == [b"a", b"b"]

    with pytest.raises(TransactionAborted):
        async with payer(world.root, linger_ms=30_000).transaction() as tx:
            await tx.send("out", b"never")
            assert (await admin.abort_transaction("payer")).aborted


@simulated
async def test_an_admin_waits_only_briefly_for_its_clients_records(world):
    client = world.user()
    async with payer(client).transaction() as tx:
        await tx.send_many("out", [b"a"])  # This loads the topic.
        world.cut_off()
        with pytest.raises(ClientError):
            async with asyncio.timeout(30):  # The record itself would wait for two minutes.
                await client.admin().list_transactions()
        world.fabric.unblock_all()
    assert await world.values() == [b"a"]


@pytest.mark.parametrize("pause_s", [0, 1], ids=["buffered", "stored"])
@simulated
async def test_an_exception_aborts_and_nothing_leaks_into_the_next(world, pause_s):
    producer = payer(world.user())
    await write(producer, b"a")
    with pytest.raises(KeyError):
        await write(producer, b"lost", b"lost", pause_s=pause_s, then=fail)
    await write(producer, b"b", b"c")
    assert await world.values() == [b"a", b"b", b"c"]


@pytest.mark.parametrize("commits", [False, True])
@simulated
async def test_a_reading_waits_for_an_open_transaction_and_then_ends(world, commits):
    with suppress(KeyError):
        async with payer(world.user()).transaction() as tx:
            await tx.send("others", b"a")
            await asyncio.sleep(1)
            reading = asyncio.create_task(world.stored("others"))
            await asyncio.sleep(1)
            assert not reading.done()
            if not commits:
                fail()
    assert await reading == [b"a"] * commits


@simulated
async def test_an_empty_transaction_commits(world):
    async with payer(world.user()).transaction() as tx:
        await tx.send_many("out", [])
    assert tx.outcome == "committed"


@pytest.mark.parametrize(("topic", "value"), [("missing", b"v"), ("out", "text"), ("small", None)])
@simulated
async def test_a_failed_send_prevents_the_commit_even_if_it_is_caught(world, topic, value):
    await world.admin.create_topic("small", partitions=1, config={"max.batch.bytes": 2_000})
    producer = payer(world.user(), compression="none")
    with pytest.raises(TransactionAborted) as caught:
        async with producer.transaction() as tx:
            await tx.send("out", b"half")
            with suppress(TypeError, ClientError):
                await tx.send(topic, value or bytes(5_000))
    assert not caught.value.retriable
    assert not caught.value.indefinite
    await write(producer, b"next")
    assert await world.values() == [b"next"]


@pytest.mark.parametrize("writes_again", [False, True])
@simulated
async def test_a_timeout_aborts_and_the_producer_continues(world, writes_again):
    producer = payer(world.user(), transaction_timeout_ms=2_000)
    with pytest.raises(TransactionAborted, match="2000 ms") as caught:
        async with producer.transaction() as tx:
            await tx.send("out", b"slow", partition=0)
            await asyncio.sleep(3)
            if writes_again:
                await tx.send("out", b"slower", partition=0)
    assert (caught.value.reason, caught.value.retriable) == ("TRANSACTION_TIMED_OUT", True)
    await write(producer, b"next")
    assert await world.values() == [b"next"]


@pytest.mark.parametrize("writes_again", [False, True])
@simulated
async def test_a_newer_producer_fences_the_older_one(world, writes_again):
    old, new = payer(world.user()), payer(world.user())
    with pytest.raises(ProducerFenced):
        async with old.transaction() as tx:
            await tx.send("out", b"old", partition=0)
            await asyncio.sleep(1)
            await write(new, b"new")
            if writes_again:
                await tx.send("out", b"zombie", partition=0)
    with pytest.raises(ProducerFenced):
        await write(old, b"zombie")
    await write(new, b"newer")
    assert await world.values() == [b"new", b"newer"]


async def doubtful(client, producer, lost):
    with pytest.raises(TransactionOutcomeUnknown) as caught:
        async with producer.transaction() as tx:
            await tx.send("out", b"a")
            client.lose["EndTransaction"] = lost
    assert (caught.value.indefinite, tx.outcome) == (True, "unknown")
    return tx


@pytest.mark.parametrize(
    ("lost", "timeout_ms", "commits"),
    [("answer", 2_000, True), ("request", 2_000, False), ("request", 60_000, True)],
)
@simulated
async def test_an_unconfirmed_commit_is_unknown_until_resolved(world, lost, timeout_ms, commits):
    client = world.user()
    producer = payer(client, transaction_timeout_ms=timeout_ms)
    tx = await doubtful(client, producer, lost)
    with pytest.raises(TransactionOutcomeUnknown):
        await tx.resolve()
    with pytest.raises(ClientError, match="was lost"):
        await write(producer, b"too early")
    client.lose.clear()
    assert await tx.resolve() is commits
    await write(producer, b"b")
    assert await world.values() == [b"a"] * commits + [b"b"]


@pytest.mark.parametrize("successors", [0, 1, 2])
@simulated
async def test_being_fenced_after_a_lost_answer_is_not_an_abort(world, successors, monkeypatch):
    monkeypatch.setattr("streamlog.transactions.machine.COMMITTERS_MAX", 2)
    client = world.user()
    producer = payer(client)
    tx = await doubtful(client, producer, "answer")
    for _ in range(successors):
        await write(payer(world.user()), b"b")
    await write(payer(world.user()))
    client.lose.clear()
    with suppress(TransactionOutcomeUnknown):
        await tx.resolve()
    assert tx.outcome == ("unknown" if successors == 2 else "committed")
    with pytest.raises(ProducerFenced):
        await write(producer)


@simulated
async def test_a_commit_goes_on_when_its_task_is_cancelled(world):
    client = world.user()
    producer = payer(client)
    client.lose["EndTransaction"] = "request"
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(4), producer.transaction() as tx:
            await tx.send("out", b"a")
    assert tx.outcome == "unknown"
    client.lose.clear()
    await asyncio.sleep(3)
    assert (tx.outcome, await world.values()) == ("committed", [b"a"])


@simulated
async def test_a_dead_cluster_aborts_before_the_commit(world):
    producer = payer(world.user(), transaction_timeout_ms=5_000)
    await write(producer, b"a")
    with pytest.raises(TransactionAborted) as caught:
        await write(producer, b"lost", then=world.cut_off)
    assert caught.value.retriable
    world.fabric.unblock_all()
    await asyncio.sleep(20)
    await write(producer, b"b")
    assert await world.values() == [b"a", b"b"]


@simulated
async def test_tasks_take_turns_and_a_commit_waits_for_running_calls(world):
    producer = payer(world.user())
    outcomes = await asyncio.gather(
        write(producer, b"a", pause_s=1),
        write(producer, b"lost", pause_s=1, then=fail),
        write(producer, b"b"),
        return_exceptions=True,
    )
    assert isinstance(outcomes[1], KeyError)

    async def slowly():
        await asyncio.sleep(1)
        yield b"c"

    async with producer.transaction() as tx:
        sending = asyncio.create_task(tx.send_many("out", slowly()))
        await asyncio.sleep(0)
    assert (sending.result(), await world.values()) == (1, [b"a", b"b", b"c"])


@simulated
async def test_closing_the_producer_aborts(world):
    producer = payer(world.user())
    with pytest.raises(TransactionAborted, match="closed"):
        async with producer.transaction() as tx:
            await tx.send("out", b"lost", partition=0)
            await asyncio.sleep(1)
            await producer.close()
    async with world.root.producer() as plain:
        await plain.send("out", b"behind it", partition=0)
    assert await world.values() == [b"behind it"]


@simulated
async def test_wrong_uses_are_named(world):
    client = world.user()
    producer = payer(client)
    with pytest.raises(WrongUse, match="transactional_id"):
        client.producer().transaction()
    with pytest.raises(WrongUse, match="only in transactions"):
        await producer.send("out", b"v")
    async with producer.transaction():
        with pytest.raises(WrongUse, match="nested"):
            await write(producer)
    with pytest.raises(WrongUse, match="auto_commit_ms=None"):
        async with producer.transaction() as tx:
            await tx.commit_offsets(client.consumer(group="g"))
    with pytest.raises(ClientError, match=r"transaction\.max\.timeout\.ms"):
        await write(payer(client, transaction_timeout_ms=86_400_000))
    with pytest.raises(PermissionDenied):
        await write(client.producer(transactional_id="not-hers"))
    for options in ({"transactional_id": ""}, {"transactional_id": "p", "idempotence": False}):
        with pytest.raises(ValueError, match="transactional_id"):
            client.producer(**options)


@simulated
async def test_a_transaction_that_is_nested_in_another_task_does_not_wait_forever(world):
    producer = payer(world.user(), transaction_timeout_ms=2_000)
    with pytest.raises(WrongUse, match="open for 10 s; transactions cannot be nested"):
        async with asyncio.timeout(60), producer.transaction():
            await asyncio.gather(write(producer))


def impostor(client, name, producer):
    """Return a producer whose batches have the id and the epoch of another's open transaction."""
    epoch, made = producer._session.epoch, client.producer()
    made._sender.begin_transaction(name, ProducerIdentity(epoch.producer_id, epoch.producer_epoch))
    return made


@pytest.mark.parametrize(
    ("name", "reason"), [("payer", "PERMISSION_DENIED"), ("bobs", "PRODUCER_FENCED")]
)
@simulated
async def test_a_producer_id_does_not_open_another_users_transaction(world, name, reason):
    await world.admin.create_user("bob", PASSWORD)
    await world.grant(acl("bob", "WRITE topic out"), acl("bob", "WRITE transactional_id bobs"))
    producer, bob = payer(world.user()), world.user(name="bob")
    await write(bob.producer(transactional_id="bobs"))
    async with producer.transaction() as tx:
        await tx.send("out", b"hers", partition=0)
        await asyncio.sleep(1)
        for partition in (0, 1):
            with pytest.raises(ClientError, match=reason):
                await impostor(bob, name, producer).send("out", b"his", partition=partition)
    assert await world.values() == [b"hers"]


@pytest.mark.parametrize("forged", [1, 7])
@simulated
async def test_a_plain_batch_with_the_producers_id_cannot_replace_a_record(world, forged):
    """The leader must not take the transaction's next batch for a retry of the forged one."""
    producer = payer(world.user())
    with pytest.raises(TransactionAborted, match="outside its transaction"):
        async with producer.transaction() as tx:
            forger = impostor(world.root, "", producer)
            for _ in range(forged):
                await forger.send("out", b"plain", partition=0)
            await tx.send("out", b"debit", partition=0)
            await tx.send("out", b"credit", partition=1)
    assert await world.values() == [b"plain"] * forged


async def expire(world, monkeypatch):
    await asyncio.sleep(1)
    with monkeypatch.context() as patch:
        patch.setattr(machine, "is_expired", lambda *_: True)
        life, routing = world.node(1).life, world.parts(1).transactions.routing
        life.loop.create_task(
            routing.call(
                "payer", lambda at: at.execute(machine.ExpireTransactionalId("payer", 0, 0))
            )
        )
        await asyncio.sleep(1)


EXPIRY = NODE_SETTINGS["transactional.id.expiration.ms"]
assert isinstance(EXPIRY, IntegerSetting)
SHORTEST_EXPIRY_S = EXPIRY.minimum / 1_000


def test_an_idle_id_is_renewed_long_before_any_node_may_forget_it():
    assert 2 * RENEW_AFTER_MS <= SHORTEST_EXPIRY_S * 1_000


@pytest.mark.parametrize("has_empty_blocks", [False, True])
@simulated
async def test_an_id_that_expired_between_transactions_is_renewed(
    world, monkeypatch, has_empty_blocks
):
    """An empty block does not reach the coordinator, so it must not count as a use of the id."""
    producer = payer(world.user())
    await write(producer, b"a")
    await expire(world, monkeypatch)
    for _ in range(6):
        await asyncio.sleep(SHORTEST_EXPIRY_S / 6)
        if has_empty_blocks:
            await write(producer)
    await write(producer, b"b")
    assert await world.values() == [b"a", b"b"]


@simulated
async def test_an_idle_producer_does_not_take_its_id_back_from_a_successor(world):
    old, new = payer(world.user()), payer(world.user())
    await write(old, b"a")
    await asyncio.sleep(SHORTEST_EXPIRY_S)
    await write(new, b"b")
    with pytest.raises(ProducerFenced):
        await write(old, b"zombie")
    await write(new, b"c")
    assert await world.values() == [b"a", b"b", b"c"]


@simulated
async def test_a_producer_continues_after_its_id_has_expired(world, monkeypatch):
    producer = payer(world.user())
    await write(producer, b"a")
    with pytest.raises(TransactionAborted, match="UNKNOWN_TRANSACTIONAL_ID") as caught:
        async with producer.transaction() as tx:
            await expire(world, monkeypatch)
            await tx.send("out", b"lost")
    assert caught.value.retriable
    await write(producer, b"b")
    assert await world.values() == [b"a", b"b"]


@simulated
async def test_record_ids_and_conditions_are_refused_by_name(world):
    client = world.user()
    producer = payer(client)
    async with producer.transaction():
        raw = impostor(client, "payer", producer)
        with pytest.raises(ClientError, match="expected_end_offset"):
            await raw.append_batch("out", 0, [b"v"], expected_end_offset=0)
        with pytest.raises(ClientError, match="record ids"):
            await raw.send("out", b"v", partition=1, record_id="id")
