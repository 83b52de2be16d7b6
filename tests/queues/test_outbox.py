"""`streamlog outbox` between a real PostgreSQL and real nodes."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections import defaultdict
from functools import partial
from uuid import uuid4

import pytest

from streamlog.client import Client, ConditionFailed
from streamlog.model.partitioning import default_partitioner
from streamlog.storage.segments.log_state import PRODUCERS_MAX
from streamlog.tools.local_cluster import LocalCluster
from streamlog.tools.outbox.batches import OutboxBatch, OutboxProducer
from streamlog.tools.outbox.table import CREATE_TABLE_SQL, OutboxRow, quote_table_name
from tests.support.processes.postgres import running_postgres
from tests.support.tiers import tiered

STREAMLOG = sys.executable, "-m", "streamlog.cli.main"
WAITING = "SELECT 1 FROM pg_locks WHERE NOT granted"
DISCONNECT = (
    "COMMIT; SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'reader'"
)
STOPPING = """
import asyncio, os, signal
from streamlog.cli import main
from streamlog.tools.outbox.reader import OutboxProducer, OutboxTable
real = {step}
async def stopping(*arguments):
    if arguments[-1]:
        {step} = real
        print("stopped", flush=True)
        os.kill(os.getpid(), signal.SIGSTOP)
    return await asyncio.shield(real(*arguments))
{step} = stopping
main.main()
"""


@pytest.fixture(scope="module")
def postgres():
    with running_postgres("synchronous_commit=off") as server:
        server.sql(f"CREATE USER reader PASSWORD '{server.password}'")
        yield server


@pytest.fixture(scope="module")
def cluster(request, tmp_path_factory):
    nodes, secure = getattr(request, "param", (1, False))
    cluster = LocalCluster(tmp_path_factory.mktemp("nodes"), nodes, secure=secure)
    asyncio.run(cluster.start())
    yield cluster
    cluster.kill_all()


async def until(condition):
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.1)


class Outbox:
    def __init__(self, postgres, cluster, client, log):
        self.postgres, self.cluster, self.client, self.log = postgres, cluster, client, log
        self.admin, self.topic, self.readers = client.admin(), uuid4().hex, []
        self.name = f'public.Odd "%s {{}} $1 {self.topic}'
        self.sql(CREATE_TABLE_SQL + "GRANT SELECT, UPDATE, DELETE ON {table} TO reader")

    def text(self, statement):
        return statement.replace("{table}", quote_table_name(self.name)).replace(
            "TOPIC", f"'{self.topic}'"
        )

    def sql(self, statement):
        return self.postgres.sql(self.text(statement))

    def insert(self, rows):
        self.sql("INSERT INTO {table} (topic, key, value) " + rows)

    def start(self, *more, program=STREAMLOG):
        options = "-b", self.cluster.bootstrap, "--dsn", f"{self.postgres.dsn} user=reader"
        with self.log.open("a") as log:
            command = *program, "outbox", *options, "--table", self.name, *more
            self.readers.append(subprocess.Popen(command, stdout=log, stderr=log))
        return self.readers[-1]

    async def stopped_before(self, step):
        self.insert("VALUES (TOPIC, 'k', '1'), (TOPIC, 'k', '2')")
        reader = self.start(program=(sys.executable, "-c", STOPPING.format(step=step)))
        await self.said("stopped")
        return reader

    async def said(self, words, times=1):
        await until(lambda: self.log.read_text().count(words) >= times)

    def left(self):
        return self.sql("SELECT count(*) FROM {table}")[0][0]

    async def values(self, left=0):
        """By key, when so many rows are left."""
        await until(lambda: self.left() <= left)
        found = defaultdict(list)
        async for record in self.client.read(self.topic):
            if record.key != b"foreign":
                found[record.key and record.key.decode()].append(int(record.value))
        return found


@pytest.fixture
async def box(postgres, cluster, tmp_path):
    async with Client(cluster.bootstrap, security=cluster.security) as client:
        box = Outbox(postgres, cluster, client, tmp_path / "log")
        await box.admin.create_topic(box.topic, partitions=3, config={"max.batch.bytes": 4096})
        yield box
        for reader in box.readers:
            reader.kill()
            reader.wait()
    print(told := box.log.read_text()[-5_000:])
    assert "Traceback" not in told


async def test_a_row_arrives_whole_where_the_producer_puts_its_key(box):
    box.sql("DROP TABLE {table}")
    assert box.start("--print-sql").wait() == 0
    box.sql(box.log.read_text().replace("value text", "value bytea"))
    box.sql(r"""GRANT ALL ON {table} TO reader; INSERT INTO {table} (topic, key, value, headers)
        VALUES (TOPIC, 'ä', '\x00ff', '{"a": "ö", "b": null, "c": [1]}')""")
    reader = box.start()
    await until(lambda: not box.left())
    await box.client.producer().send(box.topic, b"", key="ä".encode())
    ours, theirs = [record async for record in box.client.read(box.topic)]
    assert (ours.partition, ours.key, ours.value) == (theirs.partition, theirs.key, b"\0\xff")
    assert ours.headers[:-1] == (("a", "ö".encode()), ("b", None), ("c", b"[1]"))
    reader.send_signal(signal.SIGTERM)
    assert reader.wait(60) == -signal.SIGTERM


async def test_a_late_commit_arrives_and_a_rollback_does_not(box):
    box.start()
    with box.postgres.connect() as late, box.postgres.connect() as never:
        for each in (late, never):
            each.execute(box.text("INSERT INTO {table} VALUES (DEFAULT, TOPIC, 'k', '1')"))
        box.insert("VALUES (TOPIC, 'k', '2')")
        assert await box.values() == {"k": [2]}
        never.rollback()
    assert await box.values() == {"k": [2, 1]}


@pytest.mark.parametrize("step", ["OutboxTable.mark", "OutboxProducer.send", "OutboxTable.delete"])
async def test_reader_and_database_crash_before_each_step(box, step):
    (await box.stopped_before(step)).kill()
    box.postgres.control("restart")
    box.insert("VALUES (TOPIC, 'k', '3')")
    box.start()
    assert await box.values() == {"k": [1, 2, 3]}


async def test_marks_are_durable_whatever_the_server_prefers(box):
    box.sql("ALTER TABLE {table} ADD CHECK (current_setting('synchronous_commit') = 'on')")
    box.insert("VALUES (TOPIC, 'k', '1')")
    reader = box.start()
    await until(lambda: reader.poll() or not box.left())
    assert not box.left()


async def make_the_partition_forget(box):
    """Let so many producers write to the partition with the reader's records that it forgets the reader."""
    (partition,) = {record.partition async for record in box.client.read(box.topic)}

    async def produce():
        others = OutboxProducer(box.client)
        for _ in range(PRODUCERS_MAX // 20):
            await others.init_producer()
            batch = await others.new(await others.topic(box.topic), partition)
            batch = batch._replace(start=2**62)  # It is sent only once.
            await others.send(batch, [OutboxRow(1, box.topic, "foreign", "", [], 0, None)])

    await asyncio.gather(*(produce() for _ in range(20)))


async def test_a_downtime_in_which_the_partition_forgets_the_producer(box):
    (await box.stopped_before("OutboxTable.delete")).kill()
    await make_the_partition_forget(box)
    box.start()
    assert await box.values() == {"k": [1, 2]}


async def interrupted_attempt(box):
    """Kill a reader just before it sends, and return a function that makes its attempt arrive."""
    (await box.stopped_before("OutboxProducer.send")).kill()
    batch = OutboxBatch(**json.loads(box.sql("SELECT batch FROM {table}")[0][0]))
    rows = [OutboxRow(number, box.topic, "k", str(number), [], 0, None) for number in (1, 2)]
    late_producer = OutboxProducer(box.client)
    await late_producer.topic(box.topic)
    return partial(late_producer.send, batch, rows)


async def test_an_attempt_that_arrives_after_its_producer_was_forgotten_is_refused(box):
    arrive = await interrupted_attempt(box)
    box.start()
    assert await box.values() == {"k": [1, 2]}
    await make_the_partition_forget(box)
    with pytest.raises(ConditionFailed, match="may have forgotten an earlier attempt"):
        await arrive()
    assert await box.values() == {"k": [1, 2]}


async def test_an_attempt_that_arrives_after_partitions_were_added_is_recognized(box):
    arrive = await interrupted_attempt(box)
    key_hash = default_partitioner(b"k")
    count = next(count for count in range(4, 9) if key_hash % count != key_hash % 3)
    await box.admin.add_partitions(box.topic, count)
    box.start()
    assert await box.values() == {"k": [1, 2]}
    await arrive()
    assert await box.values() == {"k": [1, 2]}


async def test_a_mark_of_an_older_reader_is_finished(box):
    (await box.stopped_before("OutboxProducer.send")).kill()
    box.sql("UPDATE {table} SET batch = (batch::jsonb - 'routing_partitions')::text")
    box.start()
    assert await box.values() == {"k": [1, 2]}


async def test_a_downtime_in_which_the_batch_is_deleted(box):
    (await box.stopped_before("OutboxTable.delete")).kill()
    await box.admin.trim({r[:2]: r.offset + 1 async for r in box.client.read(box.topic)})
    box.start()
    assert await box.values() == {}
    await box.said("row 1 and the others of its batch may arrive twice")


async def test_a_paused_reader_is_replaced_and_fenced(box):
    paused = await box.stopped_before("OutboxProducer.send")
    box.insert("VALUES (TOPIC, 'k', '3')")
    box.start()
    assert await box.values() == {"k": [1, 2, 3]}
    box.log.write_text("")
    paused.send_signal(signal.SIGCONT)
    await box.said("standing by")
    assert await box.values() == {"k": [1, 2, 3]}


async def test_marked_rows_go_to_a_topic_made_anew_but_to_no_other_cluster(box):
    (await box.stopped_before("OutboxProducer.send")).kill()
    await box.admin.delete_topic(box.topic)
    await box.admin.create_topic(box.topic, partitions=1)
    box.sql(
        """UPDATE {table} SET batch = replace(batch, 'cluster_id": "', 'cluster_id": "other')"""
    )
    assert box.start().wait(60) == 1
    await box.said("row 1 was sent to cluster other")
    box.sql("UPDATE {table} SET batch = replace(batch, 'other', '')")
    box.start()
    assert await box.values() == {"k": [1, 2]}


async def test_a_bad_row_holds_its_key_and_no_other(box):
    box.insert("VALUES (TOPIC, 'k', '0'), (TOPIC, 'k', rpad('1', 5000))")
    box.insert("SELECT TOPIC, 'k', generate_series(2, 2999)")
    box.insert("VALUES (TOPIC, 'huge', rpad('1', 17000000)), (TOPIC, 'huge', '2')")
    box.sql("""INSERT INTO {table} (topic, headers) VALUES (TOPIC, '{"": "x"}')""")
    box.insert("VALUES (TOPIC, NULL, '1'), (TOPIC, 'free', '1')")
    box.start()
    assert await box.values(left=3002) == {"k": [0], None: [1], "free": [1]}
    for words in ("row 2 ", "max.batch.bytes", "row 3001 ", "row 3003 "):
        await box.said(words)
    box.sql("DELETE FROM {table} WHERE id IN (3001, 3003)")
    await box.admin.alter_topic(box.topic, config={"max.batch.bytes": 8192})
    assert await box.values() == {"k": list(range(3000)), "huge": [2], None: [1], "free": [1]}


async def test_rows_wait_for_their_topic(box):
    box.insert("SELECT 'later', 'k', generate_series(0, 2999)")
    box.insert("SELECT unnest(ARRAY['', 'a b', repeat('x', 9000), '__queues', TOPIC]), 'k', '1'")
    box.start()
    assert await box.values(left=3004) == {"k": [1]}
    await box.said("row 1 for 'later' waits")
    box.topic = (await box.admin.create_topic("later")).name
    assert await box.values(left=4) == {"k": list(range(3000))}


async def test_what_waits_is_bounded(box):
    box.insert("SELECT TOPIC, generate_series(0, 10000), rpad('', 5000)")
    assert box.start().wait(60) == 1
    await box.said("over 10,000")


async def test_a_wrong_start_ends_with_advice(box):
    for options, code, words in [
        (["--table", "missing"], 1, "--print-sql"),
        (["--dsn", f"{box.postgres.dsn} user=stranger"], 1, "authentication failed"),
        (["password=hunter2"], 2, "one value"),
        (["--table", "postgresql://me:hunter2@db/shop"], 2, "give that as --dsn"),
    ]:
        assert box.start(*options).wait(60) == code
        await box.said(words)
    assert "hunter2" not in box.log.read_text()
    assert box.postgres.password not in box.log.read_text()


async def test_one_reader_stays_active_when_a_migration_recreates_the_table(box):
    for words in ("reading", "standing by"):
        box.start()
        await box.said(words)
    box.sql("DROP TABLE {table};" + CREATE_TABLE_SQL + "GRANT ALL ON {table} TO reader")
    for first in range(0, 600, 10):
        box.insert(f"SELECT TOPIC, 'k', generate_series({first}, {first + 9})")
        await asyncio.sleep(0.05)
    assert await box.values() == {"k": list(range(600))}
    holders = "SELECT count(DISTINCT pid) FROM pg_locks WHERE locktype = 'advisory'"
    assert box.sql(holders) == [(1,)]


@pytest.mark.parametrize(
    "step",
    ["OutboxProducer.find_offset", "OutboxTable.mark", "OutboxProducer.send", "OutboxTable.delete"],
)
async def test_a_row_that_reuses_an_id_is_not_taken_for_the_one_that_was_read(box, step):
    reader = await box.stopped_before(step)
    emptying = asyncio.create_task(
        asyncio.to_thread(
            box.sql,
            "TRUNCATE {table} RESTART IDENTITY;"
            "INSERT INTO {table} (topic, key, value) VALUES (TOPIC, 'new', '7')",
        )
    )
    await until(lambda: emptying.done() or box.sql(WAITING))
    reader.send_signal(signal.SIGCONT)
    await emptying
    assert (await box.values())["new"] == [7]


async def test_a_locked_row_holds_only_its_key_and_goes_out_with_its_update(box):
    box.insert("VALUES (TOPIC, 'k', '0'), (TOPIC, 'k', '2'), (TOPIC, 'free', '1')")
    with box.postgres.connect() as operator:
        operator.execute(box.text("UPDATE {table} SET value = '1' WHERE id = 1"))
        box.start()
        assert await box.values(left=2) == {"free": [1]}
        await box.said("of its key: another transaction has locked it")
    assert await box.values() == {"k": [1, 2], "free": [1]}


async def test_a_bulk_update_does_not_end_the_reader(box):
    await box.admin.alter_topic(box.topic, config={"max.batch.bytes": 1 << 20})
    box.insert("SELECT TOPIC, n, 0 FROM generate_series(1, 11000) n")
    with box.postgres.connect() as operator:
        operator.execute(box.text("UPDATE {table} SET value = '1'"))
        box.start()
        await box.said("of its topic: another transaction has locked it")
    assert await box.values() == {str(n): [1] for n in range(1, 11001)}


@pytest.mark.parametrize(
    "step",
    ["OutboxProducer.find_offset", "OutboxTable.mark", "OutboxProducer.send", "OutboxTable.delete"],
)
async def test_an_update_during_a_round_is_stored_or_finds_no_row(box, step):
    reader = await box.stopped_before(step)
    update = "UPDATE {table} SET value = '9' WHERE id = 1 RETURNING id"
    updating = asyncio.create_task(asyncio.to_thread(box.sql, update))
    await until(lambda: updating.done() or box.sql(WAITING))
    reader.send_signal(signal.SIGCONT)
    first = 9 if await updating else 1
    assert await box.values() == {"k": [first, 2]}


@pytest.mark.parametrize(
    ("step", "change", "expected"),
    [
        ("OutboxProducer.send", "value = '9'", {"k": [9, 2]}),
        ("OutboxProducer.send", "key = 'other'", {"other": [1], "k": [2]}),
        ("OutboxTable.delete", "value = '9'", {"k": [1, 2, 9]}),
    ],
)
async def test_an_update_after_a_crash_is_not_lost(box, step, change, expected):
    (await box.stopped_before(step)).kill()
    box.sql(f"UPDATE {{table}} SET {change} WHERE id = 1")
    box.start()
    assert await box.values() == expected
    await box.client.producer().send(box.topic, b"0", key=b"other")
    places = {each.partition async for each in box.client.read(box.topic) if each.key == b"other"}
    assert len(places) == 1


async def test_a_migration_that_copies_marked_rows_repeats_none(box):
    (await box.stopped_before("OutboxTable.delete")).kill()
    box.sql(
        "CREATE TEMPORARY TABLE kept AS TABLE {table}; DROP TABLE {table};"
        + CREATE_TABLE_SQL.replace("IDENTITY", "IDENTITY (START 50)")
        + "GRANT ALL ON {table} TO reader; INSERT INTO {table} (topic, key, value, batch)"
        " SELECT topic, key, value, batch FROM kept ORDER BY id"
    )
    box.start()
    assert await box.values() == {"k": [1, 2]}


@pytest.mark.parametrize(
    ("begin", "end"),
    [
        ("ALTER TABLE {table} RENAME TO away", "ALTER TABLE away RENAME TO {short}"),
        ("ALTER TABLE {table} RENAME headers TO h", "ALTER TABLE {table} RENAME h TO headers"),
        ("REVOKE ALL ON {table} FROM reader", "GRANT ALL ON {table} TO reader"),
        (
            "ALTER ROLE reader SET default_transaction_read_only = on;" + DISCONNECT,
            "ALTER ROLE reader RESET ALL",
        ),
        ("ALTER ROLE reader NOLOGIN;" + DISCONNECT, "ALTER ROLE reader LOGIN"),
    ],
    ids=["no table", "no column", "no permission", "read-only", "no login"],
)
async def test_a_temporary_condition_is_waited_out(box, begin, end):
    box.start()
    await box.said("reading")
    try:
        box.sql(begin)
        await box.said("connecting again", 1 + (DISCONNECT in begin))
    finally:
        box.sql(end.replace("{short}", quote_table_name(box.name.partition(".")[2])))
    box.insert("VALUES (TOPIC, 'k', '1')")
    assert await box.values() == {"k": [1]}


async def test_a_reader_may_start_before_its_database(box):
    box.insert("VALUES (TOPIC, 'k', '1')")
    box.postgres.control("stop")
    try:
        box.start()
        await box.said("connecting again")
    finally:
        box.postgres.control("start")
    assert await box.values() == {"k": [1]}


async def test_columns_may_be_jsonb_and_uuid_also_after_a_migration(box):
    box.start()
    await box.said("reading")
    key = str(uuid4())
    box.sql(
        "DROP TABLE {table}; CREATE TABLE {table} (id uuid PRIMARY KEY DEFAULT gen_random_uuid(),"
        " topic varchar(99), key uuid, value jsonb, headers json, batch text);"
        "GRANT ALL ON {table} TO reader; INSERT INTO {table} (topic, key, value, headers) VALUES"
        f""" (TOPIC, '{key}', '{{"a": "ö"}}', '{{"h": "1"}}'), (TOPIC, NULL, '7', 'null'),"""
        " (TOPIC, gen_random_uuid(), '8', '[]')"
    )
    await until(lambda: box.left() == 1)
    await box.said("its headers are not a JSON object")
    found = {(r.key, r.value, r.headers[:-1]) async for r in box.client.read(box.topic)}
    assert found == {(key.encode(), '{"a": "ö"}'.encode(), (("h", b"1"),)), (None, b"7", ())}


async def test_a_column_may_change_its_type(box):
    box.sql("ALTER TABLE {table} ALTER value TYPE jsonb USING value::jsonb")
    box.start()
    await box.said("reading")
    box.sql("ALTER TABLE {table} ALTER value TYPE bytea USING value::text::bytea")
    box.insert("VALUES (TOPIC, 'k', '1')")
    assert await box.values() == {"k": [1]}


@pytest.mark.parametrize("cluster", [(1, True)], ids=["closed"], indirect=True)
async def test_rows_wait_for_the_right_to_write(box):
    login = box.cluster.admin_login
    await box.admin.create_user("reader", box.postgres.password)

    def grant(operation):
        rule = "reader", "--topic", box.topic, "--operation", operation
        command = *STREAMLOG, "acl", "allow", *rule, "-b", box.cluster.bootstrap
        subprocess.run(command, env=os.environ | box.cluster.client_environment, check=True)

    grant("read")
    box.insert("VALUES (TOPIC, 'k', '1')")
    (password_file := box.postgres.directory / "password").chmod(0o600)
    box.start("--user", "reader", "--password-file", password_file, "--ca-file", login["ca_file"])
    await box.said("WRITE")
    grant("write")
    assert await box.values() == {"k": [1]}


@pytest.mark.parametrize(
    "cluster", tiered([(3, False), (1, False)], ci=1), ids=["three", "one"], indirect=True
)
async def test_kills_of_readers_nodes_and_the_database_beside_another_producer(box):
    async def produce():
        producer = box.client.producer()
        while True:
            await producer.send(box.topic, b"", key=b"foreign")

    foreign, nodes, each = asyncio.create_task(produce()), len(box.cluster.addresses), 3_000
    box.start()
    await box.said("reading")
    for turn in range(6):
        if turn % 3 == 0:
            box.start()
            await box.said("standing by", turn // 3 + 1)
        box.insert(f"SELECT TOPIC, n % 50, n + {turn * each} FROM generate_series(0, {each - 1}) n")
        await until(lambda: box.left() < each)
        if turn % 3 == 0:
            box.readers[-2].kill()
        elif turn % 3 == 1:
            box.postgres.control("restart")
        else:
            box.cluster.kill(node := turn // 3 % nodes + 1)
            await box.cluster.restart(node)
    assert await box.values() == {str(key): list(range(key, 6 * each, 50)) for key in range(50)}
    assert foreign.cancel()
